//! Follows changes of the announced address.

use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::Instant;

use super::Runner;
use crate::seeds::JoinFailure;

/// How often the addresses of this machine are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Runner {
    /// Call this before a packet is sent to `peer`. `was_alone`: this member knew no other before.
    pub(super) fn note_peer(&mut self, peer: SocketAddr, was_alone: bool) {
        let peer = self.shared.local.link.scoped(peer);
        if let Some(address) = self.advertised.note_peer(peer, was_alone) {
            self.announce(address);
        }
    }

    /// When to check the addresses of this machine. `None` for a member that is alone: the next
    /// peer decides.
    pub(super) fn next_address_check(&self) -> Option<Instant> {
        let follows = self.advertised.source.is_some() && !self.node.is_alone();
        follows.then_some(self.address_check_at)
    }

    pub(super) fn check_addresses(&mut self) {
        let now = self.clock.now();
        if self.next_address_check().is_none_or(|due| due > now) {
            return;
        }
        self.address_check_at = now.after(CHECK_INTERVAL);
        let link = &self.shared.local.link;
        // The first member is this one.
        let others = self.node.members().skip(1).filter(|member| member.status.is_live());
        let addresses = others.filter_map(|member| member.address);
        if let Some(address) = self.advertised.check(addresses.map(|it| link.scoped(it))) {
            self.announce(address);
            self.flush();
        }
    }

    /// The other members cannot reach the announced address, and see packets from `observed`. An
    /// address set by the operator stays, and is reported as an error of the seeds.
    pub(super) fn take_observed(&mut self, announced: SocketAddr, observed: SocketAddr) {
        if self.join_socket.is_read {
            // The port is not the one of this member.
            return;
        }
        if self.advertised.observe(observed) {
            return self.announce(observed);
        }
        self.seeds.note_own_error(JoinFailure::AddressUnreachable { announced, observed });
    }

    pub(super) fn announce(&mut self, address: SocketAddr) {
        // No error: every socket address can be encoded.
        let _ = self.node.set_address(address, self.clock.now());
        *self.shared.local.advertised.lock() = address;
        self.seeds.own_error = None;
    }
}
