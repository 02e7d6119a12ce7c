//! The envelope of an encrypted packet, between label and sender.

use core::fmt;

use serde::{Deserialize, Serialize};

use super::error::ParseError;
use super::header::{ENCRYPTED, Header, Preamble};

/// Identifies a key. The same key has the same id on all nodes; the id reveals nothing about the
/// key. Displayed as eight hexadecimal digits.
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

/// The number of an encrypted packet. Its sender uses no number twice under one key, and later
/// packets have greater ones, also after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PacketNumber {
    /// The key that encrypted the packet.
    pub key: KeyId,
    /// Seconds and a counter: 48 bits.
    pub number: u64,
}

/// Length of version, flags and label, in bytes.
pub const PREAMBLE_LEN: usize = 6;
/// Length of the envelope between label and sender, in bytes.
pub const ENVELOPE_LEN: usize = 20;
/// Length of the Poly1305 authentication tag at the end, in bytes.
pub const TAG_LEN: usize = 16;
/// Number of bytes that encryption adds to a packet.
pub const ENCRYPTION_LEN: usize = ENVELOPE_LEN + TAG_LEN;

/// The key id and the nonce of an encrypted packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Envelope {
    /// The key that encrypts the packet.
    pub key: KeyId,
    /// A random number that the sender draws when it starts; 48 bits.
    pub salt: u64,
    /// 32 bits of seconds and a 16-bit counter within the second. Unique for each salt.
    pub timestamp: u64,
    /// A keyed hash of the rest of the packet. If salt and time repeat by mistake, it keeps the
    /// nonce unique.
    pub synthetic: u32,
}

impl Envelope {
    /// The number of the packet.
    pub const fn number(&self) -> PacketNumber {
        PacketNumber { key: self.key, number: self.timestamp }
    }

    /// Reads the envelope after the label. Returns the rest as well.
    pub(super) fn split_first(bytes: &[u8]) -> Result<(Self, &[u8]), ParseError> {
        let (&[a, b, c, d, ref rest @ ..], bytes) =
            bytes.split_first_chunk::<ENVELOPE_LEN>().ok_or(ParseError::TooShort)?;
        let &[s0, s1, s2, s3, s4, s5, m0, m1, m2, m3, m4, m5, h0, h1, h2, h3] = rest;
        let envelope = Self {
            key: KeyId(u32::from_le_bytes([a, b, c, d])),
            salt: u64::from_le_bytes([s0, s1, s2, s3, s4, s5, 0, 0]),
            timestamp: u64::from_le_bytes([m0, m1, m2, m3, m4, m5, 0, 0]),
            synthetic: u32::from_le_bytes([h0, h1, h2, h3]),
        };
        Ok((envelope, bytes))
    }

    /// Key id, salt, time and hash, in this order.
    fn to_bytes(self) -> [u8; ENVELOPE_LEN] {
        let [a, b, c, d] = self.key.0.to_le_bytes();
        let [s0, s1, s2, s3, s4, s5, ..] = self.salt.to_le_bytes();
        let [m0, m1, m2, m3, m4, m5, ..] = self.timestamp.to_le_bytes();
        let [h0, h1, h2, h3] = self.synthetic.to_le_bytes();
        [a, b, c, d, s0, s1, s2, s3, s4, s5, m0, m1, m2, m3, m4, m5, h0, h1, h2, h3]
    }

    /// Adds the envelope to a packet that starts [`ENVELOPE_LEN`] bytes after the beginning of
    /// `bytes`. `None` if it is too short to be a packet.
    pub fn add_to(self, bytes: &mut [u8]) -> Option<()> {
        bytes.get(ENVELOPE_LEN..ENVELOPE_LEN.checked_add(PREAMBLE_LEN)?)?;
        bytes.copy_within(ENVELOPE_LEN..ENVELOPE_LEN.checked_add(PREAMBLE_LEN)?, 0);
        *bytes.get_mut(1)? |= ENCRYPTED;
        *bytes.get_mut(PREAMBLE_LEN..)?.first_chunk_mut()? = self.to_bytes();
        Some(())
    }

    /// Removes the envelope from a decrypted packet. Returns the plain packet.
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
        /// Key id and nonce.
        envelope: Envelope,
        /// The unencrypted header. Its sender is not verified yet.
        header: Header,
        /// The encrypted frames and the tag.
        encrypted: &'a [u8],
    },
}

impl<'a> OuterHeader<'a> {
    /// Reads the unencrypted part of a packet.
    ///
    /// # Errors
    ///
    /// The header is incomplete or invalid, or has another wire version.
    pub fn read(bytes: &'a [u8]) -> Result<Self, ParseError> {
        let (Preamble { label, is_encrypted, .. }, rest) = Preamble::split_first(bytes)?;
        if !is_encrypted {
            return Ok(Self::Cleartext(Header::split_first(label, rest)?.0));
        }
        let (envelope, rest) = Envelope::split_first(rest)?;
        let (header, encrypted) = Header::split_first(label, rest)?;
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
        let envelope = Envelope {
            key: KeyId(7),
            salt: 0xffee_ddcc_bbaa,
            timestamp: 0x1122_3344_5566,
            synthetic: 0x7788_99aa,
        };
        envelope.add_to(&mut bytes).unwrap();
        assert_eq!(bytes[..PREAMBLE_LEN], [1, 4 | ENCRYPTED, 9, 9, 9, 9]);
        let (read, rest) = Envelope::split_first(&bytes[PREAMBLE_LEN..]).unwrap();
        assert_eq!((read, rest), (envelope, &[5, 5, 5][..]));
        assert_eq!(Envelope::remove_from(&mut bytes).unwrap(), packet);
    }

    #[test]
    fn packets_that_are_too_short_are_not_changed() {
        let envelope = Envelope { key: KeyId(7), salt: 1, timestamp: 2, synthetic: 3 };
        let mut bytes = [3; ENVELOPE_LEN + PREAMBLE_LEN - 1];
        assert_eq!(envelope.add_to(&mut bytes), None);
        assert_eq!(Envelope::remove_from(&mut bytes), None);
        assert_eq!(bytes, [3; ENVELOPE_LEN + PREAMBLE_LEN - 1]);
        assert_eq!(Envelope::split_first(&bytes[..ENVELOPE_LEN - 1]), Err(ParseError::TooShort));
    }
}
