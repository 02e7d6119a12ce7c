//! Copies of the entries of other members.

use alloc::sync::Arc;

use crate::entries::{Changed, Entries, Lengths};
use crate::record::{CARRIER_PREFIX, read};

/// The entries of another member, as far as they have arrived.
#[derive(Debug, Default)]
pub(crate) struct MemberEntries {
    /// The run of its process. `None`: the next record replaces all entries.
    generation: Option<u16>,
    /// Where its log begins, and the end of the latest record.
    log: (u64, u64),
    entries: Entries,
    /// After a restart of the member, or if records were skipped: what has come since. It replaces
    /// all entries when it is complete.
    staged: Option<Entries>,
    /// Whether the log is read from its beginning, and its end has not come yet. Carriers do not
    /// count meanwhile: an early record can have a value whose removal the cluster has forgotten.
    is_loading: bool,
    /// Whether the entries are those of a former run.
    is_former_run: bool,
    /// Whether the table has had another run of the member for some time.
    is_outdated: bool,
    /// Whether the entries were dropped because of that.
    is_dropped: bool,
    /// Without entries meanwhile. The log is still followed and passed on: if it were dropped,
    /// each comparison with another member would load it again.
    refusal: Option<Refusal>,
}

/// Why there are no entries of a member.
#[derive(Clone, Copy, Debug)]
struct Refusal {
    /// The length of the entries at that moment, in bytes.
    len: usize,
    /// With so much free memory, they are loaded again. `None` while they are too long.
    memory_needed: Option<usize>,
}

/// A record of another member.
pub(crate) struct Record<'r> {
    pub generation: u16,
    pub first: u64,
    pub start: u64,
    pub end: u64,
    pub is_latest: bool,
    /// Empty: all entries have come since `first`.
    pub bytes: &'r [u8],
}

impl MemberEntries {
    /// Takes over a record of the member, and notes what has changed. Refuses all entries if they
    /// become longer than `len_max`, or its carriers longer than their room.
    pub(crate) fn apply(
        &mut self,
        record: &Record<'_>,
        len_max: usize,
        mut note: impl FnMut(Changed),
    ) {
        let is_new_run = self.generation != Some(record.generation);
        if is_new_run {
            self.generation = Some(record.generation);
            self.is_outdated = false;
            self.is_dropped = false;
            self.is_former_run = !self.entries.is_empty();
            self.refusal = None;
        }
        if let Some(refusal) = &mut self.refusal {
            // The owner writes its log again when its entries have become much shorter.
            if record.first > self.log.0 {
                refusal.memory_needed = Some(0);
            }
            return;
        }
        // One record can remove all entries and set as many. A longer one must not take memory.
        let mut lengths = Lengths::default();
        for entry in read(record.bytes) {
            lengths.add(entry.key, entry.value.unwrap_or_default());
        }
        if lengths.fit(len_max, 2) {
            self.store(record, is_new_run, &mut note);
            lengths = self.staged.as_ref().unwrap_or(&self.entries).lengths();
        }
        if !lengths.fit(len_max, 1) {
            self.log.0 = record.first;
            self.refuse(Refusal { len: lengths.total(), memory_needed: None }, note);
        }
    }

    fn store(&mut self, record: &Record<'_>, is_new_run: bool, mut note: impl FnMut(Changed)) {
        // All entries follow if the owner has dropped what this member lacks, and if the log was
        // wrong. Then some of the entries here may be forged.
        if is_new_run || record.start != self.log.1 {
            self.log = (0, 0);
            self.staged = (!self.entries.is_empty()).then(Entries::default);
            self.is_loading |= self.staged.is_none();
        }
        let is_loading = self.is_loading;
        self.take_over(record, |(key, value)| {
            if !is_loading || !key.starts_with(CARRIER_PREFIX) {
                note((key, value));
            }
        });
        if is_loading && record.is_latest {
            self.is_loading = false;
            for (name, bytes) in self.entries.iter(CARRIER_PREFIX) {
                note((Arc::clone(name), Some(Arc::clone(bytes))));
            }
        }
    }

    fn take_over(&mut self, record: &Record<'_>, mut note: impl FnMut(Changed)) {
        self.log.1 = record.end;
        if let Some(mut staged) = self.staged.take() {
            read(record.bytes).for_each(|entry| drop(staged.apply(&entry, record.end)));
            if !record.is_latest && !record.bytes.is_empty() {
                self.staged = Some(staged);
                return;
            }
            staged.changes_since(&self.entries).for_each(&mut note);
            (self.entries, self.is_former_run) = (staged, false);
        } else {
            let changed = |entry| self.entries.apply(&entry, record.end);
            read(record.bytes).filter_map(changed).for_each(&mut note);
        }
        if record.first > self.log.0 {
            self.log.0 = record.first;
            self.entries.forget_until(record.first, note);
        }
    }

    /// Drops the entries, because those of all members take too much memory.
    pub(crate) fn make_room(&mut self, note: impl FnMut(Changed)) {
        // More than they took: they may have been incomplete, and would be dropped again.
        let memory_needed = Some(self.memory().saturating_add(self.memory() / 8));
        self.refuse(Refusal { len: self.entries.len(), memory_needed }, note);
    }

    fn refuse(&mut self, refusal: Refusal, note: impl FnMut(Changed)) {
        self.refusal = Some(refusal);
        self.staged = None;
        self.entries.forget_until(u64::MAX, note);
    }

    /// The length of the entries when they were refused, in bytes. `None` if they are here.
    pub(crate) fn refused_len(&self) -> Option<usize> {
        self.refusal.map(|refusal| refusal.len)
    }

    /// The free memory with which refused entries are worth another try, in bytes.
    pub(crate) fn memory_needed(&self) -> Option<usize> {
        self.refusal?.memory_needed
    }

    /// The memory that the entries take, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.entries.memory().saturating_add(self.staged.as_ref().map_or(0, Entries::memory))
    }

    /// Whether the entries are those of this run, or there are none.
    pub(crate) fn is_current(&self, generation: u16) -> bool {
        self.entries.is_empty() || (self.generation == Some(generation) && !self.is_former_run)
    }

    /// Whether the entries include all records of this run up to the position `end`.
    pub(crate) fn has_applied(&self, generation: u16, end: u64) -> bool {
        let is_loaded = !self.is_loading && self.staged.is_none();
        let is_kept = self.refusal.is_none() && !self.is_dropped;
        self.generation == Some(generation) && self.log.1 >= end && is_loaded && is_kept
    }

    /// The next record replaces all entries.
    pub(crate) fn begin_again(&mut self) {
        self.generation = None;
    }

    /// The table has the member with this generation. Drops the entries if they are of another run,
    /// and no new ones have come since the last call. Returns false if that run is back: then its
    /// state must be loaded again.
    pub(crate) fn check(&mut self, generation: u16, note: impl FnMut(Changed)) -> bool {
        let is_outdated = self.generation.is_some_and(|own| own != generation);
        let was_outdated = core::mem::replace(&mut self.is_outdated, is_outdated);
        if is_outdated && was_outdated && !self.is_dropped {
            self.is_dropped = true;
            self.entries.forget_until(u64::MAX, note);
        }
        is_outdated || !self.is_dropped
    }

    /// The entries, unless their carriers do not count yet.
    pub(crate) fn loaded_entries(&self) -> Option<&Entries> {
        (!self.is_loading).then_some(&self.entries)
    }

    pub(crate) fn entries(&self) -> &Entries {
        &self.entries
    }
}
