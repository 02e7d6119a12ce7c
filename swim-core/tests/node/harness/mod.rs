//! Test harness: a few nodes in virtual time, whose packets tests can inspect and forge.
//!
//! Each node runs twice, with [`Fixed`] and [`Growable`] storage of the same capacity and with
//! server limits. Every call must give the same result on both, byte for byte. Packets arrive
//! instantly. Packets to an address without a node are only recorded.
//!
//! The first process with each ID has generation 0 in epoch 0, like the records that tests forge.

mod packets;
pub mod probes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use swim_protocol::driver::{AddressPredicate, Discovery, SnapshotRecord};
use swim_protocol::error::{
    AddSeedError, ForceLeaveError, InitError, MetadataTooLong, PacketError, ProbeError, SleepError,
    TagsError,
};
use swim_protocol::internals::MAX_OUTBOX_LEN;
use swim_protocol::storage::{Fixed, Growable, ServerLimits, WithLimits};
use swim_protocol::unstable::{IdHolder, NodeExt};
use swim_protocol::wire::{Header, Message, Update};
use swim_protocol::{
    AnnouncementOutcome, Config, DeathCause, Event, Identity, Instant, Lifecycle, Member, Node,
    NodeId, NodeInfo, Stats, Status, Transmit,
};

pub use packets::*;

pub type TestNode = Node<u16, Growable>;

/// More events than a node can have pending. Reaching this limit means that draining never
/// finishes.
const MAX_EVENTS_PER_DRAIN: usize = 10_000;
const MAX_STEPS_PER_INSTANT: usize = 10_000;
/// The maximum time to wait for an expected packet or event.
const MAX_WAIT: Duration = Duration::from_secs(86_000);

/// Secrets from which a node derives generation 0. They were found by trying all numbers in turn.
#[rustfmt::skip]
const FIRST_SECRETS: [u32; 48] = [
    286376, 374521, 390148, 392294, 655310, 817611, 932435, 1128544, 1364142, 1407850, 1426074,
    1514411, 1533160, 1578689, 1783058, 1853284, 1892914, 1902599, 1915095, 1960618, 2068348,
    2106073, 2129077, 2163380, 2189183, 2226113, 2277520, 2321300, 2682282, 2685019, 2708455,
    2713746, 2715000, 2762719, 2764126, 2866312, 3013071, 3041765, 3262357, 3372368, 3389788,
    3468083, 3636125, 3674238, 3939073, 3959989, 3988525, 4047679,
];

/// Returns a secret that gives a node generation 0.
pub fn first_secret(index: usize) -> u128 {
    FIRST_SECRETS[index % FIRST_SECRETS.len()].into()
}

/// Returns the LAN configuration with [`TOLERANCE`], and without anti-entropy.
pub fn quiet() -> Config {
    Config::lan().with_pause_tolerance(TOLERANCE).with_tuning(|tuning| tuning.anti_entropy = false)
}

/// Returns a configuration with one probe per hour, gossip only in responses, and no ping to a
/// suspect for half a minute.
pub fn passive() -> Config {
    quiet()
        .with_probe_interval(Duration::from_secs(3_600))
        .with_pause_tolerance(Duration::from_secs(60))
        .with_probe_timeout(Config::lan().tuning_values().min_probe_timeout)
        .with_gossip_interval(Duration::ZERO)
}

/// Calls a method on both nodes of a twin and asserts that the results are equal.
macro_rules! both {
    ($twin:expr, $($call:tt)+) => {{
        let fixed = $twin.fixed.$($call)+;
        let growable = $twin.growable.$($call)+;
        assert_eq!(fixed, growable, "the storages differ in {}", stringify!($($call)+));
        fixed
    }};
}

/// A packet's destination and bytes.
type OutgoingPacket = (Transmit<u16>, Vec<u8>);

/// One logical node that runs on both kinds of storage.
pub struct Twin<const MEMBERS: usize, const METADATA: usize> {
    fixed: Node<u16, WithLimits<Fixed<MEMBERS, METADATA>, ServerLimits>>,
    growable: TestNode,
}

