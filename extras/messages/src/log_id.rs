//! Log identifiers, and the three kinds of logs: broadcast, direct and state.
//!
//! All three share one replication mechanism. Code that only one kind needs is in
//! `messages/loss_reports.rs`, `messages/direct_message.rs` and `messages/node_state_logs.rs`.
//! Whether a broadcast is meant for this process follows from its age: `clock.rs` bounds the age,
//! and `delivery_window.rs` decides.

use serde::{Deserialize, Serialize};
use swim_protocol::NodeId;

use crate::members::Members;
use crate::storage_backends::Memory;

/// The kind of data that a log holds. This table lists all differences between the kinds:
///
/// | | `Broadcast` | `Direct` | `State` |
/// |---|---|---|---|
/// | announced to | all members | one member | all members |
/// | a new reader starts at | its own start time | the owner's start | the owner's start |
/// | records are discarded | when they expire | when the reader has them | on compaction |
/// | a loss is reported | to the reader | to the sender | never: the full state is fetched |
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LogKind {
    /// Messages that are broadcast to all members.
    Broadcast,
    /// Direct messages to the given member.
    Direct(NodeId),
    /// The owner's per-node state.
    State,
}

impl LogKind {
    /// Returns the wire value of this kind. The wire value omits the recipient of a direct log,
    /// because a direct log is only exchanged between its owner and its recipient.
    const fn to_wire(self) -> u8 {
        match self {
            Self::Broadcast => 0,
            Self::Direct(_) => 2,
            Self::State => 3,
        }
    }

    /// Returns `true` for a log of direct messages, which is announced to only one member.
    pub(crate) const fn is_direct(self) -> bool {
        matches!(self, Self::Direct(_))
    }

    /// Returns `true` for a broadcast log, whose records expire after the retention period.
    pub(crate) const fn is_broadcast(self) -> bool {
        matches!(self, Self::Broadcast)
    }

    /// Returns `true` for a state log, whose records are retained until the owner compacts the log.
    pub(crate) const fn is_state(self) -> bool {
        matches!(self, Self::State)
    }
}

/// Identifies a log by the process that writes it, and by its kind.
///
/// No two processes use the same ID, so the byte at a position is the same in every copy of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogId {
    pub owner: NodeId,
    /// The [generation](swim_protocol::Member::generation) of the owner's process. Generations are
    /// random, so a higher value does not imply a newer process.
    pub generation: u16,
    /// A random number that tells apart the processes of a member that have the same generation.
    pub instance: u32,
    pub kind: LogKind,
}

impl LogId {
    /// Returns `true` for a state log. If the memory type `M` does not support per-node state, this
    /// function is a constant `false`, which lets the compiler remove the code that handles state.
    pub(crate) const fn is_state<M: Memory>(self) -> bool {
        M::STATE && self.kind.is_state()
    }

    /// Returns a hash of the log ID that is the same on every member.
    pub(crate) fn hash(&self) -> u64 {
        let kind = u64::from(self.kind.to_wire()) << 16;
        let instance = u64::from(self.instance) << 32;
        mix_bits(self.owner.sort_key() ^ u64::from(self.generation) ^ kind ^ instance)
    }

    /// Returns `true` if the member table lists the process that owns this log, whether live or
    /// dead.
    pub(crate) fn is_owner_generation_current(&self, members: &dyn Members) -> bool {
        members.peer(self.owner).is_some_and(|owner| owner.generation == self.generation)
    }

    /// Returns `true` if the process that owns this log is live.
    pub(crate) fn is_owner_live(&self, members: &dyn Members) -> bool {
        let owner = members.peer(self.owner);
        owner.is_some_and(|owner| owner.generation == self.generation && owner.is_live)
    }
}

/// Returns a bijective hash of `number`, using the same function that orders the member table.
pub(crate) fn mix_bits(number: u64) -> u64 {
    NodeId::new(number).sort_key()
}

/// The wire encoding of a [`LogId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireLogId {
    owner: NodeId,
    #[serde(with = "postcard::fixint::le")]
    generation: u16,
    #[serde(with = "postcard::fixint::le")]
    instance: u32,
    kind: u8,
}

impl From<LogId> for WireLogId {
    fn from(LogId { owner, generation, instance, kind }: LogId) -> Self {
        Self { owner, generation, instance, kind: kind.to_wire() }
    }
}

impl WireLogId {
    /// Decodes the log ID in a packet from `sender` to `receiver`. Returns `None` if the log kind
    /// is invalid.
    pub(crate) fn resolve(self, sender: NodeId, receiver: NodeId) -> Option<LogId> {
        let kind = match self.kind {
            0 => LogKind::Broadcast,
            2 if self.owner == sender => LogKind::Direct(receiver),
            2 if self.owner == receiver => LogKind::Direct(sender),
            3 => LogKind::State,
            _ => return None,
        };
        let Self { owner, generation, instance, .. } = self;
        Some(LogId { owner, generation, instance, kind })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members compare sums of these hashes, so they are part of the wire protocol.
    #[test]
    fn the_hash_of_a_log_never_changes() {
        let (owner, kind) = (NodeId::new(1), LogKind::Broadcast);
        let id = LogId { owner, generation: 2, instance: 0, kind };
        assert_eq!(id.hash(), 13_608_149_317_741_381_227);
        assert_eq!(LogId { instance: 3, ..id }.hash(), mix_bits(owner.sort_key() ^ 2 ^ 3 << 32));
    }
}
