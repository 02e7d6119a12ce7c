//! Discovery: nodes without seeds find each other by broadcast.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use proptest::prelude::*;
use swim_protocol::driver::Discovery;
use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyRing, NonceParams};
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, Label, Node};
use swim_test_support::random_cases;

use crate::harness::{TestNode, id};

const FAILURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../proptest-regressions/node.txt");

const REQUEST: u8 = 0xd1;
const OFFER: u8 = 0xd2;
/// An address at which no node listens.
const VICTIM: u16 = 999;
/// A high latency for a wired link. Offers sent within this time do not suppress each other.
const LATENCY: Duration = Duration::from_millis(2);

struct Host {
    node: TestNode,
    discovery: Discovery<u16>,
    /// The earlier of the node's and the discovery's next timeouts.
    due: Instant,
}

#[derive(Clone, Debug)]
struct Datagram {
    sent_at: Instant,
    from: u16,
    /// The destination, or `None` for a broadcast, which also reaches its sender.
    to: Option<u16>,
    bytes: Vec<u8>,
}

/// Nodes on one link in virtual time, all running discovery.
#[derive(Default)]
struct Link {
    now: Instant,
    hosts: BTreeMap<u16, Host>,
    in_flight: VecDeque<Datagram>,
    sent: Vec<Datagram>,
    loses_broadcasts: bool,
    starts: u64,
}

impl Link {
    fn start(&mut self, addresses: RangeInclusive<u16>) {
        for address in addresses {
            self.start_as(Identity::new(id(address), address), Config::lan());
        }
    }

    fn start_as(&mut self, identity: Identity<'_, u16>, config: Config) {
        self.starts += 1;
        let storage = Growable::new(128, 0);
        let mut node = Node::new(identity, config, storage, self.starts.into(), self.now).unwrap();
        let discovery = Discovery::new(&mut node, self.now);
        let host = Host { node, discovery, due: self.now };
        self.hosts.insert(identity.address, host);
    }

    /// Starts nodes that join through the first one as their seed.
    fn start_cluster(&mut self, addresses: RangeInclusive<u16>) {
        self.start(addresses.clone());
        let now = self.now;
        for address in addresses.clone().skip(1) {
            self.node(address).add_seed(*addresses.start(), now).unwrap();
        }
    }

    fn set_key(&mut self, addresses: RangeInclusive<u16>, key: u8) {
        let now = self.now;
        for address in addresses {
            let keys = KeyRing::new(Key::new([key; KEY_LEN]));
            let nonces = NonceParams { salt: address.into(), seconds: 1_000_000 };
            self.node(address).set_keys(keys, EncryptionMode::Require, nonces, now).unwrap();
        }
    }

    /// Returns the node at `address`, and schedules it to be polled in the next step.
    fn node(&mut self, address: u16) -> &mut TestNode {
        let host = self.hosts.get_mut(&address).unwrap();
        host.due = self.now;
        &mut host.node
    }

    fn forge(&mut self, kind: u8, number: u32, sender: u16, address: u16) {
        let bytes = broadcast(kind, number, sender, address);
        self.in_flight.push_back(Datagram { sent_at: self.now, from: VICTIM, to: None, bytes });
    }

    /// Responds to the first request on the link with a forged offer of `address`.
    fn forge_offer(&mut self, address: u16) {
        self.run_for(LATENCY);
        let request = self.sent.iter().find(|it| it.to.is_none()).unwrap();
        let number = u32::from_le_bytes(request.bytes[5..9].try_into().unwrap());
        self.forge(OFFER, number, address, address);
    }

    fn run(&mut self, seconds: u64) {
        self.run_for(Duration::from_secs(seconds));
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now.saturating_add(time);
        loop {
            let (due, address) = self.hosts.iter().map(|(at, host)| (host.due, *at)).min().unwrap();
            let arrival = self
                .in_flight
                .front()
                .map_or(Instant::MAX, |it| it.sent_at.saturating_add(LATENCY));
            if due.min(arrival) > end {
                self.now = end;
                return;
            }
            self.now = self.now.max(due.min(arrival));
            if arrival <= due {
                let datagram = self.in_flight.pop_front().unwrap();
                self.deliver(datagram);
            } else {
                self.poll(address);
            }
        }
    }

    fn deliver(&mut self, mut datagram: Datagram) {
        if let Some(to) = datagram.to {
            let Some(host) = self.hosts.get_mut(&to) else { return };
            let _ = host.node.handle_datagram(datagram.from, &mut datagram.bytes, self.now);
            self.poll(to);
        } else if !self.loses_broadcasts {
            for host in self.hosts.values_mut() {
                host.discovery.handle_datagram(&mut host.node, &datagram.bytes, self.now);
                host.due = self.now;
            }
        }
    }

