//! Errors from parsing received packets.

use thiserror::Error;

use super::header::VERSION;

/// The reason why a received packet is invalid. The fault lies with the sender or the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub enum ParseError {
    /// The header is incomplete or invalid.
    #[error("the header is incomplete or invalid")]
    TooShort,
    /// The packet uses an unsupported version of the wire format.
    #[error("wire version {0} is not supported; this node uses version {VERSION}")]
    UnsupportedVersion(u8),
    /// The packet is encrypted and must be decrypted first.
    #[error("the packet is encrypted")]
    Encrypted,
    /// A frame extends beyond the end of the packet.
    #[error("a frame extends beyond the end of the packet")]
    TruncatedFrame,
    /// The body of a frame is invalid.
    #[error("the body of a frame of kind {kind} is invalid")]
    InvalidBody {
        /// The frame kind.
        kind: u8,
    },
    /// The packet contains more than one message.
    #[error("the packet has more than one message")]
    MultipleMessages,
}
