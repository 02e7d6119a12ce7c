//! Single-decree Paxos, run once per view so that the view's voters choose the change to the next
//! view. Each Paxos instance has its own voters, so a view change can replace the voters with any
//! other set (Lamport, Malkhi and Zhou, "Reconfiguring a State Machine", 2010).

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use swim_protocol::NodeId;

use super::Views;
use crate::frame::{Ballot, FrameBody, LeaseAge, PaxosMessage};
use crate::member_lookup::MemberLookup;
use crate::membership_view::ViewChange;

/// A Paxos round in which the local node is the proposer.
#[derive(Clone, Debug, Hash)]
pub(super) struct PaxosRound {
    ballot: Ballot,
    phase: PaxosPhase,
    /// The voters that have responded in the current phase.
    responders: Vec<NodeId>,
}

#[derive(Clone, Debug, Hash)]
enum PaxosPhase {
    /// The prepare phase, with the highest-numbered accepted proposal among the promises received
    /// so far.
    Preparing(Option<(Ballot, ViewChange)>),
    /// The accept phase, with the lowest age that a responder has reported.
    Accepting(ViewChange, LeaseAge),
}

impl Views {
    /// Starts a Paxos round if one is due, and retransmits to the voters that have not responded.
    pub(super) fn drive_paxos(&mut self, table: &dyn MemberLookup) {
        self.planner.expire_intents(self.view.lease_duration(), self.now);
        if !self.can_vote() {
            self.round = None;
            return;
        }
        if self.round.is_none() && self.should_propose(table) {
            self.begin_round();
        }
        for id in self.planner.wanted_voters.clone() {
            self.send(id, FrameBody::Probe);
        }
        self.send_to_pending_voters();
    }

    pub(super) fn begin_round(&mut self) {
        self.stats.rounds_started += 1;
        let ballot = (self.vote.promised.0.saturating_add(1), self.id);
        // Promise the ballot locally first, which delays the `Prepare` until the ballot is saved to
        // disk. This voter then never reuses a ballot, even after a crash.
        self.promise(ballot);
        self.round =
            Some(PaxosRound { ballot, phase: PaxosPhase::Preparing(None), responders: Vec::new() });
    }

    pub(super) fn send_to_pending_voters(&mut self) {
        let Some(PaxosRound { ballot, phase, responders }) = &self.round else { return };
        let message = match phase {
            PaxosPhase::Preparing(_) => PaxosMessage::Prepare(*ballot),
            PaxosPhase::Accepting(change, _) => PaxosMessage::Accept(*ballot, change.clone()),
        };
        let missing: Vec<_> = self.view.voters().filter(|id| !responders.contains(id)).collect();
        for voter in missing {
            self.send(voter, FrameBody::Paxos(message.clone()));
        }
    }

    pub(super) fn handle_paxos(
        &mut self,
        table: &dyn MemberLookup,
        from: NodeId,
        message: PaxosMessage,
    ) {
        if !self.can_vote() || !self.view.has_voter(from) {
            return;
        }
        let reply = match message {
            PaxosMessage::Prepare(ballot) | PaxosMessage::Accept(ballot, _)
                if ballot < self.vote.promised =>
            {
                PaxosMessage::Reject(self.vote.promised)
            }
            PaxosMessage::Prepare(ballot) => {
                self.promise(ballot);
                PaxosMessage::Promise(ballot, self.vote.accepted.clone())
            }
            // Reject a change that cannot be applied, because accepting it would block this view
            // forever.
            PaxosMessage::Accept(_, change) if self.view.apply(&change).is_none() => {
                self.stats.frames_rejected += 1;
                return;
            }
            PaxosMessage::Accept(ballot, change) => {
                let lease_age = self.age_of_revoked_leases(&change);
                self.accept(ballot, change);
                PaxosMessage::Accepted(ballot, lease_age)
            }
            PaxosMessage::Reject(ballot) => return self.promise(ballot),
            PaxosMessage::Promise(ballot, accepted) => {
                return self.handle_promise(table, from, ballot, accepted);
            }
            PaxosMessage::Accepted(ballot, age) => return self.handle_accepted(from, ballot, age),
        };
        self.send(from, FrameBody::Paxos(reply));
    }

    fn promise(&mut self, ballot: Ballot) {
        if ballot <= self.vote.promised {
            return;
        }
        self.vote.promised = ballot;
        self.disk.mark_dirty();
        self.round = None;
        let random = self.next_random();
        self.planner.back_off(self.tick_interval(), self.view.lease_duration(), random, self.now);
    }

    fn accept(&mut self, ballot: Ballot, change: ViewChange) {
        self.promise(ballot);
        // A duplicate `Accept` must not start another save, or a slow disk would never catch up.
        if self.vote.accepted.as_ref().is_none_or(|(accepted, _)| *accepted != ballot) {
            self.vote.accepted = Some((ballot, change));
            self.disk.mark_dirty();
        }
    }

    fn handle_promise(
        &mut self,
        table: &dyn MemberLookup,
        from: NodeId,
        ballot: Ballot,
        accepted: Option<(Ballot, ViewChange)>,
    ) {
        let Some(round) = self.round.as_mut().filter(|round| round.is_waiting_for(from, ballot))
        else {
            return;
        };
        let PaxosPhase::Preparing(highest) = &mut round.phase else { return };
        *highest = highest.take().into_iter().chain(accepted).max_by_key(|(ballot, _)| *ballot);
        round.responders.push(from);
        if round.responders.len() < self.view.quorum_size() {
            return;
        }
        // A change that any voter has accepted may already be chosen, so it takes precedence.
        let adopted = highest.take().map(|(_, change)| change);
        self.round = adopted.or_else(|| self.plan_change(table)).map(|change| PaxosRound {
            ballot,
            phase: PaxosPhase::Accepting(change, LeaseAge::MAX),
            responders: Vec::new(),
        });
        self.send_to_pending_voters();
    }

    fn handle_accepted(&mut self, from: NodeId, ballot: Ballot, age: LeaseAge) {
        let Some(round) = self.round.as_mut().filter(|round| round.is_waiting_for(from, ballot))
        else {
            return;
        };
        let PaxosPhase::Accepting(change, lease_age) = &mut round.phase else { return };
        *lease_age = age.min(*lease_age);
        round.responders.push(from);
        if round.responders.len() < self.view.quorum_size() {
            return;
        }
        let change = change.clone();
        let lease_age = *lease_age;
        let members = self.view.members().chain(change.added.iter().map(|seat| seat.id));
        let learners: BTreeSet<_> = members.chain(self.view.voters()).collect();
        let parent = self.view.number;
        self.round = None;
        self.apply_change(change.clone(), lease_age);
        for id in learners {
            self.send(id, FrameBody::Chosen { parent, change: change.clone(), lease_age });
        }
        // Tick again soon, because the pending changes may not all have fit in this view change.
        self.tick_at = self.tick_at.min(self.now.saturating_add(self.tick_interval() / 8));
    }

    fn can_vote(&self) -> bool {
        self.is_voter() && self.disk.can_become_voter(self.now)
    }
}

impl PaxosRound {
    fn is_waiting_for(&self, voter: NodeId, ballot: Ballot) -> bool {
        self.ballot == ballot && !self.responders.contains(&voter)
    }
}
