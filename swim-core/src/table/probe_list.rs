//! The list of all other members, from which random ones are picked. It also provides SWIM's
//! shuffled probe order, for the periods in which the node does not follow the probe rotation.

use crate::rng::Rng;
use crate::storage::{List, RowIndex, Storage};
use crate::table::RowId;
use crate::table::list_positions::ListPositions;

/// A permutation of all rows except the local node's, divided into three sections:
///
/// ```text
/// probed in this rotation | still to be probed | tombstones
/// 0                       cursor               live        len
/// ```
///
/// SWIM (section 4.3) probes round-robin over a list that is shuffled after each rotation. This
/// implementation performs one step of a Fisher-Yates shuffle per probe, so no probe costs O(N). A
/// new member gets a random position among the members not yet probed in this rotation. Two probes
/// of the same member are at most 2n - 1 probes apart.
pub(super) struct ProbeList<S: Storage> {
    order: S::List<S::RowIndex>,
    /// The position of each row in `order`.
    positions: ListPositions<S>,
    live: usize,
    cursor: usize,
}

impl<S: Storage> ProbeList<S> {
    pub(super) fn new(storage: &S) -> Self {
        Self {
            order: storage.new_list(),
            positions: ListPositions::new(storage),
            live: 0,
            cursor: 0,
        }
    }

    /// Adds capacity for one more row.
    pub(super) fn add_row_capacity(&mut self) -> bool {
        self.positions.add_slot()
    }

    /// Returns the rows of live members.
    pub(super) fn live_rows(&self) -> &[S::RowIndex] {
        self.order.as_slice().get(..self.live).unwrap_or_default()
    }

    /// Returns the number of live rows.
    pub(super) const fn live_len(&self) -> usize {
        self.live
    }

    /// Returns the rows of dead and left members.
    pub(super) fn tombstones(&self) -> &[S::RowIndex] {
        self.order.as_slice().get(self.live..).unwrap_or_default()
    }

    /// Returns all rows, with the live rows first.
    pub(super) fn all(&self) -> &[S::RowIndex] {
        self.order.as_slice()
    }

    /// Returns `true` if `row` is listed among the live members rather than the tombstones.
    pub(super) fn is_live(&self, row: RowId) -> bool {
        self.positions.get(row.0).is_some_and(|position| position < self.live)
    }

    /// Adds a row to the tombstone section. Returns `false` if the storage is full.
    pub(super) fn insert_as_tombstone(&mut self, row: RowId) -> bool {
        debug_assert!(self.positions.get(row.0).is_none());
        let last = self.order.len();
        if self.order.push(row.store()).is_err() {
            return false;
        }
        self.update_position_index(last);
        true
    }

    /// Removes a row.
    pub(super) fn remove(&mut self, row: RowId) {
        self.set_live(row, false);
        let Some(position) = self.positions.get(row.0) else { return };
        self.swap(position, self.order.len().saturating_sub(1));
        self.order.pop();
        self.positions.clear(row.0);
    }

    /// Moves a row into or out of the live sections. A row that becomes live is probed within the
    /// current rotation.
    pub(super) fn set_live(&mut self, row: RowId, live: bool) {
        let Some(position) = self.positions.get(row.0) else { return };
        match (position < self.live, live) {
            (false, true) => {
                self.swap(position, self.live);
                self.live = self.live.saturating_add(1);
            }
            (true, false) => {
                let mut position = position;
                if position < self.cursor {
                    self.cursor = self.cursor.saturating_sub(1);
                    self.swap(position, self.cursor);
                    position = self.cursor;
                }
                self.live = self.live.saturating_sub(1);
                self.swap(position, self.live);
            }
            _ => {}
        }
    }

    /// Postpones the next probe of a live row to the next rotation.
    pub(super) fn mark_probed(&mut self, row: RowId) {
        let position = self.positions.get(row.0);
        if let Some(position) =
            position.filter(|position| (self.cursor..self.live).contains(position))
        {
            self.swap(position, self.cursor);
            self.cursor = self.cursor.saturating_add(1);
        }
    }

    /// Returns the next row to probe. Each live row is returned once per rotation.
    pub(super) fn next_probe_target(&mut self, rng: &mut Rng) -> Option<RowId> {
        if self.cursor >= self.live {
            self.cursor = 0;
        }
        let ahead = rng.below(self.live.saturating_sub(self.cursor));
        self.swap(self.cursor, self.cursor.saturating_add(ahead));
        let row = RowId::load(self.live_rows().get(self.cursor)?);
        self.cursor = self.cursor.saturating_add(1);
        Some(row)
    }

