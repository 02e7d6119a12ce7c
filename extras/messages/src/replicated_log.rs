//! The local copy of one append-only message log.

use core::ops::Range;
use swim_protocol::Instant;
use swim_protocol::unstable::CompactDuration;

use crate::clock::{Age, OwnerClock, Timestamp};
use crate::frame::LogExtent;
use crate::log_buffer::Buffer;
use crate::log_id::LogId;
use crate::log_record::{MAX_HEADER_LEN, PayloadKind, RecordHeader, RecordInfo};

/// For how long after they were written the obsolete records of a state log are kept, capacity
/// permitting. A reader has this long to fetch a state, however soon its owner compacts again.
/// Otherwise a distant reader would start again at every compaction, and never finish. Compacting
/// less often would also help, but the longer logs would not fit on devices.
pub(crate) const OBSOLETE_STATE_RETENTION: CompactDuration = CompactDuration::from_secs(10);

/// Whether the local node reads a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The node has heard of the log, but does not know yet where to start reading. The copy is
    /// empty, and its clock is only good for choosing a log to evict.
    Unstarted,
    Reading,
    /// The log holds a member's state and does not fit in local memory.
    Oversized,
}

/// Broadcasts that this node has heard of, but did not have at that time.
#[derive(Clone, Copy, Debug)]
struct AwaitedBytes {
    start: u64,
    end: u64,
    /// When to report them as lost.
    deadline: Instant,
}

/// An unbounded, append-only sequence of records. Each member stores only the most recent part of
/// the sequence.
///
/// ```text
///      first_position       read_position    complete_position      next_position
///  discarded  | delivered, stored |  not delivered  |  incomplete record  |  out of order
/// ```
///
/// A position is a byte offset from the start of the log. `first_position`, `read_position` and
/// `complete_position` are always record boundaries.
pub(crate) struct Log<B: ?Sized> {
    pub id: LogId,
    first_position: u64,
    /// In a state log, where the latest compaction starts. The records before it are obsolete.
    state_start: u64,
    /// The latest such position that any peer has announced, which the copy may not reach yet.
    pub announced_start: u64,
    read_position: u64,
    complete_position: u64,
    next_position: u64,
    pub stage: Stage,
    pub clock: OwnerClock,
    /// When the newest record was written, even if it is incomplete or has been discarded.
    last_write: Timestamp,
    /// When the record that ends at `first_position` was written.
    preceding_write: Timestamp,
    /// Whether a message has been delivered or reported as lost. All later ones then are too,
    /// whatever their age.
    pub is_delivering: bool,
    /// Whether the log is included in anti-entropy digests.
    pub is_in_digest: bool,
    awaited: Option<AwaitedBytes>,
    bytes: B,
}

impl<B: Buffer> Log<B> {
    /// Creates an empty log whose start and end are not known yet.
    pub(crate) fn new(id: LogId, clock: OwnerClock, last_write: Timestamp, bytes: B) -> Self {
        Self {
            id,
            first_position: 0,
            state_start: 0,
            announced_start: 0,
            read_position: 0,
            complete_position: 0,
            next_position: 0,
            stage: Stage::Unstarted,
            clock,
            last_write,
            preceding_write: Timestamp::default(),
            is_delivering: false,
            is_in_digest: true,
            awaited: None,
            bytes,
        }
    }
}

impl<B: Buffer + ?Sized> Log<B> {
    /// Discards all stored bytes, and reads on from `position`. Returns the number of bytes that
    /// were skipped without being delivered.
    pub(crate) fn skip_to(&mut self, position: u64, preceding_write: Timestamp) -> u64 {
        let missed = position.saturating_sub(self.read_position);
        self.bytes.remove_front(usize::MAX);
        (self.first_position, self.read_position) = (position, position);
        (self.complete_position, self.next_position) = (position, position);
        self.state_start = position;
        self.preceding_write = preceding_write;
        if self.id.kind.is_broadcast() {
            self.last_write = preceding_write;
        }
        self.stage = Stage::Reading;
        missed
    }

    /// Discards a state log that does not fit in local memory, and marks it as oversized. Returns
    /// `false` if the log was marked already.
    pub(crate) fn discard_as_oversized(&mut self) -> bool {
        let was_known = self.stage == Stage::Oversized;
        self.skip_to(0, Timestamp::default());
        self.stage = Stage::Oversized;
        !was_known
    }

