//! The record format, which frames each message within a log.

use crate::clock::Timestamp;
use crate::lamport::MAX_COUNTER;
use crate::log_id::LogKind;

/// Maximum encoded length of a record header, in bytes.
pub(crate) const MAX_HEADER_LEN: usize = 24;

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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    kind: u8,
    pub timestamp: Timestamp,
    /// Length of the payload, in bytes.
    pub len: u32,
    /// The Lamport counter, which only broadcasts have.
    counter: Option<u64>,
}

impl RecordHeader {
    pub(crate) fn new(
        kind: PayloadKind,
        timestamp: Timestamp,
        len: usize,
        counter: Option<u64>,
    ) -> Self {
        Self {
            kind: kind.to_wire(),
            timestamp,
            len: u32::try_from(len).unwrap_or(u32::MAX),
            counter,
        }
    }

    /// Encodes the header into `buffer` and returns the encoded bytes.
    pub(crate) fn write(self, buffer: &mut [u8; MAX_HEADER_LEN]) -> &[u8] {
        let common = (self.kind, self.timestamp, self.len);
        let written = match self.counter {
            Some(counter) => postcard::to_slice(&(common, counter), buffer),
            None => postcard::to_slice(&common, buffer),
        };
        written.map_or(&[], |written| &*written)
    }
}

/// The decoded header of a record, with the record's position in its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordInfo {
    pub kind: PayloadKind,
    /// When the record was written, on the clock of the log's owner.
    pub timestamp: Timestamp,
    /// The Lamport counter of a broadcast, and otherwise 0.
    pub counter: u64,
    pub start: u64,
    /// The log position at which the payload starts.
    pub payload_start: u64,
    pub end: u64,
}

impl RecordInfo {
    /// Decodes the record header at the start of `bytes`, which are at position `start` in the log.
    /// Returns `None` if the header is incomplete or invalid.
    pub(crate) fn read(bytes: &[u8], start: u64, log: LogKind) -> Option<Self> {
        let ((kind, timestamp, len), rest) =
            postcard::take_from_bytes::<(u8, Timestamp, u32)>(bytes).ok()?;
        let (counter, rest) =
            if log.is_broadcast() { postcard::take_from_bytes(rest).ok()? } else { (0, rest) };
        let counter = MAX_COUNTER.min(counter);
        let payload_start = start.saturating_add(bytes.len().saturating_sub(rest.len()) as u64);
        let end = payload_start.saturating_add(len.into());
        let kind = PayloadKind::from_wire(kind);
        Some(Self { kind, timestamp, counter, start, payload_start, end })
    }

    /// Iterates over the records whose headers are in `bytes`, which begin at position `start`.
    pub(crate) fn read_all(bytes: &[u8], start: u64, log: LogKind) -> impl Iterator<Item = Self> {
        core::iter::successors(Self::read(bytes, start, log), move |record| {
            let offset = usize::try_from(record.end.saturating_sub(start)).ok()?;
            Self::read(bytes.get(offset..)?, record.end, log)
        })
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
        assert_eq!(
            RecordHeader::new(kind, timestamp, 0, None).write(&mut [0; MAX_HEADER_LEN]),
            bytes
        );
        let record = RecordInfo { kind, timestamp, counter: 0, start: 0, payload_start: 4, end: 4 };
        assert_eq!(RecordInfo::read(&bytes, 0, LogKind::State), Some(record));
        assert_eq!(RecordInfo::read(&bytes, 0, LogKind::Broadcast), None);

        let bytes = [0x00, 0xac, 0x02, 0x00, 0x07];
        let header = RecordHeader::new(kind, timestamp, 0, Some(7));
        assert_eq!(header.write(&mut [0; MAX_HEADER_LEN]), bytes);
        let record = RecordInfo { counter: 7, payload_start: 5, end: 5, ..record };
        assert_eq!(RecordInfo::read(&bytes, 0, LogKind::Broadcast), Some(record));
    }

    #[test]
    fn the_longest_header_fits_and_an_excessive_counter_is_clamped() {
        let header =
            RecordHeader::new(PayloadKind::Message, Timestamp(u64::MAX), usize::MAX, Some(1 << 55));
        let record =
            RecordInfo::read(header.write(&mut [0; MAX_HEADER_LEN]), 0, LogKind::Broadcast);
        assert_eq!(record.unwrap().counter, MAX_COUNTER);
    }
}
