//! The store of all logs on this node: the local logs that it writes, and its copies of remote
//! logs.

mod eviction;

use swim_protocol::CompactDuration as Duration;
use swim_protocol::{Instant, NodeId};

use crate::frame::DigestBucket;
use crate::list::List;
use crate::log_buffer::Buffer;
use crate::log_id::LogId;
use crate::log_record::RecordInfo;
use crate::replicated_log::Log;
use crate::storage_backends::Memory;
use crate::timestamp::Timestamp;

/// Maximum number of evicted logs whose IDs are remembered.
const MAX_EVICTED_IDS: usize = 16;
/// Maximum number of local logs on an embedded target: one for broadcasts and one for direct
/// messages.
const MAX_LOCAL_LOGS_EMBEDDED: usize = 2;
/// Maximum number of local logs on a server: one for broadcasts, and one per recipient of direct
/// messages.
const MAX_LOCAL_LOGS: usize = 1 << 14;

/// The maximum rounding error of an age that is computed from timestamps.
const TIMESTAMP_MARGIN: Duration = Duration::from_millis(20);

/// Safety margin for message ages, which each member computes slightly differently.
pub(crate) const CLOCK_MARGIN: Duration = Duration::from_secs(1);

/// The properties of a log that anti-entropy compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogDigestEntry {
    pub id: LogId,
    /// The end position of the local copy.
    pub next: u64,
    /// The hash of the records of a state log.
    pub hash: u64,
}

impl LogDigestEntry {
    fn from_log<B: Buffer>(log: &Log<B>) -> Self {
        Self { id: log.id, next: log.next_position(), hash: log.hash() }
    }
}

/// Stores the logs that this node owns and its copies of other members' logs.
pub(crate) struct LogStore<M: Memory> {
    pub memory: M,
    local: M::List<Log<M::LocalBuffer>, MAX_LOCAL_LOGS_EMBEDDED, MAX_LOCAL_LOGS>,
    /// Copies of other members' logs, sorted by log ID.
    remote: M::Logs<Log<M::Buffer>>,
    /// When this node starts reading a log, it skips messages written before this time. The node
    /// has either delivered those messages already or was not running yet.
    delivery_cutoff: Instant,
    /// The same for direct logs, or `None` if none has been evicted. Other evictions do not count,
    /// because a direct message that is skipped makes its sender wait.
    direct_cutoff: Option<Instant>,
    retention: Duration,
    /// Whether a log that contained messages has ever been evicted.
    pub has_evicted: bool,
    /// Hashes of the IDs of recently evicted logs, newest first. Their messages must not be
    /// delivered again.
    evicted_ids: [u32; MAX_EVICTED_IDS],
    /// The index at which the next search for a log to evict starts.
    eviction_cursor: usize,
    /// Total number of bytes stored in `remote`.
    remote_bytes: usize,
    /// The inclusive range of log IDs that may have undelivered records.
    unread: Option<(LogId, LogId)>,
}

impl<M: Memory> LogStore<M> {
    #[cfg_attr(target_pointer_width = "32", inline(always))]
    pub(crate) fn new(memory: M, now: Instant, retention: Duration) -> Self {
        Self {
            local: Default::default(),
            remote: memory.new_log_list(),
            memory,
            delivery_cutoff: now,
            direct_cutoff: None,
            retention,
            has_evicted: false,
            evicted_ids: [0; MAX_EVICTED_IDS],
            eviction_cursor: 0,
            remote_bytes: 0,
            unread: None,
        }
    }

    /// Returns the maximum age of the messages to deliver when this node starts reading a log. The
    /// limit is below the retention period to avoid duplicates: this node may already have
    /// delivered older messages and then discarded their log.
    pub(crate) fn max_delivery_age(&self, now: Instant) -> Duration {
        let since_cutoff =
            now.duration_since(self.delivery_cutoff).saturating_add(TIMESTAMP_MARGIN);
        since_cutoff.min(self.retention.saturating_sub(CLOCK_MARGIN))
    }

