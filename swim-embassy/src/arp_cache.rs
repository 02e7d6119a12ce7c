//! The node's private ARP cache.

use core::net::Ipv4Addr;

use heapless::VecView;
use swim_protocol::Instant;
use swim_protocol::micros::Duration;

use crate::ethernet_frames::Mac;

/// The minimum time between two ARP requests for the same IP address (RFC 1122, 2.3.2.1).
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// How long a MAC address is used before another ARP request is sent to confirm it.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// A cache of the MAC addresses of the neighbors that the node has recently sent to.
///
/// Entries never expire. A stale MAC address stays in use while it is being refreshed, so neither a
/// lost ARP reply nor a dead neighbor delays a datagram.
pub(crate) struct ArpCache<'a>(pub &'a mut VecView<ArpEntry>);

pub(crate) struct ArpEntry {
    ip: Ipv4Addr,
    mac: Option<Mac>,
    /// The time after which the next datagram to this neighbor triggers an ARP request.
    next_request_at: Instant,
}

impl ArpCache<'_> {
    pub(crate) fn lookup_mac(&mut self, ip: Ipv4Addr) -> Option<Mac> {
        self.get(ip)?.mac
    }

    pub(crate) fn is_arp_request_due(&mut self, ip: Ipv4Addr, now: Instant) -> bool {
        self.get(ip).is_none_or(|neighbor| neighbor.next_request_at <= now)
    }

    /// Records that an ARP request for `ip` was sent.
    pub(crate) fn record_request(&mut self, ip: Ipv4Addr, now: Instant) {
        let mac = self.lookup_mac(ip);
        self.insert(ArpEntry { ip, mac, next_request_at: now.saturating_add(REQUEST_INTERVAL) });
    }

    /// Records the sender of an ARP packet. As in RFC 826, any packet updates an existing entry,
    /// but only a packet addressed to this host creates a new one.
    pub(crate) fn record_arp_sender(
        &mut self,
        ip: Ipv4Addr,
        mac: Mac,
        is_for_us: bool,
        now: Instant,
    ) {
        if is_for_us || self.get(ip).is_some() {
            self.insert(ArpEntry {
                ip,
                mac: Some(mac),
                next_request_at: now.saturating_add(REFRESH_INTERVAL),
            });
        }
    }

    /// Records that a datagram with source `ip` arrived from `mac`. A datagram never changes a
    /// cached MAC address. A sender on another network can spoof `ip`, and `mac` would then be the
    /// gateway's address.
    pub(crate) fn record_datagram_sender(&mut self, ip: Ipv4Addr, mac: Mac, now: Instant) {
        let Some(neighbor) = self.get(ip) else { return };
        neighbor.next_request_at = if neighbor.mac == Some(mac) {
            now.saturating_add(REFRESH_INTERVAL)
        } else {
            // The host may have been replaced, so refresh the entry soon.
            neighbor.next_request_at.min(now.saturating_add(REQUEST_INTERVAL))
        };
    }

    fn get(&mut self, ip: Ipv4Addr) -> Option<&mut ArpEntry> {
        self.0.iter_mut().find(|neighbor| neighbor.ip == ip)
    }

    /// Adds or replaces an entry. If the cache is full, evicts the entry whose next ARP request is
    /// due first. Unresponsive hosts are due soonest, so they are evicted before confirmed
    /// neighbors.
    fn insert(&mut self, new: ArpEntry) {
        // `reduce` compiles to less code than `min_by_key`.
        if let Some(neighbor) = self.get(new.ip) {
            *neighbor = new;
        } else if let Err(new) = self.0.push(new)
            && let Some(stalest) = self
                .0
                .iter_mut()
                .reduce(|a, b| if b.next_request_at < a.next_request_at { b } else { a })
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
        let mut neighbors = ArpCache(&mut entries);
        neighbors.record_arp_sender(ip(1), [2; 6], true, at(0));
        neighbors.record_datagram_sender(ip(1), [2; 6], at(30));
        assert!(!neighbors.is_arp_request_due(ip(1), at(89)));
        assert!(neighbors.is_arp_request_due(ip(1), at(90)));
        neighbors.record_request(ip(1), at(90));
        assert_eq!(neighbors.lookup_mac(ip(1)), Some([2; 6]));
        assert!(!neighbors.is_arp_request_due(ip(1), at(90)));
        assert!(neighbors.is_arp_request_due(ip(1), at(91)));
    }

    #[test]
    fn only_arp_changes_an_address() {
        let mut entries = Vec::<_, 4>::new();
        let mut neighbors = ArpCache(&mut entries);
        neighbors.record_arp_sender(ip(1), [2; 6], false, at(0));
        assert_eq!(neighbors.lookup_mac(ip(1)), None, "the request was for another host");
        neighbors.record_arp_sender(ip(1), [2; 6], true, at(0));
        neighbors.record_datagram_sender(ip(1), [4; 6], at(1));
        assert_eq!(neighbors.lookup_mac(ip(1)), Some([2; 6]));
        assert!(neighbors.is_arp_request_due(ip(1), at(2)));
        neighbors.record_arp_sender(ip(1), [4; 6], false, at(2));
        assert_eq!(neighbors.lookup_mac(ip(1)), Some([4; 6]));
    }

    #[test]
    fn hosts_that_never_reply_displace_at_most_one_neighbor() {
        let mut entries = Vec::<_, 4>::new();
        let mut neighbors = ArpCache(&mut entries);
        (1..=4).for_each(|number| neighbors.record_arp_sender(ip(number), [2; 6], true, at(0)));
        (100..200).for_each(|number| neighbors.record_request(ip(number), at(10)));
        assert_eq!((1..=4).filter_map(|number| neighbors.lookup_mac(ip(number))).count(), 3);
    }
}
