//! Checks the member table against all its indexes and queues, for tests and fuzzers.

use core::iter::successors;

use crate::address::Address;
use crate::member::Status;
use crate::storage::{SortKeyIndex, Storage};
use crate::table::range_digest_index::RangeDigest;
use crate::table::row_counts::RowCounts;
use crate::table::{LOCAL, MemberTable, Row, RowId};

impl<A: Address, S: Storage> MemberTable<A, S> {
    /// Panics unless every index and queue describes exactly the current rows.
    pub(crate) fn assert_invariants(&self) {
        self.probe_list.assert_invariants();
        let others = self.probe_list.all().len();
        assert_eq!(self.rows.allocated_len(), others, "a row has leaked");
        assert_eq!(self.indexed_rows().count(), others.saturating_add(1), "index length");
        assert!(self.indexed_rows().map(|(_, row)| row.id.sort_key()).is_sorted_by(|a, b| a < b));
        for (index, row) in self.indexed_rows().filter(|&(index, _)| index != LOCAL) {
            self.assert_row_is_queued(index, row);
        }
        let mut counts = RowCounts::default();
        for row in self.iter().skip(1) {
            counts.replace(RowCounts::default(), RowCounts::of(&row));
        }
        assert_eq!(self.counts, counts);
        self.assert_digests();
        self.assert_ring();
        self.assert_queues();
    }

    fn assert_row_is_queued(&self, index: RowId, row: Row<'_, A>) {
        assert_eq!(self.find_row_index(row.id), Some(index));
        assert_eq!(self.probe_list.is_live(index), row.is_live(), "probe list");
        let active = self.active_states.find_by_row(index);
        assert!(active.is_none_or(|active| self.active_states.row_of(active) == Some(index)));
        assert!(
            !row.has_pending_event() || active.is_some_and(|active| self.events.contains(active))
        );
        // Without a timer, a suspicion, a tombstone or a sleep would never end.
        let is_temporary = row.status() != Status::Alive || row.is_asleep();
        assert_eq!(
            active.is_some_and(|active| self.deadlines.contains(active)),
            is_temporary,
            "timer of a {:?} row",
            row.status()
        );
    }

    fn assert_digests(&self) {
        let mut total = RangeDigest::default();
        let mut previous_bucket = None;
        for (_, row) in self.indexed_rows() {
            let (bucket, before) = self.range_index.prefix_digest(row.id.sort_key());
            if previous_bucket.replace(bucket) != Some(bucket) {
                assert_eq!(before, total, "range digest");
            }
            total = row.hash_if_live().map_or(total, |hash| total.with_row(hash));
        }
        assert_eq!(self.range_index.total(), total, "digest");
    }

    fn assert_ring(&self) {
        let key_of = |row| self.ring_key(RowId(row));
        let belongs = |row: &Row<'_, A>| row.is_live() && row.runs_any_layer();
        assert!(self.ring.iter_from(0, key_of).map(key_of).is_sorted_by(|a, b| a < b));
        for index in self.ring.iter_from(0, key_of) {
            assert!(self.row(RowId(index)).is_some_and(|row| belongs(&row)), "stale ring entry");
        }
        for row in self.iter().skip(1).filter(belongs) {
            assert!(self.ring.find(row.ring_key(), key_of).is_some(), "missing ring entry");
        }
    }

    fn assert_queues(&self) {
        let states =
            || self.indexed_rows().filter_map(|(row, _)| self.active_states.find_by_row(row));
        let len = states().count();
        assert_eq!(self.active_states.in_use(), len, "an active state has leaked");

        // The limit ends the walk if a list has a cycle.
        let limit = len.saturating_add(1);
        let gossip = successors(self.gossip.first(), |&active| self.gossip.next_after(active));
        assert_eq!(gossip.take(limit).count(), self.gossip.len(), "gossip queue");
        assert_eq!(
            states().filter(|&active| self.gossip.contains(active)).count(),
            self.gossip.len()
        );
        let events = successors(self.events.first(), |&active| self.events.next_after(active));
        assert_eq!(
            events.take(limit).count(),
            states().filter(|&active| self.events.contains(active)).count(),
            "event queue"
        );
        for (active, row) in self.deadlines.checked_entries() {
            assert_eq!(self.active_states.find_by_row(row), Some(active), "stale timer");
        }
    }

    fn indexed_rows(&self) -> impl Iterator<Item = (RowId, Row<'_, A>)> {
        self.row_indices_from_sort_key(0).filter_map(|index| Some((index, self.row(index)?)))
    }
}
