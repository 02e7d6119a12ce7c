//! The record format, which frames each message within a log.

use serde::{Deserialize, Serialize};

use crate::clock::Timestamp;

/// Maximum encoded length of a record header, in bytes.
pub(crate) const MAX_HEADER_LEN: usize = 16;

/// The type of a message's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PayloadKind {
    /// Opaque application data.
    Message,
    /// A named event: see [`NamedEvent`](crate::NamedEvent).
    Event,
    /// A query: see [`QueryRequest`](crate::QueryRequest).
    Query,
    /// A response to a query: see [`QueryResponse`](crate::QueryResponse).
    Response,
    /// Entries of a member's per-node state.
    Entries,
    /// A compaction marker. Its payload is the log position, encoded as a varint, at which the
    /// member's state now starts.
    Start,
    /// A kind that was introduced by a later release. Applications should ignore it.
    Unknown(u8),
}

/// The record kinds, indexed by their wire value.
const KINDS: [PayloadKind; 6] = [
    PayloadKind::Message,
    PayloadKind::Event,
    PayloadKind::Query,
    PayloadKind::Response,
    PayloadKind::Entries,
    PayloadKind::Start,
];

impl PayloadKind {
    fn to_wire(self) -> u8 {
        if let Self::Unknown(number) = self {
            return number;
        }
        KINDS.iter().position(|kind| *kind == self).unwrap_or(0) as u8
    }

    fn from_wire(number: u8) -> Self {
        KINDS.get(usize::from(number)).copied().unwrap_or(Self::Unknown(number))
    }
}

/// The header that precedes each message payload in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordHeader {
    kind: u8,
    pub timestamp: Timestamp,
    /// Length of the payload, in bytes.
    pub len: u32,
}

impl RecordHeader {
    pub(crate) fn new(kind: PayloadKind, timestamp: Timestamp, len: usize) -> Self {
        Self { kind: kind.to_wire(), timestamp, len: u32::try_from(len).unwrap_or(u32::MAX) }
    }

    /// Encodes the header into `buffer` and returns the encoded bytes.
    pub(crate) fn write(self, buffer: &mut [u8; MAX_HEADER_LEN]) -> &[u8] {
        postcard::to_slice(&self, buffer).map_or(&[], |written| &*written)
    }
}

/// The decoded header of a record, with the record's position in its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordInfo {
    pub kind: PayloadKind,
    /// When the record was written, on the clock of the log's owner.
    pub timestamp: Timestamp,
    pub start: u64,
    /// The log position at which the payload starts.
    pub payload_start: u64,
    pub end: u64,
}

impl RecordInfo {
    /// Decodes the record header at the start of `bytes`, which are at position `start` in the log.
    /// Returns `None` if the header is incomplete or invalid.
    pub(crate) fn read(bytes: &[u8], start: u64) -> Option<Self> {
        let (RecordHeader { kind, timestamp, len }, rest) =
            postcard::take_from_bytes(bytes).ok()?;
        let payload_start = start.saturating_add(bytes.len().saturating_sub(rest.len()) as u64);
        let end = payload_start.saturating_add(len.into());
        Some(Self { kind: PayloadKind::from_wire(kind), timestamp, start, payload_start, end })
    }

    /// Returns the length of the record including its header, in bytes.
    pub(crate) const fn len(&self) -> u64 {
        self.end.saturating_sub(self.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected bytes are the example in `WIRE.md`.
    #[test]
    fn an_empty_message_is_only_a_header() {
        let (kind, timestamp) = (PayloadKind::Message, Timestamp(300));
        let bytes = [0x00, 0xac, 0x02, 0x00];
        assert_eq!(RecordHeader::new(kind, timestamp, 0).write(&mut [0; MAX_HEADER_LEN]), bytes);
        let record = RecordInfo { kind, timestamp, start: 0, payload_start: 4, end: 4 };
        assert_eq!(RecordInfo::read(&bytes, 0), Some(record));
    }
}
