//! The simulated network: latency, loss, duplication, reordering, blocked links and partitions.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use swim_protocol::Instant;
use swim_protocol::internals::Rng;

use super::burst::{Burst, RouteState};
use super::lines::{HEADERS_LEN, Line, Lines};
use super::link::Link;
use super::uplink::Uplink;
use super::wan::{Paths, Wan};

/// The maximum delay of a late duplicate.
const MAX_LATENESS: Duration = Duration::from_secs(10);

/// What happens to one packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The link is blocked.
    Cut,
    /// The packet is lost.
    Lost,
    /// The packet arrives, once or twice.
    Arrives { after: Duration, again_after: Option<Duration> },
}

/// When a node reads a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reception {
    /// At once.
    Unlimited,
    /// After this time.
    Queued(Duration),
    /// Never, because its receive queue is full.
    Dropped,
}

/// Faults of the network connection of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct NodeFaults {
    drops_inbound: bool,
    drops_outbound: bool,
    rejects_inbound: bool,
    loss_permille: u16,
}

/// A tunnel between some nodes and all others, and its MTU.
#[derive(Clone, Debug)]
struct Tunnel {
    nodes: BTreeSet<usize>,
    mtu: usize,
}

/// The links between the nodes. Nodes are identified by their index in the cluster.
#[derive(Clone, Debug)]
pub struct Network {
    /// The default link.
    pub link: Link,
    /// How many of 1 000 packets arrive a second time, up to ten seconds late.
    pub late_duplicates_permille: u16,
    links: BTreeMap<(usize, usize), Link>,
    blocked: BTreeSet<(usize, usize)>,
    groups: Vec<usize>,
    /// By node. Nodes beyond its end have no faults.
    node_faults: Vec<NodeFaults>,
    /// In a wide area network: the latency of each pair of nodes.
    paths: Option<Paths>,
    /// If the speed of lines is limited.
    lines: Option<Lines>,
    /// By node.
    uplinks: BTreeMap<usize, Uplink>,
    tunnels: Vec<Tunnel>,
    /// The bursts of loss from one node or region to another. `None`: no packet so far.
    routes: Vec<Vec<Option<RouteState>>>,
    rng: Rng,
}

impl Network {
    pub(super) fn new(link: Link, seed: u64) -> Self {
        Self {
            link,
            late_duplicates_permille: 0,
            links: BTreeMap::new(),
            blocked: BTreeSet::new(),
            groups: Vec::new(),
            node_faults: Vec::new(),
            paths: None,
            lines: None,
            uplinks: BTreeMap::new(),
            tunnels: Vec::new(),
            routes: Vec::new(),
            rng: Rng::new(seed),
        }
    }

    /// This network, with its nodes in the regions of `wan`, if any.
    pub(super) fn spread_over(self, wan: Option<Wan>, seed: u64) -> Self {
        Self { paths: wan.map(|wan| Paths::new(wan, seed)), ..self }
    }

    /// Sets the link `from` one node `to` another.
    pub fn set_link(&mut self, from: usize, to: usize, link: Link) {
        self.links.insert((from, to), link);
    }

    /// Undoes all calls of [`set_link`](Self::set_link).
    pub fn clear_links(&mut self) {
        self.links.clear();
    }

    /// Blocks packets `from` one node `to` another. The other direction stays open.
    pub fn block(&mut self, from: usize, to: usize) {
        self.blocked.insert((from, to));
    }

    /// Limits the speed of all lines, and the length of all receive queues. Default: no limits.
    pub fn limit_lines(&mut self, line: Line) {
        self.lines = Some(Lines::new(line));
    }

    /// Lets all packets of a node pass an uplink of this speed. Its buffer holds what it sends in
    /// `buffer`.
    pub fn limit_uplink(&mut self, node: usize, bits_per_second: u64, buffer: Duration) {
        self.uplinks.insert(node, Uplink::new(bits_per_second, buffer));
    }

    /// The uplink of a node. `None`: not limited.
    pub fn uplink(&self, node: usize) -> Option<&Uplink> {
        self.uplinks.get(&node)
    }

    /// Drops all packets between `nodes` and all others that are longer than `mtu`, with 28 bytes
    /// of IP and UDP headers, and reports that to none of them.
    pub fn add_tunnel(&mut self, nodes: &[usize], mtu: usize) {
        self.tunnels.push(Tunnel { nodes: nodes.iter().copied().collect(), mtu });
    }

    /// Ends all tunnels.
    pub fn remove_tunnels(&mut self) {
        self.tunnels.clear();
    }

