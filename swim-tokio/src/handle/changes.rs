//! What a watch reports: the differences between a list now and at the last report.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::TryRecvError;

/// After so many single changes, the whole list is read. A member can change its entries faster
/// than a reader follows.
const CHANGES_AT_ONCE_MAX: usize = 2_048;

/// What has changed in a list since the last report: made by
/// [`Watch::changed`](crate::Watch::changed).
///
/// The first report has everything in [`added`](Self::added). So a list that is kept by these
/// changes alone always equals the watched one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Changes<T> {
    /// New in the list.
    pub added: Vec<T>,
    /// In the list as before, with other contents.
    pub changed: Vec<T>,
    /// No longer in the list, as they were in it.
    pub removed: Vec<T>,
}

impl<T> Changes<T> {
    /// Whether nothing has changed.
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.changed.is_empty() && self.removed.is_empty()
    }
}

impl<T> Default for Changes<T> {
    fn default() -> Self {
        Self { added: Vec::new(), changed: Vec::new(), removed: Vec::new() }
    }
}

/// A list that follows what the runner reports.
pub(crate) trait Follow {
    type Change: Clone;

    fn changes(&mut self) -> &mut Receiver<Self::Change>;

    /// Takes over a change. `None`: this reader was too slow, and anything may have changed.
    fn update(&mut self, change: Option<Self::Change>);

    /// Takes over all changes that are known, without waiting.
    fn follow(&mut self) {
        for _ in 0..CHANGES_AT_ONCE_MAX {
            match self.changes().try_recv() {
                Ok(change) => self.update(Some(change)),
                Err(TryRecvError::Lagged(_)) => break,
                Err(TryRecvError::Empty | TryRecvError::Closed) => return,
            }
        }
        // The whole list has all changes that still wait.
        *self.changes() = self.changes().resubscribe();
        self.update(None);
    }
}

/// A list, and what differs from the last report.
#[derive(Debug)]
pub(crate) struct Tracked<K, V> {
    /// Changed by [`set`](Self::set) alone.
    pub present: BTreeMap<K, V>,
    /// The values at the last report, where they differ from the present ones.
    former: BTreeMap<K, Option<V>>,
    is_equal: fn(&V, &V) -> bool,
    change_count: u64,
}

impl<K: Ord + Clone, V: Clone> Tracked<K, V> {
    /// An empty list. Values that are equal by `is_equal` are no change.
    pub(crate) fn new(is_equal: fn(&V, &V) -> bool) -> Self {
        Self { present: BTreeMap::new(), former: BTreeMap::new(), is_equal, change_count: 0 }
    }

    /// How often the present list has changed, whether that was reported or not.
    pub(crate) fn change_count(&self) -> u64 {
        self.change_count
    }

    /// Sets or removes a value. One that returns to what was reported is no change any more.
    pub(crate) fn set(&mut self, key: K, value: Option<V>) {
        let before = match value.clone() {
            Some(value) => self.present.insert(key.clone(), value),
            None => self.present.remove(&key),
        };
        let is_same = |other: &Option<V>| match (other, &value) {
            (Some(other), Some(value)) => (self.is_equal)(other, value),
            (other, value) => other.is_none() && value.is_none(),
        };
        self.change_count += u64::from(!is_same(&before));
        let reported = self.former.remove(&key).unwrap_or(before);
        if !is_same(&reported) {
            self.former.insert(key, reported);
        }
    }

    /// Replaces the values of a range of keys by `items`, which are in the order of their keys.
    pub(crate) fn replace(
        &mut self,
        range: impl RangeBounds<K>,
        items: impl IntoIterator<Item = (K, V)>,
    ) {
        let mut known = self.present.range(range).peekable();
        let mut differences = Vec::new();
        for (key, value) in items {
            while let Some((gone, _)) = known.next_if(|(known, _)| **known < key) {
                differences.push((gone.clone(), None));
            }
            let former = known.next_if(|(known, _)| **known == key);
            if !former.is_some_and(|(_, former)| (self.is_equal)(former, &value)) {
                differences.push((key, Some(value)));
            }
        }
        differences.extend(known.map(|(gone, _)| (gone.clone(), None)));
        for (key, value) in differences {
            self.set(key, value);
        }
    }

    /// Everything that differs from the last report, in the order of the keys.
    pub(crate) fn report<T>(&mut self, item: impl Fn(K, V) -> T) -> Changes<T> {
        let mut changes = Changes::default();
        for (key, former) in std::mem::take(&mut self.former) {
            match (former, self.present.get(&key).cloned()) {
                (None, Some(value)) => changes.added.push(item(key, value)),
                (Some(_), Some(value)) => changes.changed.push(item(key, value)),
                (Some(former), None) => changes.removed.push(item(key, former)),
                (None, None) => {}
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reports_add_up_to_the_list() {
        let mut list = Tracked::<u8, u8>::new(u8::eq);
        let mut told = BTreeMap::new();
        let mut rng = fastrand::Rng::with_seed(7);
        for _ in 0..2_000 {
            for _ in 0..rng.usize(0..6) {
                list.set(rng.u8(0..8), rng.bool().then(|| rng.u8(0..3)));
            }
            if rng.u8(0..4) == 0 {
                let mut expected = list.present.clone();
                expected.retain(|key, _| !(2..6).contains(key));
                let items: BTreeMap<_, _> = (0..3).map(|_| (rng.u8(2..6), rng.u8(0..3))).collect();
                expected.extend(&items);
                list.replace(2..6, items);
                assert_eq!(list.present, expected);
            }
            let has_changed = told != list.present;
            let changes = list.report(|key, value| (key, value));
            assert_eq!(changes.is_empty(), !has_changed);
            let Changes { added, changed, removed } = changes;
            for (key, value) in added {
                assert_eq!(told.insert(key, value), None);
            }
            for (key, value) in changed {
                assert!(told.insert(key, value).is_some_and(|former| former != value));
            }
            for (key, value) in removed {
                assert_eq!(told.remove(&key), Some(value));
            }
            assert_eq!(told, list.present);
        }
    }
}