    /// Discards everything after `end`, including data that was received out of order.
    pub(crate) fn truncate_after(&mut self, end: u64) {
        self.bytes.resize(self.buffer_index(end).min(self.len()));
        (self.read_position, self.next_position) =
            (self.read_position.min(end), self.next_position.min(end));
        self.complete_position = self.complete_position.min(end);
    }

    /// Discards all bytes that have not been delivered yet, so they must be fetched again.
    pub(crate) fn drop_undelivered(&mut self) {
        self.truncate_after(self.read_position);
    }

    /// Returns the position of the first stored byte.
    pub(crate) fn first_position(&self) -> u64 {
        self.first_position
    }

    /// Returns the position of the first stored byte that is not obsolete.
    pub(crate) fn start_position(&self) -> u64 {
        self.state_start.max(self.first_position)
    }

    /// Returns `true` if a record of a state log has been read that is not obsolete. The first of
    /// these records holds a whole state.
    pub(crate) fn has_read_state(&self) -> bool {
        self.read_position > self.start_position()
    }

    /// Returns the position up to which all bytes have been received or skipped.
    pub(crate) fn next_position(&self) -> u64 {
        self.next_position
    }

    /// Returns the highest position up to which the buffer can [store](Self::store_received) data.
    pub(crate) fn max_storable_position(&self) -> u64 {
        self.read_position.saturating_add(self.bytes.max_len() as u64)
    }

    /// Returns the number of bytes in the buffer.
    pub(crate) fn len(&self) -> usize {
        self.bytes.bytes().len()
    }

    /// Returns how many more bytes the buffer can take if it drops the obsolete records.
    pub(crate) fn capacity_left(&self) -> usize {
        let obsolete_len = self.buffer_index(self.start_position());
        self.bytes.max_len().saturating_sub(self.len().saturating_sub(obsolete_len))
    }

    /// Returns the part of the copy from the record boundary `from` onward, for a `Have` frame.
    /// Obsolete records are not advertised.
    pub(crate) fn advertised_extent(&self, from: u64, now: Instant) -> LogExtent {
        let from = from.max(self.start_position());
        let skipped = self.records().take_while(|record| record.end <= from).last();
        let (first, preceding_write) = skipped
            .map_or((self.first_position, self.preceding_write), |it| (it.end, it.timestamp));
        LogExtent {
            first,
            next: self.next_position.max(first),
            clock: self.clock.reading(now),
            last_write: self.last_write,
            preceding_write,
        }
    }

    /// Returns the contiguous stored bytes that start at position `from`.
    pub(crate) fn bytes_from(&self, from: u64) -> &[u8] {
        if from < self.first_position {
            return &[];
        }
        self.bytes
            .bytes()
            .get(self.buffer_index(from)..self.buffer_index(self.next_position))
            .unwrap_or_default()
    }

    /// Returns the payload of a record, or `None` if the record is not fully stored.
    pub(crate) fn payload(&self, record: &RecordInfo) -> Option<&[u8]> {
        self.bytes_from(record.payload_start)
            .get(..record.end.saturating_sub(record.payload_start) as usize)
    }

    /// Appends a message to a log that this node owns. If the buffer is full, evicts obsolete
    /// records, and those older than `min_retention` unless that is `None`. Returns `false` if the
    /// message still does not fit.
    pub(crate) fn append(
        &mut self,
        (kind, message): (PayloadKind, &[u8]),
        counter: Option<u64>,
        now: Instant,
        min_retention: Option<CompactDuration>,
    ) -> bool {
        let mut buffer = [0; MAX_HEADER_LEN];
        let timestamp = self.clock.reading(now).now;
        let header = RecordHeader::new(kind, timestamp, message.len(), counter).write(&mut buffer);
        let len = header.len().saturating_add(message.len());
        while self.len().saturating_add(len) > self.bytes.max_len() {
            let is_evictable = min_retention
                .zip(self.oldest_record_age(now))
                .is_some_and(|(min, age)| age.max >= min);
            if !(is_evictable || self.has_obsolete_record()) || !self.drop_oldest_record() {
                return false;
            }
        }
        let message_at = self.next_position.saturating_add(header.len() as u64);
        self.write_at(self.next_position, header);
        self.write_at(message_at, message);
        self.mark_received_up_to(self.next_position.saturating_add(len as u64));
        self.read_position = self.next_position;
        true
    }