    /// Makes all round trips between this region of a [`Wan`] and the others longer, from now on.
    pub fn lengthen_routes(&mut self, region: usize, by: Duration) {
        if let Some(paths) = &mut self.paths {
            paths.lengthen(region, by);
        }
    }

    /// The bytes that were sent from one region of a [`Wan`] to another. Includes lost packets.
    pub fn bytes_between_regions(&self) -> u64 {
        self.paths.as_ref().map_or(0, |paths| paths.bytes_between_regions)
    }

    /// Partitions the network into `groups`. All other nodes form one more group.
    pub fn partition(&mut self, groups: &[&[usize]]) {
        self.groups.clear();
        for (number, group) in (1..).zip(groups) {
            for &node in *group {
                *entry(&mut self.groups, node) = number;
            }
        }
    }

    /// Ends all blocks and partitions. Links, tunnels and the faults of single nodes do not change.
    pub fn heal(&mut self) {
        self.blocked.clear();
        self.groups.clear();
    }

    /// Drops all packets to a node.
    pub fn drop_inbound(&mut self, node: usize) {
        entry(&mut self.node_faults, node).drops_inbound = true;
    }

    /// Drops all packets from a node.
    pub fn drop_outbound(&mut self, node: usize) {
        entry(&mut self.node_faults, node).drops_outbound = true;
    }

    /// Rejects all packets to a node, like a firewall. The senders get [port
    /// unreachable](swim_protocol::Node::handle_port_unreachable), as if its process had died. The
    /// node can still send datagrams.
    pub fn reject_inbound(&mut self, node: usize) {
        entry(&mut self.node_faults, node).rejects_inbound = true;
    }

    /// Drops `loss_permille` of a thousand datagrams to and from a node, in addition to the loss of
    /// its links.
    pub fn set_node_loss(&mut self, node: usize, loss_permille: u16) {
        entry(&mut self.node_faults, node).loss_permille = loss_permille;
    }

    /// Ends all faults of one node: those of [`drop_inbound`](Self::drop_inbound),
    /// [`drop_outbound`](Self::drop_outbound), [`reject_inbound`](Self::reject_inbound) and
    /// [`set_node_loss`](Self::set_node_loss).
    pub fn clear_faults(&mut self, node: usize) {
        *entry(&mut self.node_faults, node) = NodeFaults::default();
        // An empty list needs no lookups.
        if self.node_faults.iter().all(|faults| *faults == NodeFaults::default()) {
            self.node_faults.clear();
        }
    }

    /// Whether a datagram can arrive `from` one node `to` another.
    pub fn is_open(&self, from: usize, to: usize) -> bool {
        let group = |node| self.groups.get(node).copied().unwrap_or(0);
        !self.faults(from).drops_outbound
            && !self.faults(to).drops_inbound
            && (self.groups.is_empty() || group(from) == group(to))
            && (self.blocked.is_empty() || !self.blocked.contains(&(from, to)))
    }

    /// Whether inbound packets of a node are rejected.
    pub(super) fn rejects_inbound(&self, node: usize) -> bool {
        self.faults(node).rejects_inbound
    }

    /// Whether no packet can be lost or rejected.
    pub(super) fn is_faultless(&self) -> bool {
        self.blocked.is_empty()
            && self.groups.is_empty()
            && self.uplinks.is_empty()
            && self.tunnels.is_empty()
            && self.node_faults.iter().all(|faults| *faults == NodeFaults::default())
            && self.link.is_lossless()
            && self.links.values().all(Link::is_lossless)
    }

    /// The number of an unused address in the subnet of a node. `None`: any address.
    pub(super) fn next_address(&mut self, node: usize) -> Option<u32> {
        self.paths.as_mut().map(|paths| paths.next_address(node))
    }

    /// Sends a packet. Lost packets take time on the lines, too.
    pub(super) fn send(&mut self, (from, to): (usize, usize), bytes: usize, now: Instant) -> Fate {
        self.count_sent(from, to, bytes);
        let time_on_line =
            self.lines.as_mut().map_or(Duration::ZERO, |lines| lines.send(from, bytes, now));
        let packet_len = bytes + HEADERS_LEN;
        let time_on_uplink = match self.uplinks.get_mut(&from) {
            Some(uplink) => uplink.send(packet_len, now),
            None => Some(Duration::ZERO),
        };
        let Some(time_on_uplink) = time_on_uplink.filter(|_| self.passes(from, to, packet_len))
        else {
            return Fate::Lost;
        };
        let sending_time = time_on_line + time_on_uplink;
        match self.fate(from, to, now) {
            Fate::Arrives { after, again_after } => Fate::Arrives {
                after: sending_time + after,
                again_after: again_after.map(|after| sending_time + after),
            },
            lost => lost,
        }
    }

