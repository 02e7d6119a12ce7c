//! The entries of one member.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use core::ops::Bound;

use crate::record::{CARRIER_PREFIX, Entry};

/// A key whose value has changed, and the new value. `None`: it was removed.
pub(crate) type Changed = (Arc<str>, Option<Arc<[u8]>>);

/// Bytes of an entry in a record besides key and value, at most.
const RECORD_OVERHEAD: usize = 8;
/// Bytes that an entry takes in memory besides that: two allocations, and its place in the map.
const MEMORY_OVERHEAD: usize = 128;
/// The first text behind all keys of carriers.
const BEHIND_CARRIERS: &str = ">";
/// The room of a member for carriers, beside that for its other entries, in bytes. One member can
/// carry all values and removals that it holds.
pub(crate) const CARRIERS_LEN_MAX: usize = 16 << 20;

/// Values by key.
#[derive(Debug, Default)]
pub(crate) struct Entries {
    values: BTreeMap<Arc<str>, Value>,
    lengths: Lengths,
}

/// Sums of [`entry_len`]. Carriers and other entries each have their own room.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lengths {
    pub plain: usize,
    pub carriers: usize,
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
            self.lengths.subtract(&key, &former.bytes);
            return Some((key, None));
        };
        if let Some(former) = self.values.get_mut(entry.key) {
            if *former.bytes == *bytes {
                former.end = end;
                return None;
            }
            self.lengths.subtract(entry.key, &former.bytes);
        }
        self.lengths.add(entry.key, bytes);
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
                self.lengths.subtract(key, &value.bytes);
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
        self.iter_from(prefix, prefix)
    }

    /// As [`iter`](Self::iter), without carriers. It skips them in one step: they can be many.
    pub(crate) fn plain<'e>(
        &'e self,
        prefix: &'e str,
    ) -> impl Iterator<Item = (&'e Arc<str>, &'e Arc<[u8]>)> {
        let before = self.iter(prefix).take_while(|(key, _)| ***key < *CARRIER_PREFIX);
        before.chain(self.iter_from(prefix.max(BEHIND_CARRIERS), prefix))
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

    /// The length of all entries in records, in bytes.
    pub(crate) const fn len(&self) -> usize {
        self.lengths.total()
    }

    pub(crate) const fn lengths(&self) -> Lengths {
        self.lengths
    }

    /// The memory that all entries take, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.values.len().saturating_mul(MEMORY_OVERHEAD).saturating_add(self.len())
    }
}

impl Lengths {
    pub(crate) fn add(&mut self, key: &str, value: &[u8]) {
        let sum = self.sum_for(key);
        *sum = sum.saturating_add(entry_len(key, value));
    }

    pub(crate) fn subtract(&mut self, key: &str, value: &[u8]) {
        let sum = self.sum_for(key);
        *sum = sum.saturating_sub(entry_len(key, value));
    }

    pub(crate) const fn total(self) -> usize {
        self.plain.saturating_add(self.carriers)
    }

    /// Whether the entries fit into so many times the room of a member.
    pub(crate) const fn fit(self, plain_len_max: usize, factor: usize) -> bool {
        self.plain <= plain_len_max.saturating_mul(factor)
            && self.carriers <= CARRIERS_LEN_MAX.saturating_mul(factor)
    }

    fn sum_for(&mut self, key: &str) -> &mut usize {
        if key.starts_with(CARRIER_PREFIX) { &mut self.carriers } else { &mut self.plain }
    }
}

/// The length of an entry in a record, at most.
pub(crate) const fn entry_len(key: &str, value: &[u8]) -> usize {
    key.len().saturating_add(value.len()).saturating_add(RECORD_OVERHEAD)
}
