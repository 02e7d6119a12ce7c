//! Keeps the advertised address up to date when the host's addresses or routes change.

use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::Instant;

use super::Runner;
use crate::network::source_ip_for;
use crate::seeds::JoinFailure;

/// How often to check whether the addresses of this host have changed.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Runner {
    /// Updates the advertised address from the route to `peer`. Call this before sending a packet
    /// to `peer`. `was_alone` says whether this member had no peers until now.
    pub(super) fn update_address_for_peer(&mut self, peer: SocketAddr, was_alone: bool) {
        let peer = self.shared.local.routes.add_scope_id(peer);
        if let Some(address) = self.advertised.update_for_peer(peer, was_alone) {
            self.set_advertised_address(address);
        }
    }

    /// Updates the address that join requests advertise.
    pub(super) fn update_address_for_seeds(&mut self) {
        let seeds: Vec<_> = self.seeds.iter().flat_map(|seed| &seed.addresses).copied().collect();
        self.update_address_for_first_route(seeds);
    }

    /// Updates the advertised address from the route to one of `peers`. Only the first one with a
    /// route counts, or peers on different subnets would change the address with every call.
    pub(super) fn update_address_for_first_route(
        &mut self,
        peers: impl IntoIterator<Item = SocketAddr>,
    ) {
        if self.advertised.source.is_none() {
            return;
        }
        let routes = &self.shared.local.routes;
        let mut remote = peers.into_iter().filter(|it| !it.ip().is_loopback());
        if let Some(peer) = remote.find(|it| source_ip_for(routes.add_scope_id(*it)).is_some()) {
            self.update_address_for_peer(peer, self.node.is_alone());
        }
    }

    /// Returns when the next check of this host's addresses is due. Returns `None` if the address
    /// is fixed, or if this member has no peers, in which case the route to the next peer
    /// determines the address.
    pub(super) fn next_address_check(&self) -> Option<Instant> {
        let tracks_routes = self.advertised.source.is_some() && !self.node.is_alone();
        tracks_routes.then_some(self.address_check_at)
    }

    pub(super) fn refresh_advertised_address(&mut self) {
        let now = self.clock.now();
        if self.next_address_check().is_none_or(|due| due > now) {
            return;
        }
        self.address_check_at = now.saturating_add(ADDRESS_CHECK_INTERVAL);
        let routes = &self.shared.local.routes;
        // Skip the first member, which is the local node.
        let others = self.node.members().skip(1).filter(|member| member.status.is_live());
        let addresses = others.filter_map(|member| member.address);
        if let Some(address) =
            self.advertised.update_from_routes(addresses.map(|it| routes.add_scope_id(it)))
        {
            self.set_advertised_address(address);
            self.flush_node_output();
        }
    }

    /// Handles a report that peers cannot reach the advertised address and see this member's
    /// packets coming from `observed`. Switches to `observed`, unless the operator configured the
    /// address, in which case the problem is reported in the seed status.
    pub(super) fn handle_observed_address(&mut self, advertised: SocketAddr, observed: SocketAddr) {
        if self.join_socket.is_reading {
            // The observed port belongs to the secondary join socket, so it must not be advertised.
            return;
        }
        if self.advertised.should_adopt_observed(observed) {
            return self.set_advertised_address(observed);
        }
        self.seeds.local_error = Some(JoinFailure::AddressUnreachable { advertised, observed });
    }

    pub(super) fn set_advertised_address(&mut self, address: SocketAddr) {
        // This fails only if the metadata fills the datagram, and the new address is longer.
        if let Err(_error) = self.node.set_address(address, self.clock.now()) {
            #[cfg(feature = "tracing")]
            tracing::warn!("cannot advertise {address}: {_error}");
            return;
        }
        *self.shared.local.advertised.lock() = address;
        self.seeds.local_error = None;
    }
}