    /// Puts a packet that has arrived into the receive queue of its node.
    pub(super) fn receive(&mut self, to: usize, bytes: usize, now: Instant) -> Reception {
        match self.lines.as_mut().map(|lines| lines.receive(to, bytes, now)) {
            None => Reception::Unlimited,
            Some(Some(wait)) => Reception::Queued(wait),
            Some(None) => Reception::Dropped,
        }
    }

    /// Counts the bytes of a packet if it leaves its region.
    fn count_sent(&mut self, from: usize, to: usize, bytes: usize) {
        if let Some(paths) = &mut self.paths
            && paths.wan.region(from) != paths.wan.region(to)
        {
            paths.bytes_between_regions += bytes as u64;
        }
    }

    /// Whether all tunnels between two nodes let a packet with headers pass.
    fn passes(&self, from: usize, to: usize, packet_len: usize) -> bool {
        let is_between =
            |tunnel: &Tunnel| tunnel.nodes.contains(&from) != tunnel.nodes.contains(&to);
        !self.tunnels.iter().any(|tunnel| packet_len > tunnel.mtu && is_between(tunnel))
    }

    fn fate(&mut self, from: usize, to: usize, now: Instant) -> Fate {
        let link = match self.links.is_empty() {
            true => self.link,
            false => self.links.get(&(from, to)).copied().unwrap_or(self.link),
        };
        if !self.is_open(from, to) {
            return Fate::Cut;
        }
        if self.is_lost(from, to, &link, now) {
            return Fate::Lost;
        }
        let after = self.latency(from, to, &link);
        let again = self.happens(link.duplication_permille);
        let again_after = again.then(|| self.latency(from, to, &link));
        let is_late =
            self.late_duplicates_permille > 0 && self.happens(self.late_duplicates_permille);
        let late_after = is_late.then(|| self.rng.up_to(MAX_LATENESS));
        Fate::Arrives { after, again_after: late_after.or(again_after) }
    }

    fn latency(&mut self, from: usize, to: usize, link: &Link) -> Duration {
        match &self.paths {
            Some(paths) => paths.latency(from, to, &mut self.rng),
            None => link.latency(&mut self.rng),
        }
    }

    fn is_lost(&mut self, from: usize, to: usize, link: &Link, now: Instant) -> bool {
        let mut lost = self.happens(link.loss_permille);
        if let Some(burst) = link.burst.filter(|burst| burst.mean_loss_permille > 0) {
            lost |= self.is_lost_in_burst(from, to, burst, now);
        }
        if !self.node_faults.is_empty() {
            let node_faults = [self.faults(from), self.faults(to)];
            lost |= node_faults.iter().any(|faults| self.happens(faults.loss_permille));
        }
        lost
    }

    fn is_lost_in_burst(&mut self, from: usize, to: usize, burst: Burst, now: Instant) -> bool {
        let end = |node| self.paths.as_ref().map_or(node, |paths| paths.wan.region(node));
        let (from, to) = (end(from), end(to));
        let route = entry(entry(&mut self.routes, from), to);
        let route = route.get_or_insert_with(|| RouteState::new(&burst, now, &mut self.rng));
        route.is_burst(&burst, now, &mut self.rng) && self.happens(burst.loss_permille)
    }

    fn faults(&self, node: usize) -> NodeFaults {
        self.node_faults.get(node).copied().unwrap_or_default()
    }

    fn happens(&mut self, permille: u16) -> bool {
        permille > 0 && self.rng.below(1_000) < usize::from(permille)
    }
}