    /// Returns the local or remote log with the given ID, if it is stored.
    pub(crate) fn get(&self, id: LogId) -> Option<&Log<dyn Buffer>> {
        match self.index_of(id) {
            Ok(position) => self.remote.as_slice().get(position).map(|log| log as _),
            Err(_) => self.local.as_slice().iter().find(|log| log.id == id).map(|log| log as _),
        }
    }

    /// Returns the end position of a log, or 0 if the log is not stored.
    pub(crate) fn end_position(&self, id: LogId) -> u64 {
        self.get(id).map_or(0, Log::next_position)
    }

    /// Returns the number of bytes that are stored for a log.
    pub(crate) fn buffered_len(&self, id: LogId) -> usize {
        self.get(id).map_or(0, Log::len)
    }

    /// Returns the local log `id`, creating it at position `at` if necessary. If the list is full,
    /// the new log replaces a log for which `is_evictable` returns `true`. Returns `None` if no log
    /// can be replaced.
    pub(crate) fn get_or_create_local_log(
        &mut self,
        id: LogId,
        at: u64,
        is_evictable: impl Fn(LogId) -> bool,
    ) -> Option<&mut Log<M::LocalBuffer>> {
        let local = self.local.as_slice();
        if !local.iter().any(|log| log.id == id) {
            if self.local.is_full()
                && let Some(index) = local.iter().position(|log| is_evictable(log.id))
            {
                let _ = self.local.remove(index);
            }
            let mut log = Log::new(id, self.memory.new_local_buffer());
            log.start_reading_at(at, None);
            self.local.push(log).ok()?;
        }
        self.get_local_mut(id)
    }

    /// Returns the total number of bytes in all local logs.
    pub(crate) fn total_local_bytes(&self) -> usize {
        self.local.as_slice().iter().map(Log::len).sum()
    }

    /// Returns the total number of bytes in all remote logs.
    #[cfg(test)]
    pub fn total_remote_bytes(&self) -> usize {
        assert_eq!(self.remote_bytes, self.count_remote_bytes());
        self.remote.as_slice().iter().map(Log::len).sum()
    }

    /// Discards the records of a local log up to `position`, because its readers have them or no
    /// longer need them.
    pub(crate) fn discard_up_to(&mut self, id: LogId, position: u64) {
        if let Some(log) = self.get_local_mut(id) {
            log.discard_up_to(position);
        }
    }

    /// Calls `update` on a remote log and keeps the total byte count current. Returns `None` if the
    /// log is not stored.
    pub(crate) fn update_remote_log<R>(
        &mut self,
        id: LogId,
        update: impl FnOnce(&mut Log<M::Buffer>) -> R,
    ) -> Option<R> {
        let (log, remote_bytes) = self.borrow_log_and_subtract_len(id)?;
        let result = update(log);
        *remote_bytes = remote_bytes.saturating_add(log.len());
        Some(result)
    }

    /// Borrows a remote log and the total byte count, after subtracting the log's length from the
    /// count. The caller must add the new length back. This is the non-generic part of
    /// `update_remote_log`, split out to save flash.
    fn borrow_log_and_subtract_len(
        &mut self,
        id: LogId,
    ) -> Option<(&mut Log<M::Buffer>, &mut usize)> {
        let position = self.index_of(id).ok()?;
        let log = self.remote.as_mut_slice().get_mut(position)?;
        self.remote_bytes = self.remote_bytes.saturating_sub(log.len());
        Some((log, &mut self.remote_bytes))
    }

    /// Stores received bytes in a remote log. Returns `false` if the bytes are too far ahead or the
    /// store is full. If the store is full, the undelivered part of the log is discarded too.
    pub(crate) fn store_received(
        &mut self,
        id: LogId,
        at: u64,
        chunk: &[u8],
        now: Timestamp,
    ) -> bool {
        if !self.can_fit(chunk.len()) && !id.is_state::<M>() {
            self.evict_old_messages(now);
        }
        if !self.can_fit(chunk.len()) {
            // The store is full of incomplete messages, so fetch this message again later.
            self.update_remote_log(id, Log::drop_undelivered);
            return false;
        }
        self.update_remote_log(id, |log| log.store_received(at, chunk)) == Some(true)
    }