impl<const MEMBERS: usize, const METADATA: usize> Twin<MEMBERS, METADATA> {
    pub fn new(
        identity: Identity<'_, u16>,
        config: Config,
        secret: u128,
        now: Instant,
    ) -> Result<Self, InitError> {
        let fixed = WithLimits::new(Fixed::new(), ServerLimits);
        let growable = Growable::new(MEMBERS, METADATA);
        match (
            Node::new(identity, config, fixed, secret, now),
            Node::new(identity, config, growable, secret, now),
        ) {
            (Ok(fixed), Ok(growable)) => Ok(Self { fixed, growable }),
            (Err(fixed), Err(growable)) => {
                assert_eq!(fixed, growable);
                Err(fixed)
            }
            (fixed, growable) => panic!("the storages differ: {fixed:?} {growable:?}"),
        }
    }

    pub fn handle_datagram(
        &mut self,
        from: u16,
        bytes: &[u8],
        now: Instant,
    ) -> Result<(), PacketError> {
        let [mut first, mut second] = [bytes.to_vec(), bytes.to_vec()];
        let fixed = self.fixed.handle_datagram(from, &mut first, now);
        let growable = self.growable.handle_datagram(from, &mut second, now);
        assert_eq!(fixed, growable, "the storages differ");
        fixed.map(drop)
    }

    pub fn allow(&mut self, allowed: fn(&u16) -> bool) {
        self.fixed.set_address_filter(AddressPredicate::from_fn(allowed));
        self.growable.set_address_filter(AddressPredicate::from_closure(allowed));
    }

    pub fn handle_timeout(&mut self, now: Instant) {
        both!(self, handle_timeout(now));
    }

    pub fn handle_port_unreachable(&mut self, address: u16, now: Instant) {
        both!(self, handle_port_unreachable(address, None, now)).unwrap();
    }

    pub fn add_seed(&mut self, seed: u16, now: Instant) -> Result<(), AddSeedError> {
        both!(self, add_seed(seed, now))
    }

    pub fn remove_seed(&mut self, seed: u16) -> bool {
        both!(self, remove_seed(seed)).is_ok()
    }

    pub fn start_discovery(&mut self, now: Instant) {
        Discovery::new(&mut self.fixed, now);
        Discovery::new(&mut self.growable, now);
    }

    pub fn announce_metadata_again(&mut self, now: Instant) {
        both!(self, announce_metadata_again(now));
    }

    pub fn set_tag(&mut self, key: &str, value: &str, now: Instant) -> Result<(), TagsError> {
        both!(self, set_tag(key, value, now))
    }

    pub fn remove_tag(&mut self, key: &str, now: Instant) -> Result<(), TagsError> {
        both!(self, remove_tag(key, now))
    }

    pub fn leave(&mut self, now: Instant) {
        both!(self, leave(now));
    }

    pub fn rejoin(&mut self, now: Instant) {
        both!(self, rejoin(now));
    }

    pub fn sleep(&mut self, duration: Duration, now: Instant) -> Result<(), SleepError> {
        both!(self, sleep(duration, now))
    }

    pub fn wake(&mut self, now: Instant) {
        both!(self, wake(now))
    }

    pub fn probe_now(&mut self, member: u16, now: Instant) -> Result<(), ProbeError> {
        both!(self, probe_now(id(member), now))
    }

    pub fn has_partial_view(&self) -> bool {
        both!(self, has_partial_view())
    }

    pub fn set_metadata(&mut self, metadata: &[u8], now: Instant) -> Result<(), MetadataTooLong> {
        both!(self, set_metadata(metadata, now))
    }

    pub fn force_leave(&mut self, member: u16, now: Instant) -> Result<(), ForceLeaveError> {
        both!(self, force_leave(id(member), now))
    }

    pub fn set_address(&mut self, address: u16, now: Instant) {
        both!(self, set_address(address, now)).unwrap();
    }

    pub fn poll_transmit(&mut self, now: Instant, buffer: &mut [u8]) -> Option<Transmit<u16>> {
        let mut other = vec![0; buffer.len()];
        let fixed = self.fixed.poll_transmit(now, buffer);
        let growable = self.growable.poll_transmit(now, &mut other);
        assert_eq!(fixed, growable, "the storages differ in poll_transmit");
        let len = fixed.map_or(0, |transmit| transmit.len);
        assert_eq!(buffer[..len], other[..len], "the storages write different packets");
        fixed
    }

    pub fn poll_event(&mut self) -> Option<Event<u16>> {
        both!(self, poll_event())
    }

    pub fn poll_timeout(&self) -> Option<Instant> {
        both!(self, poll_timeout())
    }

