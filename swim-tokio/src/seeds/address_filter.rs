//! Filters the addresses of a seed down to those that this member can contact, excluding its own.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use crate::lock::NonPoisoningMutex;
use crate::network::{IpAllowList, ReachabilityCache, normalize_address};

use super::{JoinFailure, ResolveError};

/// This member's own addresses and the networks that it may contact.
#[derive(Debug)]
pub(crate) struct SeedAddressFilter {
    pub local_addr: SocketAddr,
    pub advertised: NonPoisoningMutex<SocketAddr>,
    pub allow: IpAllowList,
    pub routes: Arc<ReachabilityCache>,
}

impl SeedAddressFilter {
    /// Returns the addresses in `found` that this member can contact, without duplicates and
    /// without its own addresses.
    pub(crate) fn filter_contactable(
        &self,
        found: Vec<SocketAddr>,
    ) -> Result<Vec<SocketAddr>, JoinFailure> {
        use JoinFailure::{LocalAddress, Unresolved};
        let advertised = |address| self.routes.strip_scope_id(normalize_address(address));
        let mut addresses = found.into_iter().map(advertised).collect();
        let is_real = |it: &SocketAddr| it.port() != 0 && !it.ip().is_unspecified();
        retain_or_fail(&mut addresses, is_real, Unresolved(ResolveError::NoAddress))?;
        retain_or_fail(
            &mut addresses,
            |it| self.can_send_to(*it),
            Unresolved(ResolveError::AddressFamilyMismatch),
        )?;
        retain_or_fail(&mut addresses, |it| !self.matches_local_address(*it), LocalAddress)?;
        retain_or_fail(&mut addresses, |it| self.allow.permits(*it), self.denial())?;
        Ok(addresses.into_iter().collect())
    }

    /// Returns the addresses in `found` that may be other members, but that
    /// [`filter_contactable`](Self::filter_contactable) drops, each with the reason.
    pub(crate) fn find_skipped(&self, found: &[SocketAddr]) -> Vec<(SocketAddr, JoinFailure)> {
        let mut skipped = Vec::new();
        for address in found.iter().copied().map(normalize_address) {
            if !self.can_send_to(address) {
                // `localhost` lists the same host once for each IP version.
                if !address.ip().is_loopback() {
                    let reason = JoinFailure::Unresolved(ResolveError::AddressFamilyMismatch);
                    skipped.push((address, reason));
                }
            } else if !self.allow.permits(address) && !self.is_self(address) {
                skipped.push((address, self.denial()));
            }
        }
        skipped
    }

    /// Checks that the socket can send to a broadcast address and that the allow list permits it.
    pub(crate) fn check_broadcast_allowed(&self, address: SocketAddr) -> Result<(), JoinFailure> {
        if !self.can_send_to(address) {
            return Err(JoinFailure::Unresolved(ResolveError::AddressFamilyMismatch));
        }
        if !self.allow.permits(address) {
            return Err(self.denial());
        }
        Ok(())
    }

    /// Returns the failure for a seed that the allow list rejects.
    fn denial(&self) -> JoinFailure {
        if self.allow.is_socket_default() {
            JoinFailure::PublicAddress
        } else {
            JoinFailure::NotAllowed
        }
    }

    /// Returns `true` if a seed address refers to this member.
    pub(crate) fn is_self(&self, address: SocketAddr) -> bool {
        self.matches_local_address(self.routes.strip_scope_id(normalize_address(address)))
    }

    /// Returns an error if the last packet to each of these addresses could not be sent.
    pub(super) fn error_if_all_sends_failed(
        &self,
        addresses: &[SocketAddr],
    ) -> Option<JoinFailure> {
        let mut error = None;
        for &address in addresses {
            error = Some(self.routes.last_send_error(address)?);
        }
        error.map(|error| match self.local_addr.ip().is_loopback() {
            true => JoinFailure::BoundToLoopback(self.local_addr),
            false => JoinFailure::SendFailed(error),
        })
    }

