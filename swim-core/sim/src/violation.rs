//! The ways in which a run can break an invariant, and the rule that each one breaks.

use core::fmt;
use core::time::Duration;

use swim_protocol::wire::ParseError;
use swim_protocol::{Incarnation, NodeId, Status};

use crate::name::Name;
use crate::rule;

/// A violated invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Violation {
    /// A table or packet contains an ID that no node ever had.
    UnknownId(NodeId),
    /// A table or packet contains an incarnation that the member never reached.
    ImpossibleIncarnation {
        /// The member's ID.
        id: NodeId,
        /// The incarnation found in the table or packet.
        observed: Incarnation,
        /// The highest incarnation that the member has actually reached.
        reached: Incarnation,
    },
    /// A member's incarnation decreased in a table.
    IncarnationRegressed {
        /// The member's ID.
        id: NodeId,
        /// The previous incarnation.
        from: Incarnation,
        /// The new incarnation.
        to: Incarnation,
    },
    /// A member that was dead or had left became live again at the same incarnation.
    Revived {
        /// The member's ID.
        id: NodeId,
        /// The incarnation at which the member was revived.
        at: Incarnation,
    },
    /// A member's status regressed without a change of incarnation.
    StatusRegressed {
        /// The member's ID.
        id: NodeId,
        /// The previous status.
        from: Status,
        /// The new status.
        to: Status,
    },
    /// A node was declared dead in a scenario that forbids false deaths.
    FalseDeath {
        /// The member's ID.
        id: NodeId,
        /// The incarnation at which the member was declared dead.
        at: Incarnation,
    },
    /// A node reported that it was declared dead, but no member has listed it as dead or left.
    UnfoundedDeclaredDead,
    /// An isolated node reported this member as dead before its isolation timeout.
    DeathInIsolation(NodeId),
    /// What a node tells its application about a member breaks a promise.
    WrongList {
        /// The index of the member's node.
        subject: usize,
        /// The name of the guarantee.
        rule: &'static str,
        /// The promise.
        expected: &'static str,
    },
    /// The events of a node about a member are inconsistent.
    WrongEvents {
        /// The member's ID.
        id: NodeId,
        /// The promise.
        expected: &'static str,
    },
    /// Another guarantee or rule of `PROTOCOL.md` is broken.
    Broken {
        /// The name of the guarantee or rule.
        rule: &'static str,
        /// What should have happened.
        expected: &'static str,
    },
    /// A node or its layer panicked.
    Panic,
    /// A packet is longer than the configuration allows.
    PacketTooLong {
        /// The packet's length in bytes.
        len: usize,
        /// The maximum allowed length in bytes.
        max_len: usize,
    },
    /// A packet cannot be parsed.
    MalformedPacket(ParseError),
    /// A packet does not use the canonical encoding.
    PacketNotCanonical,
    /// A packet's header names the wrong sender.
    WrongSender(NodeId),
    /// A node's next deadline is in the past, even though all its output has been polled.
    DeadlineInPast {
        /// How far in the past the deadline is, according to the node's clock.
        by: Duration,
    },
    /// A node's timer keeps firing at the same instant.
    TimerLoop,
    /// A single input made a node produce endless output.
    EndlessOutput,
    /// A member table has more rows than its capacity.
    TableOverflow {
        /// The number of rows.
        rows: usize,
        /// The maximum number of rows.
        max_rows: usize,
    },
    /// A node's count of live members does not match the number of live rows in its table.
    LiveCountMismatch {
        /// The count that the node reports.
        live_count: usize,
        /// The number of live rows.
        live_rows: usize,
    },
    /// A node could not be created because the scenario's configuration is invalid.
    InvalidConfig,
    /// A test assertion failed.
    ExpectationFailed(&'static str),
}

impl Violation {
    /// Returns the name of the guarantee or rule in `PROTOCOL.md` that this violates, if any.
    pub(crate) fn rule(&self) -> Option<&'static str> {
        match *self {
            Self::UnknownId(_)
            | Self::ImpossibleIncarnation { .. }
            | Self::IncarnationRegressed { .. }
            | Self::Revived { .. }
            | Self::StatusRegressed { .. } => Some(rule::RECORDS_MOVE_FORWARD),
            Self::UnfoundedDeclaredDead => Some(rule::DEATH_NOTICE),
            Self::DeathInIsolation(_) => Some(rule::ISOLATION_IS_NOTICED),
            Self::WrongEvents { .. } => Some(rule::EVENTS_ADD_UP),
            Self::WrongList { rule, .. } | Self::Broken { rule, .. } => Some(rule),
            Self::PacketTooLong { .. }
            | Self::TimerLoop
            | Self::EndlessOutput
            | Self::TableOverflow { .. } => Some(rule::COST_IS_BOUNDED),
            _ => None,
        }
    }

    /// Describes the violation, with the `name` of each member.
    pub(crate) fn describe(&self, name: &dyn Fn(NodeId) -> String) -> String {
        match *self {
            Self::UnknownId(id) => format!("found id {id}, which no node ever had"),
            Self::ImpossibleIncarnation { id, observed, reached } => {
                format!(
                    "found incarnation {observed} of {}, which only reached {reached}",
                    name(id)
                )
            }
            Self::IncarnationRegressed { id, from, to } => {
                format!("{} regressed from incarnation {from} to {to}", name(id))
            }
            Self::Revived { id, at } => {
                format!("{} was revived at the same incarnation {at}", name(id))
            }
            Self::StatusRegressed { id, from, to } => {
                format!("{} regressed from {from:?} to {to:?} at the same incarnation", name(id))
            }
            Self::FalseDeath { id, at } => {
                format!("{} is running or has left, but is dead at incarnation {at}", name(id))
            }
            Self::UnfoundedDeclaredDead => {
                "a node reported that it was declared dead, but no member did that".to_owned()
            }
            Self::DeathInIsolation(id) => format!("an isolated node reported {} as dead", name(id)),
            Self::WrongList { subject, expected, .. } => {
                format!("expected of {}: {expected}", Name(subject))
            }
            Self::WrongEvents { id, expected } => format!("expected of {}: {expected}", name(id)),
            Self::Broken { expected, .. } | Self::ExpectationFailed(expected) => {
                format!("expected: {expected}")
            }
            Self::Panic => "a node or its layer panicked".to_owned(),
            Self::PacketTooLong { len, max_len } => {
                format!("a packet of {len} bytes exceeds the limit of {max_len}")
            }
            Self::MalformedPacket(error) => format!("a packet does not parse: {error}"),
            Self::PacketNotCanonical => "a packet is not in the canonical encoding".to_owned(),
            Self::WrongSender(id) => format!("a packet has the wrong sender {}", name(id)),
            Self::DeadlineInPast { by } => format!("the next deadline was {by:?} ago"),
            Self::TimerLoop => "a timer keeps firing at the same instant".to_owned(),
            Self::EndlessOutput => "a single input produced endless output".to_owned(),
            Self::TableOverflow { rows, max_rows } => {
                format!("the table has {rows} rows, but its capacity is {max_rows}")
            }
            Self::LiveCountMismatch { live_count, live_rows } => {
                format!("the live count is {live_count}, but the table has {live_rows} live rows")
            }
            Self::InvalidConfig => "the scenario's configuration is invalid".to_owned(),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(&|id| id.to_string()))
    }
}

pub(crate) fn require(
    rule: &'static str,
    expected: &'static str,
    holds: bool,
) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::Broken { rule, expected }) }
}