    /// Returns the number of the incarnation, without its epoch and generation.
    pub fn incarnation(&self) -> u32 {
        both!(self, incarnation()).number().into()
    }

    pub fn lifecycle(&self) -> Lifecycle {
        both!(self, lifecycle())
    }

    pub fn live_count(&self) -> usize {
        both!(self, live_count())
    }

    pub fn rtt(&self, id: NodeId) -> Option<Duration> {
        both!(self, rtt(id))
    }

    pub fn add_saved_peer(&mut self, member: u16, now: Instant) -> bool {
        both!(self, add_saved_peer(id(member), member, now)).is_ok()
    }

    pub fn snapshot(&self) -> Vec<SnapshotRecord<u16>> {
        let records: Vec<_> = self.fixed.snapshot().collect();
        assert_eq!(records, self.growable.snapshot().collect::<Vec<_>>());
        records
    }

    pub fn is_alone(&self) -> bool {
        both!(self, is_alone())
    }

    pub fn is_synchronized(&self) -> bool {
        both!(self, is_synchronized())
    }

    pub fn is_isolated(&self) -> bool {
        both!(self, is_isolated())
    }

    pub fn gossiped_status(&self, member: u16) -> Option<Status> {
        both!(self, gossiped_status(id(member)))
    }

    pub fn congestion_backoff(&self) -> Duration {
        both!(self, congestion_backoff())
    }

    pub fn health_score(&self) -> u8 {
        both!(self, health_score())
    }

    pub fn stats(&self) -> Stats {
        *both!(self, stats())
    }

    pub fn local(&self) -> Member<'_, u16> {
        both!(self, local())
    }

    pub fn id_holder(&self) -> Option<IdHolder<u16>> {
        both!(self, id_holder())
    }

    pub fn member(&self, member: u16) -> Option<Member<'_, u16>> {
        both!(self, member(id(member)))
    }

    pub fn members(&self) -> Vec<Member<'_, u16>> {
        let members: Vec<_> = self.fixed.members().collect();
        assert_eq!(members, self.growable.members().collect::<Vec<_>>());
        members
    }

    /// Returns all pending packets and events, and asserts that the packets do not exceed the
    /// outbox capacity.
    pub fn drain(&mut self, now: Instant) -> (Vec<OutgoingPacket>, Vec<Event<u16>>) {
        let mut buffer = vec![0; usize::from(self.fixed.config().max_datagram_len)];
        let mut packets = Vec::new();
        while let Some(transmit) = self.poll_transmit(now, &mut buffer) {
            packets.push((transmit, buffer[..transmit.len].to_vec()));
            assert!(packets.len() <= MAX_OUTBOX_LEN, "the packets do not end");
        }
        let mut events = Vec::new();
        while let Some(event) = self.poll_event() {
            events.push(event);
            assert!(events.len() <= MAX_EVENTS_PER_DRAIN, "the events do not end");
        }
        assert_eq!(self.poll_transmit(now, &mut buffer), None);
        (packets, events)
    }
}

/// A predicate that selects the packets to drop.
type LossFilter = Box<dyn FnMut(&Sent) -> bool>;

/// Which of the nodes that share an address gets a packet.
#[derive(Clone, Copy, Debug)]
pub enum Delivery {
    /// One MAC address: the switch forwards to the node that has sent last.
    LastSender,
    /// Different MAC addresses: each sender keeps reaching the same node.
    BySender,
    /// A hub, or a radio.
    All,
}

/// Nodes that all send from one address, and get its packets.
struct SharedAddress {
    address: u16,
    nodes: Vec<u16>,
    delivery: Delivery,
    last_sender: u16,
}

/// A set of nodes, the packets between them, and a virtual clock.
pub struct World<const MEMBERS: usize = 16, const METADATA: usize = 32> {
    pub config: Config,
    pub now: Instant,
    nodes: BTreeMap<u16, Twin<MEMBERS, METADATA>>,
    /// Nodes whose processes are suspended.
    suspended: BTreeMap<u16, Twin<MEMBERS, METADATA>>,
    /// Additional addresses of nodes.
    aliases: BTreeMap<u16, u16>,
    shared: Option<SharedAddress>,
    /// Addresses of stub members, which only ack pings.
    stubs: BTreeSet<u16>,
    /// Addresses whose host responds with port unreachable.
    closed_ports: BTreeSet<u16>,
    losses: Vec<LossFilter>,
    in_flight: VecDeque<Sent>,
    sent: Vec<Sent>,
    events: BTreeMap<u16, Vec<Event<u16>>>,
    /// How many processes have been started with each ID.
    starts: BTreeMap<NodeId, u32>,
    seed: usize,
}

