//! Runs broadcast [`Discovery`](swim_protocol::Discovery) while one of the seeds is a broadcast
//! address.

use std::net::SocketAddr;

use swim_protocol::Instant;

use crate::network::{BroadcastSockets, DiscoveryError};
use crate::seeds::{JoinFailure, KeepRetryingFlag, Seed};

use super::Runner;

impl Runner {
    pub(super) fn add_broadcast_address(
        &mut self,
        seed: &Seed,
        address: SocketAddr,
    ) -> Result<KeepRetryingFlag, JoinFailure> {
        self.shared.local.check_broadcast_allowed(address)?;
        self.close_unused_broadcast_sockets();
        match &self.broadcasts {
            None => self.broadcasts = Some(BroadcastSockets::open(address, &self.channel)?),
            Some(open) if open.address == address => {}
            Some(open) => return Err(DiscoveryError::AlreadyRunning(open.address).into()),
        }
        self.is_discovery_started = true;
        // Discovery offers contain the advertised address, so it must be reachable from the
        // broadcast network.
        self.update_address_for_peer(address, self.node.is_alone());
        self.seeds.add_broadcast(seed, address, self.clock.now())
    }

    pub(super) fn is_broadcast_seed(&self, address: SocketAddr) -> bool {
        self.broadcasts.as_ref().is_some_and(|open| open.address == address)
    }

    pub(super) fn discovery_deadline(&self) -> Option<Instant> {
        self.is_discovery_started.then(|| self.node.poll_discovery_timeout())
    }

    /// Sends the discovery broadcasts that are due, and updates the status of the broadcast seed.
    pub(super) fn drive_discovery(&mut self) {
        let Some(deadline) = self.discovery_deadline() else { return };
        self.close_unused_broadcast_sockets();
        self.update_broadcast_seed_status();
        let now = self.clock.now();
        if deadline > now {
            return;
        }
        // Poll even if the sockets are closed, because polling cancels the join started by the last
        // offer.
        while let Some(len) = self.node.poll_broadcast(now, &mut self.send_buffer) {
            let Some(BroadcastSockets { address, sender, .. }) = &self.broadcasts else { continue };
            let packet = self.send_buffer.get(..len).unwrap_or_default();
            sender.try_send(packet, *address, &self.shared.counters);
        }
    }

    /// Closes the broadcast sockets if the broadcast seed was removed, which happens when its
    /// `join` call is cancelled.
    fn close_unused_broadcast_sockets(&mut self) {
        if !self.seeds.has_broadcast_seed() {
            self.broadcasts = None;
        }
    }

    /// Marks the broadcast seed as joined as soon as any peer is live. This method does not wait
    /// for a join to be accepted, because when two nodes discover each other, only one of them
    /// sends a join request.
    fn update_broadcast_seed_status(&mut self) {
        let Some(BroadcastSockets { address, .. }) = self.broadcasts else { return };
        if !self.is_node_alive()
            || self.reachable_count() <= 1
            || !self.seeds.is_pending_with_address(address)
        {
            return;
        }
        // Skip the first member, which is the local node.
        let peer = self.node.members().skip(1).find(|it| it.status.is_live() && !it.withheld);
        if let Some(peer) = peer {
            self.seeds.handle_join_accepted(address, peer.id);
        }
    }
}
