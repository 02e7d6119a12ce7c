//! Records protocol decisions and their reasons so that the application can log them.

use crate::address::Address;
use crate::member::{NodeId, Status};
use crate::merge::Accusers;
use crate::node::decision::{AccuserIds, Decision};
use crate::storage::Storage;
use crate::wire::Update;

use super::Node;

#[cfg(feature = "alloc")]
impl<A: Address, S: Storage> Node<A, S> {
    /// Starts recording decisions for [`poll_decision`](Self::poll_decision).
    pub fn record_decisions(&mut self) {
        self.decisions.get_or_insert_default();
    }

    /// Returns the oldest decision recorded since [`record_decisions`](Self::record_decisions) was
    /// called. Call this after every input until it returns `None`. The protocol works the same
    /// whether or not decisions are polled.
    #[must_use]
    pub fn poll_decision(&mut self) -> Option<Decision<A>> {
        self.decisions.as_mut()?.pop()
    }

    fn is_recording_decisions(&self) -> bool {
        self.decisions.is_some()
    }

    /// Records a decision, if recording is enabled.
    pub(super) fn log_decision(&mut self, decision: impl FnOnce(&Self) -> Decision<A>) {
        if self.is_recording_decisions() {
            let decision = decision(self);
            self.decisions.iter_mut().for_each(|decisions| decisions.push(decision));
        }
    }
}

/// Without an allocator no decisions are recorded, and the compiler removes all of these calls.
#[cfg(not(feature = "alloc"))]
impl<A: Address, S: Storage> Node<A, S> {
    const fn is_recording_decisions(&self) -> bool {
        false
    }

    pub(super) fn log_decision(&self, _: impl FnOnce(&Self) -> Decision<A>) {}
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Resolves accusers to node IDs. An accuser that is not in the table yields `None`.
    pub(super) fn accuser_ids(&self, accusers: &Accusers) -> AccuserIds {
        let mut ids =
            accusers.as_slice().iter().map(|&accuser| self.table.member_by_accuser(accuser));
        core::array::from_fn(|_| ids.next().flatten().map(|row| row.id))
    }

    /// Returns a member's current status, or `None` if decisions are not being recorded.
    pub(super) fn status_for_log(&self, member: NodeId) -> Option<Status> {
        let row = self.is_recording_decisions().then(|| self.table.find_row(member))?;
        row.map(|row| row.status())
    }

    /// Records the status change caused by an update from the member `by`, if the status now
    /// differs from `before`.
    pub(super) fn log_status_change(
        &mut self,
        before: Option<Status>,
        update: &Update<'_, A>,
        by: NodeId,
    ) {
        let after = self.status_for_log(update.id);
        if let Some((before, after)) = before.zip(after).filter(|(before, after)| before != after) {
            let (member, state) = (update.id, &update.state);
            let incarnation = state.incarnation;
            self.log_decision(|node| {
                let accusers = node.accuser_ids(&state.accusers);
                let host_responded = state.accusers.has_host_response();
                Decision::StatusChanged {
                    member,
                    before,
                    after,
                    incarnation,
                    accusers,
                    host_responded,
                    by,
                }
            });
        }
    }
}
