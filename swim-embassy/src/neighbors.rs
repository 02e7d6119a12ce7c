//! The ARP cache of a member.

use core::net::Ipv4Addr;

use heapless::VecView;
use swim_protocol::Instant;
use swim_protocol::micros::Duration;

use crate::frame::Mac;

/// The minimum time between two requests for one address (RFC 1122, 2.3.2.1).
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// How long a hardware address is used without a request to confirm it.
const CONFIRMED_TIME: Duration = Duration::from_secs(60);

/// The hardware addresses of the neighbors that the member has recently sent to.
///
/// An address does not expire. A stale one is used while it is requested again, so neither a lost
/// reply nor a neighbor that has died delays a datagram.
pub(crate) struct Neighbors<'a>(pub &'a mut VecView<Neighbor>);

pub(crate) struct Neighbor {
    ip: Ipv4Addr,
    mac: Option<Mac>,
    /// From this time on, a datagram to this neighbor causes a request.
    request_at: Instant,
}

impl Neighbors<'_> {
    pub(crate) fn mac(&mut self, ip: Ipv4Addr) -> Option<Mac> {
        self.get(ip)?.mac
    }

    pub(crate) fn needs_request(&mut self, ip: Ipv4Addr, now: Instant) -> bool {
        self.get(ip).is_none_or(|neighbor| neighbor.request_at <= now)
    }

    /// Records that a request for `ip` was sent.
    pub(crate) fn requested(&mut self, ip: Ipv4Addr, now: Instant) {
        let mac = self.mac(ip);
        self.insert(Neighbor { ip, mac, request_at: now.after(REQUEST_INTERVAL) });
    }

    /// Records the sender of an ARP packet. As in RFC 826, any packet updates an entry, but only
    /// one for this host adds one.
    pub(crate) fn handle_arp(&mut self, ip: Ipv4Addr, mac: Mac, is_for_us: bool, now: Instant) {
        if is_for_us || self.get(ip).is_some() {
            self.insert(Neighbor { ip, mac: Some(mac), request_at: now.after(CONFIRMED_TIME) });
        }
    }

    /// Records that a datagram of `ip` has arrived from `mac`. That never changes an address,
    /// because a remote sender can forge `ip`, and `mac` is then that of the gateway.
    pub(crate) fn handle_datagram(&mut self, ip: Ipv4Addr, mac: Mac, now: Instant) {
        let Some(neighbor) = self.get(ip) else { return };
        neighbor.request_at = if neighbor.mac == Some(mac) {
            now.after(CONFIRMED_TIME)
        } else {
            // Perhaps the host was replaced.
            neighbor.request_at.min(now.after(REQUEST_INTERVAL))
        };
    }

    fn get(&mut self, ip: Ipv4Addr) -> Option<&mut Neighbor> {
        self.0.iter_mut().find(|neighbor| neighbor.ip == ip)
    }

    /// A full cache replaces the entry that needs a request soonest. So hosts that never reply
    /// displace each other, not the confirmed neighbors.
    fn insert(&mut self, new: Neighbor) {
        // `reduce` takes less flash than `min_by_key`.
        if let Some(neighbor) = self.get(new.ip) {
            *neighbor = new;
        } else if let Err(new) = self.0.push(new)
            && let Some(stalest) =
                self.0.iter_mut().reduce(|a, b| if b.request_at < a.request_at { b } else { a })
        {
            *stalest = new;
        }
    }
}

#[cfg(test)]
mod tests {
    use heapless::Vec;

    use super::*;

    fn ip(number: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, number)
    }

    fn at(secs: u64) -> Instant {
        Instant::from_millis(secs * 1_000)
    }

    #[test]
    fn a_stale_address_is_used_while_it_is_requested_once_a_second() {
        let mut entries = Vec::<_, 4>::new();
        let mut neighbors = Neighbors(&mut entries);
        neighbors.handle_arp(ip(1), [2; 6], true, at(0));
        neighbors.handle_datagram(ip(1), [2; 6], at(30));
        assert!(!neighbors.needs_request(ip(1), at(89)));
        assert!(neighbors.needs_request(ip(1), at(90)));
        neighbors.requested(ip(1), at(90));
        assert_eq!(neighbors.mac(ip(1)), Some([2; 6]));
        assert!(!neighbors.needs_request(ip(1), at(90)));
        assert!(neighbors.needs_request(ip(1), at(91)));
    }

    #[test]
    fn only_arp_changes_an_address() {
        let mut entries = Vec::<_, 4>::new();
        let mut neighbors = Neighbors(&mut entries);
        neighbors.handle_arp(ip(1), [2; 6], false, at(0));
        assert_eq!(neighbors.mac(ip(1)), None, "the request was for another host");
        neighbors.handle_arp(ip(1), [2; 6], true, at(0));
        neighbors.handle_datagram(ip(1), [4; 6], at(1));
        assert_eq!(neighbors.mac(ip(1)), Some([2; 6]));
        assert!(neighbors.needs_request(ip(1), at(2)));
        neighbors.handle_arp(ip(1), [4; 6], false, at(2));
        assert_eq!(neighbors.mac(ip(1)), Some([4; 6]));
    }

    #[test]
    fn hosts_that_never_reply_displace_at_most_one_neighbor() {
        let mut entries = Vec::<_, 4>::new();
        let mut neighbors = Neighbors(&mut entries);
        (1..=4).for_each(|number| neighbors.handle_arp(ip(number), [2; 6], true, at(0)));
        (100..200).for_each(|number| neighbors.requested(ip(number), at(10)));
        assert_eq!((1..=4).filter_map(|number| neighbors.mac(ip(number))).count(), 3);
    }
}