    fn poll(&mut self, from: u16) {
        let Host { node, discovery, due } = self.hosts.get_mut(&from).unwrap();
        let sent_at = self.now;
        let first = self.sent.len();
        let mut buffer = [0; 1_400];
        node.handle_timeout(sent_at);
        while let Some(len) = discovery.poll_transmit(node, sent_at, &mut buffer) {
            self.sent.push(Datagram { sent_at, from, to: None, bytes: buffer[..len].to_vec() });
        }
        while let Some(transmit) = node.poll_transmit(sent_at, &mut buffer) {
            let bytes = buffer[..transmit.len].to_vec();
            self.sent.push(Datagram { sent_at, from, to: Some(transmit.to), bytes });
        }
        while node.poll_event().is_some() {}
        assert!(discovery.poll_timeout(node) > sent_at, "the driver would spin");
        *due = node.poll_timeout().unwrap_or(Instant::MAX).min(discovery.poll_timeout(node));
        self.in_flight.extend(self.sent[first..].iter().cloned());
    }

    fn broadcasts(&self, kind: u8) -> usize {
        self.sent.iter().filter(|it| it.to.is_none() && it.bytes[0] == kind).count()
    }

    fn unicasts_to(&self, address: u16) -> usize {
        self.sent.iter().filter(|it| it.to == Some(address)).count()
    }

    fn live_counts(&self) -> Vec<usize> {
        self.hosts.values().map(|host| host.node.live_count()).collect()
    }
}

/// Encodes a request or an offer without a label.
fn broadcast(kind: u8, number: u32, sender: u16, address: u16) -> Vec<u8> {
    let mut bytes = vec![kind, 0, 0, 0, 0];
    bytes.extend(number.to_le_bytes());
    bytes.extend(id(sender).number().to_le_bytes());
    // The address as a two-byte varint.
    bytes.extend([address as u8 | 0x80, (address >> 7) as u8]);
    bytes
}

#[test]
#[ignore = "slow"]
fn fifty_nodes_that_start_at_once_become_one_cluster() {
    let mut link = Link::default();
    link.start(1..=50);
    link.run(30);
    assert_eq!(link.live_counts(), [50; 50]);
    assert!(link.broadcasts(OFFER) < 150, "{} offers", link.broadcasts(OFFER));
}

#[test]
#[ignore = "slow"]
fn a_new_node_among_a_hundred_members_causes_few_offers() {
    let mut link = Link { loses_broadcasts: true, ..Link::default() };
    link.start_cluster(1..=100);
    link.run(10);
    assert_eq!(link.live_counts(), [100; 100]);
    link.loses_broadcasts = false;
    for joiner in 101..=105 {
        link.sent.clear();
        link.start(joiner..=joiner);
        link.run(2);
        assert_eq!(link.node(joiner).live_count(), usize::from(joiner));
        assert!((1..=4).contains(&link.broadcasts(OFFER)), "{} offers", link.broadcasts(OFFER));
    }
}

#[test]
fn forged_broadcasts_make_lone_nodes_send_no_unicast() {
    for (kind, sender, address) in [
        (REQUEST, VICTIM, VICTIM),
        (REQUEST, VICTIM, 1),
        (REQUEST, 1, VICTIM),
        (OFFER, VICTIM, VICTIM),
        (OFFER, VICTIM, 1),
        (OFFER, 1, VICTIM),
    ] {
        // Each node is waiting for an offer, and sends no further request for two seconds.
        let mut link = Link { loses_broadcasts: true, ..Link::default() };
        link.start(1..=50);
        link.run_for(2 * LATENCY);
        link.loses_broadcasts = false;
        link.sent.clear();
        link.forge(kind, 0, sender, address);
        link.run(1);
        assert!(link.sent.iter().all(|it| it.to.is_none()), "{:?}", link.sent);
        let offers = if kind == REQUEST { 1..=3 } else { 0..=0 };
        assert!(offers.contains(&link.sent.len()), "{:?}", link.sent);
    }
}

#[test]
fn forged_broadcasts_make_a_cluster_send_nothing_to_the_victim() {
    let mut link = Link::default();
    link.start_cluster(1..=10);
    link.run(10);
    link.sent.clear();
    for number in 0..10 {
        link.forge(REQUEST, number, VICTIM, VICTIM);
        link.run(1);
        link.forge(OFFER, number, VICTIM, VICTIM);
    }
    link.run(10);
    assert_eq!(link.unicasts_to(VICTIM), 0);
    assert!((10..20).contains(&link.broadcasts(OFFER)), "{} offers", link.broadcasts(OFFER));
}

#[test]
fn an_offer_of_a_silent_address_causes_few_joins_and_discovery_continues() {
    let mut link = Link::default();
    link.start(1..=1);
    link.forge_offer(VICTIM);
    // Only the first offer counts.
    link.forge_offer(VICTIM - 1);
    link.run(7);
    assert!((1..=12).contains(&link.unicasts_to(VICTIM)), "{} joins", link.unicasts_to(VICTIM));
    assert_eq!(link.unicasts_to(VICTIM - 1), 0);

    link.sent.clear();
    link.run(60);
    assert!(link.broadcasts(REQUEST) >= 10);
    link.start(2..=2);
    link.run(2);
    assert_eq!(link.live_counts(), [2, 2]);
    assert_eq!(link.unicasts_to(VICTIM), 0);
}

