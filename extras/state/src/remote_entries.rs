//! The local copy of a remote member's state entries, built from the records in that member's log.

use core::time::Duration;

use swim_protocol::Instant;

use crate::entry_map::{EntryMap, KeyChange, entry_len};
use crate::record_codec::decode_record;

/// How long the entries of a member's previous process are kept. A new process that sets its
/// entries within about two seconds replaces them without a gap.
const RESTART_GRACE_PERIOD: Duration = Duration::from_secs(3);

/// The state entries received so far from one remote member.
#[derive(Debug, Default)]
pub(crate) struct RemoteEntries {
    /// The generation of the process that wrote the entries, or `None` before the first record.
    generation: Option<u16>,
    /// The [instance](swim_messages::Event::Record) of that process's log.
    instance: u32,
    /// The position where the member's log starts, and the position where its latest record ends.
    log: (u64, u64),
    entries: EntryMap,
    /// The entries received since the member restarted or since records were skipped. Once
    /// complete, they replace `entries`.
    staged: Option<EntryMap>,
    /// Whether the entries were written by a previous process of the member.
    is_from_previous_process: bool,
    /// When to drop the entries, if the member table lists a different generation for this member.
    expires_at: Option<Instant>,
    /// Whether the entries were dropped because the member table lists a different process
    /// (generation) of the member.
    is_dropped: bool,
    /// Set while the member's entries are rejected and therefore not stored. The member's log is
    /// still read and forwarded, because if the log were dropped, every anti-entropy round would
    /// fetch it again.
    rejection: Option<SizeRejection>,
}

/// Records that a member's entries were rejected for their size, and when to load them again.
#[derive(Clone, Copy, Debug)]
struct SizeRejection {
    /// The length of the entries when they were rejected, in bytes.
    len: usize,
    /// How many bytes of memory must be free before the rejected entries are loaded again. `None`
    /// while the entries exceed the per-member limit.
    memory_needed_to_reload: Option<usize>,
}

/// A record from a remote member's log.
pub(crate) struct RemoteLogRecord<'r> {
    pub generation: u16,
    pub instance: u32,
    pub first: u64,
    pub start: u64,
    pub end: u64,
    pub is_latest: bool,
    /// The encoded entries. An empty record signals that all entries from position `first` onward
    /// have been received.
    pub bytes: &'r [u8],
}

impl RemoteEntries {
    /// Applies a record from the member's log, and calls `on_change` for each entry that changes.
    ///
    /// Rejects all of the member's entries if they exceed `max_len`.
    pub(crate) fn apply(
        &mut self,
        record: &RemoteLogRecord<'_>,
        max_len: usize,
        mut on_change: impl FnMut(KeyChange),
    ) {
        let is_new_log =
            self.generation != Some(record.generation) || self.instance != record.instance;
        if is_new_log {
            self.generation = Some(record.generation);
            self.instance = record.instance;
            self.expires_at = None;
            self.is_dropped = false;
            self.is_from_previous_process = !self.entries.is_empty();
            self.rejection = None;
        }
        if let Some(rejection) = &mut self.rejection {
            // If the start of the log has advanced, the owner has compacted the log, so its entries
            // may have shrunk enough to fit.
            if record.first > self.log.0 {
                rejection.memory_needed_to_reload = Some(0);
            }
            return;
        }
        // A valid record can at most remove all entries and set as many new ones. Reject a longer
        // record before allocating memory for it.
        let mut len = decode_record(record.bytes)
            .map(|entry| entry_len(entry.key, entry.value.unwrap_or_default()))
            .fold(0, usize::saturating_add);
        if len <= max_len.saturating_mul(2) {
            self.store_record(record, is_new_log, &mut on_change);
            len = self.staged.as_ref().unwrap_or(&self.entries).len();
        }
        if len > max_len {
            self.log.0 = record.first;
            self.reject(SizeRejection { len, memory_needed_to_reload: None }, on_change);
        }
    }

