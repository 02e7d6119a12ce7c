//! Mirrored members: members of another cluster that a gateway represents in this cluster.

use std::sync::Arc;

use swim_protocol::Instant;

use super::alive_suspect_dead::is_valid_initial_incarnation;
use super::member_table::MemberRow;
use super::{Serf, encode_tags};
use crate::wire::memberlist::Node;
use crate::wire::stream::NodeState;

/// The error returned by [`Serf::mirror`] when the name belongs to a member that this process does
/// not mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("another member has this name")]
pub struct NameTaken;

impl Serf {
    /// Mirrors a member of another cluster into this cluster, or updates its tags. The mirrored
    /// member shares this member's address, and this member responds to pings on its behalf. Pass
    /// the most important tags first, because tags that exceed the size limit are omitted.
    ///
    /// # Errors
    ///
    /// Returns [`NameTaken`] if the name is this member's own, or belongs to a member at another
    /// address that is live or failed within the last 30 seconds. In that case, nothing is changed.
    pub fn mirror(
        &mut self,
        name: &str,
        tags: &[(&str, &str)],
        now: Instant,
    ) -> Result<(), NameTaken> {
        let Some(address) = self.members.get(&self.name).map(|row| row.address) else {
            return Ok(());
        };
        let known = self.members.get(name);
        // Other members only accept a new address for a member that has left or expired. A member
        // at the local address was mirrored by this process, possibly before a restart.
        let is_free = |row: &MemberRow| {
            row.address == address || row.state == NodeState::Left || row.is_expired(now)
        };
        if !known.is_none_or(is_free) || *name == *self.name {
            return Err(NameTaken);
        }
        let meta = encode_tags_that_fit(tags);
        if known.is_none_or(|row| !row.is_local || row.meta != meta) {
            self.add_local_member(name.into(), address, meta, now);
            self.broadcast_intent(name, false);
        }
        Ok(())
    }

    /// Records a dead or departed member that has the same address as this process. Such a member
    /// was mirrored by this process before a restart, and its incarnation is needed to mirror it
    /// again.
    pub(super) fn record_formerly_mirrored_member(
        &mut self,
        node: Node<'_>,
        state: NodeState,
        now: Instant,
    ) {
        let local_address = self.members.get(&self.name).map(|row| row.address);
        let is_former =
            local_address == Some(node.address) && self.members.get(node.name).is_none();
        if is_former
            && is_valid_initial_incarnation(node.incarnation)
            && self.reap_oldest_dead_if_full()
        {
            let row = MemberRow::new(node, state.max(NodeState::Dead), now);
            self.members.0.insert(node.name.into(), row);
        }
    }

    /// Stops mirroring a member, and announces that it has left if `has_left` is set, or that it
    /// has failed otherwise.
    pub fn unmirror(&mut self, name: &str, has_left: bool, now: Instant) {
        if *name == *self.name || !self.is_local_member(name) {
            return;
        }
        if has_left {
            self.broadcast_intent(name, true);
        }
        let from = if has_left { Arc::from(name) } else { Arc::clone(&self.name) };
        let Some(row) = self.members.get_mut(name) else { return };
        row.is_local = false;
        row.set_state(if has_left { NodeState::Left } else { NodeState::Dead }, now);
        self.broadcast_dead(name, &from);
    }
}

/// Encodes the tags in order, skipping those that would exceed the size limit.
fn encode_tags_that_fit(tags: &[(&str, &str)]) -> Arc<[u8]> {
    let mut kept = Vec::new();
    for tag in tags {
        kept.push(*tag);
        if encode_tags(kept.iter().copied()).is_err() {
            kept.pop();
        }
    }
    encode_tags(kept.into_iter()).unwrap_or_default()
}
