//! Tracks which items of a watched list were added, changed or removed since the watch last
//! reported.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use swim_tokio::unstable::{Change, ChangeLog, Cursor};
use swim_tokio::{Changes, MemberInfo};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::TryRecvError;

/// The maximum number of changes to apply one by one before reloading the whole list. Without this
/// limit, a member could change its entries faster than a watch can keep up.
const MAX_INCREMENTAL_CHANGES: usize = 2_048;

/// A list that stays up to date by subscribing to changes from the runner.
pub(crate) trait ChangeSubscriber {
    type Change: Clone;

    fn receiver(&mut self) -> &mut Receiver<Self::Change>;

    /// Applies one change. `None` means that the subscriber fell behind and missed changes, so any
    /// item may have changed.
    fn apply_change(&mut self, change: Option<Self::Change>);

    /// Applies all queued changes without waiting.
    fn apply_pending_changes(&mut self) {
        for _ in 0..MAX_INCREMENTAL_CHANGES {
            match self.receiver().try_recv() {
                Ok(change) => self.apply_change(Some(change)),
                Err(TryRecvError::Lagged(_)) => break,
                Err(TryRecvError::Empty | TryRecvError::Closed) => return,
            }
        }
        // Skip the changes that are still queued, because reloading the whole list picks them up.
        *self.receiver() = self.receiver().resubscribe();
        self.apply_change(None);
    }
}

/// A map that logs its changes for the readers that have yet to report them.
#[derive(Debug)]
pub(crate) struct ChangeTrackingMap<K, V> {
    /// The current contents. Must only be modified through [`set`](Self::set).
    pub current: BTreeMap<K, V>,
    log: ChangeLog<K, V>,
    is_equal: fn(&V, &V) -> bool,
    write_count: u64,
    change_count: u64,
}

impl<K: Ord + Clone, V: Clone> ChangeTrackingMap<K, V> {
    /// Creates an empty map. `is_equal` decides whether a new value counts as unchanged.
    pub(crate) fn new(is_equal: fn(&V, &V) -> bool) -> Self {
        let log = ChangeLog::new(is_equal);
        Self { current: BTreeMap::new(), log, is_equal, write_count: 0, change_count: 0 }
    }

    /// Returns the total number of changes to the map, whether or not they have been reported.
    pub(crate) fn change_count(&self) -> u64 {
        self.change_count
    }

    /// Like [`change_count`](Self::change_count), but also counts the new values that are equal to
    /// the old ones.
    pub(crate) fn write_count(&self) -> u64 {
        self.write_count
    }

    /// Sets or removes a value. Restoring the last reported value cancels the pending change.
    pub(crate) fn set(&mut self, key: K, value: Option<V>) {
        let before = match value.clone() {
            Some(value) => self.current.insert(key.clone(), value),
            None => self.current.remove(&key),
        };
        let is_same = match (&before, &value) {
            (Some(before), Some(value)) => (self.is_equal)(before, value),
            (before, value) => before.is_none() && value.is_none(),
        };
        self.write_count += u64::from(before.is_some() || value.is_some());
        if !is_same {
            self.change_count += 1;
            self.log.record([(key, Change { before, after: value })]);
        }
    }

    /// Replaces all values in a key range with `items`, which must be sorted by key.
    pub(crate) fn replace_range(
        &mut self,
        range: impl RangeBounds<K>,
        items: impl IntoIterator<Item = (K, V)>,
    ) {
        let mut known = self.current.range(range).peekable();
        let mut differences = Vec::new();
        for (key, value) in items {
            while let Some((gone, _)) = known.next_if(|(known, _)| **known < key) {
                differences.push((gone.clone(), None));
            }
            let previous = known.next_if(|(known, _)| **known == key);
            if !previous.is_some_and(|(_, previous)| (self.is_equal)(previous, &value)) {
                differences.push((key, Some(value)));
            }
        }
        differences.extend(known.map(|(gone, _)| (gone.clone(), None)));
        for (key, value) in differences {
            self.set(key, value);
        }
    }

    /// Returns the changes since the reader's previous call, sorted by key. The first call reports
    /// all values as added.
    pub(crate) fn take_changes<T>(
        &mut self,
        cursor: &mut Cursor<K, V>,
        item: impl Fn(K, V) -> T,
    ) -> Changes<T> {
        self.log.read(cursor, &self.current, item)
    }
}

/// Returns whether a watch of members would report no change between the two.
pub(crate) fn is_same_member(one: &MemberInfo, other: &MemberInfo) -> bool {
    let mut other = other.clone();
    other.incarnation = one.incarnation;
    other.rtt = one.rtt;
    other.since = one.since;
    *one == other
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reports_to_each_reader_add_up_to_the_list() {
        let mut list = ChangeTrackingMap::<u8, u8>::new(u8::eq);
        let mut readers: [(Cursor<u8, u8>, BTreeMap<u8, u8>); 3] = Default::default();
        let mut rng = fastrand::Rng::with_seed(7);
        for _ in 0..2_000 {
            for _ in 0..rng.usize(0..6) {
                list.set(rng.u8(0..8), rng.bool().then(|| rng.u8(0..3)));
            }
            if rng.u8(0..4) == 0 {
                let mut expected = list.current.clone();
                expected.retain(|key, _| !(2..6).contains(key));
                let items: BTreeMap<_, _> = (0..3).map(|_| (rng.u8(2..6), rng.u8(0..3))).collect();
                expected.extend(&items);
                list.replace_range(2..6, items);
                assert_eq!(list.current, expected);
            }
            if rng.u8(0..20) == 0 {
                readers[rng.usize(..3)] = Default::default();
            }
            let (reader, told) = &mut readers[rng.usize(..3)];
            let has_changed = *told != list.current;
            let changes = list.take_changes(reader, |key, value| (key, value));
            assert_eq!(changes.is_empty(), !has_changed);
            let Changes { added, changed, removed, .. } = changes;
            for (key, value) in added {
                assert_eq!(told.insert(key, value), None);
            }
            for (key, value) in changed {
                assert!(told.insert(key, value).is_some_and(|previous| previous != value));
            }
            for (key, value) in removed {
                assert_eq!(told.remove(&key), Some(value));
            }
            assert_eq!(*told, list.current);
        }
    }
}
