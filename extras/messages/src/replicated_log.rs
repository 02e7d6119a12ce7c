//! The local copy of one append-only message log.

mod expiry;
mod state_hash;

use core::ops::Range;
use swim_protocol::CompactDuration as Duration;

use crate::advertisement_comparison::LogReadMode;
use crate::frame::LogExtent;
use crate::log_buffer::Buffer;
use crate::log_id::LogId;
use crate::log_record::{MAX_HEADER_LEN, PayloadKind, RecordHeader, RecordInfo};
use crate::timestamp::Timestamp;

use expiry::LogTiming;
use state_hash::StateHash;

/// Number of already received bytes that a pull requests again, to detect forged data in the local
/// copy.
pub(crate) const OVERLAP_LEN: u64 = 16;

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
    read_position: u64,
    complete_position: u64,
    next_position: u64,
    /// Whether this node reads the log or only tracks its length.
    pub stage: LogReadMode,
    timing: LogTiming,
    /// Whether the log is included in anti-entropy digests.
    pub is_in_digest: bool,
    /// Whether this copy has never received a complete record.
    pub is_new: bool,
    /// The content hash, which is only used for state logs.
    state_hash: StateHash,
    bytes: B,
}

impl<B: Buffer> Log<B> {
    /// Creates an empty log whose start and end are not known yet.
    pub(crate) fn new(id: LogId, bytes: B) -> Self {
        Self {
            id,
            first_position: 0,
            read_position: 0,
            complete_position: 0,
            next_position: 0,
            stage: LogReadMode::Advertised,
            timing: LogTiming::default(),
            is_in_digest: true,
            is_new: true,
            state_hash: StateHash::default(),
            bytes,
        }
    }
}

impl<B: Buffer + ?Sized> Log<B> {
    /// Records the end position that a peer advertised, without starting to read the log.
    pub(crate) fn set_advertised_end(&mut self, end: u64) {
        self.skip_to(end);
        self.stage = LogReadMode::Advertised;
    }

    /// Starts reading the log at position `at`. `earlier` is an upper bound on the write time of
    /// the records before `at`.
    pub(crate) fn start_reading_at(&mut self, at: u64, earlier: Option<Timestamp>) {
        self.skip_to(at);
        self.timing.preceding_write = earlier.filter(|_| at > 0);
    }

    /// Discards all stored bytes and continues at `position`. Returns the number of bytes that were
    /// skipped without being delivered.
    pub(crate) fn skip_to(&mut self, position: u64) -> u64 {
        let missed = position.saturating_sub(self.read_position);
        self.bytes.remove_front(usize::MAX);
        (self.first_position, self.read_position) = (position, position);
        (self.complete_position, self.next_position) = (position, position);
        self.state_hash = StateHash { hash: 0, compacted_at: position };
        (self.timing.preceding_write, self.stage) =
            (Some(self.timing.last_write), LogReadMode::Reading);
        missed
    }

    /// Repairs a corrupt local copy using the range that the owner advertised, and returns the
    /// position at which the log continues. If the local copy reaches the owner's end, the caller
    /// must already have stored the owner's most recent bytes.
    pub(crate) fn repair_from_owner(&mut self, owner_extent: &LogExtent, now: Timestamp) -> u64 {
        if !self.id.kind.is_state()
            && (self.first_position..=self.complete_position).contains(&owner_extent.next)
        {
            self.roll_back_to(owner_extent.next, now);
            return owner_extent.next;
        }
        let position =
            if self.id.kind.is_broadcast() { owner_extent.next } else { owner_extent.first };
        self.start_reading_at(position, Some(now));
        position
    }

