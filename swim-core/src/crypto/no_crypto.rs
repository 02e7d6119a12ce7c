//! The [`PacketCrypto`] stub for builds without the `crypto` feature: packets are sent and received
//! unencrypted.

use crate::crypto::{DecryptedPacket, DecryptionError};
use crate::time::{CompactDuration, Instant};
use crate::wire::{Header, KeyId, OuterHeader};

/// A no-op implementation that passes packets through unchanged.
#[derive(Default)]
pub struct PacketCrypto;

impl PacketCrypto {
    /// Always returns `None`, because no key is used to encrypt packets.
    pub const fn primary_key_id(&self) -> Option<KeyId> {
        None
    }

    /// Returns zero. Without encryption, replayed packets cannot be detected anyway, so tombstones
    /// need no minimum lifetime.
    pub const fn min_tombstone_timeout(&self) -> CompactDuration {
        CompactDuration::ZERO
    }

    /// Always returns `false`, because unencrypted packets are accepted.
    pub const fn requires_encryption(&self) -> bool {
        false
    }

    /// Always fails. The error says whether the packet is malformed, is unencrypted, or needs a
    /// key.
    pub fn decrypt<'b>(
        &mut self,
        bytes: &'b mut [u8],
        _: impl Fn(&Header) -> bool,
        _: Instant,
    ) -> Result<DecryptedPacket<'b>, DecryptionError> {
        Err(match OuterHeader::read(bytes)? {
            OuterHeader::Cleartext(header) => DecryptionError::Cleartext(header),
            OuterHeader::Encrypted { envelope, header, .. } => {
                DecryptionError::UnknownKey(envelope.key, header)
            }
        })
    }

    /// Returns all of `buffer`, because no space is needed for encryption.
    pub fn plaintext_buffer<'b>(&self, buffer: &'b mut [u8]) -> Option<&'b mut [u8]> {
        Some(buffer)
    }

    /// Leaves the packet unchanged, and returns its length.
    pub fn encrypt(
        &mut self,
        _: &mut [u8],
        len: usize,
        _: Option<KeyId>,
        _: Instant,
    ) -> Option<usize> {
        Some(len)
    }

    /// Returns the packet prefix unchanged if it is unencrypted, or `None` otherwise.
    pub fn decrypt_truncated_packet<'b>(&self, prefix: &'b mut [u8]) -> Option<&'b [u8]> {
        matches!(OuterHeader::read(prefix), Ok(OuterHeader::Cleartext(_))).then_some(prefix)
    }

    /// Always returns `false`, because packets have no timestamps.
    pub(crate) const fn has_untested_clock(&self) -> bool {
        false
    }

    /// Always returns `false`, because packets have no timestamps.
    pub(crate) const fn sends_without_wall_clock(&self) -> bool {
        false
    }

    /// Returns 0, because there is no encryption overhead.
    pub const fn overhead_len(&self) -> usize {
        0
    }
}
