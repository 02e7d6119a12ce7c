//! Admission, expiry and eviction of stored logs and messages.

use swim_protocol::CompactDuration as Duration;
use swim_protocol::{Instant, NodeId};

use super::{LogStore, MAX_EVICTED_IDS, TIMESTAMP_MARGIN};
use crate::advertisement_comparison::LogReadMode;
use crate::frame::Data;
use crate::list::List;
use crate::log_buffer::Buffer;
use crate::log_id::{LogId, LogKind};
use crate::log_record::RecordInfo;
use crate::replicated_log::Log;
use crate::storage_backends::Memory;
use crate::timestamp::{MAX_AGE, Timestamp};

/// Maximum number of logs of each kind that are stored per member. A member has one log for its
/// current run, plus one for each earlier run that sent a message within the retention period.
const MAX_GENERATIONS: usize = 4;
/// Number of periodic expiry passes for which an idle log is kept after the process that wrote it
/// is gone. The delay is needed because members disagree on when a log expires: a member that was
/// suspended knows the age of its messages only roughly.
const MAX_IDLE_SWEEPS: u8 = 8;
/// Maximum number of logs that are examined to choose one for eviction.
const EVICTION_CANDIDATES: usize = 1_024;

impl<M: Memory> LogStore<M> {
    /// Creates an empty copy of a remote log unless it exists. If the store has too many logs,
    /// evicts the one that has been idle the longest. `generation` is the generation of the owner's
    /// current process. Returns `false` if the log is not admitted, for example because its owner
    /// has too many logs.
    pub(crate) fn admit_remote_log(
        &mut self,
        id: LogId,
        generation: Option<u16>,
        now: Instant,
    ) -> bool {
        if self.index_of(id).is_ok() {
            return true;
        }
        let is_state = id.is_state::<M>();
        let is_current = |id: LogId| Some(id.generation) == generation;
        if !is_current(id) && (is_state || self.evicted_ids.contains(&(id.hash() as u32))) {
            return false;
        }
        let generations = self.logs_owned_by(id.owner).iter().filter(|log| log.id.kind == id.kind);
        // The state of a former process is discarded as soon as the new process publishes state.
        if generations.clone().count() >= if is_state { 1 } else { MAX_GENERATIONS } {
            let former = generations.filter(|log| !is_current(log.id));
            let idlest =
                former.max_by_key(|log| log.idle_time(Timestamp::new(now)).unwrap_or(MAX_AGE));
            let is_evictable = |log: &&Log<_>| is_current(id) || log.idle_sweep_count() > 0;
            let Some(idlest) = idlest.filter(is_evictable).map(|log| log.id) else { return false };
            self.evicted_ids.copy_within(..MAX_EVICTED_IDS.saturating_sub(1), 1);
            let [latest, ..] = &mut self.evicted_ids;
            *latest = idlest.hash() as u32;
            self.remove(idlest);
        }
        if self.remote.is_full() && !is_state {
            self.evict_idle_log(now);
        }
        let Err(position) = self.index_of(id) else { return true };
        self.remote.insert(position, Log::new(id, self.memory.new_buffer())).is_ok()
    }

    /// Returns whether `data` would begin a new copy of a log with a message that an evicted copy
    /// may have delivered.
    pub(crate) fn may_have_delivered(
        &self,
        log: &Log<dyn Buffer>,
        data: &Data<'_>,
        now: Instant,
    ) -> bool {
        let cutoff = match log.id.kind {
            LogKind::Direct(_) => self.direct_cutoff,
            LogKind::Broadcast => self.has_evicted.then_some(self.delivery_cutoff),
            _ => None,
        };
        let Some(cutoff) = cutoff.filter(|_| log.is_new) else { return false };
        // Without a known start, a direct log is read from any position, and a broadcast log from
        // its beginning.
        let start = match log.stage {
            LogReadMode::Reading => log.first_position(),
            _ if log.id.kind.is_direct() => data.position,
            _ => 0,
        };
        let offset = start.checked_sub(data.position).and_then(|it| usize::try_from(it).ok());
        let first = offset.and_then(|offset| RecordInfo::read(data.bytes.get(offset..)?, start));
        first.is_some_and(|first| {
            let written_at = now.saturating_sub(first.timestamp.age(data.now));
            written_at.saturating_add(TIMESTAMP_MARGIN) < cutoff
        })
    }

