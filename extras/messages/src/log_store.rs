//! The store of all logs on this node: the local logs that it writes, and its copies of remote
//! logs.

mod eviction;

pub(crate) use eviction::LOG_LIFETIME;

use swim_protocol::unstable::CompactDuration;
use swim_protocol::{Instant, NodeId};

use crate::clock::{OwnerClock, Timestamp};
use crate::delivery_window::DeliveryWindow;
use crate::frame::{DigestBucket, DigestScope};
use crate::list::List;
use crate::log_buffer::Buffer;
use crate::log_id::LogId;
use crate::log_record::RecordInfo;
use crate::replicated_log::{Log, Stage};
use crate::storage_backends::Memory;

/// Maximum number of local logs on an embedded target: one for broadcasts and one for direct
/// messages.
const MAX_LOCAL_LOGS_EMBEDDED: usize = 2;
/// Maximum number of local logs on a server: one for broadcasts, and one per recipient of direct
/// messages.
const MAX_LOCAL_LOGS: usize = 1 << 14;

/// The properties of a log that anti-entropy compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogDigestEntry {
    pub id: LogId,
    /// The end position of the local copy.
    pub next: u64,
}

/// Stores the logs that this node owns and its copies of other members' logs.
pub(crate) struct LogStore<M: Memory> {
    pub memory: M,
    local: M::List<Log<M::LocalBuffer>, MAX_LOCAL_LOGS_EMBEDDED, MAX_LOCAL_LOGS>,
    /// Copies of other members' logs, sorted by log ID.
    remote: M::Logs<Log<M::Buffer>>,
    pub window: DeliveryWindow,
    retention: CompactDuration,
    /// The index at which the next search for a log to evict starts.
    eviction_cursor: usize,
    /// Total number of bytes stored in `remote`.
    remote_bytes: usize,
    /// The inclusive range of log IDs that may have undelivered records.
    unread: Option<(LogId, LogId)>,
}

impl<M: Memory> LogStore<M> {
    #[cfg_attr(target_pointer_width = "32", inline(always))]
    pub(crate) fn new(memory: M, now: Instant, retention: CompactDuration) -> Self {
        Self {
            local: Default::default(),
            remote: memory.new_log_list(),
            memory,
            window: DeliveryWindow::new(now),
            retention,
            eviction_cursor: 0,
            remote_bytes: 0,
            unread: None,
        }
    }

    /// Returns the local or remote log with the given ID, if it is stored.
    pub(crate) fn get(&self, id: LogId) -> Option<&Log<dyn Buffer>> {
        match self.index_of(id) {
            Ok(position) => self.remote.as_slice().get(position).map(|log| log as _),
            Err(_) => self.local.as_slice().iter().find(|log| log.id == id).map(|log| log as _),
        }
    }

    /// Returns a log from which peers can be served.
    pub(crate) fn get_readable(&self, id: LogId) -> Option<&Log<dyn Buffer>> {
        self.get(id).filter(|log| log.stage == Stage::Reading)
    }

    /// Returns the ID of one of the remote logs, or `None` if `index` is beyond the last one.
    pub(crate) fn remote_id_at(&self, index: usize) -> Option<LogId> {
        self.remote.as_slice().get(index).map(|log| log.id)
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
            let (clock, start) = (self.local_clock(), Timestamp::default());
            let mut log = Log::new(id, clock, start, self.memory.new_local_buffer());
            log.skip_to(at, start);
            self.local.push(log).ok()?;
        }
        self.get_local_mut(id)
    }

    /// Returns the clock of the local logs.
    pub(crate) fn local_clock(&self) -> OwnerClock {
        OwnerClock::local(self.window.started_at())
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
        now: Instant,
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
    pub(crate) fn mark_received_up_to(&mut self, id: LogId, next: u64) {
        let has_record = self.update_remote_log(id, |log| {
            log.mark_received_up_to(next);
            log.has_unread_record()
        });
        if has_record == Some(true) {
            let (first, last) = self.unread.unwrap_or((id, id));
            self.unread = Some((first.min(id), last.max(id)));
        }
    }

    /// Returns the next undelivered record from any remote log.
    pub(crate) fn read_next_record(&mut self, now: Instant) -> Option<(LogId, RecordInfo)> {
        let (first, last) = self.unread.take()?;
        let start = self.index_of(first).unwrap_or_else(|position| position);
        let logs = self.remote.as_slice().get(start..)?.iter().take_while(|log| log.id <= last);
        let id = { logs }.find(|log| log.has_unread_record())?.id;
        self.unread = Some((id, last));
        Some((id, self.update_remote_log(id, |log| log.read_next_record(now))??))
    }

    /// Updates which state logs are included in anti-entropy digests. Those whose owner is not live
    /// are excluded, because joining nodes never learn about those owners.
    pub(crate) fn update_digest_exclusions(&mut self, is_live: impl Fn(LogId) -> bool) {
        for log in self.remote.as_mut_slice().iter_mut().filter(|log| log.id.is_state::<M>()) {
            log.is_in_digest = is_live(log.id);
        }
    }

    /// Returns a summary of each non-empty broadcast or state log in `bucket` and `scope`.
    pub(crate) fn digest_entries(
        &self,
        bucket: DigestBucket,
        scope: DigestScope,
        now: Instant,
    ) -> impl Iterator<Item = LogDigestEntry> {
        let local = self.local.as_slice().iter().map(|log| log as &Log<dyn Buffer>);
        let remote = self.remote.as_slice().iter().map(|log| log as &Log<dyn Buffer>);
        let is_in_scope = move |log: &&Log<dyn Buffer>| {
            scope == DigestScope::All
                || log.id.is_state::<M>()
                || log.idle_time(now).min <= self.retention
        };
        local
            .chain(remote.filter(|log| log.is_in_digest))
            .filter(is_in_scope)
            .map(|log| LogDigestEntry { id: log.id, next: log.next_position() })
            .filter(|log| !log.id.kind.is_direct() && log.next > 0)
            .filter(move |log| bucket.contains(log.id.hash()))
    }

    /// Returns `true` if no logs are stored.
    pub(crate) fn is_empty(&self) -> bool {
        self.local.is_empty() && self.remote.is_empty()
    }

    /// Returns the ID of the stored state log of the remote member `owner`.
    pub(crate) fn state_log_of(&self, owner: NodeId) -> Option<LogId> {
        let logs = self.remote.as_slice();
        let id = logs.get(logs.partition_point(|log| log.id.owner < owner))?.id;
        (id.owner == owner && id.is_state::<M>()).then_some(id)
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
