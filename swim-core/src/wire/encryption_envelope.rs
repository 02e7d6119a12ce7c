//! The encryption envelope: the key ID and nonce that an encrypted packet carries between its label
//! and sender fields.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::wire::ParseError;
use crate::wire::header::{ENCRYPTED, Header, Preamble};

/// Identifies an encryption key. A key has the same ID on all nodes, and the ID reveals nothing
/// about the key. It is displayed as eight hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyId(pub u32);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyId({self})")
    }
}

#[cfg(feature = "defmt")]
impl defmt::Format for KeyId {
    fn format(&self, f: defmt::Formatter<'_>) {
        defmt::write!(f, "{=u32:08x}", self.0);
    }
}

/// The packet number of an encrypted packet. The numbers of one process increase with each packet
/// that it sends with the same key.
///
/// A restarted process can repeat the numbers of its predecessor, or use lower ones, until it has
/// learned the cluster's time and the next second has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PacketNumber {
    /// The ID of the key that encrypted the packet.
    pub key: KeyId,
    /// The 56-bit packet number, made of a time in seconds and a counter.
    pub number: u64,
}

impl PacketNumber {
    /// Returns the cluster's time at which the packet was sent, in seconds.
    pub(crate) const fn seconds(self) -> u32 {
        (self.number >> COUNTER_BITS) as u32
    }
}

/// The width of a timestamp's counter. An overflow carries into the seconds, which all members then
/// adopt, so the counter must outlast the replies that a flood of replays can provoke in a second.
pub(crate) const COUNTER_BITS: u32 = 24;

/// Length of the preamble (version, flags and label), in bytes.
pub const PREAMBLE_LEN: usize = 6;
/// Length of the envelope between the label and the sender ID, in bytes.
pub const ENVELOPE_LEN: usize = 20;
/// Length of the Poly1305 authentication tag at the end of an encrypted packet, in bytes.
pub const TAG_LEN: usize = 16;
/// Number of bytes that encryption adds to a packet.
pub const ENCRYPTION_OVERHEAD: usize = ENVELOPE_LEN + TAG_LEN;

/// The key ID and the nonce of an encrypted packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct EncryptionHeader {
    /// The ID of the key that encrypts the packet.
    pub key: KeyId,
    /// A random 40-bit value that the sender generates at startup.
    pub salt: u64,
    /// A 32-bit time in seconds, and a 24-bit counter within that second. A timestamp is never
    /// reused with the same salt.
    pub timestamp: u64,
    /// A synthetic IV: a keyed hash of the rest of the packet. It keeps the nonce unique if a salt
    /// and timestamp are accidentally reused.
    pub synthetic_iv: u32,
}

impl EncryptionHeader {
    /// Returns the packet number, which consists of the key ID and the timestamp.
    pub const fn packet_number(&self) -> PacketNumber {
        PacketNumber { key: self.key, number: self.timestamp }
    }

    /// Parses the envelope at the start of `bytes`, and returns it with the remaining bytes.
    pub(super) fn split_first(bytes: &[u8]) -> Result<(Self, &[u8]), ParseError> {
        let (&[a, b, c, d, ref rest @ ..], bytes) =
            bytes.split_first_chunk::<ENVELOPE_LEN>().ok_or(ParseError::TooShort)?;
        let &[s0, s1, s2, s3, s4, m0, m1, m2, m3, m4, m5, m6, h0, h1, h2, h3] = rest;
        let envelope = Self {
            key: KeyId(u32::from_le_bytes([a, b, c, d])),
            salt: u64::from_le_bytes([s0, s1, s2, s3, s4, 0, 0, 0]),
            timestamp: u64::from_le_bytes([m0, m1, m2, m3, m4, m5, m6, 0]),
            synthetic_iv: u32::from_le_bytes([h0, h1, h2, h3]),
        };
        Ok((envelope, bytes))
    }

    /// Encodes the key ID, salt, timestamp and synthetic IV, in that order.
    fn to_bytes(self) -> [u8; ENVELOPE_LEN] {
        let [a, b, c, d] = self.key.0.to_le_bytes();
        let [s0, s1, s2, s3, s4, ..] = self.salt.to_le_bytes();
        let [m0, m1, m2, m3, m4, m5, m6, ..] = self.timestamp.to_le_bytes();
        let [h0, h1, h2, h3] = self.synthetic_iv.to_le_bytes();
        [a, b, c, d, s0, s1, s2, s3, s4, m0, m1, m2, m3, m4, m5, m6, h0, h1, h2, h3]
    }

