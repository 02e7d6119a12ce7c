//! Per-member timers for suspicion timeouts, announced sleeps and tombstone expiry.

use crate::storage::{List, RowIndex, Storage};
use crate::table::RowId;
use crate::table::list_positions::{ListPositions, NONE};
use crate::time::Instant;

/// A binary min-heap of member timers, with at most one deadline per member. Setting, clearing and
/// popping a deadline take O(log N) time, and reading the earliest takes O(1).
pub(super) struct DeadlineHeap<S: Storage> {
    heap: S::List<TimerEntry<S::RowIndex>>,
    /// The position of each state in `heap`.
    positions: ListPositions<S>,
    /// Maps each active state to its row. Used only with pooled storage.
    rows: S::AuxList<S::RowIndex>,
}

#[derive(Clone, Copy)]
#[repr(Rust, packed(2))]
pub(super) struct TimerEntry<N> {
    at: Instant,
    active: N,
}

impl<S: Storage> DeadlineHeap<S> {
    pub(super) fn new(storage: &S) -> Self {
        Self {
            heap: storage.new_list(),
            positions: ListPositions::new(storage),
            rows: storage.new_aux_list(),
        }
    }

    /// Adds capacity for one more active state.
    pub(super) fn add_slot(&mut self) -> bool {
        let has_capacity =
            !S::ACTIVE_STATES_POOLED || self.rows.push(S::RowIndex::new(NONE)).is_ok();
        has_capacity && self.positions.add_slot()
    }

    /// Releases the heap's memory. No deadline may be set.
    pub(super) fn release_memory(&mut self) {
        debug_assert!(self.heap.is_empty());
        self.heap.reset();
        self.positions.release_memory();
        self.rows.reset();
    }

    /// Returns the earliest deadline, or [`Instant::MAX`] if there is none.
    pub(super) fn next_deadline(&self) -> Instant {
        self.heap.as_slice().first().map_or(Instant::MAX, |due| due.at)
    }

    /// Returns `true` if `active` has a deadline.
    pub(super) fn contains(&self, active: u32) -> bool {
        self.positions.get(active).is_some()
    }

    /// Returns the deadline of `active`, if it has one.
    pub(super) fn deadline(&self, active: u32) -> Option<Instant> {
        Some(self.heap.as_slice().get(self.positions.get(active)?)?.at)
    }

    /// Sets or replaces the deadline of `active`, which is the active state of `row`.
    pub(super) fn set(&mut self, active: u32, row: RowId, at: Instant) {
        self.remove(active);
        if let Some(slot) = self.rows.as_mut_slice().get_mut(active as usize) {
            *slot = row.store();
        }
        let last = self.heap.len();
        if self.heap.push(TimerEntry { at, active: RowIndex::new(active) }).is_ok() {
            self.update_position_index(last);
            self.sift_up(last);
        }
    }

    /// Removes the deadline of `active`, if it has one.
    pub(super) fn remove(&mut self, active: u32) {
        let Some(position) = self.positions.get(active) else { return };
        self.swap(position, self.heap.len().saturating_sub(1));
        self.heap.pop();
        self.positions.clear(active);
        self.sift_up(position);
        self.sift_down(position);
    }

    /// Removes the earliest deadline if it has expired at `now`, and returns its row.
    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<RowId> {
        let due = *self.heap.as_slice().first().filter(|due| { due.at } <= now)?;
        self.remove(due.active.get());
        Some(self.row_for_timer(&due))
    }

    /// Checks the heap's order and index, and returns the active state and row of each timer.
    #[cfg(feature = "internals")]
    pub(super) fn checked_entries(&self) -> impl Iterator<Item = (u32, RowId)> {
        self.heap.as_slice().iter().enumerate().map(|(position, timer)| {
            let active = timer.active.get();
            assert!(!self.expires_before(position, position.saturating_sub(1) / 2), "heap order");
            assert_eq!(self.positions.get(active), Some(position));
            (active, self.row_for_timer(timer))
        })
    }

    fn row_for_timer(&self, due: &TimerEntry<S::RowIndex>) -> RowId {
        let active = due.active.get();
        self.rows.as_slice().get(active as usize).map_or(RowId(active), RowId::load)
    }

    fn sift_up(&mut self, mut position: usize) {
        while position > 0 {
            let parent = position.saturating_sub(1) / 2;
            if !self.expires_before(position, parent) {
                break;
            }
            self.swap(position, parent);
            position = parent;
        }
    }

    fn sift_down(&mut self, mut position: usize) {
        loop {
            let left = position.saturating_mul(2).saturating_add(1);
            let right = left.saturating_add(1);
            let child = if self.expires_before(right, left) { right } else { left };
            if !self.expires_before(child, position) {
                break;
            }
            self.swap(position, child);
            position = child;
        }
    }

    /// Returns `true` if both heap positions exist and the timer at `a` expires before the timer at
    /// `b`.
    fn expires_before(&self, a: usize, b: usize) -> bool {
        let heap = self.heap.as_slice();
        // Break ties by row rather than by active state index, because that index depends on the
        // allocation history, which must not affect the order.
        let order = |due: &TimerEntry<_>| (due.at, self.row_for_timer(due));
        heap.get(a).zip(heap.get(b)).is_some_and(|(a, b)| order(a) < order(b))
    }

    fn swap(&mut self, a: usize, b: usize) {
        let heap = self.heap.as_mut_slice();
        if a < heap.len() && b < heap.len() {
            heap.swap(a, b);
            self.update_position_index(a);
            self.update_position_index(b);
        }
    }

    fn update_position_index(&mut self, position: usize) {
        if let Some(due) = self.heap.as_slice().get(position) {
            self.positions.set(due.active.get(), position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;
    use crate::storage::Growable;

    #[test]
    fn deadlines_are_returned_in_order_after_any_changes() {
        let mut timers = DeadlineHeap::new(&Growable::new(64, 0));
        (0..64).for_each(|_| assert!(timers.add_slot()));
        let mut model = [None::<Instant>; 64];
        let mut rng = Rng::new(8);
        for _ in 0..20_000 {
            let row = rng.below(64);
            match rng.below(4) {
                0 | 1 => {
                    let at = Instant::from_micros(rng.below(1_000) as u64);
                    timers.set(63 - row as u32, RowId(row as u32), at);
                    model[row] = Some(at);
                }
                2 => {
                    timers.remove(63 - row as u32);
                    model[row] = None;
                }
                _ => {
                    let now = Instant::from_micros(rng.below(500) as u64);
                    let due = (0..64)
                        .filter(|&row| model[row].is_some_and(|at| at <= now))
                        .min_by_key(|&row| (model[row], row));
                    assert_eq!(timers.pop_expired(now), due.map(|row| RowId(row as u32)));
                    due.into_iter().for_each(|row| model[row] = None);
                }
            }
            assert_eq!(
                timers.next_deadline(),
                *model.iter().flatten().min().unwrap_or(&Instant::MAX)
            );
        }
    }
}