/// Creates an empty world with the default table size.
pub fn world(config: Config) -> World {
    World::empty(config)
}

/// Creates a world with only node `A`, whose table lists the nonexistent `members` at
/// incarnation 0.
pub fn alone_with(config: Config, members: &[u16]) -> World {
    let mut world = world(config);
    world.start(A);
    world.introduce(A, members);
    world
}

/// Creates a cluster of nodes that know each other.
pub fn cluster(config: Config, members: &[u16]) -> World {
    let mut world = world(config);
    members.iter().for_each(|&member| world.start(member));
    world.fill_tables(members);
    world
}

impl<const MEMBERS: usize, const METADATA: usize> World<MEMBERS, METADATA> {
    pub fn empty(config: Config) -> Self {
        Self {
            config,
            now: Instant::from_secs(1_000),
            nodes: BTreeMap::new(),
            suspended: BTreeMap::new(),
            aliases: BTreeMap::new(),
            shared: None,
            stubs: BTreeSet::new(),
            closed_ports: BTreeSet::new(),
            losses: Vec::new(),
            in_flight: VecDeque::new(),
            sent: Vec::new(),
            events: BTreeMap::new(),
            starts: BTreeMap::new(),
            seed: 1,
        }
    }

    /// Starts or restarts the process of `member` at the address with the same number.
    pub fn start(&mut self, member: u16) {
        self.start_as(member, Identity::new(id(member), member));
    }

    /// Starts a process. A later one with the same ID has a random generation, and counts as its
    /// epoch how many came before it.
    pub fn start_as(&mut self, address: u16, identity: Identity<'_, u16>) {
        self.seed += 1;
        let epoch = *self.starts.entry(identity.id).and_modify(|starts| *starts += 1).or_default();
        if epoch > 0 {
            return self.start_with_secret(address, identity.with_epoch(epoch), self.seed as u128);
        }
        self.start_with_secret(address, identity, first_secret(self.seed));
        assert_eq!(self.nodes[&address].local().generation, 0, "`FIRST_SECRETS` is outdated");
    }

    /// Starts a node whose random choices, including its generation, derive from `secret`.
    pub fn start_with_secret(&mut self, address: u16, identity: Identity<'_, u16>, secret: u128) {
        let twin = Twin::new(identity, self.config, secret, self.now).expect("a node");
        self.nodes.insert(address, twin);
    }

    pub fn kill(&mut self, address: u16) {
        self.nodes.remove(&address);
    }

    /// Adds a stub member that acks every ping to `address`.
    pub fn add_stub(&mut self, address: u16) {
        self.stubs.insert(address);
    }

    /// Suspends the process of `member` for `millis`. Packets to it are lost.
    pub fn pause(&mut self, member: u16, millis: u64) {
        self.suspend(member);
        self.run(millis);
        self.resume(member);
    }

    /// Suspends the process of `member` until `resume` is called.
    pub fn suspend(&mut self, member: u16) {
        let twin = self.nodes.remove(&member).expect("a running node");
        self.suspended.insert(member, twin);
    }

    /// Resumes the suspended process of `member`.
    pub fn resume(&mut self, member: u16) {
        let twin = self.suspended.remove(&member).expect("a suspended node");
        self.nodes.insert(member, twin);
    }

    /// Delivers future packets for `address` to `node`, which keeps its own source address.
    pub fn add_alias(&mut self, address: u16, node: u16) {
        self.aliases.insert(address, node);
    }

    /// Gives all of `nodes` the same `address`.
    pub fn share_address(&mut self, address: u16, nodes: &[u16], delivery: Delivery) {
        let nodes = nodes.to_vec();
        self.shared = Some(SharedAddress { address, nodes, delivery, last_sender: address });
    }

    /// Removes the alias `address`, so that future packets to it are lost.
    pub fn remove_alias(&mut self, address: u16) {
        self.aliases.remove(&address);
    }

    /// Makes future packets to `address` cause a port unreachable message, unless a node listens
    /// there.
    pub fn close_port(&mut self, address: u16) {
        self.closed_ports.insert(address);
    }

