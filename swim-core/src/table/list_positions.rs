//! A reverse index that maps each row or active state to its position in a list.

use crate::storage::{List, RowIndex, Storage};

/// The sentinel index that means "no row", "no active state" or "not in the list".
pub(super) const NONE: u32 = u32::MAX;

/// Maps each row or active state to its position in a separately ordered list, such as the probe
/// list or the deadline heap.
pub(super) struct ListPositions<S: Storage> {
    positions: S::List<S::RowIndex>,
}

impl<S: Storage> ListPositions<S> {
    pub(super) fn new(storage: &S) -> Self {
        Self { positions: storage.new_list() }
    }

    /// Adds capacity for one more row or active state.
    pub(super) fn add_slot(&mut self) -> bool {
        self.positions.push(S::RowIndex::new(NONE)).is_ok()
    }

    /// Releases the index's memory. The indexed list must be empty.
    pub(super) fn release_memory(&mut self) {
        self.positions.reset();
    }

    /// Returns the position of `index`, or `None` if it is not in the list.
    pub(super) fn get(&self, index: u32) -> Option<usize> {
        let position = self.positions.as_slice().get(index as usize)?.get();
        (position != NONE).then_some(position as usize)
    }

    /// Records that `index` is at `position`.
    pub(super) fn set(&mut self, index: u32, position: usize) {
        debug_assert!((index as usize) < self.positions.len());
        if let Some(slot) = self.positions.as_mut_slice().get_mut(index as usize) {
            *slot = S::RowIndex::new(position as u32);
        }
    }

    /// Records that `index` is not in the list.
    pub(super) fn clear(&mut self, index: u32) {
        self.set(index, NONE as usize);
    }
}