    #[cfg(feature = "internals")]
    pub(super) fn assert_invariants(&self) {
        assert!(self.cursor <= self.live && self.live <= self.order.len());
        for (position, row) in self.all().iter().enumerate() {
            assert_eq!(self.positions.get(row.get()), Some(position));
        }
    }

    fn swap(&mut self, a: usize, b: usize) {
        let order = self.order.as_mut_slice();
        if a < order.len() && b < order.len() {
            order.swap(a, b);
            self.update_position_index(a);
            self.update_position_index(b);
        }
    }

    fn update_position_index(&mut self, position: usize) {
        if let Some(row) = self.order.as_slice().get(position) {
            self.positions.set(row.get(), position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Fixed;

    type Rows = ProbeList<Fixed<64, 0>>;

    fn probe_list(live: u32) -> Rows {
        let mut probe_list = Rows::new(&Fixed::new());
        for row in 0..64 {
            assert!(probe_list.add_row_capacity());
            if row < live {
                probe_list.insert_as_tombstone(RowId(row));
                probe_list.set_live(RowId(row), true);
            }
        }
        probe_list
    }

    #[test]
    fn every_row_is_probed_once_per_rotation_in_a_new_order() {
        let mut rng = Rng::new(3);
        let mut probe_list = probe_list(20);
        let rotations: Vec<Vec<u32>> = (0..3)
            .map(|_| (0..20).map(|_| probe_list.next_probe_target(&mut rng).unwrap().0).collect())
            .collect();
        for rotation in &rotations {
            let mut sorted = rotation.clone();
            sorted.sort_unstable();
            assert_eq!(sorted, (0..20).collect::<Vec<_>>());
        }
        assert_ne!(rotations[0], rotations[1]);
        assert_ne!(rotations[1], rotations[2]);
    }

    #[test]
    fn two_probes_of_a_row_are_at_most_2n_minus_1_apart() {
        let mut rng = Rng::new(4);
        let mut probe_list = probe_list(10);
        let mut last = [None; 10];
        let mut widest = 0;
        for step in 0..10_000usize {
            let row = probe_list.next_probe_target(&mut rng).unwrap().0 as usize;
            if let Some(before) = last[row].replace(step) {
                widest = widest.max(step - before);
            }
        }
        assert_eq!(widest, 2 * 10 - 1);
    }

    #[test]
    fn a_new_row_is_probed_within_the_same_rotation() {
        let mut rng = Rng::new(5);
        let mut probe_list = probe_list(10);
        for _ in 0..7 {
            probe_list.next_probe_target(&mut rng);
        }
        probe_list.insert_as_tombstone(RowId(40));
        probe_list.set_live(RowId(40), true);
        let rest: Vec<u32> =
            (0..4).map(|_| probe_list.next_probe_target(&mut rng).unwrap().0).collect();
        assert!(rest.contains(&40), "{rest:?}");
    }

    #[test]
    fn the_sections_are_correct_after_any_sequence() {
        let mut rng = Rng::new(6);
        let mut probe_list = probe_list(0);
        let mut model = [None::<bool>; 64];
        for _ in 0..50_000 {
            let row = rng.below(64);
            match (rng.below(4), model[row]) {
                (0, None) => {
                    probe_list.insert_as_tombstone(RowId(row as u32));
                    model[row] = Some(false);
                }
                (1, Some(_)) => {
                    let live = rng.below(2) == 0;
                    probe_list.set_live(RowId(row as u32), live);
                    model[row] = Some(live);
                }
                (2, Some(_)) => {
                    probe_list.remove(RowId(row as u32));
                    model[row] = None;
                }
                _ => {
                    let probed = probe_list.next_probe_target(&mut rng);
                    assert!(probed.is_none_or(|row| model[row.0 as usize] == Some(true)));
                }
            }
            let count = |live| model.iter().filter(|&&state| state == Some(live)).count();
            assert_eq!(
                (probe_list.live_rows().len(), probe_list.tombstones().len()),
                (count(true), count(false))
            );
            assert!(
                probe_list.live_rows().iter().all(|row| model[row.get() as usize] == Some(true))
            );
        }
    }

    #[test]
    fn a_death_during_a_rotation_makes_no_other_row_miss_its_probe() {
        for seed in 0..20 {
            let mut rng = Rng::new(seed);
            let mut probe_list = probe_list(10);
            let mut probed: Vec<u32> =
                (0..5).map(|_| probe_list.next_probe_target(&mut rng).unwrap().0).collect();
            probe_list.set_live(RowId(probed[1]), false);
            probed.extend((0..5).map(|_| probe_list.next_probe_target(&mut rng).unwrap().0));
            probed.sort_unstable();
            assert_eq!(probed, (0..10).collect::<Vec<_>>(), "seed {seed}");
        }
    }
}
