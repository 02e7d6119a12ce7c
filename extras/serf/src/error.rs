//! Errors of settings.

use crate::wire::envelope::LABEL_LEN_MAX;
use crate::wire::memberlist::{META_LEN_MAX, NAME_LEN_MAX};

/// A setting cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The name is empty or too long.
    #[error("the name must have 1 to {NAME_LEN_MAX} bytes")]
    Name,
    /// The label is too long.
    #[error("the label has more than {LABEL_LEN_MAX} bytes")]
    Label,
    /// The tags are too long.
    #[error("the tags take more than {META_LEN_MAX} bytes")]
    Tags,
    /// Consul reads this tag, so it cannot have another value.
    #[error("Consul reads the tag {0} itself; use another key")]
    ConsulTag(&'static str),
}
