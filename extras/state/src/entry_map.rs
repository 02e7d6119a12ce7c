//! A sorted map of one member's state entries, with size accounting.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use core::ops::Bound;

use crate::record_codec::EntryUpdate;

/// A changed key and its new value, which is `None` if the entry was removed.
pub(crate) type KeyChange = (Arc<str>, Option<Arc<[u8]>>);

/// The maximum encoding overhead of an entry in a record, in bytes, excluding its key and value.
const RECORD_OVERHEAD: usize = 8;
/// The additional memory that a stored entry uses, in bytes, for two allocations and its slot in
/// the map.
const MEMORY_OVERHEAD: usize = 128;

/// The state entries of one member, sorted by key.
#[derive(Debug, Default)]
pub(crate) struct EntryMap {
    values: BTreeMap<Arc<str>, StoredValue>,
    /// The sum of the [`entry_len`] of all entries.
    len: usize,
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
            self.len = self.len.saturating_sub(entry_len(&key, &previous.bytes));
            return Some((key, None));
        };
        if let Some(previous) = self.values.get_mut(entry.key) {
            if *previous.bytes == *bytes {
                previous.end = end;
                return None;
            }
            self.len = self.len.saturating_sub(entry_len(entry.key, &previous.bytes));
        }
        self.len = self.len.saturating_add(entry_len(entry.key, bytes));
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
                self.len = self.len.saturating_sub(entry_len(key, &value.bytes));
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
        let range = (Bound::Included(prefix), Bound::Unbounded);
        let entries = self.values.range::<str, _>(range).map(|(key, value)| (key, &value.bytes));
        entries.take_while(move |(key, _)| key.starts_with(prefix))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns the encoded length of all entries, in bytes.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the number of entries, and the total length of their keys and values.
    pub(crate) fn totals(&self) -> (usize, usize) {
        let count = self.values.len();
        (count, self.len.saturating_sub(count.saturating_mul(RECORD_OVERHEAD)))
    }

    /// Returns the memory used by all entries, in bytes.
    pub(crate) fn memory_usage(&self) -> usize {
        self.values.len().saturating_mul(MEMORY_OVERHEAD).saturating_add(self.len())
    }
}

/// Returns an upper bound on the encoded length of an entry, in bytes.
pub(crate) const fn entry_len(key: &str, value: &[u8]) -> usize {
    key.len().saturating_add(value.len()).saturating_add(RECORD_OVERHEAD)
}
