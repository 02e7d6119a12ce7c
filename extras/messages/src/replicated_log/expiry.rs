//! Tracks the age of records on the clock of the log's owner, to decide where a new reader starts
//! and which records expire.

use swim_protocol::CompactDuration as Duration;

use super::Log;
use crate::advertisement_comparison::LogReadMode;
use crate::frame::LogExtent;
use crate::log_buffer::Buffer;
use crate::log_record::RecordInfo;
use crate::timestamp::Timestamp;

/// Timing information for one log. Members do not share a clock, so all timestamps use the clock of
/// the log's owner.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogTiming {
    /// The estimated offset of the owner's clock from the local clock.
    clock_offset: Option<Timestamp>,
    /// When the newest record was written.
    pub(super) last_write: Timestamp,
    /// An upper bound on the write time of the records that precede the stored part of the log.
    /// `None` if there is no such record within the retention period.
    pub(super) preceding_write: Option<Timestamp>,
    /// Whether `last_write` is within the retention period. Older timestamps are ambiguous, because
    /// timestamps wrap around.
    is_recent: bool,
    /// Number of calls to [`Log::expire`] since the newest record became older than the retention
    /// period.
    idle_sweep_count: u8,
    /// When the last broadcast that [`Log::admit_broadcast`] accepted was written.
    last_admitted: Option<Timestamp>,
}

impl LogTiming {
    /// Records that the newest record was written at time `at`.
    pub(super) fn on_write(&mut self, at: Timestamp) {
        (self.last_write, self.is_recent) = (at, true);
    }

    /// Converts the local time `now` to the owner's clock.
    pub(super) fn owner_time(&self, now: Timestamp) -> Timestamp {
        now.add_offset(self.clock_offset.unwrap_or_default())
    }
}

impl<B: Buffer + ?Sized> Log<B> {
    /// Updates the estimate of the owner's clock, which showed `theirs` at the local time `now`.
    /// The sample replaces the estimate if it comes from the owner or from a peer with newer data
    /// (the peer has the log up to `end`). Any other sample only adjusts the estimate gradually,
    /// because its packet may have been delayed.
    pub(crate) fn update_clock_offset(
        &mut self,
        theirs: Timestamp,
        now: Timestamp,
        (is_owner, end): (bool, u64),
    ) {
        let is_exact = is_owner || self.stage != LogReadMode::Reading || end > self.next_position;
        let measured = theirs.offset_from(now);
        let known = self.timing.clock_offset.filter(|_| !is_exact);
        self.timing.clock_offset =
            Some(known.map_or(measured, |clock| clock.with_offset_sample(measured)));
    }

    /// Updates the estimate of the owner's clock from a peer's advertisement. If no record is
    /// stored locally, also adopts the advertised time of the last write.
    pub(crate) fn update_timing_from_peer(
        &mut self,
        theirs: &LogExtent,
        is_owner: bool,
        now: Timestamp,
    ) {
        self.update_clock_offset(theirs.now, now, (is_owner, theirs.next));
        if (is_owner || theirs.next >= self.next_position) && self.len() == 0 {
            self.timing.last_write = theirs.last_write.unwrap_or(self.timing.last_write);
            self.timing.is_recent = theirs.last_write.is_some();
        }
    }

    /// Returns the time since the newest record was written, or `None` if that exceeds the
    /// retention period.
    pub(crate) fn idle_time(&self, now: Timestamp) -> Option<Duration> {
        self.timing.is_recent.then(|| self.timing.last_write.age(self.timing.owner_time(now)))
    }

    /// Returns how many [expiry sweeps](Self::expire) have run since the newest record became older
    /// than the retention period.
    pub(crate) fn idle_sweep_count(&self) -> u8 {
        self.timing.idle_sweep_count
    }

    /// Returns the position of the first record that is no older than `age`, and whether that
    /// position is exact. The position is not exact if the owner may have written matching records
    /// that are not stored locally.
    ///
    /// If all records are older, the position is the end of the last record, even if that record is
    /// incomplete. The number of skipped records is added to `scanned`.
    pub(crate) fn first_position_within_age(
        &self,
        age: Duration,
        now: Timestamp,
        scanned: &mut usize,
    ) -> (u64, bool) {
        let (now, mut position) = (self.timing.owner_time(now), self.first_position);
        while let Some(record) = self.record_at(position)
            && record.timestamp.age(now) > age
        {
            position = record.end;
            *scanned = scanned.saturating_add(1);
        }
        let is_first = self.timing.preceding_write.is_none_or(|earlier| earlier.age(now) >= age);
        (
            position,
            self.stage == LogReadMode::Reading && (position > self.first_position || is_first),
        )
    }

    /// Accepts `record` for delivery unless it predates this process, which started `run_time` ago.
    ///
    /// A record's age depends on the estimate of the owner's clock, which can change at any time.
    /// To avoid a gap, a record is also accepted if it is no older than the last accepted one.
    pub(crate) fn admit_broadcast(
        &mut self,
        record: &RecordInfo,
        run_time: Duration,
        now: Timestamp,
    ) -> bool {
        let is_admitted = self.age(record, now) <= run_time
            || self.timing.last_admitted.is_some_and(|last| record.timestamp.age(last).is_zero());
        if is_admitted {
            self.timing.last_admitted = Some(record.timestamp);
        }
        is_admitted
    }

    /// Returns an upper bound on the write time of the record that ends at `end`.
    pub(crate) fn write_time_before(&self, end: u64) -> Option<Timestamp> {
        let (mut position, mut written) = (self.first_position, self.timing.preceding_write);
        while position < end
            && let Some(record) = self.record_at(position)
        {
            position = record.end;
            written = Some(record.timestamp);
        }
        written
    }

    /// Discards delivered records that are older than `age`. Does nothing for a state log, which
    /// only its owner can compact.
    pub(crate) fn drop_older_than(&mut self, age: Duration, now: Timestamp) {
        let is_state = self.id.kind.is_state();
        let is_older =
            |log: &Self| !is_state && log.oldest_record_age(now).is_some_and(|it| it > age);
        while is_older(self) && self.drop_oldest_record() {}
    }

    /// Discards delivered records that are older than `retention`, and tracks whether the log has
    /// been idle for longer than that. Direct messages are kept until their recipient has them.
    pub(crate) fn expire(&mut self, retention: Duration, now: Timestamp) {
        if !self.id.kind.is_direct() {
            self.drop_older_than(retention, now);
        }
        let is_recent = self.idle_time(now).is_some_and(|idle_time| idle_time <= retention);
        let now = self.timing.owner_time(now);
        let timing = &mut self.timing;
        timing.is_recent = is_recent;
        timing.idle_sweep_count =
            if is_recent { 0 } else { timing.idle_sweep_count.saturating_add(1) };
        timing.preceding_write.take_if(|earlier| earlier.age(now) > retention);
    }

    /// Discards all delivered messages as expired, regardless of their timestamps, which may have
    /// wrapped around.
    pub(crate) fn expire_all(&mut self) {
        while !self.id.kind.is_state() && self.drop_oldest_record() {}
        (self.timing.is_recent, self.timing.preceding_write) = (false, None);
    }

    pub(super) fn oldest_record_age(&self, now: Timestamp) -> Option<Duration> {
        Some(self.age(&self.record_at(self.first_position)?, now))
    }

    /// Returns how long ago `record` was written.
    fn age(&self, record: &RecordInfo, now: Timestamp) -> Duration {
        record.timestamp.age(self.timing.owner_time(now))
    }
}
