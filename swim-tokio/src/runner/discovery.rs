//! Runs [`Discovery`](swim_protocol::Discovery) while a seed is a broadcast address.

use std::net::SocketAddr;

use swim_protocol::Instant;

use crate::network::{Broadcasts, DiscoveryError};
use crate::seeds::{JoinFailure, Kept, Seed};

use super::Runner;

impl Runner {
    pub(super) fn add_broadcast_seed(
        &mut self,
        seed: &Seed,
        address: SocketAddr,
    ) -> Result<Kept, JoinFailure> {
        self.shared.local.check_broadcast(address)?;
        self.close_unused_broadcasts();
        match &self.broadcasts {
            None => self.broadcasts = Some(Broadcasts::open(address, &self.channel)?),
            Some(open) if open.address == address => {}
            Some(open) => return Err(DiscoveryError::AlreadyRunning(open.address).into()),
        }
        self.is_discovery_started = true;
        // Offers contain the announced address, which must be reachable from that link.
        self.note_peer(address, self.node.is_alone());
        self.seeds.add_broadcast(seed, address, self.clock.now())
    }

    pub(super) fn is_broadcast_seed(&self, address: SocketAddr) -> bool {
        self.broadcasts.as_ref().is_some_and(|open| open.address == address)
    }

    pub(super) fn discovery_deadline(&self) -> Option<Instant> {
        self.is_discovery_started.then(|| self.node.poll_broadcast_timeout())
    }

    /// Sends the broadcasts that are due, and updates the status of the seed.
    pub(super) fn discover(&mut self) {
        let Some(deadline) = self.discovery_deadline() else { return };
        self.close_unused_broadcasts();
        self.note_discovered();
        let now = self.clock.now();
        if deadline > now {
            return;
        }
        // Also without sockets, because this cancels the join that the last offer has started.
        while let Some(len) = self.node.poll_broadcast(now, &mut self.packet) {
            let Some(Broadcasts { address, sender, .. }) = &self.broadcasts else { continue };
            let packet = self.packet.get(..len).unwrap_or_default();
            sender.try_send(packet, *address, &self.shared.counters);
        }
    }

    /// The seed is forgotten when the call that waits for it is dropped.
    fn close_unused_broadcasts(&mut self) {
        if !self.seeds.has_broadcast() {
            self.broadcasts = None;
        }
    }

    /// Any other member settles the seed: of two nodes that find each other, only one sends a join.
    fn note_discovered(&mut self) {
        let Some(Broadcasts { address, .. }) = self.broadcasts else { return };
        if !self.is_alive() || self.reachable_count() <= 1 || !self.seeds.is_open_at(address) {
            return;
        }
        // The first member is this one.
        let peer = self.node.members().skip(1).find(|it| it.status.is_live() && !it.withheld);
        if let Some(peer) = peer {
            self.seeds.admitted(address, peer.id);
        }
    }
}