    /// Removes whole records from a log that this node owns, and shifts the later records to close
    /// the gap. The removed records must not have been sent to any peer.
    pub(crate) fn remove_range(&mut self, Range { start, end }: Range<u64>) {
        let (from, to, len) = (self.buffer_index(start), self.buffer_index(end), self.len());
        if from <= to && to <= len {
            self.bytes.bytes_mut().copy_within(to.., from);
            self.bytes.resize(len.saturating_sub(to.saturating_sub(from)));
            self.next_position = self.next_position.saturating_sub(end.saturating_sub(start));
            (self.read_position, self.complete_position) = (self.next_position, self.next_position);
        }
    }

    /// Stores received bytes at position `at`, which must not be before
    /// [`next_position`](Self::next_position). If the buffer is full, evicts records that were
    /// already delivered. Returns `false` if the bytes still do not fit.
    pub(crate) fn store_received(&mut self, at: u64, chunk: &[u8]) -> bool {
        let end = at.saturating_add(chunk.len() as u64);
        if end > self.max_storable_position() {
            return false;
        }
        while end.saturating_sub(self.first_position) > self.bytes.max_len() as u64 {
            if !self.drop_oldest_record() {
                return false;
            }
        }
        self.write_at(at, chunk)
    }

    /// Marks all bytes before `next` as received.
    pub(crate) fn mark_received_up_to(&mut self, next: u64) {
        self.next_position = self.next_position.max(next);
        while let Some(record) = self.record_at(self.complete_position) {
            self.last_write = record.timestamp;
            if record.end > self.next_position {
                break;
            }
            self.complete_position = record.end;
        }
    }

    /// Discards the records that end at or before `position`.
    pub(crate) fn discard_up_to(&mut self, position: u64) {
        let is_obsolete =
            |log: &Self| log.record_at(log.first_position).is_some_and(|it| it.end <= position);
        while is_obsolete(self) && self.drop_oldest_record() {}
    }

    /// Marks the records of a state log that end at or before `position` as obsolete. Does nothing
    /// unless they have all been read.
    pub(crate) fn compact(&mut self, position: u64, now: Instant) {
        if position <= self.start_position() || position > self.read_position {
            return;
        }
        let last_obsolete = self.records().take_while(|record| record.end <= position).last();
        self.state_start = last_obsolete.map_or(self.state_start, |record| record.end);
        self.drop_older_than(OBSOLETE_STATE_RETENTION, now);
    }

    /// Returns the first record that has not been delivered, if at least its header is stored.
    pub(crate) fn first_unread_record(&self) -> Option<RecordInfo> {
        self.record_at(self.read_position)
    }

    /// Returns `true` if [`read_next_record`](Self::read_next_record) would return a record.
    pub(crate) fn has_unread_record(&self) -> bool {
        self.first_unread_record().is_some_and(|record| self.is_record_readable(&record))
    }

    /// Returns the next record that has not been delivered to the application. A record that is too
    /// large for the buffer is skipped, and its [payload](Self::payload) is unavailable.
    pub(crate) fn read_next_record(&mut self, now: Instant) -> Option<RecordInfo> {
        let record = self.first_unread_record().filter(|it| self.is_record_readable(it))?;
        if self.exceeds_buffer(&record) {
            self.skip_to(record.end, record.timestamp);
        } else {
            self.read_position = record.end;
        }
        if self.id.kind.is_state() && record.kind == PayloadKind::Start {
            let position = self.payload(&record).and_then(|it| postcard::from_bytes(it).ok());
            self.compact(position.unwrap_or(0), now);
        }
        Some(record)
    }
}

/// Ages and expiry.
impl<B: Buffer + ?Sized> Log<B> {
    pub(crate) fn last_write(&self) -> Timestamp {
        self.last_write
    }

    /// Returns the age of the newest record.
    pub(crate) fn idle_time(&self, now: Instant) -> Age {
        self.clock.age(self.last_write, now)
    }

    /// Returns the age of the newest record that has been discarded or skipped.
    pub(crate) fn discarded_age(&self, now: Instant) -> Age {
        self.clock.age(self.preceding_write, now)
    }

