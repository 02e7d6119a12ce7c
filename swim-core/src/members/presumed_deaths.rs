//! Presumed deaths: members that were declared dead while the local node was isolated. See
//! `node/faults/isolation.rs`.

use crate::address::Address;
use crate::member::Status;
use crate::merge::{Accusers, MemberState, StateMergeAction};
use crate::storage::Storage;
use crate::time::Instant;

use super::{Doubt, MemberTable, RowChange, RowId};

impl<A: Address, S: Storage> MemberTable<A, S> {
    /// Returns the number of withheld deaths.
    pub(crate) fn withheld_death_count(&self) -> usize {
        self.withheld_death_count
    }

    /// Marks the death of a member that was live until now as presumed, and withholds it from the
    /// application.
    pub(crate) fn presume_dead(&mut self, row: RowId) {
        debug_assert!(self.record(row).is_some_and(|it| !it.is_live() && !it.is_death_withheld()));
        self.modify_local_only_state(row, &|dead| {
            dead.active.doubt = Doubt::PresumedDead;
            dead.record.withhold_death();
        });
        self.withheld_death_count = self.withheld_death_count.saturating_add(1);
    }

    /// Reports a withheld death to the application. The death remains a presumption.
    pub(crate) fn reveal_death(&mut self, row: RowId, now: Instant) {
        debug_assert!(self.record(row).is_some_and(|it| it.is_death_withheld()));
        self.modify_local_only_state(row, &|dead| dead.record.reveal_death(now));
        self.withheld_death_count = self.withheld_death_count.saturating_sub(1);
    }

    /// Undoes a presumed death. Returns `None` and does nothing unless the member
    /// [can be revived](super::Row::can_be_revived).
    pub(crate) fn revive(&mut self, row: RowId, now: Instant) -> Option<RowChange> {
        let dead = self.row(row)?;
        if !dead.can_be_revived() {
            return None;
        }
        let alive = MemberState::new(dead.incarnation, Status::Alive);
        self.withheld_death_count =
            self.withheld_death_count.saturating_sub(dead.is_death_withheld().into());
        let state = StateMergeAction::Replace;
        self.modify_local_only_state(row, &|member| member.apply_merge(state, &alive, now));
        Some(RowChange {
            row,
            before: Some(Status::Dead),
            after: Status::Alive,
            state,
            accusers_before: Accusers::NONE,
            metadata_dropped: false,
            evicted: false,
        })
    }
}
