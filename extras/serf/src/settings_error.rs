//! The error type for invalid settings.

use crate::wire::envelope::MAX_LABEL_LEN;
use crate::wire::memberlist::{MAX_META_LEN, MAX_NAME_LEN};

/// An invalid value in [`Settings`](crate::Settings).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The member name is empty or longer than 255 bytes.
    #[error("the name must be 1 to {MAX_NAME_LEN} bytes long")]
    InvalidName,
    /// The cluster label is longer than 255 bytes.
    #[error("the label exceeds {MAX_LABEL_LEN} bytes")]
    LabelTooLong,
    /// The encoded tags are longer than 512 bytes.
    #[error("the encoded tags exceed {MAX_META_LEN} bytes")]
    TagsTooLong,
    /// The tag with this key is reserved by Consul, and cannot be set to a different value.
    #[error("the tag {0} is reserved by Consul; use a different key")]
    ReservedConsulTag(&'static str),
}
