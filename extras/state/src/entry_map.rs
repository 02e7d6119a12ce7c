//! A sorted map of one member's state entries, with size accounting.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use core::ops::Bound;

use crate::record_codec::{EntryUpdate, REPLICA_PREFIX};

/// A changed key and its new value, which is `None` if the entry was removed.
pub(crate) type KeyChange = (Arc<str>, Option<Arc<[u8]>>);

/// The maximum encoding overhead of an entry in a record, in bytes, excluding its key and value.
const RECORD_OVERHEAD: usize = 8;
/// The additional memory that a stored entry uses, in bytes, for two allocations and its slot in
/// the map.
const MEMORY_OVERHEAD: usize = 128;
/// The smallest string that sorts after all keys reserved for replicating the KV store.
const AFTER_REPLICA_KEYS: &str = ">";
/// The maximum total size, in bytes, of the entries through which a member replicates KV values.
/// Regular entries have a separate limit. It is large enough for one member to replicate every
/// value and tombstone that it stores.
pub(crate) const MAX_REPLICA_ENTRIES_LEN: usize = 16 << 20;

/// The state entries of one member, sorted by key.
#[derive(Debug, Default)]
pub(crate) struct EntryMap {
    values: BTreeMap<Arc<str>, StoredValue>,
    size_totals: EntrySizeTotals,
}

/// The total [`entry_len`] of the regular entries and of the replica entries, which have separate
/// limits.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EntrySizeTotals {
    pub regular: usize,
    pub replicas: usize,
    /// The number of regular entries.
    regular_count: usize,
}

#[derive(Debug)]
struct StoredValue {
    bytes: Arc<[u8]>,
    /// The position in the owner's log just past the record that set this value, or 0 if the local
    /// node owns the entry.
    end: u64,
}

impl EntryMap {
    /// Sets or removes an entry, and returns the change. `end` is the log position where the
    /// entry's record ends. Setting an entry to its current value does not count as a change.
    pub(crate) fn apply(&mut self, entry: &EntryUpdate<'_>, end: u64) -> Option<KeyChange> {
        let Some(bytes) = entry.value else {
            let (key, previous) = self.values.remove_entry(entry.key)?;
            self.size_totals.subtract(&key, &previous.bytes);
            return Some((key, None));
        };
        if let Some(previous) = self.values.get_mut(entry.key) {
            if *previous.bytes == *bytes {
                previous.end = end;
                return None;
            }
            self.size_totals.subtract(entry.key, &previous.bytes);
        }
        self.size_totals.add(entry.key, bytes);
        let key: Arc<str> = entry.key.into();
        let bytes: Arc<[u8]> = bytes.into();
        self.values.insert(Arc::clone(&key), StoredValue { bytes: Arc::clone(&bytes), end });
        Some((key, Some(bytes)))
    }

    /// Removes the entries that were last written at or before `position` in the member's log.
    pub(crate) fn remove_written_up_to(
        &mut self,
        position: u64,
        mut on_change: impl FnMut(KeyChange),
    ) {
        self.values.retain(|key, value| {
            let is_current = value.end > position;
            if !is_current {
                self.size_totals.subtract(key, &value.bytes);
                on_change((Arc::clone(key), None));
            }
            is_current
        });
    }

    /// Returns the changes that turn the `previous` entries into these entries.
    pub(crate) fn changes_since(&self, previous: &Self) -> impl Iterator<Item = KeyChange> {
        let is_new =
            |(key, value): &(&Arc<str>, &StoredValue)| previous.get(key) != Some(&value.bytes);
        let new = self.values.iter().filter(is_new);
        let new = new.map(|(key, value)| (Arc::clone(key), Some(Arc::clone(&value.bytes))));
        let removed = previous.values.keys().filter(|key| !self.values.contains_key(*key));
        new.chain(removed.map(|key| (Arc::clone(key), None)))
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Arc<[u8]>> {
        self.values.get(key).map(|value| &value.bytes)
    }

    /// Returns the entries whose keys start with `prefix`, in key order.
    pub(crate) fn iter<'e>(
        &'e self,
        prefix: &'e str,
    ) -> impl Iterator<Item = (&'e Arc<str>, &'e Arc<[u8]>)> {
        self.iter_from(prefix, prefix)
    }

    /// Like [`iter`](Self::iter), but omits replica entries. There can be many of them, so they are
    /// skipped with a single range lookup.
    pub(crate) fn iter_non_replica<'e>(
        &'e self,
        prefix: &'e str,
    ) -> impl Iterator<Item = (&'e Arc<str>, &'e Arc<[u8]>)> {
        let before = self.iter(prefix).take_while(|(key, _)| ***key < *REPLICA_PREFIX);
        before.chain(self.iter_from(prefix.max(AFTER_REPLICA_KEYS), prefix))
    }

    fn iter_from<'e>(
        &'e self,
        first: &'e str,
        prefix: &'e str,
    ) -> impl Iterator<Item = (&'e Arc<str>, &'e Arc<[u8]>)> {
        let range = (Bound::Included(first), Bound::Unbounded);
        let entries = self.values.range::<str, _>(range).map(|(key, value)| (key, &value.bytes));
        entries.take_while(move |(key, _)| key.starts_with(prefix))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns the encoded length of all entries, in bytes.
    pub(crate) const fn len(&self) -> usize {
        self.size_totals.total()
    }

    /// Returns the number of regular entries, and the total length of their keys and values.
    pub(crate) const fn regular_totals(&self) -> (usize, usize) {
        let EntrySizeTotals { regular, regular_count, .. } = self.size_totals;
        (regular_count, regular.saturating_sub(regular_count.saturating_mul(RECORD_OVERHEAD)))
    }

    pub(crate) const fn size_totals(&self) -> EntrySizeTotals {
        self.size_totals
    }

    /// Returns the memory used by all entries, in bytes.
    pub(crate) fn memory_usage(&self) -> usize {
        self.values.len().saturating_mul(MEMORY_OVERHEAD).saturating_add(self.len())
    }
}

impl EntrySizeTotals {
    pub(crate) fn add(&mut self, key: &str, value: &[u8]) {
        let sum = self.total_for_key_mut(key);
        *sum = sum.saturating_add(entry_len(key, value));
        if !key.starts_with(REPLICA_PREFIX) {
            self.regular_count = self.regular_count.saturating_add(1);
        }
    }

    pub(crate) fn subtract(&mut self, key: &str, value: &[u8]) {
        let sum = self.total_for_key_mut(key);
        *sum = sum.saturating_sub(entry_len(key, value));
        if !key.starts_with(REPLICA_PREFIX) {
            self.regular_count = self.regular_count.saturating_sub(1);
        }
    }

    pub(crate) const fn total(self) -> usize {
        self.regular.saturating_add(self.replicas)
    }

    /// Returns whether the regular entries and the KV replica entries each fit within `factor`
    /// times their per-member size limit.
    pub(crate) const fn is_within_limits(self, max_regular_len: usize, factor: usize) -> bool {
        self.regular <= max_regular_len.saturating_mul(factor)
            && self.replicas <= MAX_REPLICA_ENTRIES_LEN.saturating_mul(factor)
    }

    fn total_for_key_mut(&mut self, key: &str) -> &mut usize {
        if key.starts_with(REPLICA_PREFIX) { &mut self.replicas } else { &mut self.regular }
    }
}

/// Returns an upper bound on the encoded length of an entry, in bytes.
pub(crate) const fn entry_len(key: &str, value: &[u8]) -> usize {
    key.len().saturating_add(value.len()).saturating_add(RECORD_OVERHEAD)
}
