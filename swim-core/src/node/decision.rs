//! Decisions of a node with their reasons, for logs.

use core::time::Duration;

use crate::member::{Incarnation, NodeId, Status};
use crate::merge::ACCUSERS_MAX;
use crate::wire::RejectReason;

/// The members behind a decision, as far as the node knows them.
pub type AccuserIds = [Option<NodeId>; ACCUSERS_MAX];

/// A decision and its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Decision<A> {
    /// A member did not answer a probe of this node, neither directly nor through relays.
    ProbeFailed {
        /// The member that did not answer.
        member: NodeId,
        /// Relays that were asked to ping it as well.
        relays: u8,
        /// Relays among them that reported no answer either.
        nacks: u8,
        /// Some of the relays that reported it.
        nacked_by: AccuserIds,
        /// Whether the host of the member answers, so that its process has paused.
        host_answers: bool,
        /// Whether this node suspects the member now. It does not while no relay answers: then
        /// this node itself may be cut off.
        suspects: bool,
    },
    /// A packet from another member changed the status of a member in this node's table.
    StatusChanged {
        /// The member with another status.
        member: NodeId,
        /// Its former status.
        before: Status,
        /// Its status now.
        after: Status,
        /// The incarnation that the new status belongs to.
        incarnation: Incarnation,
        /// The members that suspect it, or to which its host reported "port unreachable".
        accusers: AccuserIds,
        /// Of a suspect: whether its host answers, so that its process has paused.
        host_answers: bool,
        /// The sender of the packet.
        by: NodeId,
    },
    /// Another member reports a death, and this node takes it for a suspicion: the member had no
    /// time to refute it.
    DeathDoubted {
        /// The member that is reported dead.
        member: NodeId,
        /// The sender of the report.
        by: NodeId,
    },
    /// This node declares a suspect dead: the suspicion timed out, and the last pings were not
    /// answered.
    SuspicionExpired {
        /// The member that is declared dead.
        member: NodeId,
        /// How long it was suspected.
        after: Duration,
        /// Pings sent to verify the suspicion.
        pings: u8,
        /// The members that suspected it.
        accusers: AccuserIds,
    },
    /// This node declares a member dead: the host of the member reports "port unreachable".
    PortUnreachable {
        /// The member that is declared dead.
        member: NodeId,
        /// The members that have received this error.
        by: AccuserIds,
    },
    /// Another member reported this node as suspect, dead or departed, or confused it with its
    /// former run, and this node refuted that.
    Refuted {
        /// The status that was reported.
        claimed: Status,
        /// The incarnation of the refutation.
        incarnation: Incarnation,
        /// The members that suspect this node, if the report names them.
        accusers: AccuserIds,
        /// The sender of the report.
        by: NodeId,
    },
    /// This process stood still: it was stopped, or had no processor time. Other members may have
    /// declared it dead meanwhile.
    Stalled {
        /// By how much a timer was late.
        lateness: Duration,
    },
    /// This node did not admit a newcomer.
    JoinRejected {
        /// The newcomer.
        joiner: NodeId,
        /// The source address of its request.
        from: A,
        /// Why.
        reason: RejectReason,
    },
    /// The digest of another member differs, and this node asks it for what is missing here.
    SyncStarted {
        /// The address of the other member.
        with: A,
    },
    /// This many decisions are missing here, because they were not polled in time.
    #[cfg(feature = "alloc")]
    Dropped(u32),
}

#[cfg(feature = "alloc")]
pub(crate) use kept::Decisions;

#[cfg(feature = "alloc")]
mod kept {
    use alloc::collections::VecDeque;

    use super::Decision;

    /// Decisions that wait to be polled; further ones are dropped and counted.
    const WAITING_MAX: usize = 256;

    /// The decisions since the last poll.
    #[derive(Debug)]
    pub(crate) struct Decisions<A> {
        waiting: VecDeque<Decision<A>>,
        dropped: u32,
    }

    impl<A> Default for Decisions<A> {
        fn default() -> Self {
            Self { waiting: VecDeque::new(), dropped: 0 }
        }
    }

    impl<A> Decisions<A> {
        pub(crate) fn push(&mut self, decision: Decision<A>) {
            match self.waiting.len() < WAITING_MAX && self.dropped == 0 {
                true => self.waiting.push_back(decision),
                false => self.dropped = self.dropped.saturating_add(1),
            }
        }

        pub(crate) fn pop(&mut self) -> Option<Decision<A>> {
            self.waiting.pop_front().or_else(|| {
                let dropped = core::mem::take(&mut self.dropped);
                (dropped > 0).then_some(Decision::Dropped(dropped))
            })
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn decisions_that_are_not_polled_are_counted() {
            let mut decisions = Decisions::default();
            for with in 0..WAITING_MAX + 3 {
                decisions.push(Decision::SyncStarted { with });
            }
            for with in 0..WAITING_MAX {
                assert_eq!(decisions.pop(), Some(Decision::SyncStarted { with }));
            }
            assert_eq!(decisions.pop(), Some(Decision::Dropped(3)));
            assert_eq!(decisions.pop(), None);
        }
    }
}
