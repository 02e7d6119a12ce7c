//! Withheld deaths: members that were declared dead while the local node was isolated, and that the
//! application still sees as suspect. See `node/isolation.rs`.

use crate::address::Address;
use crate::storage::{RowIndex, Storage};
use crate::time::Instant;

use super::{MemberTable, Row};

impl<A: Address, S: Storage> MemberTable<A, S> {
    /// Returns the number of withheld deaths.
    pub(crate) fn withheld_death_count(&self) -> usize {
        self.withheld_death_count
    }

    /// Counts the live members other than the local node that satisfy `filter`, stopping at
    /// `max_count`.
    pub(crate) fn count_matching_live_peers(
        &self,
        max_count: usize,
        filter: &dyn Fn(&Row<'_, A>) -> bool,
    ) -> usize {
        let live = self.probe_list.live_rows().iter().filter_map(|row| self.row(row.get()));
        live.filter(filter).take(max_count).count()
    }

    /// Hides the death of a member that was just declared dead from the application. The tombstone
    /// does not expire while the death is withheld.
    pub(crate) fn withhold_death(&mut self, row: u32) {
        self.modify_local_only_state(row, &|dead| dead.record.withhold_death());
        self.withheld_death_count = self.withheld_death_count.saturating_add(1);
    }

    /// Reveals to the application all deaths that were hidden from it while this node was isolated.
    /// The tombstones of those members expire at `expire_at`. This scans all tombstones, but runs
    /// only once per period of isolation.
    pub(crate) fn reveal_withheld_deaths(&mut self, expire_at: Instant, now: Instant) {
        for position in 0..self.probe_list.tombstones().len() {
            if let Some(row) = self.withheld_row_at(position) {
                self.modify_local_only_state(row, &|dead| dead.record.reveal_death(now));
                self.set_deadline(row, expire_at);
            }
        }
        self.withheld_death_count = 0;
    }

    /// Returns the row of the next member whose death is withheld, in round-robin order.
    pub(crate) fn next_withheld_death(&mut self) -> Option<u32> {
        let len =
            if self.withheld_death_count > 0 { self.probe_list.tombstones().len() } else { 0 };
        (0..len).find_map(|_| {
            self.withheld_cursor = self.withheld_cursor.wrapping_add(1).checked_rem(len)?;
            self.withheld_row_at(self.withheld_cursor)
        })
    }

    fn withheld_row_at(&self, position: usize) -> Option<u32> {
        let row = self.probe_list.tombstones().get(position)?.get();
        self.rows.get(row)?.is_death_withheld().then_some(row)
    }
}
