//! The error returned for an invalid configuration.

use thiserror::Error;

/// The error returned when a [`Config`](super::Config) field is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[error("invalid configuration: {field} {rule}")]
#[non_exhaustive]
pub struct ConfigError {
    /// The name of the invalid field.
    pub field: &'static str,
    /// A description of the constraint that the field violates.
    pub rule: &'static str,
}
