//! One instance of Paxos for each view, in which its voters choose the change to the next one.
//! Because each instance has its own voters, any set of voters can follow any other (Lamport, Malkhi
//! and Zhou, "Reconfiguring a State Machine", 2010).

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use swim_protocol::NodeId;

use super::Views;
use crate::frame::{Ballot, Body, Paxos};
use crate::table::Table;
use crate::view::Change;

/// A round that this voter leads.
#[derive(Clone, Debug, Hash)]
pub(super) struct Round {
    ballot: Ballot,
    phase: Phase,
    /// The voters that have answered in this phase.
    answered: Vec<NodeId>,
}

#[derive(Clone, Debug, Hash)]
enum Phase {
    /// With the highest accepted proposal among the promises so far.
    Preparing(Option<(Ballot, Change)>),
    Accepting(Change),
}

impl Views {
    /// Begins a round if one is due, and repeats what has not been answered.
    pub(super) fn drive_paxos(&mut self, table: &dyn Table) {
        self.planner.expire_intents(self.view.lease_duration(), self.now);
        if !self.can_vote() {
            self.round = None;
            return;
        }
        if self.round.is_none() && self.should_propose(table) {
            self.begin_round();
        }
        self.send_round();
    }

    pub(super) fn begin_round(&mut self) {
        self.stats.rounds_started += 1;
        let ballot = (self.vote.promised.0.saturating_add(1), self.id);
        // Promising first holds the Prepare back until the ballot is saved. So this voter never
        // uses a ballot twice, not even after a crash.
        self.promise(ballot);
        self.round = Some(Round { ballot, phase: Phase::Preparing(None), answered: Vec::new() });
    }

    pub(super) fn send_round(&mut self) {
        let Some(Round { ballot, phase, answered }) = &self.round else { return };
        let message = match phase {
            Phase::Preparing(_) => Paxos::Prepare(*ballot),
            Phase::Accepting(change) => Paxos::Accept(*ballot, change.clone()),
        };
        let missing: Vec<_> = self.view.voters().filter(|id| !answered.contains(id)).collect();
        for voter in missing {
            self.send(voter, Body::Paxos(message.clone()));
        }
    }

    pub(super) fn handle_paxos(&mut self, table: &dyn Table, from: NodeId, message: Paxos) {
        if !self.can_vote() || !self.view.has_voter(from) {
            return;
        }
        let reply = match message {
            Paxos::Prepare(ballot) | Paxos::Accept(ballot, _) if ballot < self.vote.promised => {
                Paxos::Reject(self.vote.promised)
            }
            Paxos::Prepare(ballot) => {
                self.promise(ballot);
                Paxos::Promise(ballot, self.vote.accepted.clone())
            }
            // Once accepted, a change that cannot be applied would block this view for ever.
            Paxos::Accept(_, change) if self.view.apply(&change).is_none() => {
                self.stats.frames_rejected += 1;
                return;
            }
            Paxos::Accept(ballot, change) => {
                self.accept(ballot, change);
                Paxos::Accepted(ballot)
            }
            Paxos::Reject(ballot) => return self.promise(ballot),
            Paxos::Promise(ballot, accepted) => {
                return self.handle_promise(table, from, ballot, accepted);
            }
            Paxos::Accepted(ballot) => return self.handle_accepted(from, ballot),
        };
        self.send(from, Body::Paxos(reply));
    }

    fn promise(&mut self, ballot: Ballot) {
        if ballot <= self.vote.promised {
            return;
        }
        self.vote.promised = ballot;
        self.disk.note_change();
        self.round = None;
        let random = self.draw();
        self.planner.back_off(self.tick_interval(), random, self.now);
    }

    fn accept(&mut self, ballot: Ballot, change: Change) {
        self.promise(ballot);
        // A repeated Accept must not start another save, or a slow disk would never catch up.
        if self.vote.accepted.as_ref().is_none_or(|(accepted, _)| *accepted != ballot) {
            self.vote.accepted = Some((ballot, change));
            self.disk.note_change();
        }
    }

    fn handle_promise(
        &mut self,
        table: &dyn Table,
        from: NodeId,
        ballot: Ballot,
        accepted: Option<(Ballot, Change)>,
    ) {
        let Some(round) = self.round.as_mut().filter(|round| round.awaits(from, ballot)) else {
            return;
        };
        let Phase::Preparing(highest) = &mut round.phase else { return };
        *highest = highest.take().into_iter().chain(accepted).max_by_key(|(ballot, _)| *ballot);
        round.answered.push(from);
        if round.answered.len() < self.view.majority() {
            return;
        }
        // A change that any voter has accepted may already be chosen, so it takes precedence.
        let adopted = highest.take().map(|(_, change)| change);
        let promised = core::mem::take(&mut round.answered);
        self.round = adopted.or_else(|| self.plan(table, &promised)).map(|change| Round {
            ballot,
            phase: Phase::Accepting(change),
            answered: Vec::new(),
        });
        self.send_round();
    }

    fn handle_accepted(&mut self, from: NodeId, ballot: Ballot) {
        let Some(round) = self.round.as_mut().filter(|round| round.awaits(from, ballot)) else {
            return;
        };
        let Phase::Accepting(change) = &round.phase else { return };
        round.answered.push(from);
        if round.answered.len() < self.view.majority() {
            return;
        }
        let change = change.clone();
        let members = self.view.members().chain(change.added.iter().map(|seat| seat.id));
        let learners: BTreeSet<_> = members.chain(self.view.voters()).collect();
        let parent = self.view.number;
        self.round = None;
        self.apply_change(change.clone());
        for id in learners {
            self.send(id, Body::Chosen { parent, change: change.clone() });
        }
        // More changes may be waiting than fit into one.
        self.tick_at = self.tick_at.min(self.now.after(self.tick_interval() / 8));
    }

    fn can_vote(&self) -> bool {
        self.is_voter() && self.disk.is_usable(self.now)
    }
}

impl Round {
    fn awaits(&self, voter: NodeId, ballot: Ballot) -> bool {
        self.ballot == ballot && !self.answered.contains(&voter)
    }
}