    /// Returns the position of the first stored record that may be at most `max_age` old. If all
    /// are older, this is the end of the last record, even if that record is incomplete.
    pub(crate) fn first_position_within_age(&self, max_age: CompactDuration, now: Instant) -> u64 {
        let is_older = |record: &RecordInfo| self.clock.age(record.timestamp, now).min > max_age;
        self.records().take_while(is_older).last().map_or(self.first_position, |it| it.end)
    }

    /// Discards the delivered messages or obsolete state records that are at least `age` old.
    pub(crate) fn drop_older_than(&mut self, age: CompactDuration, now: Instant) {
        let is_older = |log: &Self| log.oldest_record_age(now).is_some_and(|it| it.min >= age);
        while is_older(self) && self.drop_oldest_record() {}
    }

    /// Records that the bytes up to `end` exist, and are lost unless they arrive by `deadline`. A
    /// copy that has not grown since the last call keeps its deadline.
    pub(crate) fn await_bytes(&mut self, end: u64, deadline: Instant) {
        let start = self.next_position;
        if end > start && self.awaited.is_none_or(|earlier| earlier.end < end) {
            let stuck = self.awaited.filter(|earlier| earlier.start == start);
            let deadline = stuck.map_or(deadline, |earlier| earlier.deadline);
            self.awaited = Some(AwaitedBytes { start, end, deadline });
        }
    }

    /// Returns `true` if [awaited](Self::await_bytes) bytes have not arrived yet.
    pub(crate) fn awaits_bytes(&self) -> bool {
        self.awaited.is_some_and(|awaited| awaited.end > self.next_position)
    }

    /// Returns `true`, once, if awaited bytes have missed their deadline.
    pub(crate) fn take_overdue(&mut self, now: Instant) -> bool {
        self.awaits_bytes() && self.awaited.take_if(|awaited| awaited.deadline <= now).is_some()
    }

    /// Returns the record at the end of the copy that has arrived only in part.
    pub(crate) fn incomplete_record(&self) -> Option<RecordInfo> {
        self.record_at(self.complete_position)
    }

    fn oldest_record_age(&self, now: Instant) -> Option<Age> {
        Some(self.clock.age(self.record_at(self.first_position)?.timestamp, now))
    }
}

/// Access to the buffer.
impl<B: Buffer + ?Sized> Log<B> {
    /// Iterates over the records of which at least the header is stored.
    fn records(&self) -> impl Iterator<Item = RecordInfo> {
        let start = self.first_position;
        RecordInfo::read_all(self.bytes_from(start), start, self.id.kind)
    }

    fn is_record_readable(&self, record: &RecordInfo) -> bool {
        let is_skipped = self.exceeds_buffer(record) && self.id.kind.is_broadcast();
        is_skipped || record.end <= self.next_position
    }

    fn exceeds_buffer(&self, record: &RecordInfo) -> bool {
        record.len() > self.bytes.max_len() as u64
    }

    /// Returns the record that starts at `position`, provided that at least its header is stored.
    fn record_at(&self, position: u64) -> Option<RecordInfo> {
        RecordInfo::read(self.bytes_from(position), position, self.id.kind)
    }

    fn has_obsolete_record(&self) -> bool {
        self.first_position < self.state_start
    }

    /// Discards the oldest record. Returns `false` if that record has not been delivered yet, or is
    /// part of the current state.
    fn drop_oldest_record(&mut self) -> bool {
        if self.id.kind.is_state() && !self.has_obsolete_record() {
            return false;
        }
        let oldest = self
            .record_at(self.first_position)
            .filter(|_| self.first_position < self.read_position);
        let Some(record) = oldest else { return false };
        self.bytes.remove_front(record.len() as usize);
        self.first_position = record.end;
        self.preceding_write = record.timestamp;
        true
    }

    /// Copies `bytes` into the buffer at log position `at`. Returns `false` if they do not fit.
    fn write_at(&mut self, at: u64, bytes: &[u8]) -> bool {
        let (start, len) = (self.buffer_index(at), self.len());
        let end = start.saturating_add(bytes.len());
        self.bytes.resize(end.max(len));
        let target = self.bytes.bytes_mut().get_mut(start..end);
        target.map(|target| target.copy_from_slice(bytes)).is_some()
    }