    /// Rolls a corrupt local copy back to the record boundary `end`. If a message log extends
    /// beyond `end`, the records before `end` are kept for comparison with the data that arrives
    /// next.
    pub(crate) fn roll_back_to(&mut self, end: u64, now: Timestamp) {
        if self.id.kind.is_state() || end >= self.next_position {
            self.start_reading_at(end, Some(now));
        } else {
            self.truncate_after(end);
        }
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

    /// Returns the position up to which all bytes have been received or skipped.
    pub(crate) fn next_position(&self) -> u64 {
        self.next_position
    }

    /// Returns the highest position up to which the buffer can [store](Self::store_received) data.
    pub(crate) fn max_storable_position(&self) -> u64 {
        self.read_position.saturating_add(self.bytes.max_len() as u64)
    }

    /// Returns `true` if the local copy ends in the middle of a record.
    pub(crate) fn ends_mid_record(&self) -> bool {
        self.complete_position < self.next_position
    }

    /// Returns a lower bound on the length of the original log, assuming that this copy is correct.
    /// The minimum is the end of the trailing incomplete record if there is one, and otherwise
    /// [`next_position`](Self::next_position). Returns `u64::MAX` if the trailing bytes are not a
    /// valid record header.
    pub(crate) fn min_owner_end(&self) -> u64 {
        match self.record_at(self.complete_position) {
            _ if self.stage != LogReadMode::Reading => 0,
            Some(record) => record.end,
            None if self.next_position.saturating_sub(self.complete_position)
                >= MAX_HEADER_LEN as u64 =>
            {
                u64::MAX
            }
            None => self.next_position.saturating_add(self.ends_mid_record().into()),
        }
    }

    /// Returns `true` if `position` falls inside the incomplete record at the end of the local
    /// copy.
    pub(crate) fn has_partial_record_at(&self, position: u64) -> bool {
        self.complete_position < position && position <= self.next_position
    }

    /// Returns `true` if this node has received any bytes of the log.
    pub(crate) fn has_received_data(&self) -> bool {
        self.len() > 0 || (self.next_position > 0 && self.stage == LogReadMode::Reading)
    }

    /// Returns the number of bytes in the buffer.
    pub(crate) fn len(&self) -> usize {
        self.bytes.bytes().len()
    }

    /// Returns the range of the log to advertise to peers. `now` is the time on the local clock.
    pub(crate) fn advertised_extent(&self, now: Timestamp) -> LogExtent {
        let Self { first_position, next_position, .. } = *self;
        let last_write = self.idle_time(now).map(|_| self.timing.last_write);
        LogExtent {
            first: first_position,
            next: next_position,
            now: self.timing.owner_time(now),
            last_write,
            is_partial: self.ends_mid_record(),
            hash: self.hash(),
            preceding_write: self.timing.preceding_write,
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

    /// Returns `true` if `bytes`, which start at position `at`, differ from the local copy. Only
    /// the last [`OVERLAP_LEN`] bytes of the overlap are compared.
    pub(crate) fn conflicts_with(&self, at: u64, bytes: &[u8]) -> bool {
        let (ours, theirs) = self.overlapping_bytes(at, bytes, at..self.next_position);
        let compared = ours.len().saturating_sub(OVERLAP_LEN as usize);
        ours.get(compared..) != theirs.get(compared..)
    }

    /// Compares the local copy with authoritative `bytes` that start at position `at`, and returns
    /// `None` if they agree. Otherwise returns the position to roll back to: the end of the last
    /// record that matches or precedes `bytes`.
    pub(crate) fn find_divergence(&self, at: u64, bytes: &[u8]) -> Option<u64> {
        let (ours, theirs) = self.overlapping_bytes(at, bytes, at..self.next_position);
        if ours == theirs {
            return None;
        }
        let (mut agreed, mut position) = (self.first_position, self.first_position);
        while let Some(record) = self.record_at(position)
            && record.end <= self.next_position.min(at.saturating_add(bytes.len() as u64))
        {
            position = record.end;
            let (ours, theirs) = self.overlapping_bytes(at, bytes, record.start..record.end);
            agreed = if ours == theirs { position } else { agreed };
        }
        let (ours, theirs) = self.overlapping_bytes(at, bytes, agreed..self.next_position);
        (ours != theirs || self.conflicts_with(at, bytes)).then_some(agreed)
    }

    /// Returns the local bytes and the received `bytes` for the part of `range` that both cover.
    fn overlapping_bytes<'b>(
        &self,
        at: u64,
        bytes: &'b [u8],
        range: Range<u64>,
    ) -> (&[u8], &'b [u8]) {
        let start = range.start.max(at).max(self.first_position);
        let skipped = usize::try_from(start.saturating_sub(at)).unwrap_or(usize::MAX);
        let theirs = bytes.get(skipped..).unwrap_or_default();
        let len = range.end.saturating_sub(start).min(theirs.len() as u64) as usize;
        (
            self.bytes_from(start).get(..len).unwrap_or_default(),
            theirs.get(..len).unwrap_or_default(),
        )
    }

    /// Returns the payload of a record, or `None` if the record is not fully stored.
    pub(crate) fn payload(&self, record: &RecordInfo) -> Option<&[u8]> {
        self.bytes_from(record.payload_start)
            .get(..record.end.saturating_sub(record.payload_start) as usize)
    }

    /// Appends a message to a log that this node owns. If the buffer is full, evicts records older
    /// than `min_retention`, unless that is `None`. Returns `false` if the message still does not
    /// fit.
    pub(crate) fn append(
        &mut self,
        (kind, message): (PayloadKind, &[u8]),
        now: Timestamp,
        min_retention: Option<Duration>,
    ) -> bool {
        let mut buffer = [0; MAX_HEADER_LEN];
        let header = RecordHeader::new(kind, now, message.len()).write(&mut buffer);
        let len = header.len().saturating_add(message.len());
        while self.len().saturating_add(len) > self.bytes.max_len() {
            let is_evictable =
                min_retention.zip(self.oldest_record_age(now)).is_some_and(|(min, age)| age >= min);
            if !is_evictable || !self.drop_oldest_record() {
                return false;
            }
        }
        let message_at = self.next_position.saturating_add(header.len() as u64);
        self.write_at(self.next_position, header);
        self.write_at(message_at, message);
        self.next_position = self.next_position.saturating_add(len as u64);
        self.timing.on_write(now);
        self.advance_past_complete_records();
        (self.read_position, self.stage) = (self.next_position, LogReadMode::Reading);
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
            if self.id.kind.is_state() || !self.drop_oldest_record() {
                return false;
            }
        }
        self.write_at(at, chunk)
    }

    /// Marks all bytes before `next` as received. The newest record is treated as just written
    /// until [`read_next_record`](Self::read_next_record) reads its actual timestamp.
    pub(crate) fn mark_received_up_to(&mut self, next: u64, now: Timestamp) {
        if next > self.next_position {
            self.next_position = next;
            self.advance_past_complete_records();
            self.is_new &= self.complete_position == self.first_position;
            self.timing.on_write(self.timing.owner_time(now));
        }
    }

    /// Discards the records that end at or before `position`.
    pub(crate) fn discard_up_to(&mut self, position: u64) {
        let is_obsolete =
            |log: &Self| log.record_at(log.first_position).is_some_and(|it| it.end <= position);
        while is_obsolete(self) && self.drop_oldest_record() {}
        self.rehash();
    }

    /// Returns `true` if [`read_next_record`](Self::read_next_record) would return a record.
    pub(crate) fn has_unread_record(&self) -> bool {
        self.record_at(self.read_position).is_some_and(|record| self.is_record_readable(&record))
    }

    /// Returns the next record that has not been delivered to the application. A record that is too
    /// large for the buffer is skipped, and its [payload](Self::payload) is unavailable.
    pub(crate) fn read_next_record(&mut self) -> Option<RecordInfo> {
        let record =
            self.record_at(self.read_position).filter(|record| self.is_record_readable(record))?;
        self.timing.on_write(record.timestamp);
        if self.exceeds_buffer(&record) {
            self.skip_to(record.end);
        } else {
            self.read_position = record.end;
        }
        if record.kind == PayloadKind::Start {
            let position = self.payload(&record).and_then(|it| postcard::from_bytes(it).ok());
            self.apply_compaction(position.unwrap_or(0), record.end);
        }
        Some(record)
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
        RecordInfo::read(self.bytes_from(position), position)
    }

    /// Discards the oldest record. Returns `false` if that record has not been delivered yet.
    fn drop_oldest_record(&mut self) -> bool {
        let oldest = self
            .record_at(self.first_position)
            .filter(|_| self.first_position < self.read_position);
        let Some(record) = oldest else { return false };
        self.bytes.remove_front(record.len() as usize);
        self.first_position = record.end;
        self.timing.preceding_write = Some(record.timestamp);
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
    use swim_protocol::{Instant, NodeId};

    use super::*;
    use crate::log_id::LogKind;

    const MIN_RETENTION: Duration = Duration::from_secs(5);

    fn log() -> Log<heapless::Vec<u8, 40, u16>> {
        let id = LogId { owner: NodeId::new(1), generation: 1, kind: LogKind::Broadcast };
        Log::new(id, heapless::Vec::new())
    }

    fn at(secs: u64) -> Timestamp {
        Timestamp::new(Instant::from_secs(secs))
    }

    #[test]
    fn a_full_log_drops_only_messages_that_had_time_to_spread() {
        let mut log = log();
        assert!(log.append((PayloadKind::Message, &[1; 16]), at(1), Some(MIN_RETENTION)));
        assert!(log.append((PayloadKind::Message, &[2; 16]), at(1), Some(MIN_RETENTION)));
        assert!(
            !log.append((PayloadKind::Message, &[3; 16]), at(5), Some(MIN_RETENTION)),
            "the oldest is 4 s old"
        );
        assert!(log.append((PayloadKind::Message, &[3; 16]), at(6), Some(MIN_RETENTION)));
        assert_eq!((log.advertised_extent(at(6)).first, log.next_position()), (20, 60));
        assert!(
            !log.append((PayloadKind::Message, &[4; 37]), at(99), Some(MIN_RETENTION)),
            "longer than the log"
        );
    }

    #[test]
    fn chunks_are_read_as_whole_records_in_order() {
        let (mut owner, mut reader) = (log(), log());
        assert!(owner.append((PayloadKind::Message, b"first"), at(1), Some(MIN_RETENTION)));
        assert!(owner.append((PayloadKind::Event, b"second"), at(2), Some(MIN_RETENTION)));
        let bytes = owner.bytes_from(0).to_vec();
        reader.start_reading_at(0, None);
        assert!(reader.store_received(10, &bytes[10..]) && reader.read_next_record().is_none());
        assert!(reader.store_received(0, &bytes[..10]));
        reader.mark_received_up_to(12, at(2));
        let first = RecordInfo {
            kind: PayloadKind::Message,
            timestamp: at(1),
            start: 0,
            payload_start: 4,
            end: 9,
        };
        assert_eq!(reader.read_next_record(), Some(first));
        assert_eq!(reader.payload(&first), Some(&b"first"[..]));
        assert_eq!(reader.read_next_record(), None);
        reader.mark_received_up_to(bytes.len() as u64, at(2));
        let second = RecordInfo {
            kind: PayloadKind::Event,
            timestamp: at(2),
            start: 9,
            payload_start: 13,
            end: 19,
        };
        assert_eq!(reader.read_next_record(), Some(second));
        assert_eq!(reader.payload(&second), Some(&b"second"[..]));
        assert_eq!(reader.bytes_from(9), &bytes[9..], "the reader passes it on");
    }

    #[test]
    fn a_message_longer_than_the_log_is_skipped_by_its_header() {
        let mut reader = log();
        reader.start_reading_at(100, None);
        let mut buffer = [0; MAX_HEADER_LEN];
        let header = RecordHeader::new(PayloadKind::Message, at(1), 1_000).write(&mut buffer);
        assert!(reader.store_received(100, header));
        reader.mark_received_up_to(100 + header.len() as u64, at(2));
        let skipped = reader.read_next_record().unwrap();
        assert_eq!((skipped.len(), reader.payload(&skipped)), (header.len() as u64 + 1_000, None));
        assert_eq!(reader.next_position(), skipped.end);
    }

    /// The comparison with the owner's bytes is repeated until they have replaced the wrong ones.
    #[test]
    fn a_wrong_record_is_noticed_also_before_a_right_one() {
        let (mut owner, mut reader) = (log(), log());
        for (owner_extent, readers) in [(b"real", b"fake"), (b"last", b"last")] {
            assert!(owner.append((PayloadKind::Message, owner_extent), at(1), Some(MIN_RETENTION)));
            assert!(reader.append((PayloadKind::Message, readers), at(1), Some(MIN_RETENTION)));
        }
        assert_eq!(reader.find_divergence(0, owner.bytes_from(0)), Some(16));
        reader.roll_back_to(16, at(2));
        assert_eq!(
            (reader.next_position(), reader.find_divergence(0, owner.bytes_from(0))),
            (16, None)
        );
    }

    /// Only the first byte of the forged record is compared, and it happens to match.
    #[test]
    fn a_forged_record_across_the_end_of_the_owner_is_wrong() {
        let (mut owner, mut reader) = (log(), log());
        assert!(owner.append((PayloadKind::Message, &[1, 0]), at(1), Some(MIN_RETENTION)));
        assert!(reader.append((PayloadKind::Message, b"x"), at(1), Some(MIN_RETENTION)));
        assert!(reader.append((PayloadKind::Message, b"x"), at(1), Some(MIN_RETENTION)));
        assert_eq!(reader.find_divergence(0, owner.bytes_from(0)), Some(0));
    }

    #[test]
    fn the_position_of_an_age_is_the_first_younger_message() {
        let mut log = log();
        for secs in [1, 3, 5] {
            assert!(log.append((PayloadKind::Message, b"abcd"), at(secs), Some(MIN_RETENTION)));
        }
        let position =
            |secs| log.first_position_within_age(Duration::from_secs(secs), at(10), &mut 0);
        assert_eq!([9, 8, 6, 4].map(position), [0, 8, 16, 24].map(|position| (position, true)));
        log.drop_older_than(Duration::from_secs(6), at(10));
        assert_eq!(log.advertised_extent(at(10)).first, 16);
        let position =
            |secs| log.first_position_within_age(Duration::from_secs(secs), at(10), &mut 0);
        assert_eq!([8, 6].map(position), [(16, false), (16, true)], "one was dropped");
    }
}