/// The entry of a node. Adds missing entries.
pub(super) fn entry<T: Clone + Default>(entries: &mut Vec<T>, node: usize) -> &mut T {
    if entries.len() <= node {
        entries.resize(node + 1, T::default());
    }
    &mut entries[node]
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::ZERO;

    fn arrivals(network: &mut Network, from: usize, to: usize) -> usize {
        let fates = (0..10_000).map(|_| network.fate(from, to, START));
        fates.filter(|fate| matches!(fate, Fate::Arrives { .. })).count()
    }

    #[test]
    fn packets_are_lost_at_the_rate_of_the_link() {
        let mut network = Network::new(Link::lan().losing(100), 1);
        assert!((8_800..9_200).contains(&arrivals(&mut network, 0, 1)));
    }

    #[test]
    fn blocked_links_and_partitions_heal() {
        let mut network = Network::new(Link::lan(), 1);
        network.block(0, 1);
        assert!(!network.is_open(0, 1) && network.is_open(1, 0) && !network.is_faultless());
        network.partition(&[&[0, 2]]);
        assert!(network.is_open(0, 2) && network.is_open(1, 3));
        assert!(!network.is_open(2, 3) && !network.is_open(3, 2));
        network.heal();
        assert!(network.is_open(0, 1) && network.is_open(3, 2) && network.is_faultless());
    }

    #[test]
    fn latency_is_within_the_range_of_each_link() {
        let mut network = Network::new(Link::lan(), 1);
        let slow = Link { latency_min: Duration::from_secs(1), ..Link::lan() };
        let always_twice = Link { duplication_permille: 1_000, ..slow };
        network.set_link(1, 0, always_twice);
        for _ in 0..1_000 {
            let Fate::Arrives { after, again_after: None } = network.fate(0, 1, START) else {
                panic!("a lossless link must deliver once");
            };
            assert!(after >= Link::lan().latency_min && after < Link::lan().latency_max);
            let Fate::Arrives { after, again_after: Some(_) } = network.fate(1, 0, START) else {
                panic!("this link must deliver twice");
            };
            assert_eq!(after, Duration::from_secs(1));
        }
    }

    #[test]
    fn dropped_inbound_and_outbound_packets_end_with_the_node_faults() {
        let mut network = Network::new(Link::lan(), 1);
        network.drop_inbound(3);
        network.drop_outbound(5);
        assert!(!network.is_faultless());
        for (from, to, is_open) in [(3, 4, true), (4, 3, false), (5, 4, false), (4, 5, true)] {
            assert_eq!(network.is_open(from, to), is_open, "{from} to {to}");
            let all = if is_open { 10_000 } else { 0 };
            assert_eq!(arrivals(&mut network, from, to), all);
        }
        network.heal();
        assert!(!network.is_open(4, 3), "heal does not end the faults of nodes");
        network.clear_faults(3);
        assert!(network.is_open(4, 3) && !network.is_open(5, 4) && !network.is_faultless());
        network.clear_faults(5);
        assert!(network.is_open(5, 4) && network.is_faultless() && network.node_faults.is_empty());
    }

    #[test]
    fn the_loss_of_a_node_adds_to_the_loss_of_its_links() {
        let mut network = Network::new(Link::lan().losing(500), 1);
        network.set_node_loss(1, 500);
        network.set_node_loss(2, 500);
        let near = |count: usize, expected: usize| count.abs_diff(expected) < 200;
        assert!(near(arrivals(&mut network, 0, 3), 5_000));
        assert!(near(arrivals(&mut network, 0, 1), 2_500));
        assert!(near(arrivals(&mut network, 1, 0), 2_500));
        assert!(near(arrivals(&mut network, 1, 2), 1_250));
        network.clear_faults(1);
        assert!(near(arrivals(&mut network, 0, 1), 5_000));
    }

    #[test]
    fn a_rejecting_firewall_allows_outbound_datagrams_only() {
        let mut network = Network::new(Link::lan(), 1);
        network.reject_inbound(1);
        assert!(
            network.rejects_inbound(1) && !network.rejects_inbound(0) && !network.is_faultless()
        );
        assert_eq!(arrivals(&mut network, 1, 0), 10_000);
        // The network delivers the packet. The destination host reports "port unreachable".
        network.clear_faults(1);
        assert!(!network.rejects_inbound(1) && network.is_faultless());
    }

    const BURST: Burst =
        Burst { mean_loss_permille: 500, loss_permille: 1_000, length: Duration::from_secs(1) };

    /// Whether a datagram is lost, twenty times a second for a thousand seconds.
    fn losses(network: &mut Network, from: usize, to: usize) -> Vec<bool> {
        let sent = (0..20_000).map(|step| Instant::ZERO.after(Duration::from_millis(50) * step));
        sent.map(|now| network.fate(from, to, now) == Fate::Lost).collect()
    }

    fn equal_share(one: &[bool], other: &[bool]) -> f64 {
        let equal = one.iter().zip(other).filter(|(one, other)| one == other).count();
        equal as f64 / one.len() as f64
    }

    #[test]
    fn bursts_are_independent_for_each_direction() {
        let mut network = Network::new(Link::lan().bursting(BURST), 1);
        assert!(!network.is_faultless());
        let there = losses(&mut network, 0, 1);
        let changes = there.windows(2).filter(|pair| pair[0] != pair[1]).count();
        assert!((800..1_200).contains(&changes), "bursts and gaps of a second: {changes}");
        for (from, to) in [(1, 0), (0, 2)] {
            let equal = equal_share(&there, &losses(&mut network, from, to));
            assert!((0.4..0.6).contains(&equal), "{from} to {to}: {equal}");
        }
    }

    #[test]
    fn all_paths_from_one_region_to_another_have_the_same_bursts() {
        let wan = Wan::default();
        let mut network = Network::new(Link::lan().bursting(BURST), 1).spread_over(Some(wan), 1);
        let (one, other) = (wan.regions(), 2 * wan.regions());
        let steps = (0..20_000).map(|step| Instant::ZERO.after(Duration::from_millis(50) * step));
        for now in steps {
            let first = network.fate(0, 1, now) == Fate::Lost;
            let second = network.fate(one, other + 1, now) == Fate::Lost;
            assert_eq!(first, second);
        }
    }

    #[test]
    fn in_a_wide_area_network_latencies_are_those_of_its_paths() {
        let mut network = Network::new(Link::lan(), 1).spread_over(Some(Wan::default()), 1);
        let latency = |network: &mut Network, to| match network.fate(5, to, START) {
            Fate::Arrives { after, .. } => after,
            fate => panic!("{fate:?}"),
        };
        assert!(latency(&mut network, 7) > Duration::from_millis(160), "Singapore, São Paulo");
        assert!(latency(&mut network, 13) < Duration::from_millis(110), "Singapore only");
        network.lengthen_routes(7, Duration::from_secs(10));
        assert!(latency(&mut network, 7) > Duration::from_secs(5));
        network.count_sent(5, 13, 100);
        assert_eq!(network.bytes_between_regions(), 0);
        network.count_sent(5, 7, 100);
        assert_eq!(network.bytes_between_regions(), 100);
    }

    #[test]
    fn a_tunnel_drops_long_packets_between_its_two_sides() {
        let mut network = Network::new(Link::lan(), 1);
        network.add_tunnel(&[1, 2], 1_280);
        assert!(!network.is_faultless());
        for (from, to, bytes, arrives) in [
            (0, 1, 1_252, true),
            (0, 1, 1_253, false),
            (2, 3, 1_253, false),
            (1, 2, 1_400, true),
            (0, 3, 1_400, true),
        ] {
            let fate = network.send((from, to), bytes, START);
            let has_arrived = matches!(fate, Fate::Arrives { .. });
            assert_eq!(has_arrived, arrives, "{bytes} bytes from {from} to {to}");
        }
        network.remove_tunnels();
        assert!(network.is_faultless());
    }

    #[test]
    fn a_slow_uplink_delays_and_drops_what_its_node_sends() {
        let mut network = Network::new(Link::lan(), 1);
        network.limit_uplink(1, 1_000_000, Duration::from_millis(100));
        assert!(!network.is_faultless());
        let mut arrivals = |from, to| {
            let fates = (0..20).map(|_| network.send((from, to), 972, START));
            let times = fates.filter_map(|fate| match fate {
                Fate::Arrives { after, .. } => Some(after),
                Fate::Cut | Fate::Lost => None,
            });
            times.collect::<Vec<_>>()
        };
        let times = arrivals(1, 0);
        // 1 000 bytes take 8 ms.
        assert_eq!(times.len(), 13);
        assert!(times[12] > Duration::from_millis(104), "{times:?}");
        assert_eq!(arrivals(0, 1).len(), 20);
        let uplink = network.uplink(1).expect("it is limited");
        assert_eq!((uplink.bytes_sent, uplink.dropped), (13_000, 7));
        assert!(network.uplink(0).is_none());
    }

    #[test]
    fn a_reordering_link_changes_the_order_of_packets() {
        let overtaken = |link: Link| {
            let mut network = Network::new(link, 1);
            let sent = (0..1_000).map(|number| Duration::from_millis(5) * number);
            let arrived = sent.filter_map(|sent| match network.fate(0, 1, START) {
                Fate::Arrives { after, .. } => Some(sent + after),
                Fate::Cut | Fate::Lost => None,
            });
            let arrived: Vec<_> = arrived.collect();
            assert_eq!(arrived.len(), 1_000);
            arrived.windows(2).filter(|pair| pair[0] > pair[1]).count()
        };
        assert_eq!(overtaken(Link::lan()), 0);
        assert!(overtaken(Link::lan().reordering(Duration::from_millis(50))) > 300);
    }
}
