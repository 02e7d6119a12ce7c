//! Encryption of packets with keys that all members share.
//!
//! XChaCha20-Poly1305 (RFC 8439; draft-irtf-cfrg-xchacha) encrypts a packet in place. It encrypts
//! everything after the header, and authenticates header and label too.
//!
//! No two packets may have the same nonce. It contains the sender's id, a salt that is different in
//! each run, the timestamp (seconds with a counter), and a keyed hash of the packet, in case a
//! copied machine repeats the rest: see `WIRE.md`. The timestamps follow a time that all members
//! share, one for each key. So replayed packets are recognized without synchronized clocks.
//!
//! Without the feature `crypto`, packets are sent and received unencrypted.

pub(crate) mod cookie;
#[cfg(feature = "crypto")]
mod key;
pub(crate) mod key_mismatch;
#[cfg(feature = "crypto")]
mod key_text;
#[cfg_attr(not(feature = "crypto"), path = "no_crypto.rs")]
mod packet_crypto;
#[cfg(feature = "crypto")]
mod ring;
pub(crate) mod secret;
#[cfg(feature = "crypto")]
mod timestamp;

#[cfg(feature = "crypto")]
pub use key::{KEY_LEN, Key};
#[cfg(feature = "crypto")]
pub use key_text::KeyTextError;
#[cfg(feature = "crypto")]
pub use packet_crypto::EncryptionMode;
pub use packet_crypto::PacketCrypto;
#[cfg(feature = "crypto")]
pub use ring::{KEYS_MAX, KeyError, KeyRing};
#[cfg(feature = "crypto")]
pub use timestamp::{Nonces, REPLAY_WINDOW};

use crate::member::NodeId;
use crate::wire::{Header, KeyId, PacketNumber, ParseError};

use key_mismatch::KeyMismatch;
use secret::Secret;

/// What keeps packets secret, and answers unpredictable.
pub(crate) struct Crypto<A> {
    pub packets: PacketCrypto,
    pub mismatch: KeyMismatch<A>,
    pub secret: Secret,
}

impl<A: Copy + PartialEq> Crypto<A> {
    /// Packets in clear, until there are keys.
    pub(crate) fn new(secret: Secret) -> Self {
        Self { packets: Default::default(), mismatch: KeyMismatch::new(), secret }
    }
}

/// A decrypted packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decrypted<'b> {
    /// The plaintext.
    pub packet: &'b [u8],
    /// Its number and the key that encrypted it; `None` if it arrived unencrypted.
    pub number: Option<PacketNumber>,
    /// By how many seconds it has moved the shared time ahead of this node's clock, if that is new
    /// and exceeds the replay window; and its sender.
    pub ahead: Option<(u32, NodeId)>,
}

/// Why a packet was rejected. A [`Header`] here is not authenticated: any node can write it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "crypto"), expect(dead_code, reason = "needs keys"))]
pub enum DecryptionError {
    /// The unencrypted part is malformed.
    Malformed(ParseError),
    /// The packet is not encrypted.
    Cleartext(Header),
    /// This node does not have the key.
    UnknownKey(KeyId, Header),
    /// The authentication failed: it was changed, or not encrypted with that key.
    Forged,
    /// The packet is authentic, but older than the replay window.
    Stale(KeyId, Header),
}

impl From<ParseError> for DecryptionError {
    fn from(error: ParseError) -> Self {
        Self::Malformed(error)
    }
}
