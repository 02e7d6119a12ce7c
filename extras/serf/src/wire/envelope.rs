//! The layers that memberlist wraps around messages: label, encryption, checksum and compression.

use super::encryption_key::{Key, NONCE_LEN, TAG_LEN};
use super::lzw;
use super::memberlist::{COMPOUND, COMPRESSED, Message};
use super::msgpack::{ByteSink, ReadError, Reader, SliceSink, Writer};

const CHECKSUM: u8 = 12;
const LABEL: u8 = 244;
/// The version number of memberlist's unpadded encryption format, which all releases of the last
/// ten years write.
pub(crate) const ENCRYPTION_VERSION: u8 = 1;
/// The bytes that encryption adds: the version, the nonce and the authentication tag.
pub(crate) const ENCRYPTION_OVERHEAD: usize = 1 + NONCE_LEN + TAG_LEN;
/// The maximum length of a cluster label in bytes.
pub(crate) const MAX_LABEL_LEN: usize = 255;
/// The overhead of a compound message in bytes. It applies once for the header and once for each
/// contained message.
pub(crate) const COMPOUND_OVERHEAD: usize = 2;

/// The label and keys that are used to wrap and unwrap all packets and streams of a cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EnvelopeCodec<'a> {
    pub label: &'a str,
    /// The keyring. The first key is used for encryption, and all keys are tried for decryption.
    pub keys: &'a [Key],
}

/// The error returned when a packet or stream is corrupt or does not belong to this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The message has a different cluster label.
    #[error("the message has a different cluster label")]
    LabelMismatch,
    /// The message is encrypted, but this member has no key.
    #[error("the message is encrypted, but this member has no key")]
    Encrypted,
    /// The message is not encrypted, but this member requires encryption.
    #[error("the message is not encrypted, but this member requires encryption")]
    NotEncrypted,
    /// The message could not be decrypted with any key in the keyring.
    #[error("the message is encrypted with a key that this member does not have")]
    UnknownKey,
    /// The checksum does not match, so the packet was corrupted in transit.
    #[error("checksum mismatch")]
    ChecksumMismatch,
    /// The data is not a valid memberlist or Serf message, or exceeds a limit.
    #[error("not a valid Serf message, or too long")]
    Invalid,
}

impl From<ReadError> for DecodeError {
    fn from(_: ReadError) -> Self {
        Self::Invalid
    }
}

impl EnvelopeCodec<'_> {
    /// Returns the number of bytes that the label and encryption add to a packet.
    pub(crate) fn overhead(&self) -> usize {
        let encryption = if self.keys.is_empty() { 0 } else { ENCRYPTION_OVERHEAD };
        self.label_len().saturating_add(encryption)
    }

    fn label_len(&self) -> usize {
        if self.label.is_empty() { 0 } else { self.label.len().saturating_add(2) }
    }

    /// Strips the label, decrypts the packet and verifies its checksum. The returned payload may
    /// still be compressed.
    pub(crate) fn unwrap_packet<'p>(&self, packet: &'p mut [u8]) -> Result<&'p [u8], DecodeError> {
        let packet = self.strip_label(packet)?;
        let label = self.label.as_bytes();
        let packet = if self.keys.is_empty() { packet } else { self.decrypt(packet, label)? };
        let [CHECKSUM, sum @ ..] = packet else { return Ok(packet) };
        let (sum, packet) = sum.split_first_chunk().ok_or(DecodeError::Invalid)?;
        if u32::from_be_bytes(*sum) == crc32(packet) {
            Ok(packet)
        } else {
            Err(DecodeError::ChecksumMismatch)
        }
    }

    /// Writes a packet to `buffer`, with the content that `write` produces. Returns the packet's
    /// length, or `None` if it does not fit.
    ///
    /// A nonce must never be reused.
    pub(crate) fn write_packet(
        &self,
        buffer: &mut [u8],
        nonce: [u8; NONCE_LEN],
        write: impl FnOnce(&mut Writer<'_>),
    ) -> Option<usize> {
        let mut header = SliceSink::new(buffer);
        self.write_label(&mut header);
        if !self.keys.is_empty() {
            Writer(&mut header).byte(ENCRYPTION_VERSION).raw(&nonce);
        }
        let start = header.len()?;
        let mut payload = SliceSink::new(buffer.get_mut(start..)?);
        write(&mut Writer(&mut payload));
        let end = start.checked_add(payload.len()?)?;
        let Some(key) = self.keys.first() else { return Some(end) };
        let (packet, rest) = buffer.split_at_mut_checked(end)?;
        let tag = key.encrypt(nonce, self.label.as_bytes(), packet.get_mut(start..)?)?;
        *rest.first_chunk_mut()? = tag;
        end.checked_add(TAG_LEN)
    }

    pub(crate) fn write_label(&self, output: &mut dyn ByteSink) {
        if !self.label.is_empty() {
            let mut writer = Writer(output);
            writer.byte(LABEL).byte(self.label.len() as u8).raw(self.label.as_bytes());
        }
    }

    /// Checks the label and returns the rest of the packet.
    fn strip_label<'p>(&self, packet: &'p mut [u8]) -> Result<&'p mut [u8], DecodeError> {
        let start = self.check_label(packet)?.ok_or(DecodeError::Invalid)?;
        packet.get_mut(start..).ok_or(DecodeError::Invalid)
    }

    /// Checks the label of a packet or stream and returns the offset at which it ends, or `None` if
    /// more bytes are needed.
    pub(crate) fn check_label(&self, bytes: &[u8]) -> Result<Option<usize>, DecodeError> {
        let label = match bytes {
            [] | [LABEL] => return Ok(None),
            [LABEL, len, rest @ ..] => rest.get(..usize::from(*len)),
            _ => Some(&[][..]),
        };
        match label {
            Some(label) if label != self.label.as_bytes() => Err(DecodeError::LabelMismatch),
            label => Ok(label.map(|_| self.label_len())),
        }
    }

    /// Decrypts `bytes` in place, which must consist of the version, nonce, ciphertext and tag.
    /// `associated` is the additional authenticated data.
    pub(crate) fn decrypt<'p>(
        &self,
        bytes: &'p mut [u8],
        associated: &[u8],
    ) -> Result<&'p [u8], DecodeError> {
        let (version, rest) = bytes.split_first_mut().ok_or(DecodeError::Invalid)?;
        if *version != ENCRYPTION_VERSION {
            return Err(DecodeError::NotEncrypted);
        }
        let (nonce, rest) = rest.split_first_chunk_mut().ok_or(DecodeError::NotEncrypted)?;
        let (payload, tag) = rest.split_last_chunk_mut().ok_or(DecodeError::NotEncrypted)?;
        let mut keys = self.keys.iter();
        match keys.any(|key| key.decrypt(*nonce, associated, payload, *tag)) {
            true => Ok(payload),
            false => Err(DecodeError::UnknownKey),
        }
    }
}

