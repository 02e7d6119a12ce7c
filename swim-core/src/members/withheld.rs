//! Withheld deaths: tombstones that the application sees as suspects. See `node/isolation.rs`.

use crate::address::Address;
use crate::storage::{RowIndex, Storage};
use crate::time::Instant;

use super::{Row, Table};

impl<A: Address, S: Storage> Table<A, S> {
    /// The number of withheld deaths.
    pub(crate) fn withheld_count(&self) -> usize {
        self.withheld_count
    }

    /// The number of other live members that satisfy `fits`, up to `count_max`.
    pub(crate) fn count_live(&self, count_max: usize, fits: &dyn Fn(&Row<'_, A>) -> bool) -> usize {
        let live = self.probe_list.live().iter().filter_map(|row| self.row(row.get()));
        live.filter(fits).take(count_max).count()
    }

    /// Withholds the death of a member that has just died. Its tombstone does not expire.
    pub(crate) fn withhold(&mut self, row: u32) {
        self.note(row, &|dead| dead.entry.withhold());
        self.withheld_count = self.withheld_count.saturating_add(1);
    }

    /// Turns all withheld deaths into ordinary ones, whose tombstones expire at `expire_at`. Visits
    /// all tombstones, once for each isolation.
    pub(crate) fn release_withheld(&mut self, expire_at: Instant, now: Instant) {
        for position in 0..self.probe_list.tombstones().len() {
            if let Some(row) = self.withheld_at(position) {
                self.note(row, &|dead| dead.entry.release(now));
                self.set_deadline(row, expire_at);
            }
        }
        self.withheld_count = 0;
    }

    /// The row of a withheld member: each one in turn.
    pub(crate) fn next_withheld(&mut self) -> Option<u32> {
        let len = if self.withheld_count > 0 { self.probe_list.tombstones().len() } else { 0 };
        (0..len).find_map(|_| {
            self.withheld_cursor = self.withheld_cursor.wrapping_add(1).checked_rem(len)?;
            self.withheld_at(self.withheld_cursor)
        })
    }

    fn withheld_at(&self, position: usize) -> Option<u32> {
        let row = self.probe_list.tombstones().get(position)?.get();
        self.rows.get(row)?.is_withheld().then_some(row)
    }
}
