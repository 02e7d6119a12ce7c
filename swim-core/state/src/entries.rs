//! The entries of one member.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use crate::record::Entry;

/// A key whose value has changed, and the new value. `None`: it was removed.
pub(crate) type Changed = (Arc<str>, Option<Arc<[u8]>>);

/// Bytes of an entry in a record besides key and value, at most.
const RECORD_OVERHEAD: usize = 8;
/// Bytes that an entry takes in memory besides that: two allocations, and its place in the map.
const MEMORY_OVERHEAD: usize = 128;

/// Values by key.
#[derive(Debug, Default)]
pub(crate) struct Entries {
    values: BTreeMap<Arc<str>, Value>,
    /// The sum of [`entry_len`].
    len: usize,
}

#[derive(Debug)]
struct Value {
    bytes: Arc<[u8]>,
    /// Where the record ends that has set it. 0: an own entry.
    end: u64,
}

impl Entries {
    /// Sets or removes an entry. `end` is the end of the record that does so. An equal value is no
    /// change.
    pub(crate) fn apply(&mut self, entry: &Entry<'_>, end: u64) -> Option<Changed> {
        let Some(bytes) = entry.value else {
            let (key, former) = self.values.remove_entry(entry.key)?;
            self.len = self.len.saturating_sub(entry_len(&key, &former.bytes));
            return Some((key, None));
        };
        if let Some(former) = self.values.get_mut(entry.key) {
            if *former.bytes == *bytes {
                former.end = end;
                return None;
            }
            self.len = self.len.saturating_sub(entry_len(entry.key, &former.bytes));
        }
        self.len = self.len.saturating_add(entry_len(entry.key, bytes));
        let key: Arc<str> = entry.key.into();
        let bytes: Arc<[u8]> = bytes.into();
        self.values.insert(Arc::clone(&key), Value { bytes: Arc::clone(&bytes), end });
        Some((key, Some(bytes)))
    }

    /// Forgets the entries of records that end at `position` or before it.
    pub(crate) fn forget_until(&mut self, position: u64, mut note: impl FnMut(Changed)) {
        self.values.retain(|key, value| {
            let is_current = value.end > position;
            if !is_current {
                self.len = self.len.saturating_sub(entry_len(key, &value.bytes));
                note((Arc::clone(key), None));
            }
            is_current
        });
    }

    /// What is different from the `former` entries.
    pub(crate) fn changes_since(&self, former: &Self) -> impl Iterator<Item = Changed> {
        let is_new = |(key, value): &(&Arc<str>, &Value)| former.get(key) != Some(&value.bytes);
        let new = self.values.iter().filter(is_new);
        let new = new.map(|(key, value)| (Arc::clone(key), Some(Arc::clone(&value.bytes))));
        let removed = former.values.keys().filter(|key| !self.values.contains_key(*key));
        new.chain(removed.map(|key| (Arc::clone(key), None)))
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Arc<[u8]>> {
        self.values.get(key).map(|value| &value.bytes)
    }

    /// The entries whose keys begin with `prefix`, in the order of the keys.
    pub(crate) fn iter<'e>(
        &'e self,
        prefix: &'e str,
    ) -> impl Iterator<Item = (&'e Arc<str>, &'e Arc<[u8]>)> {
        let range = (core::ops::Bound::Included(prefix), core::ops::Bound::Unbounded);
        let entries = self.values.range::<str, _>(range).map(|(key, value)| (key, &value.bytes));
        entries.take_while(move |(key, _)| key.starts_with(prefix))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The length of all entries in records, in bytes.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// The memory that all entries take, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.values.len().saturating_mul(MEMORY_OVERHEAD).saturating_add(self.len)
    }
}

/// The length of an entry in a record, at most.
pub(crate) const fn entry_len(key: &str, value: &[u8]) -> usize {
    key.len().saturating_add(value.len()).saturating_add(RECORD_OVERHEAD)
}