#[test]
fn a_seed_of_the_application_is_not_cancelled() {
    let mut link = Link::default();
    link.start(1..=1);
    link.node(1).add_seed(VICTIM, Instant::ZERO).unwrap();
    link.forge_offer(VICTIM);
    link.run(30);
    assert!(link.node(1).remove_seed(VICTIM).is_ok(), "it is still a seed");
}

#[test]
fn nodes_with_other_labels_never_contact_each_other() {
    let mut link = Link::default();
    for address in 1..=7 {
        let label = Label::new(if address <= 3 { "a" } else { "b" });
        link.start_as(Identity::new(id(address), address), Config::lan().with_label(label));
    }
    link.run(120);
    assert_eq!(link.live_counts(), [3, 3, 3, 4, 4, 4, 4]);
    assert!(link.sent.iter().all(|it| it.to.is_none_or(|to| (to <= 3) == (it.from <= 3))));
}

#[test]
#[ignore = "slow"]
fn nodes_find_the_cluster_with_their_key_beside_one_with_another_key() {
    let mut link = Link::default();
    link.start(1..=9);
    link.set_key(1..=3, 1);
    link.set_key(4..=9, 2);
    link.run(120);
    assert_eq!(link.live_counts(), [3, 3, 3, 6, 6, 6, 6, 6, 6]);
}

#[test]
fn two_clusters_merge() {
    let mut link = Link { loses_broadcasts: true, ..Link::default() };
    link.start_cluster(1..=10);
    link.start_cluster(11..=20);
    link.run(20);
    assert_eq!(link.live_counts(), [10; 20]);
    link.loses_broadcasts = false;
    link.run(20);
    assert_eq!(link.live_counts(), [20; 20]);
}

#[test]
#[ignore = "slow"]
fn a_quiet_cluster_sends_one_request_in_four_probe_intervals_and_no_offer() {
    let mut link = Link::default();
    link.start_cluster(1..=10);
    link.run(20);
    link.sent.clear();
    link.run_for(400 * Config::lan().probe_interval);
    assert!((75..=125).contains(&link.broadcasts(REQUEST)), "{}", link.broadcasts(REQUEST));
    assert_eq!(link.broadcasts(OFFER), 0);
}

#[test]
fn a_member_that_restarts_at_another_address_gets_an_offer_at_once() {
    let mut link = Link::default();
    link.start_cluster(1..=5);
    link.run(20);
    link.sent.clear();
    link.hosts.remove(&5);
    link.start_as(Identity::new(id(5), 6), Config::lan());
    link.run(1);
    assert!(link.broadcasts(OFFER) > 0);
    link.run(20);
    assert_eq!(link.live_counts(), [5; 5]);
    assert_eq!(link.node(1).member(id(5)).unwrap().address, Some(6));
}

#[test]
fn a_member_that_restarts_at_its_address_returns() {
    let mut link = Link::default();
    link.start_cluster(1..=5);
    link.run(20);
    link.start(5..=5);
    link.run(10);
    assert_eq!(link.live_counts(), [5; 5]);
}

#[test]
fn a_node_that_has_left_or_is_asleep_broadcasts_nothing() {
    for leaves in [true, false] {
        let mut link = Link::default();
        link.start(1..=1);
        // A node that has just started would keep joining for a while.
        link.run(6);
        // An offer is pending when the node stops.
        link.forge(REQUEST, 1, VICTIM, VICTIM);
        link.run_for(LATENCY);
        link.sent.clear();
        let now = link.now;
        if leaves {
            link.node(1).leave(now);
        } else {
            link.node(1).sleep(Duration::from_secs(60), now).unwrap();
        }
        link.run(20);
        link.forge(REQUEST, 2, VICTIM, VICTIM);
        link.run(20);
        assert!(link.sent.is_empty(), "leaves: {leaves}, {:?}", link.sent);

        let now = link.now;
        link.node(1).rejoin(now);
        link.node(1).wake(now);
        link.run(6);
        assert!(link.broadcasts(REQUEST) > 0, "leaves: {leaves}");
    }
}

proptest! {
    #![proptest_config(random_cases(1_000, FAILURES))]

    /// Most cases start with a valid kind and label. At worst they form a valid request, which gets
    /// an offer.
    #[test]
    fn random_broadcasts_change_no_node(
        kind in prop_oneof![Just(REQUEST), Just(OFFER), any::<u8>()],
        label in prop_oneof![3 => Just([0; 4]), 1 => any::<[u8; 4]>()],
        rest in prop::collection::vec(any::<u8>(), 0..24),
        cut in 0..60_usize,
    ) {
        let mut bytes = [&[kind][..], &label, &rest].concat();
        bytes.truncate(cut);
        let mut link = Link::default();
        link.start(1..=1);
        link.run_for(LATENCY);
        link.sent.clear();
        let stats = *link.node(1).stats();
        link.deliver(Datagram { sent_at: link.now, from: VICTIM, to: None, bytes });
        link.run(1);
        prop_assert!(link.sent.len() <= usize::from(kind == REQUEST), "{:?}", link.sent);
        prop_assert_eq!(link.sent.len(), link.broadcasts(OFFER));
        prop_assert_eq!(link.node(1).members().count(), 1);
        prop_assert_eq!(*link.node(1).stats(), stats);
    }
}