    /// Returns `true` if `len` more bytes of remote logs fit in the store.
    pub(crate) fn can_fit(&self, len: usize) -> bool {
        self.remote_bytes.saturating_add(len) <= self.memory.max_remote_log_bytes()
    }

    /// Marks all bytes of a log before `next` as received.
    pub(crate) fn mark_received_up_to(&mut self, id: LogId, next: u64, now: Instant) {
        let has_record = self.update_remote_log(id, |log| {
            log.mark_received_up_to(next, Timestamp::new(now));
            log.has_unread_record()
        });
        if has_record == Some(true) {
            let (first, last) = self.unread.unwrap_or((id, id));
            self.unread = Some((first.min(id), last.max(id)));
        }
    }

    /// Returns the next undelivered record from any remote log.
    pub(crate) fn read_next_record(&mut self) -> Option<(LogId, RecordInfo)> {
        let (first, last) = self.unread.take()?;
        let start = self.index_of(first).unwrap_or_else(|position| position);
        let logs = self.remote.as_slice().get(start..)?.iter().take_while(|log| log.id <= last);
        let id = { logs }.find(|log| log.has_unread_record())?.id;
        self.unread = Some((id, last));
        Some((id, self.update_remote_log(id, Log::read_next_record)??))
    }

    /// Updates which logs are included in anti-entropy digests. State logs whose owner is not live
    /// are excluded, because joining nodes never learn about those owners.
    pub(crate) fn update_digest_exclusions(&mut self, is_live: impl Fn(LogId) -> bool) {
        for log in self.remote.as_mut_slice() {
            log.is_in_digest = !log.id.is_state::<M>() || is_live(log.id);
        }
    }

    /// Returns a summary of each non-empty broadcast or state log in `bucket`.
    pub(crate) fn digest_entries(
        &self,
        bucket: DigestBucket,
    ) -> impl Iterator<Item = LogDigestEntry> {
        let remote = self.remote.as_slice().iter().filter(|log| log.is_in_digest);
        let local = self.local.as_slice().iter().map(LogDigestEntry::from_log);
        local
            .chain(remote.map(LogDigestEntry::from_log))
            .filter(|log| !log.id.kind.is_direct() && log.next > 0)
            .filter(move |log| bucket.contains(log.id.hash()))
    }

    /// Returns `true` if a log can still have records to deliver: it is a state log, or was written
    /// within the retention period.
    pub(crate) fn is_active(&self, id: LogId, now: Timestamp) -> bool {
        let idle_time = self.get(id).and_then(|log| log.idle_time(now));
        id.is_state::<M>() || idle_time.is_some_and(|time| time <= self.retention)
    }

    /// Returns `true` if no logs are stored.
    pub(crate) fn is_empty(&self) -> bool {
        self.local.is_empty() && self.remote.is_empty()
    }

    /// Returns the stored logs of the remote member `owner`.
    fn logs_owned_by(&self, owner: NodeId) -> &[Log<M::Buffer>] {
        let logs = self.remote.as_slice();
        let start = logs.partition_point(|log| log.id.owner < owner);
        let end = logs.partition_point(|log| log.id.owner <= owner);
        logs.get(start..end).unwrap_or_default()
    }

    fn index_of(&self, id: LogId) -> Result<usize, usize> {
        self.remote.as_slice().binary_search_by_key(&id, |log| log.id)
    }

    /// Returns the local log with the given ID, if it exists.
    pub(crate) fn get_local_mut(&mut self, id: LogId) -> Option<&mut Log<M::LocalBuffer>> {
        self.local.as_mut_slice().iter_mut().find(|log| log.id == id)
    }

    fn count_remote_bytes(&self) -> usize {
        self.remote.as_slice().iter().map(Log::len).sum()
    }
}