    fn remove(&mut self, id: LogId) {
        if let Ok(position) = self.index_of(id)
            && let Some(log) = self.remote.remove(position)
        {
            self.remote_bytes = self.remote_bytes.saturating_sub(log.len());
        }
    }

    /// Removes the state log of `owner` and returns its ID. The state is downloaded again if the
    /// member rejoins.
    pub(crate) fn remove_state_log(&mut self, owner: NodeId) -> Option<LogId> {
        let id = self.logs_owned_by(owner).iter().find(|log| log.id.is_state::<M>())?.id;
        self.remove(id);
        Some(id)
    }

    /// Returns the largest remote state log, if it is more than twice as long as `len`. Without the
    /// factor of two, two logs of similar size would evict each other forever.
    pub(crate) fn find_state_to_evict(&self, len: usize) -> Option<LogId> {
        let states = self.remote.as_slice().iter().filter(|log| log.id.is_state::<M>());
        let longest = states.max_by_key(|log| log.len())?;
        (longest.len() / 2 > len).then_some(longest.id)
    }

    /// Expires all received messages, because this process was stalled for longer than the
    /// retention period.
    pub(crate) fn expire_all_remote(&mut self) {
        self.remote.as_mut_slice().iter_mut().for_each(Log::expire_all);
    }

    /// Discards messages that are older than the retention period, and idle logs for which
    /// `is_known` returns `false`.
    pub(crate) fn expire_messages_and_logs(
        &mut self,
        now: Timestamp,
        is_known: impl Fn(LogId) -> bool,
    ) {
        let retention = self.retention;
        self.local.as_mut_slice().iter_mut().for_each(|log| log.expire(retention, now));
        self.remote.as_mut_slice().iter_mut().for_each(|log| log.expire(retention, now));
        let has_known_owner = |id: LogId| !id.kind.is_direct() && is_known(id);
        let is_recent =
            |log: &Log<_>| !log.id.is_state::<M>() && log.idle_sweep_count() < MAX_IDLE_SWEEPS;
        self.remote.retain(|log| is_recent(log) || has_known_owner(log.id));
        self.local.retain(|log| log.idle_time(now).is_some() || !log.id.kind.is_direct());
        self.remote_bytes = self.count_remote_bytes();
    }

    /// Evicts the oldest received messages until a quarter of the store is free.
    pub(super) fn evict_old_messages(&mut self, now: Timestamp) {
        let target_len = (self.memory.max_remote_log_bytes() / 4).saturating_mul(3);
        let mut age = MAX_AGE.as_millis();
        loop {
            self.remote_bytes = self.count_remote_bytes();
            if self.remote_bytes <= target_len || age == 0 {
                return;
            }
            age /= 2;
            let max_age = Duration::from_millis(age);
            self.remote.as_mut_slice().iter_mut().for_each(|log| log.drop_older_than(max_age, now));
        }
    }

    /// Evicts a log that has no data, or else the log that has been idle the longest. Each call
    /// examines the next [`EVICTION_CANDIDATES`] logs in round-robin order.
    fn evict_idle_log(&mut self, now: Instant) {
        let stamp = Timestamp::new(now);
        let idle_time = |log: &Log<_>| log.idle_time(stamp).unwrap_or(Duration::MAX);
        let first = self.eviction_cursor.checked_rem(self.remote.len()).unwrap_or(0);
        self.eviction_cursor = first.saturating_add(EVICTION_CANDIDATES);
        let (before, after) = self.remote.as_slice().split_at(first);
        let logs = after.iter().chain(before).take(EVICTION_CANDIDATES);
        let idlest = logs.max_by_key(|log| (!log.has_received_data(), idle_time(log)));
        let Some(idlest) = idlest else { return };
        // `max_delivery_age` adds one margin to the age. Doubling the margin here cancels that
        // addition, so no message is delivered twice. Old messages need a wider margin: every relay
        // underestimates their age by the network delay.
        let age = idle_time(idlest).min(MAX_AGE);
        let margin = TIMESTAMP_MARGIN.saturating_mul(2).saturating_add(age.div_by(16));
        let last_write = now.saturating_sub(age).saturating_add(margin);
        // No messages were delivered from a log without data, so evicting such a log does not move
        // the delivery cutoff.
        if idlest.has_received_data() {
            self.delivery_cutoff = self.delivery_cutoff.max(last_write);
            self.has_evicted = true;
            if idlest.id.kind.is_direct() {
                self.direct_cutoff = self.direct_cutoff.max(Some(last_write));
            }
        }
        let id = idlest.id;
        self.remove(id);
    }
}
