//! What is wrong with a configuration.

use thiserror::Error;

/// A field of [`Config`](super::Config) is out of its range. No node was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[error("invalid configuration: {field} {rule}")]
#[non_exhaustive]
pub struct ConfigError {
    /// The name of the field.
    pub field: &'static str,
    /// The rule it breaks.
    pub rule: &'static str,
}