    /// Inserts the envelope into a plaintext packet that starts at offset [`ENVELOPE_LEN`] in
    /// `bytes`. Returns `None` if `bytes` is too short to hold a packet.
    pub fn insert_into(self, bytes: &mut [u8]) -> Option<()> {
        bytes.get(ENVELOPE_LEN..ENVELOPE_LEN.checked_add(PREAMBLE_LEN)?)?;
        bytes.copy_within(ENVELOPE_LEN..ENVELOPE_LEN.checked_add(PREAMBLE_LEN)?, 0);
        *bytes.get_mut(1)? |= ENCRYPTED;
        *bytes.get_mut(PREAMBLE_LEN..)?.first_chunk_mut()? = self.to_bytes();
        Some(())
    }

    /// Removes the envelope from a decrypted packet in place, and returns the plaintext packet.
    pub fn remove_from(bytes: &mut [u8]) -> Option<&mut [u8]> {
        bytes.get(..ENVELOPE_LEN.checked_add(PREAMBLE_LEN)?)?;
        bytes.copy_within(..PREAMBLE_LEN, ENVELOPE_LEN);
        let packet = bytes.get_mut(ENVELOPE_LEN..)?;
        *packet.get_mut(1)? &= !ENCRYPTED;
        Some(packet)
    }
}

/// The part of a packet that can be read without a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OuterHeader<'a> {
    /// A plaintext packet with this header.
    Cleartext(Header),
    /// An encrypted packet.
    Encrypted {
        /// The key ID and nonce.
        envelope: EncryptionHeader,
        /// The cleartext header. The sender that it names has not been authenticated yet.
        header: Header,
        /// The encrypted frames, followed by the authentication tag.
        encrypted: &'a [u8],
    },
}

impl<'a> OuterHeader<'a> {
    /// Parses the unencrypted part of a packet.
    ///
    /// # Errors
    ///
    /// Returns a [`ParseError`] if the header is truncated or invalid, or if its wire version is
    /// not supported.
    pub fn read(bytes: &'a [u8]) -> Result<Self, ParseError> {
        let (Preamble { label, is_encrypted, .. }, rest) = Preamble::split_first(bytes)?;
        if !is_encrypted {
            return Ok(Self::Cleartext(Header::parse_prefix(label, rest)?.0));
        }
        let (envelope, rest) = EncryptionHeader::split_first(rest)?;
        let (header, encrypted) = Header::parse_prefix(label, rest)?;
        Ok(Self::Encrypted { envelope, header, encrypted })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_envelope_is_added_read_and_removed() {
        let packet = [1, 4, 9, 9, 9, 9, 5, 5, 5];
        let mut bytes = [0; ENVELOPE_LEN].to_vec();
        bytes.extend(packet);
        let envelope = EncryptionHeader {
            key: KeyId(7),
            salt: 0xee_ddcc_bbaa,
            timestamp: 0xff_1122_3344_5566,
            synthetic_iv: 0x7788_99aa,
        };
        envelope.insert_into(&mut bytes).unwrap();
        assert_eq!(bytes[..PREAMBLE_LEN], [1, 4 | ENCRYPTED, 9, 9, 9, 9]);
        let (read, rest) = EncryptionHeader::split_first(&bytes[PREAMBLE_LEN..]).unwrap();
        assert_eq!((read, rest), (envelope, &[5, 5, 5][..]));
        assert_eq!(EncryptionHeader::remove_from(&mut bytes).unwrap(), packet);
    }

    #[test]
    fn packets_that_are_too_short_are_not_changed() {
        let envelope = EncryptionHeader { key: KeyId(7), salt: 1, timestamp: 2, synthetic_iv: 3 };
        let mut bytes = [3; ENVELOPE_LEN + PREAMBLE_LEN - 1];
        assert_eq!(envelope.insert_into(&mut bytes), None);
        assert_eq!(EncryptionHeader::remove_from(&mut bytes), None);
        assert_eq!(bytes, [3; ENVELOPE_LEN + PREAMBLE_LEN - 1]);
        assert_eq!(
            EncryptionHeader::split_first(&bytes[..ENVELOPE_LEN - 1]),
            Err(ParseError::TooShort)
        );
    }
}