    /// Tells `node` that the port at `address` is unreachable.
    pub fn unreachable(&mut self, node: u16, address: u16) {
        self.act(node, |twin, now| twin.handle_port_unreachable(address, now));
    }

    /// Adds members to the table of `node` without queuing any gossip.
    pub fn introduce(&mut self, node: u16, members: &[u16]) {
        let tolerance = self.config.pause_tolerance.min(TOLERANCE);
        let updates: Vec<_> =
            members.iter().map(|&it| alive_tolerating(it, 0, tolerance)).collect();
        for some in updates.chunks(64) {
            self.inject(node, UNKNOWN_NODE, last_page(0), some).expect("a page");
        }
        self.events(node);
    }

    /// Adds the nodes to each other's tables without queuing any gossip.
    pub fn fill_tables(&mut self, members: &[u16]) {
        for &node in members {
            for &other in members.iter().filter(|&&other| other != node) {
                let info = self.nodes[&other].local();
                let Member { id, incarnation, capabilities, level, address, metadata, .. } = info;
                let metadata = metadata.to_vec();
                let address = address.expect("a local address");
                let info = NodeInfo {
                    metadata: &metadata,
                    capabilities: capabilities.bits(),
                    level,
                    pause_tolerance: announced(info.pause_tolerance.expect("a local tolerance")),
                    ..NodeInfo::new(incarnation, address)
                };
                let header = self.header(UNKNOWN_NODE);
                let bytes = forge(&header, last_page(0), &[Update::alive(id, info)]);
                self.inject_bytes(node, UNKNOWN_NODE, &bytes).expect("a page");
            }
            self.events(node);
        }
    }

    pub fn header(&self, sender: u16) -> Header {
        Header { label: self.config.label, sender: id(sender), incarnation: at(0), period: 0 }
    }

