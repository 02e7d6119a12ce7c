//! Describes a [`Decision`] in words.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::Display;

use super::decisions::{AccuserIds, Decision};
use crate::member::{NodeId, Status};

/// Looks up the name of a member.
type Names<'n> = &'n dyn Fn(NodeId) -> String;

impl<A: Copy + Display> Decision<A> {
    /// Returns the other node that the decision is about, if its ID is known.
    pub const fn member(&self) -> Option<NodeId> {
        match *self {
            Self::ProbeFailed { member, .. }
            | Self::PortClosed { member }
            | Self::StatusChanged { member, .. }
            | Self::DeathDowngraded { member, .. }
            | Self::SuspicionExpired { member, .. }
            | Self::JoinRejected { joiner: member, .. } => Some(member),
            Self::Refuted { .. }
            | Self::Stalled { .. }
            | Self::SyncStarted { .. }
            | Self::Dropped(_) => None,
        }
    }

    /// Describes what was decided and why, in one line for a log. The text names other members by
    /// calling `name`, and leaves out the [member](Self::member) that it is about.
    ///
    /// ```
    /// use swim_protocol::NodeId;
    /// use swim_protocol::unstable::Decision;
    ///
    /// let [member, by] = [1, 2].map(NodeId::new);
    /// let text = Decision::<u16>::DeathDowngraded { member, by }.describe(|_| "db-2".into());
    /// assert!(text.starts_with("reported dead by db-2"));
    /// ```
    pub fn describe(&self, name: impl Fn(NodeId) -> String) -> String {
        match *self {
            Self::ProbeFailed {
                relays,
                nacks,
                nacked_by,
                host_responded,
                port_closed,
                suspects,
                ..
            } => {
                let result = if suspects {
                    "suspected"
                } else if relays > 0 && nacks == 0 {
                    "not suspected, because no other member responded either"
                } else {
                    "not suspected, because the network seems congested or this node is isolated"
                };
                let relayed = describe_indirect_probe(relays, nacks, &nacked_by, &name);
                let host = host_note(host_responded, port_closed);
                format!("no ack to direct pings, {relayed}{host}: {result}")
            }
            Self::PortClosed { .. } => "suspected, its host reported port unreachable".into(),
            Self::StatusChanged {
                after,
                incarnation,
                accusers,
                host_responded,
                port_closed,
                by,
                ..
            } => {
                let status = describe_status(after, &accusers, &name);
                let host = host_note(host_responded, port_closed);
                format!("{status}{host}, reported by {} (incarnation {incarnation})", name(by))
            }
            Self::DeathDowngraded { by, .. } => {
                let by = name(by);
                format!("reported dead by {by}; treated as suspect to give it time to refute")
            }
            Self::SuspicionExpired { after, pings, accusers, port_closed, .. } => format!(
                "declared dead: suspected for {:.1} s by {} and did not refute; no ack to {pings} \
                 more pings{}",
                after.as_secs_f32(),
                join_names(&accusers, &name),
                host_note(false, port_closed),
            ),
            Self::Refuted { claimed, incarnation, accusers, by } => {
                let is_named = accusers.iter().any(Option::is_some);
                let accusers = if is_named { join_names(&accusers, &name) } else { name(by) };
                format!(
                    "refuted a claim that this node is {claimed}: reported by {accusers}, received \
                     from {} (incarnation {incarnation})",
                    name(by),
                )
            }
            Self::Stalled { lateness } => {
                format!("process stalled for {:.1} s", lateness.as_secs_f32())
            }
            Self::JoinRejected { from, reason, .. } => {
                format!("join from {from} rejected: {reason}")
            }
            Self::SyncStarted { with } => {
                format!("member table differs from that of {with}; starting a sync")
            }
            Self::Dropped(count) => {
                format!("dropped {count} decisions that were not logged in time")
            }
        }
    }
}

fn describe_indirect_probe(relays: u8, nacks: u8, by: &AccuserIds, names: Names<'_>) -> String {
    match (relays, nacks) {
        (0, _) => "no relay available for an indirect probe".into(),
        (_, 0) => format!("none of {relays} relays responded"),
        _ => format!("{nacks} of {relays} relays got no ack either ({})", join_names(by, names)),
    }
}

fn describe_status(status: Status, accusers: &AccuserIds, names: Names<'_>) -> String {
    match status {
        Status::Alive => "alive again".into(),
        Status::Suspect => format!("suspected by {}", join_names(accusers, names)),
        Status::Dead if accusers.iter().any(Option::is_some) => {
            format!("declared dead by {}", join_names(accusers, names))
        }
        Status::Left if accusers.iter().any(Option::is_some) => {
            format!("removed by {}", join_names(accusers, names))
        }
        status => status.to_string(),
    }
}

fn join_names(ids: &AccuserIds, names: Names<'_>) -> String {
    let names: Vec<_> = ids.iter().flatten().copied().map(names).collect();
    if names.is_empty() { "unknown members".into() } else { names.join(", ") }
}

const fn host_note(host_responded: bool, port_closed: bool) -> &'static str {
    match (port_closed, host_responded) {
        (true, _) => "; its host reported port unreachable",
        (false, true) => "; its host responded",
        (false, false) => "",
    }
}