/// Computes the CRC-32 checksum (IEEE 802.3).
fn crc32(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0, |sum, byte| {
        (0..8).fold(sum ^ u32::from(*byte), |sum, _| {
            sum >> 1 ^ if sum & 1 == 1 { 0xedb8_8320 } else { 0 }
        })
    })
}

/// A reusable buffer for decompressing packets.
#[derive(Debug)]
pub(crate) struct DecompressBuffer<const LEN: usize, const TABLE: usize> {
    table: [u32; TABLE],
    bytes: [u8; LEN],
}

impl<const LEN: usize, const TABLE: usize> DecompressBuffer<LEN, TABLE> {
    pub(crate) const fn new() -> Self {
        Self { table: [0; TABLE], bytes: [0; LEN] }
    }

    /// Returns an iterator over the messages in a decrypted packet, decompressing the packet if
    /// necessary.
    pub(crate) fn decompress_messages<'a>(
        &'a mut self,
        packet: &'a [u8],
    ) -> Result<PacketMessageIter<'a>, ReadError> {
        let packet = match packet {
            [COMPRESSED, map @ ..] => {
                lzw::decompress(compressed_payload(map)?, &mut self.table, &mut self.bytes)?
            }
            _ => packet,
        };
        let [COMPOUND, compound @ ..] = packet else {
            return Ok(PacketMessageIter { lens: None, parts: Reader(packet) });
        };
        let mut parts = Reader(compound);
        let count = parts.read_uint(1)? as usize;
        Ok(PacketMessageIter { lens: Some(parts.take(count.saturating_mul(2))?), parts })
    }
}

/// Extracts the LZW data from the msgpack map of a compressed message.
pub(crate) fn compressed_payload(map: &[u8]) -> Result<&[u8], ReadError> {
    let fields = Reader(map).read_value()?.as_map()?;
    match fields.get("Algo").as_uint()? {
        0u8 => fields.get("Buf").as_bytes(),
        _ => Err(ReadError::Invalid),
    }
}

/// An iterator over the messages in a packet. An invalid message yields an error, and iteration
/// continues with the next message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PacketMessageIter<'a> {
    /// The encoded lengths of the messages in a compound message, or `None` if the packet holds a
    /// single message.
    lens: Option<&'a [u8]>,
    parts: Reader<'a>,
}

impl<'a> Iterator for PacketMessageIter<'a> {
    type Item = Result<Message<'a>, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        let len = match self.lens {
            Some(lens) => {
                let (len, rest) = lens.split_first_chunk()?;
                self.lens = Some(rest);
                u16::from_be_bytes(*len).into()
            }
            None if self.parts.0.is_empty() => return None,
            None => self.parts.0.len(),
        };
        Some(self.parts.take(len).and_then(Message::read))
    }
}
