//! Insertion, expiry and eviction of stored logs and messages.

use swim_protocol::Instant;
use swim_protocol::unstable::CompactDuration;

use super::LogStore;
use crate::clock::{OwnerClock, Timestamp};
use crate::list::List;
use crate::log_id::LogId;
use crate::members::Members;
use crate::replicated_log::{Log, OBSOLETE_STATE_RETENTION, Stage};
use crate::storage_backends::Memory;

/// How long the end of a broadcast log is advertised after its last message, if its owner is gone.
/// A member that returns within this time learns from it what it has missed.
pub(crate) const LOG_LIFETIME: CompactDuration = CompactDuration::from_secs(24 * 3_600);
/// How much longer such a log is remembered, so that it is not learned again from a member whose
/// clock is slower.
const LOG_LIFETIME_MARGIN: CompactDuration = CompactDuration::from_secs(3_600);
/// After this idle time, a log that was never started is forgotten, and a direct log is evicted
/// first. It is well above the age of any packet, so the horizon then holds up no new message.
const SHORT_LOG_LIFETIME: CompactDuration = CompactDuration::from_secs(240);
/// Maximum number of logs that are examined to choose one for eviction.
const EVICTION_CANDIDATES: usize = 1_024;

impl<M: Memory> LogStore<M> {
    /// Returns `true` if another remote log would evict one.
    pub(crate) fn is_full(&self) -> bool {
        self.remote.is_full()
    }

    /// Creates an empty copy of a remote log. If the store is full, a message log replaces the log
    /// that has been idle the longest. Returns `false` if there is no capacity for the log.
    pub(crate) fn insert_remote_log(
        &mut self,
        id: LogId,
        clock: OwnerClock,
        last_write: Timestamp,
        now: Instant,
    ) -> bool {
        if self.remote.is_full() && !id.is_state::<M>() {
            self.evict_idle_log(now);
        }
        let Err(position) = self.index_of(id) else { return true };
        let log = Log::new(id, clock, last_write, self.memory.new_buffer());
        self.remote.insert(position, log).is_ok()
    }

    /// Removes a remote log. Without its position, only the horizon prevents a second delivery.
    pub(crate) fn remove(&mut self, id: LogId, now: Instant) {
        let Ok(position) = self.index_of(id) else { return };
        let Some(log) = self.remote.remove(position) else { return };
        self.remote_bytes = self.remote_bytes.saturating_sub(log.len());
        if log.next_position() > 0 {
            self.window.advance_horizon(id.kind, log.idle_time(now), now);
        }
    }

    /// Returns the largest remote state log, if it is more than twice as long as `len`. Without the
    /// factor of two, two logs of similar size would evict each other forever.
    pub(crate) fn find_state_to_evict(&self, len: usize) -> Option<LogId> {
        let states = self.remote.as_slice().iter().filter(|log| log.id.is_state::<M>());
        let longest = states.max_by_key(|log| log.len())?;
        (longest.len() / 2 > len).then_some(longest.id)
    }

    /// Returns a remote state log whose process is not live.
    pub(crate) fn find_departed_state(&self, members: &dyn Members) -> Option<LogId> {
        let mut ids = self.remote.as_slice().iter().map(|log| log.id);
        ids.find(|id| id.is_state::<M>() && !id.is_owner_live(members))
    }

    /// Discards the obsolete records of all remote state logs.
    pub(crate) fn drop_obsolete_records(&mut self) {
        for log in self.remote.as_mut_slice().iter_mut().filter(|log| log.id.is_state::<M>()) {
            log.discard_up_to(log.start_position());
        }
        self.remote_bytes = self.count_remote_bytes();
    }

    /// Discards the expired messages of the local logs. A direct message stays until its recipient
    /// has it, or until it has timed out.
    pub(crate) fn expire_local_logs(&mut self, now: Instant) {
        let retention = self.retention;
        for log in self.local.as_mut_slice() {
            if log.id.is_state::<M>() {
                log.drop_older_than(OBSOLETE_STATE_RETENTION, now);
            } else if log.id.kind.is_broadcast() {
                log.drop_older_than(retention, now);
            }
        }
        self.local.retain(|log| {
            !log.id.kind.is_direct() || log.len() > 0 || log.idle_time(now).min <= retention
        });
    }

    /// Discards the expired messages of a remote log, or the whole log. `is_owner_listed` says
    /// whether the member table has a row for its process. Returns `false` if the log is gone.
    pub(crate) fn expire_remote_log(
        &mut self,
        id: LogId,
        is_owner_listed: bool,
        now: Instant,
    ) -> bool {
        let retention = self.retention;
        let is_kept = self.update_remote_log(id, |log| {
            if id.is_state::<M>() {
                log.drop_older_than(OBSOLETE_STATE_RETENTION, now);
                return is_owner_listed;
            }
            log.drop_older_than(retention, now);
            if log.has_unread_record() {
                return true;
            }
            let idle_time = log.idle_time(now).min;
            if log.stage != Stage::Reading {
                return idle_time <= SHORT_LOG_LIFETIME || log.awaits_bytes();
            }
            if id.kind.is_direct() {
                return idle_time <= LOG_LIFETIME;
            }
            log.is_in_digest = is_owner_listed || idle_time <= LOG_LIFETIME;
            is_owner_listed || idle_time <= LOG_LIFETIME.saturating_add(LOG_LIFETIME_MARGIN)
        }) == Some(true);
        if !is_kept {
            self.remove(id, now);
        }
        is_kept
    }

    /// Evicts the oldest received messages until a quarter of the store is free.
    pub(super) fn evict_old_messages(&mut self, now: Instant) {
        let target_len = (self.memory.max_remote_log_bytes() / 4).saturating_mul(3);
        let mut age = self.retention.as_millis().max(1);
        loop {
            self.remote_bytes = self.count_remote_bytes();
            if self.remote_bytes <= target_len || age == 0 {
                return;
            }
            age /= 2;
            let max_age = CompactDuration::from_millis(age);
            self.remote.as_mut_slice().iter_mut().for_each(|log| log.drop_older_than(max_age, now));
        }
    }

    /// Evicts the log that has been idle the longest, which advances the horizon the least. A log
    /// with unread messages stays. Each call examines the next [`EVICTION_CANDIDATES`] logs.
    fn evict_idle_log(&mut self, now: Instant) {
        let first = self.eviction_cursor.checked_rem(self.remote.len()).unwrap_or(0);
        self.eviction_cursor = first.saturating_add(EVICTION_CANDIDATES);
        let (before, after) = self.remote.as_slice().split_at(first);
        let logs = after.iter().chain(before).take(EVICTION_CANDIDATES);
        let logs = logs.filter(|log| !log.has_unread_record());
        let idlest = logs.max_by_key(|log| {
            let idle_time = log.idle_time(now).min;
            (log.id.kind.is_direct() && idle_time > SHORT_LOG_LIFETIME, idle_time)
        });
        if let Some(id) = idlest.map(|log| log.id) {
            self.remove(id, now);
        }
    }
}
