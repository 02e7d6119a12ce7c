//! Decisions as text, with the names of members.

use std::fmt::{Debug, Display};

use swim_tokio::{AccuserIds, Decision, NodeId, Status, Swim};

use super::convert::{name_of, unnamed};

/// Knows the names of members.
pub trait Names {
    /// The name of a member, or what else identifies it.
    fn name(&self, id: NodeId) -> String;
}

impl Names for Swim {
    fn name(&self, id: NodeId) -> String {
        self.member(id).map_or_else(|| unnamed(id), |member| name_of(&member))
    }
}

/// The member that a decision of the node `own` is about: itself, if others have reported it.
pub fn subject<A>(decision: &Decision<A>, own: NodeId) -> Option<NodeId> {
    match *decision {
        Decision::ProbeFailed { member, .. }
        | Decision::StatusChanged { member, .. }
        | Decision::DeathDoubted { member, .. }
        | Decision::SuspicionExpired { member, .. }
        | Decision::PortUnreachable { member, .. } => Some(member),
        Decision::Refuted { .. } | Decision::Stalled { .. } => Some(own),
        Decision::JoinRejected { joiner, .. } => Some(joiner),
        _ => None,
    }
}

/// Puts decisions into words.
pub struct Reasons<N = Swim>(pub N);

impl<N: Names> Reasons<N> {
    /// What was decided about the subject, and why.
    pub fn text<A: Copy + Display + Debug>(&self, decision: &Decision<A>) -> String {
        match *decision {
            Decision::ProbeFailed {
                relays, nacks, ref nacked_by, host_answers, suspects, ..
            } => {
                let result = match suspects {
                    true => "suspected",
                    false => "not suspected, because no other member answered either",
                };
                let (relayed, host) =
                    (self.relayed(relays, nacks, nacked_by), host_in_words(host_answers));
                format!("no answer to pings, {relayed}{host}: {result}")
            }
            Decision::StatusChanged { after, incarnation, accusers, host_answers, by, .. } => {
                let (what, by) = (self.reported(after, &accusers), self.name(by));
                let (host, at) = (host_in_words(host_answers), incarnation.number());
                format!("{what}{host}, reported by {by} (incarnation {at})")
            }
            Decision::DeathDoubted { by, .. } => {
                format!(
                    "reported dead by {}; suspected first, so that it can refute",
                    self.name(by)
                )
            }
            Decision::SuspicionExpired { after, pings, accusers, .. } => {
                let (by, after) = (self.names(&accusers), after.as_secs_f32());
                format!(
                    "declared dead after a suspicion of {after:.1} s by {by} that it did not \
                     refute; no answer to {pings} further pings"
                )
            }
            Decision::PortUnreachable { by, .. } => {
                let by = self.names(&by);
                format!("declared dead, its host reported port unreachable to {by}")
            }
            Decision::Refuted { claimed, incarnation, accusers, by } => {
                let accusers = self.accusers(&accusers, by).join(", ");
                let (by, at) = (self.name(by), incarnation.number());
                format!(
                    "refuted that this node is {claimed}: reported by {accusers}, received from \
                     {by} (incarnation {at})"
                )
            }
            Decision::Stalled { lateness } => {
                format!("its process stood still for {:.1} s", lateness.as_secs_f32())
            }
            Decision::JoinRejected { from, reason, .. } => {
                format!("join from {from} rejected, {reason}")
            }
            Decision::SyncStarted { with } => {
                format!("the member table of {with} differs: synchronizing")
            }
            Decision::Dropped(count) => format!("{count} decisions were not logged in time"),
            ref unknown => format!("{unknown:?}"),
        }
    }

    /// The names of the accusers, or of the sender if the packet named none.
    pub fn accusers(&self, accusers: &AccuserIds, by: NodeId) -> Vec<String> {
        let named: Vec<_> = accusers.iter().flatten().map(|&id| self.name(id)).collect();
        if named.is_empty() { vec![self.name(by)] } else { named }
    }

    pub fn name(&self, id: NodeId) -> String {
        self.0.name(id)
    }

    fn names(&self, ids: &AccuserIds) -> String {
        let names: Vec<_> = ids.iter().flatten().map(|&id| self.name(id)).collect();
        if names.is_empty() { "unknown members".to_owned() } else { names.join(", ") }
    }

    fn relayed(&self, relays: u8, nacks: u8, nacked_by: &AccuserIds) -> String {
        match (relays, nacks) {
            (0, _) => "no other member could relay a ping".to_owned(),
            (_, 0) => format!("none of {relays} relays answered"),
            _ => {
                let by = self.names(nacked_by);
                format!("{nacks} of {relays} relays got no answer either ({by})")
            }
        }
    }

    fn reported(&self, status: Status, accusers: &AccuserIds) -> String {
        let is_named = accusers.iter().any(Option::is_some);
        match status {
            Status::Alive => "alive again".to_owned(),
            Status::Suspect => format!("suspected by {}", self.names(accusers)),
            Status::Dead if is_named => {
                format!("dead, its host reported port unreachable to {}", self.names(accusers))
            }
            status => status.to_string(),
        }
    }
}

/// R14 of the failure detector.
const fn host_in_words(answers: bool) -> &'static str {
    if answers { "; its host answered, so only its process is silent" } else { "" }
}
