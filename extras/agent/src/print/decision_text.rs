//! Human-readable descriptions of the failure detector's decisions, using member names.

use std::fmt::{Debug, Display};

use swim_cluster::Cluster;
use swim_tokio::diagnostics::{AccuserIds, Decision};
use swim_tokio::{NodeId, Status};

use super::event_conversion::{fallback_name, member_name};

/// Resolves member IDs to names.
pub trait NameResolver {
    /// Returns the member's name, or another identifier if the name is unknown.
    fn name(&self, id: NodeId) -> String;
}

impl NameResolver for Cluster {
    fn name(&self, id: NodeId) -> String {
        self.member(id).map_or_else(|| fallback_name(id), |member| member_name(&member))
    }
}

/// Returns the member that a decision is about. For a refutation or a stall, that is the deciding
/// node itself, `local_id`.
pub fn decision_subject_id<A>(decision: &Decision<A>, local_id: NodeId) -> Option<NodeId> {
    match *decision {
        Decision::ProbeFailed { member, .. }
        | Decision::StatusChanged { member, .. }
        | Decision::DeathDowngraded { member, .. }
        | Decision::SuspicionExpired { member, .. }
        | Decision::PortUnreachable { member, .. } => Some(member),
        Decision::Refuted { .. } | Decision::Stalled { .. } => Some(local_id),
        Decision::JoinRejected { joiner, .. } => Some(joiner),
        _ => None,
    }
}

/// Formats decisions as human-readable text.
pub struct DecisionFormatter<N = Cluster>(pub N);

impl<N: NameResolver> DecisionFormatter<N> {
    /// Describes what was decided and why. The caller adds the name of the member concerned.
    pub fn describe<A: Copy + Display + Debug>(&self, decision: &Decision<A>) -> String {
        match *decision {
            Decision::ProbeFailed {
                relays,
                nacks,
                ref nacked_by,
                host_responded,
                suspects,
                ..
            } => {
                let result = if suspects {
                    "suspected"
                } else if relays > 0 && nacks == 0 {
                    "not suspected, because no other member responded either"
                } else {
                    "not suspected, because the network seems congested or this agent is isolated"
                };
                let (relayed, host) = (
                    self.describe_indirect_probe(relays, nacks, nacked_by),
                    host_responded_note(host_responded),
                );
                format!("no ack to direct pings, {relayed}{host}: {result}")
            }
            Decision::StatusChanged {
                after, incarnation, accusers, host_responded, by, ..
            } => {
                let (status, by) = (self.describe_status(after, &accusers), self.name(by));
                let host = host_responded_note(host_responded);
                format!("{status}{host}, reported by {by} (incarnation {incarnation})")
            }
            Decision::DeathDowngraded { by, .. } => {
                format!(
                    "reported dead by {}; treated as suspect to give it time to refute",
                    self.name(by)
                )
            }
            Decision::SuspicionExpired { after, pings, accusers, .. } => {
                let (by, after) = (self.join_names(&accusers), after.as_secs_f32());
                format!(
                    "declared dead: suspected for {after:.1} s by {by} and did not refute; no ack \
                     to {pings} more pings"
                )
            }
            Decision::PortUnreachable { by, .. } => {
                let by = self.join_names(&by);
                format!("declared dead, its host reported port unreachable to {by}")
            }
            Decision::Refuted { claimed, incarnation, accusers, by } => {
                let accusers = self.accuser_names(&accusers, by).join(", ");
                let by = self.name(by);
                format!(
                    "refuted a claim that this node is {claimed}: reported by {accusers}, received \
                     from {by} (incarnation {incarnation})"
                )
            }
            Decision::Stalled { lateness } => {
                format!("process stalled for {:.1} s", lateness.as_secs_f32())
            }
            Decision::JoinRejected { from, reason, .. } => {
                format!("join from {from} rejected: {reason}")
            }
            Decision::SyncStarted { with } => {
                format!("member table differs from that of {with}; starting a sync")
            }
            Decision::Dropped(count) => {
                format!("dropped {count} decisions that were not logged in time")
            }
            ref unknown => format!("{unknown:?}"),
        }
    }

    /// Returns the names of the accusers, or the name of the sender if the packet listed no
    /// accusers.
    pub fn accuser_names(&self, accusers: &AccuserIds, by: NodeId) -> Vec<String> {
        let named: Vec<_> = accusers.iter().flatten().map(|&id| self.name(id)).collect();
        if named.is_empty() { vec![self.name(by)] } else { named }
    }

    pub fn name(&self, id: NodeId) -> String {
        self.0.name(id)
    }

    fn join_names(&self, ids: &AccuserIds) -> String {
        let names: Vec<_> = ids.iter().flatten().map(|&id| self.name(id)).collect();
        if names.is_empty() { "unknown members".to_owned() } else { names.join(", ") }
    }

    fn describe_indirect_probe(&self, relays: u8, nacks: u8, nacked_by: &AccuserIds) -> String {
        match (relays, nacks) {
            (0, _) => "no relay available for an indirect probe".to_owned(),
            (_, 0) => format!("none of {relays} relays responded"),
            _ => {
                let by = self.join_names(nacked_by);
                format!("{nacks} of {relays} relays got no ack either ({by})")
            }
        }
    }

    fn describe_status(&self, status: Status, accusers: &AccuserIds) -> String {
        let is_named = accusers.iter().any(Option::is_some);
        match status {
            Status::Alive => "alive again".to_owned(),
            Status::Suspect => format!("suspected by {}", self.join_names(accusers)),
            Status::Dead if is_named => {
                format!("dead, its host reported port unreachable to {}", self.join_names(accusers))
            }
            status => status.to_string(),
        }
    }
}

/// Returns a note that a member's host responded although its process did not, or an empty string
/// if that is not the case.
const fn host_responded_note(host_responded: bool) -> &'static str {
    if host_responded { "; its host responded, so only the process is unresponsive" } else { "" }
}
