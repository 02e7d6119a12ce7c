//! The layers around the messages of a cluster: its label, encryption, checksum and compression.

use super::key::{Key, NONCE_LEN, TAG_LEN};
use super::lzw;
use super::memberlist::{COMPOUND, COMPRESSED, Message};
use super::msgpack::{Output, ReadError, Reader, Slice, Writer};

const CHECKSUM: u8 = 12;
const LABEL: u8 = 244;
/// The version of encryption without padding, which all releases of the last ten years write.
pub(crate) const ENCRYPTION_VERSION: u8 = 1;
/// Version, nonce and tag.
pub(crate) const ENCRYPTION_LEN: usize = 1 + NONCE_LEN + TAG_LEN;
/// Maximum length of a label in bytes.
pub(crate) const LABEL_LEN_MAX: usize = 255;
/// Bytes that a compound takes for itself, and for each message in it.
pub(crate) const COMPOUND_LEN: usize = 2;

/// What all packets and streams of a cluster have in common.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Envelope<'a> {
    pub label: &'a str,
    /// The first key encrypts, all keys decrypt.
    pub keys: &'a [Key],
}

/// A packet or a stream is not from a member of this cluster, or is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// The packet has another label.
    #[error("it has another label")]
    Label,
    /// The packet is encrypted, and there is no key here.
    #[error("it is encrypted, and this member has no key")]
    Encrypted,
    /// The packet is not encrypted.
    #[error("it is not encrypted, and this member has a key")]
    NotEncrypted,
    /// The packet is encrypted with another key.
    #[error("it is encrypted with a key that this member does not have")]
    Key,
    /// The packet has changed on its way.
    #[error("its checksum is wrong")]
    Checksum,
    /// The packet is nothing that memberlist or Serf sends, or exceeds a limit.
    #[error("it is no message of Serf, or too long")]
    Invalid,
}

impl From<ReadError> for Rejected {
    fn from(_: ReadError) -> Self {
        Self::Invalid
    }
}

impl Envelope<'_> {
    /// Bytes that are added to the messages in a packet.
    pub(crate) fn overhead(&self) -> usize {
        let encryption = if self.keys.is_empty() { 0 } else { ENCRYPTION_LEN };
        self.label_len().saturating_add(encryption)
    }

    fn label_len(&self) -> usize {
        if self.label.is_empty() { 0 } else { self.label.len().saturating_add(2) }
    }

    /// Removes all layers but compression.
    pub(crate) fn open_packet<'p>(&self, packet: &'p mut [u8]) -> Result<&'p [u8], Rejected> {
        let packet = self.without_label(packet)?;
        let label = self.label.as_bytes();
        let packet = if self.keys.is_empty() { packet } else { self.decrypt(packet, label)? };
        let [CHECKSUM, sum @ ..] = packet else { return Ok(packet) };
        let (sum, packet) = sum.split_first_chunk().ok_or(Rejected::Invalid)?;
        if u32::from_be_bytes(*sum) == crc32(packet) { Ok(packet) } else { Err(Rejected::Checksum) }
    }

    /// Writes a packet with what `write` writes. Returns its length; `None` if it does not fit.
    ///
    /// Each nonce must be used once only.
    pub(crate) fn write_packet(
        &self,
        buffer: &mut [u8],
        nonce: [u8; NONCE_LEN],
        write: impl FnOnce(&mut Writer<'_>),
    ) -> Option<usize> {
        let mut head = Slice::new(buffer);
        self.write_label(&mut head);
        if !self.keys.is_empty() {
            Writer(&mut head).byte(ENCRYPTION_VERSION).raw(&nonce);
        }
        let start = head.len()?;
        let mut text = Slice::new(buffer.get_mut(start..)?);
        write(&mut Writer(&mut text));
        let end = start.checked_add(text.len()?)?;
        let Some(key) = self.keys.first() else { return Some(end) };
        let (packet, rest) = buffer.split_at_mut_checked(end)?;
        let tag = key.encrypt(nonce, self.label.as_bytes(), packet.get_mut(start..)?)?;
        *rest.first_chunk_mut()? = tag;
        end.checked_add(TAG_LEN)
    }

    pub(crate) fn write_label(&self, output: &mut dyn Output) {
        if !self.label.is_empty() {
            let mut writer = Writer(output);
            writer.byte(LABEL).byte(self.label.len() as u8).raw(self.label.as_bytes());
        }
    }

    /// Removes the label.
    fn without_label<'p>(&self, packet: &'p mut [u8]) -> Result<&'p mut [u8], Rejected> {
        let start = self.label_end(packet)?.ok_or(Rejected::Invalid)?;
        packet.get_mut(start..).ok_or(Rejected::Invalid)
    }

    /// Where the label of a packet or of a stream ends; `None` if there must be more bytes.
    pub(crate) fn label_end(&self, bytes: &[u8]) -> Result<Option<usize>, Rejected> {
        let label = match bytes {
            [] | [LABEL] => return Ok(None),
            [LABEL, len, rest @ ..] => rest.get(..usize::from(*len)),
            _ => Some(&[][..]),
        };
        match label {
            Some(label) if label != self.label.as_bytes() => Err(Rejected::Label),
            label => Ok(label.map(|_| self.label_len())),
        }
    }

    /// Decrypts version, nonce, text and tag in place. `associated` is authenticated too.
    pub(crate) fn decrypt<'p>(
        &self,
        bytes: &'p mut [u8],
        associated: &[u8],
    ) -> Result<&'p [u8], Rejected> {
        let (version, rest) = bytes.split_first_mut().ok_or(Rejected::Invalid)?;
        if *version != ENCRYPTION_VERSION {
            return Err(Rejected::NotEncrypted);
        }
        let (nonce, rest) = rest.split_first_chunk_mut().ok_or(Rejected::NotEncrypted)?;
        let (text, tag) = rest.split_last_chunk_mut().ok_or(Rejected::NotEncrypted)?;
        let mut keys = self.keys.iter();
        match keys.any(|key| key.decrypt(*nonce, associated, text, *tag)) {
            true => Ok(text),
            false => Err(Rejected::Key),
        }
    }
}