    /// Delivers a forged datagram from `from` to `node`.
    pub fn inject(
        &mut self,
        node: u16,
        from: u16,
        message: Option<Message<u16>>,
        updates: &[Update<'_, u16>],
    ) -> Result<(), PacketError> {
        let bytes = forge(&self.header(from), message, updates);
        self.inject_bytes(node, from, &bytes)
    }

    /// Delivers gossip from an unknown node to `node`.
    pub fn gossip(&mut self, node: u16, updates: &[Update<'_, u16>]) {
        self.inject(node, UNKNOWN_NODE, None, updates).expect("gossip");
    }

    /// Delivers gossip from the member `from` to `node`.
    pub fn gossip_from(&mut self, from: u16, node: u16, updates: &[Update<'_, u16>]) {
        self.inject(node, from, None, updates).expect("gossip");
    }

    pub fn inject_bytes(&mut self, node: u16, from: u16, bytes: &[u8]) -> Result<(), PacketError> {
        self.act(node, |twin, now| twin.handle_datagram(from, bytes, now))
    }

    /// Reports the deaths of `members` to `node`, after first making them suspect for long enough
    /// that the reports are accepted.
    pub fn report_dead(&mut self, node: u16, members: &[u16]) {
        let known = |&member: &u16| self.known(node, member).expect("a member").1;
        let incarnations: Vec<_> = members.iter().map(known).collect();
        let reported = || members.iter().zip(&incarnations);
        let accusations: Vec<_> =
            reported().map(|(&m, &at)| suspect(m, at, UNKNOWN_NODE)).collect();
        self.gossip(node, &accusations);
        let Config { pause_tolerance, probe_timeout, .. } = self.config;
        let min_probe_timeout = self.config.tuning_values().min_probe_timeout;
        let wait = pause_tolerance / 3 + probe_timeout - min_probe_timeout;
        self.run(wait.as_millis() as u64 + 1);
        let deaths: Vec<_> = reported().map(|(&member, &at)| dead(member, at)).collect();
        self.gossip(node, &deaths);
        assert!(members.iter().all(|&member| self.status(node, member) == Some(Status::Dead)));
    }

    /// Pings `node` from an unknown node, and returns the ack.
    pub fn poll_ack(&mut self, node: u16) -> Sent {
        let start = self.sent.len();
        self.inject(node, UNKNOWN_NODE, ping(4_711, node), &[]).expect("a ping");
        self.sent[start..].iter().find(|sent| sent.ack().is_some()).expect("an ack").clone()
    }

    /// Returns a packet of `node` with all its pending gossip. Replies to an unknown node carry
    /// none, so this has `node` relay a ping to that node.
    pub fn poll_gossip(&mut self, node: u16) -> Sent {
        let header = self.header(UNKNOWN_NODE);
        // The length of the request limits that of the ping.
        let bytes = forge_padded(&header, request(4_711, UNKNOWN_NODE, 0));
        let twin = self.nodes.get_mut(&node).expect("a running node");
        twin.handle_datagram(UNKNOWN_NODE, &bytes, self.now).expect("a request");
        let mut bytes = vec![0; self.config.max_datagram_len.into()];
        let len = twin.poll_transmit(self.now, &mut bytes).expect("a ping").len;
        bytes.truncate(len);
        let ping = Sent { at: self.now, from: node, to: UNKNOWN_NODE, bytes };
        let ack = forge(&header, ack(ping.ping().expect("a ping").seq), &[]);
        twin.handle_datagram(UNKNOWN_NODE, &ack, self.now).expect("an ack");
        twin.poll_transmit(self.now, &mut [0; 100]).expect("the forwarded ack");
        self.drain(node);
        ping
    }

    /// Calls a method on a node and drains its output.
    pub fn act<T>(
        &mut self,
        node: u16,
        call: impl FnOnce(&mut Twin<MEMBERS, METADATA>, Instant) -> T,
    ) -> T {
        let twin = self.nodes.get_mut(&node).expect("a running node");
        let outcome = call(twin, self.now);
        self.drain(node);
        outcome
    }

    pub fn join(&mut self, node: u16, seed: u16) {
        self.act(node, |twin, now| twin.add_seed(seed, now)).expect("a seed");
    }

    /// Drops all future packets for which `loss` returns `true`.
    pub fn lose(&mut self, loss: impl FnMut(&Sent) -> bool + 'static) {
        self.losses.push(Box::new(loss));
    }

    /// Undoes all calls of `lose`.
    pub fn stop_losing(&mut self) {
        self.losses.clear();
    }

    /// Delivers the packets in flight and advances virtual time by `millis`.
    pub fn run(&mut self, millis: u64) {
        let end = self.now.saturating_add(Duration::from_millis(millis));
        self.run_to(end);
    }

    pub fn run_to(&mut self, end: Instant) {
        while self.step(end) {}
        self.now = end;
    }

    /// Runs until a matching packet is sent, and returns it while it is still in flight.
    pub fn next(&mut self, wanted: impl Fn(&Sent) -> bool) -> Sent {
        let end = self.now.saturating_add(MAX_WAIT);
        let mut seen = self.sent.len();
        loop {
            while let Some(sent) = self.sent.get(seen) {
                seen += 1;
                if wanted(sent) {
                    return sent.clone();
                }
            }
            assert!(self.step(end), "no such packet in a day");
        }
    }

    /// Runs until `node` reports `event`, and returns the time.
    pub fn until(&mut self, node: u16, event: Event<u16>) -> Instant {
        let end = self.now.saturating_add(MAX_WAIT);
        while !self.events.get(&node).is_some_and(|events| events.contains(&event)) {
            assert!(self.step(end), "no {event:?} in a day");
        }
        self.now
    }

    /// Runs until `node` has left or is asleep, and returns the time and the outcome.
    pub fn until_announced(&mut self, node: u16) -> (Instant, AnnouncementOutcome) {
        let end = self.now.saturating_add(MAX_WAIT);
        loop {
            for event in self.events.get(&node).into_iter().flatten() {
                if let Event::LeftCluster(outcome) | Event::Asleep(outcome) = *event {
                    return (self.now, outcome);
                }
            }
            assert!(self.step(end), "the announcement does not end in a day");
        }
    }

    /// Runs until `node` reports the death of `member` for any cause, and returns the time.
    pub fn until_dead(&mut self, node: u16, member: u16) -> Instant {
        let end = self.now.saturating_add(MAX_WAIT);
        while self.death_cause(node, member).is_none() {
            assert!(self.step(end), "no death of {member} in a day");
        }
        self.now
    }

    /// Returns the cause of the first death of `member` among the pending events of `node`.
    pub fn death_cause(&self, node: u16, member: u16) -> Option<DeathCause> {
        self.events.get(&node)?.iter().find_map(|event| match *event {
            Event::MemberDead { id: dead, cause } if dead == id(member) => Some(cause),
            _ => None,
        })
    }

    /// Returns all packets sent since the last call.
    pub fn sent(&mut self) -> Vec<Sent> {
        std::mem::take(&mut self.sent)
    }

    /// Takes all packets in flight. They only arrive if the test delivers them.
    pub fn intercept(&mut self) -> Vec<Sent> {
        self.in_flight.drain(..).collect()
    }

    /// Returns all events of `node` since the last call.
    pub fn events(&mut self, node: u16) -> Vec<Event<u16>> {
        self.events.remove(&node).unwrap_or_default()
    }

    pub fn node(&self, node: u16) -> &Twin<MEMBERS, METADATA> {
        &self.nodes[&node]
    }

    pub fn stats(&self, node: u16) -> Stats {
        self.nodes[&node].stats()
    }

    pub fn status(&self, node: u16, member: u16) -> Option<Status> {
        self.known(node, member).map(|(status, _)| status)
    }

    /// Returns the status and incarnation of `member` in the table of `node`. This includes a
    /// suspicion that `node` has not reported to the application yet.
    pub fn known(&self, node: u16, member: u16) -> Option<(Status, u32)> {
        let listed = self.nodes[&node].member(member)?;
        let status = self.nodes[&node].gossiped_status(member).unwrap_or(listed.status);
        Some((status, listed.incarnation.number().into()))
    }

    /// Delivers one packet or handles the next timers. Returns `false` if there is nothing to do
    /// before `end`.
    fn step(&mut self, end: Instant) -> bool {
        if let Some(sent) = self.in_flight.pop_front() {
            self.deliver(&sent);
            return true;
        }
        let timers = self.nodes.values().filter_map(|twin| twin.poll_timeout());
        let next = timers.min();
        let Some(due) = next.filter(|&due| due <= end) else { return false };
        self.now = self.now.max(due);
        let nodes: Vec<u16> = self.nodes.keys().copied().collect();
        for node in nodes {
            self.fire_timers(node);
        }
        true
    }

    /// Handles the due timers of `node` and drains its output. Panics if a deadline stays overdue.
    fn fire_timers(&mut self, node: u16) {
        for _ in 0..MAX_STEPS_PER_INSTANT {
            if self.nodes[&node].poll_timeout().is_none_or(|due| due > self.now) {
                return;
            }
            self.act(node, |twin, now| twin.handle_timeout(now));
        }
        panic!("node {node} stays due at {:?}", self.now);
    }

    fn deliver(&mut self, sent: &Sent) {
        if self.losses.iter_mut().any(|loss| loss(sent)) {
            return;
        }
        if let Some(shared) = self.shared.as_ref().filter(|it| it.address == sent.to) {
            let mut nodes = shared.nodes.clone();
            nodes.retain(|node| self.nodes.contains_key(node));
            let count = nodes.len();
            for (index, node) in nodes.into_iter().enumerate() {
                let shared = self.shared.as_ref().expect("a shared address");
                let is_chosen = match shared.delivery {
                    Delivery::LastSender => node == shared.last_sender,
                    Delivery::BySender => index == usize::from(sent.from) % count,
                    Delivery::All => true,
                };
                if is_chosen {
                    let _ = self.inject_bytes(node, sent.from, &sent.bytes);
                }
            }
            return;
        }
        let listener = self.aliases.get(&sent.to).copied().unwrap_or(sent.to);
        if self.nodes.contains_key(&listener) {
            // The node counts rejected packets, and most tests ignore them.
            let _ = self.inject_bytes(listener, sent.from, &sent.bytes);
        } else if self.stubs.contains(&sent.to)
            && let Some(ping) = sent.ping().filter(|ping| ping.target == id(sent.to))
        {
            self.inject(sent.from, sent.to, ack(ping.seq), &[]).expect("an ack");
        } else if self.closed_ports.contains(&sent.to) && self.nodes.contains_key(&sent.from) {
            self.unreachable(sent.from, sent.to);
        }
    }

    fn drain(&mut self, node: u16) {
        let (packets, events) = self.nodes.get_mut(&node).expect("a node").drain(self.now);
        for (Transmit { to, .. }, bytes) in packets {
            let mut sent = Sent { at: self.now, from: node, to, bytes };
            if let Some(shared) = self.shared.as_mut().filter(|it| it.nodes.contains(&node)) {
                (sent.from, shared.last_sender) = (shared.address, node);
            }
            self.sent.push(sent.clone());
            self.in_flight.push_back(sent);
        }
        self.events.entry(node).or_default().extend(events);
    }
}
