//! The state of a ping sweep, which finds out who is left after a mass failure.
//!
//! One probe per period is enough while most members run, because they share the work. A node
//! whose probes mostly fail cannot count on that, and does not know whether the fault is its own.
//! It therefore pings all members, and then repeats the ping to those that have not acked:
//!
//! ```text
//! round 1              rounds 2 to 4                     outcome
//! a member acks        the same member acks each time    the silent members have failed
//! no member acks       no member acks                    the local node is isolated
//! anything else                                          none: the network is unreliable
//! ```
//!
//! The first member to ack is the *witness*. Its acks show that the local network delivered packets
//! in every round, so a node with a lossy or flapping link does not blame its peers.

use crate::member::NodeId;
use crate::time::Instant;

/// Number of rounds, which gives a silent member as many direct pings as a probe does.
const ROUNDS: u8 = 4;

/// A sweep in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sweep {
    started_at: Instant,
    rounds_finished: u8,
    /// The sort key at which the next batch of pings starts, or `None` while the round only waits
    /// for acks.
    cursor: Option<u64>,
    deadline: Instant,
    witness: Option<NodeId>,
    /// Whether the witness has acked in the current round.
    has_witness_acked: bool,
    /// Whether any member has responded to any request since the sweep started.
    has_contact: bool,
}

/// What a sweep has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SweepOutcome {
    /// The witness acked in every round, so the members that did not ack are unreachable.
    Witnessed,
    /// No member has responded since the sweep started.
    Silent,
    /// The local node had contact for only a part of the sweep.
    Inconclusive,
}

impl Sweep {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            started_at: now,
            rounds_finished: 0,
            cursor: Some(0),
            deadline: now,
            witness: None,
            has_witness_acked: false,
            has_contact: false,
        }
    }

    pub(crate) const fn started_at(&self) -> Instant {
        self.started_at
    }

    pub(crate) const fn deadline(&self) -> Instant {
        self.deadline
    }

    pub(crate) const fn cursor(&self) -> Option<u64> {
        self.cursor
    }

    /// Returns the witness, which is known from the second round on.
    pub(crate) fn witness(&self) -> Option<NodeId> {
        if self.rounds_finished > 0 { self.witness } else { None }
    }

    /// Returns whether a member has acked in the first round, even if that round is still running.
    pub(crate) const fn has_witness(&self) -> bool {
        self.witness.is_some()
    }

    /// Records that a batch of pings was sent, and where and when the sweep continues.
    pub(crate) const fn record_batch(&mut self, cursor: Option<u64>, deadline: Instant) {
        self.cursor = cursor;
        self.deadline = deadline;
    }

    pub(crate) fn record_ack(&mut self, sender: NodeId) {
        if self.rounds_finished == 0 {
            self.witness.get_or_insert(sender);
        }
        self.has_witness_acked |= self.witness == Some(sender);
    }

    pub(crate) const fn record_contact(&mut self) {
        self.has_contact = true;
    }

    /// Ends the current round. Returns `None` if another round follows, which is due immediately.
    pub(crate) fn finish_round(&mut self) -> Option<SweepOutcome> {
        let outcome = if core::mem::take(&mut self.has_witness_acked) {
            SweepOutcome::Witnessed
        } else if !self.has_contact {
            SweepOutcome::Silent
        } else {
            return Some(SweepOutcome::Inconclusive);
        };
        self.rounds_finished = self.rounds_finished.saturating_add(1);
        self.cursor = Some(0);
        (self.rounds_finished >= ROUNDS).then_some(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the outcome of a sweep in whose rounds the given members ack.
    fn outcome(rounds: [&[u64]; ROUNDS as usize]) -> SweepOutcome {
        let mut sweep = Sweep::new(Instant::from_secs(1));
        for senders in rounds {
            for &sender in senders {
                sweep.record_ack(NodeId::new(sender));
                sweep.record_contact();
            }
            if let Some(outcome) = sweep.finish_round() {
                return outcome;
            }
        }
        panic!("the sweep does not end")
    }

    #[test]
    fn a_sweep_has_a_result_only_if_all_its_rounds_agree() {
        assert_eq!(outcome([&[1, 2], &[1], &[3, 1], &[1]]), SweepOutcome::Witnessed);
        assert_eq!(outcome([&[], &[], &[], &[]]), SweepOutcome::Silent);
        assert_eq!(outcome([&[1], &[1], &[1], &[]]), SweepOutcome::Inconclusive);
        assert_eq!(outcome([&[], &[], &[], &[1]]), SweepOutcome::Inconclusive);
        assert_eq!(outcome([&[1], &[2], &[3], &[4]]), SweepOutcome::Inconclusive);
    }
}