/// CRC-32 of IEEE 802.3.
fn crc32(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0, |sum, byte| {
        (0..8).fold(sum ^ u32::from(*byte), |sum, _| {
            sum >> 1 ^ if sum & 1 == 1 { 0xedb8_8320 } else { 0 }
        })
    })
}

/// Memory to decompress packets.
#[derive(Debug)]
pub(crate) struct Unpacked<const LEN: usize, const TABLE: usize> {
    table: [u32; TABLE],
    bytes: [u8; LEN],
}

impl<const LEN: usize, const TABLE: usize> Unpacked<LEN, TABLE> {
    pub(crate) const fn new() -> Self {
        Self { table: [0; TABLE], bytes: [0; LEN] }
    }

    /// The messages in a packet that was opened.
    pub(crate) fn messages<'a>(&'a mut self, packet: &'a [u8]) -> Result<Messages<'a>, ReadError> {
        let packet = match packet {
            [COMPRESSED, map @ ..] => {
                lzw::decompress(compressed(map)?, &mut self.table, &mut self.bytes)?
            }
            _ => packet,
        };
        let [COMPOUND, compound @ ..] = packet else {
            return Ok(Messages { lens: None, parts: Reader(packet) });
        };
        let mut parts = Reader(compound);
        let count = parts.number(1)? as usize;
        Ok(Messages { lens: Some(parts.take(count.saturating_mul(2))?), parts })
    }
}

/// The bytes in a compressed message, which is a map.
pub(crate) fn compressed(map: &[u8]) -> Result<&[u8], ReadError> {
    let fields = Reader(map).value()?.map()?;
    match fields.get("Algo").number()? {
        0u8 => fields.get("Buf").bytes(),
        _ => Err(ReadError::Invalid),
    }
}

/// The messages of a packet, one after another. An invalid one is an error, the others are read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Messages<'a> {
    /// The lengths of the parts; `None` if the packet is one message.
    lens: Option<&'a [u8]>,
    parts: Reader<'a>,
}

impl<'a> Iterator for Messages<'a> {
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
