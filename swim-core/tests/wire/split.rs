//! Splits packets into frames, as specified.

use std::collections::BTreeSet;

use proptest::sample::Index;

/// Bytes of the header before the sender: version, flags, label.
pub const HEADER_FIXED_LEN: usize = 6;

/// Bytes of the header after the incarnation: the period.
pub const PERIOD_LEN: usize = 2;

const GENERATION_LEN: usize = 2;

/// A packet split into its header and frames, as specified.
#[derive(Clone, Debug)]
pub struct SplitPacket {
    pub header: Vec<u8>,
    pub frames: Vec<(u8, Vec<u8>)>,
}

impl SplitPacket {
    pub fn new(bytes: &[u8]) -> Self {
        let sender_end = HEADER_FIXED_LEN + varint_len(&bytes[HEADER_FIXED_LEN..]);
        let header_end = sender_end + incarnation_len(&bytes[sender_end..]) + PERIOD_LEN;
        let (header, mut rest) = bytes.split_at(header_end);
        let mut frames = Vec::new();
        while !rest.is_empty() {
            let length_len = varint_len(rest);
            let high = if length_len == 2 { usize::from(rest[1]) << 7 } else { 0 };
            let body_len = usize::from(rest[0] & 0x7f) | high;
            let body_end = length_len + 1 + body_len;
            frames.push((rest[length_len], rest[length_len + 1..body_end].to_vec()));
            rest = &rest[body_end..];
        }
        Self { header: header.to_vec(), frames }
    }

    pub fn insert(&mut self, position: Index, kind: u8, body: Vec<u8>) {
        self.frames.insert(position.index(self.frames.len() + 1), (kind, body));
    }

    pub fn bytes(&self) -> Vec<u8> {
        let mut bytes = self.header.clone();
        for (kind, body) in &self.frames {
            match body.len() {
                len @ 0..128 => bytes.push(len as u8),
                len => bytes.extend([len as u8 | 0x80, (len >> 7) as u8]),
            }
            bytes.push(*kind);
            bytes.extend(body);
        }
        bytes
    }

    /// The end of each frame, or of the packet.
    pub fn boundaries(&self) -> BTreeSet<usize> {
        let heads = |count| Self { frames: self.frames[..count].to_vec(), ..self.clone() };
        (0..=self.frames.len()).map(|count| heads(count).bytes().len()).collect()
    }
}

pub fn varint_len(bytes: &[u8]) -> usize {
    1 + bytes.iter().position(|byte| byte & 0x80 == 0).expect("the end of a varint")
}

pub fn incarnation_len(bytes: &[u8]) -> usize {
    let generation_end = varint_len(bytes) + GENERATION_LEN;
    generation_end + varint_len(&bytes[generation_end..])
}

/// Like [`longer_varints`], for an ID and the two varints of the incarnation that follows it.
pub fn longer_id_and_incarnation(bytes: &[u8], lens: &[usize]) -> Vec<u8> {
    let id_len = varint_len(bytes);
    let (head, rest) = bytes.split_at(id_len + varint_len(&bytes[id_len..]));
    let (generation, number) = rest.split_at(GENERATION_LEN);
    let head = longer_varints(head, &[lens[0], lens[1].min(5)]);
    [&head, generation, &longer_varints(number, &[lens[2].min(3)])].concat()
}

/// Re-encodes the same varints with the given lengths, or with their minimum length if that is
/// greater.
pub fn longer_varints(mut bytes: &[u8], lens: &[usize]) -> Vec<u8> {
    let mut longer = Vec::new();
    for &len in lens {
        let (varint, rest) = bytes.split_at(varint_len(bytes));
        longer.extend(varint);
        for _ in varint.len()..len {
            *longer.last_mut().expect("a varint") |= 0x80;
            longer.push(0);
        }
        bytes = rest;
    }
    assert!(bytes.is_empty());
    longer
}
