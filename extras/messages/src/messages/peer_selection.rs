//! Selects the peers that receive announcements: the ring successor and random members.
//!
//! Any node can create fake members (a Sybil attack), so members that have never responded receive
//! only a few packets. In addition, half of all random selections pick a verified member, with
//! equal weight for each host.

use swim_protocol::NodeId;
use swim_protocol::layer::Members;
use swim_protocol::layer::RingPosition;

use crate::storage_backends::Memory;

use super::Messages;

impl<M: Memory> Messages<M> {
    /// Returns this node's successor in the ring of members. Every announcement is retransmitted to
    /// the successor until it is confirmed.
    pub(super) fn ring_successor(&self, members: &dyn Members) -> Option<NodeId> {
        let local = members.ring_position(self.id)?;
        let next = |is_verified| self.next_in_ring(members, local, is_verified);
        let next = next(true).into_iter().chain(next(false));
        next.min_by_key(|(position, _)| position.distance_from(local)).map(|(_, id)| id)
    }

    /// Returns a random live member that supports this layer. Every second call prefers a verified
    /// member that is not on the same host as the ring successor `next`.
    pub(super) fn random_member(
        &mut self,
        members: &dyn Members,
        next: Option<NodeId>,
    ) -> Option<NodeId> {
        self.pick_verified = !self.pick_verified;
        let next = next.and_then(|id| members.ring_position(id));
        let verified = match self.pick_verified {
            true => self
                .member_after_successor_host(members, next)
                .or_else(|| self.random_verified_member(members, next)),
            false => None,
        };
        verified.or_else(|| self.random_live_member(members))
    }

    /// Returns the first verified member in the ring after the successor's host, if that is a
    /// remote host with several members. The members on that host may all be fake and forward
    /// nothing, so this node must announce to the next member itself.
    fn member_after_successor_host(
        &self,
        members: &dyn Members,
        next: Option<RingPosition>,
    ) -> Option<NodeId> {
        let (local, next) = (members.ring_position(self.id)?, next?);
        let (second, _) = self.next_in_ring(members, next, true)?;
        let is_shared_host =
            second != next && second.is_same_host(next) && !local.is_same_host(next);
        let (_, after) = self.next_in_ring(members, next.end_of_host(), true)?;
        is_shared_host.then_some(after)
    }

    fn random_live_member(&mut self, members: &dyn Members) -> Option<NodeId> {
        // Take a few extra steps to reduce the bias from uneven gaps between member IDs.
        let steps = self.random.next() % 8;
        let start = NodeId::new(self.random.next());
        let capability = self.config.layer.capability();
        (0..=steps).try_fold(start, |member, _| members.next_after(member, capability))
    }

    /// Picks a random host, and returns a random verified member on that host.
    fn random_verified_member(
        &mut self,
        members: &dyn Members,
        next: Option<RingPosition>,
    ) -> Option<NodeId> {
        let (start, within) = (RingPosition::from_random(self.random.next()), self.random.next());
        let next_host =
            |position: RingPosition| self.next_in_ring(members, position.end_of_host(), true);
        let mut first = next_host(start)?;
        // Skip a few extra hosts to reduce the bias from uneven gaps between hosts.
        for _ in 0..within >> 61 {
            first = next_host(first.0)?;
        }
        if next.is_some_and(|next| next.is_same_host(first.0)) {
            first = next_host(first.0)?;
        }
        let member = self.next_in_ring(members, first.0.random_within_host(within), true);
        let member = member.filter(|(position, _)| position.is_same_host(first.0));
        Some(member.unwrap_or(first).1)
    }

    /// Returns the first live member after `position` in the ring that supports this layer.
    /// Considers only verified or only unverified members, depending on `is_verified`.
    pub(super) fn next_in_ring(
        &self,
        members: &dyn Members,
        position: RingPosition,
        is_verified: bool,
    ) -> Option<(RingPosition, NodeId)> {
        members.next_in_ring(position, self.config.layer.capability(), is_verified)
    }
}