    /// Returns `true` if the socket supports the IP version of `address`. A socket bound to `[::]`
    /// supports both versions.
    fn can_send_to(&self, address: SocketAddr) -> bool {
        let is_dual_stack = self.local_addr.is_ipv6() && self.local_addr.ip().is_unspecified();
        is_dual_stack || normalize_address(self.local_addr).is_ipv4() == address.is_ipv4()
    }

    fn matches_local_address(&self, address: SocketAddr) -> bool {
        let local = self.routes.strip_scope_id(normalize_address(self.local_addr));
        let is_wildcard_port = local.ip().is_unspecified() && local.port() == address.port();
        address == local
            || address == *self.advertised.lock()
            || (is_wildcard_port && is_local_ip(self.routes.add_scope_id(address)))
    }
}

/// Retains the addresses that satisfy `passes`. Returns `failure` if none are left.
fn retain_or_fail(
    addresses: &mut BTreeSet<SocketAddr>,
    passes: impl Fn(&SocketAddr) -> bool,
    failure: JoinFailure,
) -> Result<(), JoinFailure> {
    addresses.retain(passes);
    if addresses.is_empty() { Err(failure) } else { Ok(()) }
}

/// Returns `true` if this host has the IP address, which is tested by binding a socket to it.
fn is_local_ip(mut address: SocketAddr) -> bool {
    // This address is reserved for documentation. If even it can be bound, the bind test is
    // meaningless.
    const NON_LOCAL_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1));
    address.set_port(0);
    UdpSocket::bind(address).is_ok() && UdpSocket::bind((NON_LOCAL_IP, 0)).is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_supports_its_own_family_and_a_dual_stack_socket_both() {
        let [v4, v6] = ["10.0.0.1:1", "[fd00::1]:1"].map(|text| text.parse().unwrap());
        let local = |bound: &str| {
            let local_addr = bound.parse().unwrap();
            let allow = IpAllowList::default();
            SeedAddressFilter {
                local_addr,
                advertised: NonPoisoningMutex::new(local_addr),
                allow,
                routes: Arc::default(),
            }
        };
        let other_family = Err(JoinFailure::Unresolved(ResolveError::AddressFamilyMismatch));
        assert_eq!(local("0.0.0.0:7").filter_contactable(vec![v6]), other_family);
        assert_eq!(local("[fd00::2]:7").filter_contactable(vec![v4, v6]), Ok(vec![v6]));
        assert_eq!(local("[::]:7").filter_contactable(vec![v4, v6, v4]), Ok(vec![v4, v6]));
    }

    #[test]
    fn a_send_error_is_reported_only_if_it_affects_all_addresses() {
        let [own, one, other] = [1, 2, 3].map(|host| SocketAddr::from(([10, 0, 0, host], 7)));
        let mut local = SeedAddressFilter {
            local_addr: own,
            advertised: NonPoisoningMutex::new(own),
            allow: IpAllowList::default(),
            routes: Arc::default(),
        };
        let error = std::io::ErrorKind::NetworkUnreachable;
        local.routes.record_send_result(one, Err(error));
        assert_eq!(local.error_if_all_sends_failed(&[one, other]), None);
        assert_eq!(local.error_if_all_sends_failed(&[one]), Some(JoinFailure::SendFailed(error)));
        local.local_addr.set_ip(Ipv4Addr::LOCALHOST.into());
        let on_loopback = JoinFailure::BoundToLoopback(local.local_addr);
        assert_eq!(local.error_if_all_sends_failed(&[one]), Some(on_loopback));
    }

    #[test]
    fn a_member_on_the_wildcard_address_treats_every_host_address_as_its_own() {
        let advertised = SocketAddr::from(([10, 0, 0, 1], 7));
        let local_addr = SocketAddr::from(([0, 0, 0, 0], 7));
        let allow = IpAllowList::default();
        let local = SeedAddressFilter {
            local_addr,
            advertised: NonPoisoningMutex::new(advertised),
            allow,
            routes: Arc::default(),
        };
        let [own, neighbor] = [7, 8].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        assert_eq!(local.filter_contactable(vec![own, neighbor]), Ok(vec![neighbor]));
        assert_eq!(local.filter_contactable(vec![own, advertised]), Err(JoinFailure::LocalAddress));
    }
}