    fn store_record(
        &mut self,
        record: &RemoteLogRecord<'_>,
        is_new_log: bool,
        mut on_change: impl FnMut(KeyChange),
    ) {
        // The full set of entries is delivered again if the owner has discarded records that this
        // node lacks.
        if is_new_log || record.start != self.log.1 {
            self.log = (0, 0);
            self.staged = (!self.entries.is_empty()).then(EntryMap::default);
        }
        self.log.1 = record.end;
        if let Some(mut staged) = self.staged.take() {
            decode_record(record.bytes).for_each(|entry| drop(staged.apply(&entry, record.end)));
            if !record.is_latest && !record.bytes.is_empty() {
                self.staged = Some(staged);
                return;
            }
            staged.changes_since(&self.entries).for_each(&mut on_change);
            (self.entries, self.is_from_previous_process) = (staged, false);
        } else {
            let changed = |entry| self.entries.apply(&entry, record.end);
            decode_record(record.bytes).filter_map(changed).for_each(&mut on_change);
        }
        if record.first > self.log.0 {
            self.log.0 = record.first;
            self.entries.remove_written_up_to(record.first, on_change);
        }
    }

    /// Drops this member's entries because the entries of all members together exceed the memory
    /// limit.
    pub(crate) fn evict(&mut self, on_change: impl FnMut(KeyChange)) {
        // Before reloading, require more free memory than the entries used. The entries may have
        // been incomplete, in which case the full set would be evicted again.
        let memory_needed_to_reload =
            Some(self.memory_usage().saturating_add(self.memory_usage() / 8));
        self.reject(SizeRejection { len: self.entries.len(), memory_needed_to_reload }, on_change);
    }

    fn reject(&mut self, rejection: SizeRejection, on_change: impl FnMut(KeyChange)) {
        self.rejection = Some(rejection);
        self.staged = None;
        self.entries.remove_written_up_to(u64::MAX, on_change);
    }

    /// Returns the length in bytes that the entries had when they were rejected, or `None` if they
    /// are not rejected.
    pub(crate) fn rejected_len(&self) -> Option<usize> {
        self.rejection.map(|rejection| rejection.len)
    }

    /// Returns how many bytes of memory must be free before the rejected entries are loaded again.
    pub(crate) fn memory_needed_to_reload(&self) -> Option<usize> {
        self.rejection?.memory_needed_to_reload
    }

    /// Returns the memory used by the entries, in bytes.
    pub(crate) fn memory_usage(&self) -> usize {
        self.entries
            .memory_usage()
            .saturating_add(self.staged.as_ref().map_or(0, EntryMap::memory_usage))
    }

    /// Returns whether the entries were written by the process with this `generation`. Also returns
    /// `true` if there are no entries.
    pub(crate) fn is_from_generation(&self, generation: u16) -> bool {
        self.entries.is_empty()
            || (self.generation == Some(generation) && !self.is_from_previous_process)
    }

    /// Compares the entries with the `generation` that the member table lists. Drops the entries if
    /// they belong to a different generation and no new entries have arrived for
    /// [`RESTART_GRACE_PERIOD`].
    ///
    /// Returns `false` if the process whose entries were dropped has come back, in which case its
    /// state must be loaded again.
    pub(crate) fn drop_if_outdated(
        &mut self,
        generation: u16,
        now: Instant,
        on_change: impl FnMut(KeyChange),
    ) -> bool {
        let is_outdated = self.generation.is_some_and(|stored| stored != generation);
        if !is_outdated || self.is_dropped {
            self.expires_at = None;
        } else if *self.expires_at.get_or_insert(now.saturating_add(RESTART_GRACE_PERIOD)) <= now {
            (self.expires_at, self.is_dropped) = (None, true);
            self.entries.remove_written_up_to(u64::MAX, on_change);
        }
        is_outdated || !self.is_dropped
    }

    /// Returns when [`drop_if_outdated`](Self::drop_if_outdated) will drop the entries.
    pub(crate) const fn expires_at(&self) -> Option<Instant> {
        self.expires_at
    }

    pub(crate) fn entries(&self) -> &EntryMap {
        &self.entries
    }
}