    /// Converts a log position to an index into the buffer.
    fn buffer_index(&self, position: u64) -> usize {
        usize::try_from(position.saturating_sub(self.first_position)).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use swim_protocol::NodeId;

    use super::*;
    use crate::log_id::LogKind;

    const MIN_RETENTION: Option<CompactDuration> = Some(CompactDuration::from_secs(5));

    type TestLog = Log<heapless::Vec<u8, 40, u16>>;

    /// Returns a log that is read from `position`. Its records have 5 bytes of header from 2 s on.
    fn log_at(position: u64) -> TestLog {
        let (owner, kind) = (NodeId::new(1), LogKind::Broadcast);
        let id = LogId { owner, generation: 1, instance: 1, kind };
        let clock = OwnerClock::local(Instant::ZERO);
        let mut log = Log::new(id, clock, Timestamp(0), heapless::Vec::new());
        log.skip_to(position, Timestamp(0));
        log
    }

    fn append(log: &mut TestLog, message: &[u8], secs: u64) -> bool {
        log.append(
            (PayloadKind::Message, message),
            Some(1),
            Instant::from_secs(secs),
            MIN_RETENTION,
        )
    }

    #[test]
    fn a_full_log_drops_only_messages_that_had_time_to_spread() {
        let mut log = log_at(0);
        assert!(append(&mut log, &[1; 15], 2) && append(&mut log, &[2; 15], 2));
        assert!(!append(&mut log, &[3; 15], 6), "the oldest is 4 s old");
        assert!(append(&mut log, &[3; 15], 7));
        assert_eq!((log.first_position(), log.next_position()), (20, 60));
        assert!(!append(&mut log, &[4; 36], 99), "longer than the log");
    }

    #[test]
    fn chunks_are_read_as_whole_records_in_order() {
        let (mut owner, mut reader) = (log_at(0), log_at(0));
        assert!(append(&mut owner, b"head", 2) && append(&mut owner, b"trail", 3));
        let bytes = owner.bytes_from(0).to_vec();
        assert!(
            reader.store_received(10, &bytes[10..])
                && reader.read_next_record(Instant::ZERO).is_none()
        );
        assert!(reader.store_received(0, &bytes[..10]));
        reader.mark_received_up_to(14);
        let first = reader.read_next_record(Instant::ZERO).unwrap();
        assert_eq!((first.timestamp, reader.payload(&first)), (Timestamp(200), Some(&b"head"[..])));
        assert_eq!(reader.read_next_record(Instant::ZERO), None);
        assert_eq!(reader.incomplete_record().map(|record| record.end), Some(19));
        reader.mark_received_up_to(19);
        let second = reader.read_next_record(Instant::ZERO).unwrap();
        assert_eq!(reader.payload(&second), Some(&b"trail"[..]));
        assert_eq!(reader.bytes_from(9), &bytes[9..], "the reader passes it on");
    }

    #[test]
    fn a_message_longer_than_the_log_is_skipped_by_its_header() {
        let mut reader = log_at(100);
        let mut buffer = [0; MAX_HEADER_LEN];
        let header = RecordHeader::new(PayloadKind::Message, Timestamp(1), 1_000, Some(1))
            .write(&mut buffer);
        assert!(reader.store_received(100, header));
        reader.mark_received_up_to(100 + header.len() as u64);
        let skipped = reader.read_next_record(Instant::ZERO).unwrap();
        assert_eq!((skipped.len(), reader.payload(&skipped)), (header.len() as u64 + 1_000, None));
        assert_eq!(reader.next_position(), skipped.end);
    }

    #[test]
    fn the_position_of_an_age_is_the_first_younger_message() {
        let (mut log, now) = (log_at(0), Instant::from_secs(11));
        assert!([2, 4, 6].into_iter().all(|secs| append(&mut log, b"abc", secs)));
        let position = |secs| log.first_position_within_age(CompactDuration::from_secs(secs), now);
        assert_eq!([9, 8, 6, 4].map(position), [0, 8, 16, 24]);
        assert_eq!(log.advertised_extent(8, now).preceding_write, Timestamp(200));
        log.drop_older_than(CompactDuration::from_secs(6), now);
        let extent = log.advertised_extent(0, now);
        assert_eq!((extent.first, extent.preceding_write), (16, Timestamp(400)));
    }
}
