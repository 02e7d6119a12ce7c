//! Explores every ordering of the frames of one view change, on the real state machine, with three
//! voters of which two propose different changes. Frames are lost, delayed and duplicated, and a
//! voter restarts from its disk. A crash during a save is modeled as a restart before or after a
//! frame, with the responses lost.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use super::*;

#[derive(Clone)]
struct State {
    voters: Vec<Rc<Process>>,
    /// Everything that was ever sent, by its hash: sender, receiver and frame.
    frames: BTreeMap<u64, Rc<(usize, usize, Frame)>>,
    /// The hash of the second view.
    chosen: Option<u64>,
    /// Rounds that each of the first two voters may still begin.
    rounds_left: [u8; 2],
    restarts_left: u8,
}

struct Process {
    views: Views,
    file: Vec<u8>,
    grants_on_first_view: bool,
    /// The hash of everything that influences the process's votes.
    hash: u64,
}

#[test]
fn no_order_of_frames_in_two_rounds_with_a_restart_chooses_two_views() {
    let process = |(views, file)| Rc::new(Process::new(with_unique_proposal(views, 0), file));
    let voters = members(3).into_iter().map(process).collect();
    let frames = BTreeMap::new();
    let mut open =
        vec![State { voters, frames, chosen: None, rounds_left: [1; 2], restarts_left: 1 }];
    let (mut seen, mut chosen) = (HashSet::new(), HashSet::new());
    while let Some(state) = open.pop() {
        chosen.extend(state.chosen);
        open.extend(state.successors().into_iter().filter(|next| seen.insert(next.hash())));
    }
    println!("{} states, in which {} different views are chosen", seen.len(), chosen.len());
    assert!(chosen.len() >= 2 && seen.len() > 10_000, "the search must reach conflicts");
}

/// Gives a voter a quorum, and a request to join that no other process has received.
fn with_unique_proposal(mut views: Views, restarts: usize) -> Views {
    views.grant_quorum();
    let newcomer = 10 + 10 * restarts + views.id.number() as usize;
    views.record_member_intent(&AllAlive, id(newcomer), 0, join());
    views
}

impl State {
    fn successors(&self) -> Vec<Self> {
        let deliver = |sent: &Rc<(usize, usize, Frame)>| {
            let (from, to, frame) = &**sent;
            self.after(*to, |views, _| views.receive_frame(*from, frame.clone()))
        };
        let mut successors: Vec<_> = self.frames.values().map(deliver).collect();
        for at in (0..3).filter(|&at| self.voters[at].views.view.number == 1) {
            if self.rounds_left.get(at).is_some_and(|&left| left > 0) {
                let mut next = self.after(at, |views, _| {
                    views.begin_round();
                    views.send_to_pending_voters();
                });
                next.rounds_left[at] -= 1;
                successors.push(next);
            }
            if self.restarts_left > 0 {
                let mut next = self.after(at, |views, file| {
                    *views = with_unique_proposal(start(at, Some(file), 99), 1);
                });
                next.restarts_left -= 1;
                successors.push(next);
            }
        }
        successors
    }

    /// The state after one input of one voter. Checks the guarantees.
    fn after(&self, at: usize, input: impl FnOnce(&mut Views, &[u8])) -> Self {
        let mut next = self.clone();
        let (mut views, file) = (self.voters[at].views.clone(), &self.voters[at].file);
        input(&mut views, file);
        let file = views.save().unwrap_or_else(|| file.clone());
        // The frames after a choice only disseminate it, which the simulator tests.
        for (to, frame) in views.outbox.drain(..) {
            if matches!(frame.body, FrameBody::Paxos(_)) {
                let sent = (at, to.number() as usize, frame);
                next.frames.insert(hash_of(&sent), Rc::new(sent));
            }
        }
        if views.view.number == 2 {
            let view = hash_of(&views.view);
            assert_eq!(*next.chosen.get_or_insert(view), view, "two views have one number");
        }
        next.voters[at] = Rc::new(Process::new(views, file));

        // Leases depend on this: once a view is chosen, no majority grants leases on its
        // predecessor.
        let granting = next.voters.iter().filter(|process| process.grants_on_first_view);
        assert!(next.chosen.is_none() || granting.count() < 2);
        next
    }

    fn hash(&self) -> u64 {
        let voters: Vec<_> = self.voters.iter().map(|process| process.hash).collect();
        let frames: Vec<_> = self.frames.keys().collect();
        hash_of(&(voters, frames, self.chosen, self.rounds_left, self.restarts_left))
    }
}

impl Process {
    fn new(views: Views, file: Vec<u8>) -> Self {
        let hash = hash_of(&(views.run, &views.view, &views.vote, &views.round, &file));
        let grants_on_first_view = views.view.number == 1 && grants_lease(views.clone());
        Self { views, file, grants_on_first_view, hash }
    }
}

fn grants_lease(mut voter: Views) -> bool {
    let other = (voter.id.number() as usize + 1) % 3;
    voter.receive(other, renew(MembershipIntent::Stay));
    voter.sent().iter().any(|body| matches!(body, FrameBody::Grant { .. }))
}

fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
