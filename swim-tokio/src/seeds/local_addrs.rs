//! Selects the addresses of a seed that this member can contact, which excludes its own.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use crate::lock::Lock;
use crate::network::{AllowList, Link, normalized};

use super::{JoinFailure, ResolveError};

/// The addresses of this member and its allowed networks.
#[derive(Debug)]
pub(crate) struct LocalAddrs {
    pub local_addr: SocketAddr,
    pub advertised: Lock<SocketAddr>,
    pub allow: AllowList,
    pub link: Arc<Link>,
}

impl LocalAddrs {
    /// The addresses in `found` that this member can contact, without duplicates and its own.
    pub(crate) fn others(&self, found: Vec<SocketAddr>) -> Result<Vec<SocketAddr>, JoinFailure> {
        use JoinFailure::{NotAllowed, OwnAddress, Unresolved};
        let announced = |address| self.link.announced(normalized(address));
        let mut addresses = found.into_iter().map(announced).collect();
        let is_real = |it: &SocketAddr| it.port() != 0 && !it.ip().is_unspecified();
        keep(&mut addresses, is_real, Unresolved(ResolveError::NoAddress))?;
        keep(&mut addresses, |it| self.can_send_to(*it), Unresolved(ResolveError::OtherFamily))?;
        keep(&mut addresses, |it| !self.is_at(*it), OwnAddress)?;
        keep(&mut addresses, |it| self.allow.permits(*it), NotAllowed)?;
        Ok(addresses.into_iter().collect())
    }

    /// Whether this member can and may send to a broadcast address.
    pub(crate) fn check_broadcast(&self, address: SocketAddr) -> Result<(), JoinFailure> {
        if !self.can_send_to(address) {
            return Err(JoinFailure::Unresolved(ResolveError::OtherFamily));
        }
        if !self.allow.permits(address) {
            return Err(JoinFailure::NotAllowed);
        }
        Ok(())
    }

    /// Whether the address of a seed is that of this member.
    pub(crate) fn is_own(&self, address: SocketAddr) -> bool {
        self.is_at(self.link.announced(normalized(address)))
    }

    /// Whether the socket can send there. `[::]` can send to both IP versions.
    fn can_send_to(&self, address: SocketAddr) -> bool {
        let takes_both = self.local_addr.is_ipv6() && self.local_addr.ip().is_unspecified();
        takes_both || normalized(self.local_addr).is_ipv4() == address.is_ipv4()
    }

    fn is_at(&self, address: SocketAddr) -> bool {
        let local = self.link.announced(normalized(self.local_addr));
        let is_everywhere = local.ip().is_unspecified() && local.port() == address.port();
        address == local
            || address == *self.advertised.lock()
            || (is_everywhere && is_of_this_machine(self.link.scoped(address)))
    }
}

/// Keeps the addresses that pass. Fails if none does.
fn keep(
    addresses: &mut BTreeSet<SocketAddr>,
    passes: impl Fn(&SocketAddr) -> bool,
    failure: JoinFailure,
) -> Result<(), JoinFailure> {
    addresses.retain(passes);
    if addresses.is_empty() { Err(failure) } else { Ok(()) }
}

/// Whether this machine has the address: only then it can be bound.
fn is_of_this_machine(mut address: SocketAddr) -> bool {
    // Reserved for documentation. If the system can bind even this, the test says nothing.
    const FOREIGN: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1));
    address.set_port(0);
    UdpSocket::bind(address).is_ok() && UdpSocket::bind((FOREIGN, 0)).is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_speaks_its_own_family_and_the_unspecified_one_both() {
        let [v4, v6] = ["10.0.0.1:1", "[fd00::1]:1"].map(|text| text.parse().unwrap());
        let local = |bound: &str| {
            let local_addr = bound.parse().unwrap();
            let allow = AllowList::default();
            LocalAddrs {
                local_addr,
                advertised: Lock::new(local_addr),
                allow,
                link: Arc::default(),
            }
        };
        let other_family = Err(JoinFailure::Unresolved(ResolveError::OtherFamily));
        assert_eq!(local("0.0.0.0:7").others(vec![v6]), other_family);
        assert_eq!(local("[fd00::2]:7").others(vec![v4, v6]), Ok(vec![v6]));
        assert_eq!(local("[::]:7").others(vec![v4, v6, v4]), Ok(vec![v4, v6]));
    }

    #[test]
    fn every_address_of_this_machine_is_its_own_to_a_member_that_listens_on_all() {
        let advertised = SocketAddr::from(([10, 0, 0, 1], 7));
        let local_addr = SocketAddr::from(([0, 0, 0, 0], 7));
        let allow = AllowList::default();
        let local = LocalAddrs {
            local_addr,
            advertised: Lock::new(advertised),
            allow,
            link: Arc::default(),
        };
        let [own, neighbour] = [7, 8].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        assert_eq!(local.others(vec![own, neighbour]), Ok(vec![neighbour]));
        assert_eq!(local.others(vec![own, advertised]), Err(JoinFailure::OwnAddress));
    }
}
