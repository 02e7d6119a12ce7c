//! A few nodes in virtual time. Tests can inspect and forge their packets.
//!
//! Each node runs twice, with [`Fixed`] and [`Growable`] storage of the same capacity and the
//! bounds of a server. Every call must have the same result on both, including all bytes. Packets
//! arrive at once. Packets to an address without a node are only recorded.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use swim_protocol::storage::{Fixed, Growable, Server, WithBounds};
use swim_protocol::wire::{Header, KnownState, Message, Ping, Update};
use swim_protocol::{
    AddressPredicate, Config, Event, Identity, Instant, JoinError, Lifecycle, Member,
    MetadataTooLong, NewError, Node, NodeId, NodeInfo, OUTBOX_LEN_MAX, Rejected, RemoveError,
    SleepError, SnapshotRecord, Stats, Status, Transmit,
};
use swim_test_node::TestNode;

pub use crate::packets::*;

/// Longer than the gossip of any update, and longer than any event waits.
const EVENTS_PER_DRAIN_MAX: usize = 10_000;
const STEPS_PER_MOMENT_MAX: usize = 10_000;
/// Maximum wait for an expected event.
const SEARCH_MAX: Duration = Duration::from_secs(86_000);

/// Servers without anti-entropy.
pub fn quiet() -> Config {
    Config::lan().tuned(|tuning| tuning.anti_entropy = false)
}

/// One probe an hour, no gossip except in answers, and no ping to a suspect for half a minute.
pub fn still() -> Config {
    Config {
        pause_tolerance: Duration::from_secs(60),
        probe_interval: Duration::from_secs(3_600),
        probe_timeout: Config::lan().tuning_values().probe_timeout_min,
        gossip_interval: Duration::ZERO,
        ..quiet()
    }
}

/// Calls a method on both nodes of a twin. The results must be equal.
macro_rules! both {
    ($twin:expr, $method:ident($($argument:expr),*)) => {{
        let fixed = $twin.fixed.$method($($argument),*);
        let growable = $twin.growable.$method($($argument),*);
        assert_eq!(fixed, growable, "the storages differ in {}", stringify!($method));
        fixed
    }};
}

/// The target of a packet, and its bytes.
type Packed = (Transmit<u16>, Vec<u8>);

/// One node with both storages.
pub struct Twin<const MEMBERS: usize, const METADATA: usize> {
    fixed: Node<u16, WithBounds<Fixed<MEMBERS, METADATA>, Server>>,
    growable: TestNode,
}

impl<const MEMBERS: usize, const METADATA: usize> Twin<MEMBERS, METADATA> {
    pub fn new(
        identity: Identity<'_, u16>,
        config: Config,
        secret: u128,
        now: Instant,
    ) -> Result<Self, NewError> {
        let fixed = WithBounds::new(Fixed::new(), Server);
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
    ) -> Result<(), Rejected> {
        let [mut first, mut second] = [bytes.to_vec(), bytes.to_vec()];
        let fixed = self.fixed.handle_datagram(from, &mut first, now);
        let growable = self.growable.handle_datagram(from, &mut second, now);
        assert_eq!(fixed, growable, "the storages differ");
        fixed.map(drop)
    }

    pub fn allow(&mut self, allowed: fn(&u16) -> bool) {
        self.fixed.allow(AddressPredicate::function(allowed));
        self.growable.allow(AddressPredicate::closure(allowed));
    }

    pub fn handle_timeout(&mut self, now: Instant) {
        both!(self, handle_timeout(now));
    }

    pub fn handle_port_unreachable(&mut self, address: u16, now: Instant) {
        both!(self, handle_port_unreachable(address, now));
    }

    pub fn join(&mut self, seed: u16, now: Instant) -> Result<(), JoinError> {
        both!(self, join(seed, now))
    }

    pub fn cancel_join(&mut self, seed: u16) -> bool {
        both!(self, cancel_join(seed))
    }

    pub fn expect_seeds(&mut self, are_expected: bool) {
        both!(self, expect_seeds(are_expected));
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

    pub fn is_leaf(&self) -> bool {
        both!(self, is_leaf())
    }

    pub fn set_metadata(&mut self, metadata: &[u8], now: Instant) -> Result<(), MetadataTooLong> {
        both!(self, set_metadata(metadata, now))
    }

    pub fn remove(&mut self, member: u16, now: Instant) -> Result<(), RemoveError> {
        both!(self, remove(id(member), now))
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

    pub fn incarnation(&self) -> u32 {
        both!(self, incarnation()).number()
    }

    pub fn lifecycle(&self) -> Lifecycle {
        both!(self, lifecycle())
    }

    pub fn live_count(&self) -> usize {
        both!(self, live_count())
    }

    pub fn round_trip(&self, id: NodeId) -> Option<Duration> {
        both!(self, round_trip(id))
    }

    pub fn add_lost_peer(&mut self, member: u16, now: Instant) -> bool {
        both!(self, add_lost_peer(id(member), member, now))
    }

    pub fn snapshot(&self) -> Vec<SnapshotRecord<u16>> {
        let records: Vec<_> = self.fixed.snapshot().collect();
        assert_eq!(records, self.growable.snapshot().collect::<Vec<_>>());
        records
    }

    pub fn is_alone(&self) -> bool {
        both!(self, is_alone())
    }

    pub fn is_isolated(&self) -> bool {
        both!(self, is_isolated())
    }

    pub fn health_score(&self) -> u8 {
        both!(self, health_score())
    }

    pub fn grace_period(&self) -> Duration {
        both!(self, grace_period())
    }

    pub fn stats(&self) -> Stats {
        *both!(self, stats())
    }

    pub fn local(&self) -> Member<'_, u16> {
        both!(self, local())
    }

    pub fn announced_by(&self, node: u16) -> Option<u16> {
        both!(self, announced_by(id(node)))
    }

    pub fn member(&self, member: u16) -> Option<Member<'_, u16>> {
        both!(self, member(id(member)))
    }

    pub fn members(&self) -> Vec<Member<'_, u16>> {
        let members: Vec<_> = self.fixed.members().collect();
        assert_eq!(members, self.growable.members().collect::<Vec<_>>());
        members
    }

    /// All waiting packets and events. There are never more than the outbox holds.
    pub fn drain(&mut self, now: Instant) -> (Vec<Packed>, Vec<Event<u16>>) {
        let mut buffer = vec![0; usize::from(self.fixed.config().datagram_len_max)];
        let mut packets = Vec::new();
        while let Some(transmit) = self.poll_transmit(now, &mut buffer) {
            packets.push((transmit, buffer[..transmit.len].to_vec()));
            assert!(packets.len() <= OUTBOX_LEN_MAX, "the packets do not end");
        }
        let mut events = Vec::new();
        while let Some(event) = self.poll_event() {
            events.push(event);
            assert!(events.len() <= EVENTS_PER_DRAIN_MAX, "the events do not end");
        }
        assert_eq!(self.poll_transmit(now, &mut buffer), None);
        (packets, events)
    }
}

/// Selects the packets that are lost.
type Loss = Box<dyn FnMut(&Sent) -> bool>;

/// Some nodes, the packets between them, and a clock.
pub struct World<const MEMBERS: usize = 16, const METADATA: usize = 32> {
    pub config: Config,
    pub now: Instant,
    nodes: BTreeMap<u16, Twin<MEMBERS, METADATA>>,
    /// Nodes with stalled processes.
    held: BTreeMap<u16, Twin<MEMBERS, METADATA>>,
    /// Further addresses of nodes.
    aliases: BTreeMap<u16, u16>,
    /// Addresses at which only pings are answered.
    puppets: BTreeSet<u16>,
    /// Addresses whose host answers with port unreachable.
    refusing: BTreeSet<u16>,
    losses: Vec<Loss>,
    /// When the next empty packet of `B` arrives, if there are such packets.
    murmur_at: Option<Instant>,
    flight: VecDeque<Sent>,
    sent: Vec<Sent>,
    events: BTreeMap<u16, Vec<Event<u16>>>,
    seed: u64,
}

/// A world of the usual size, without nodes.
pub fn world(config: Config) -> World {
    World::empty(config)
}

/// The node `A`, and members in its table at incarnation 0 that do not exist.
pub fn alone_with(config: Config, members: &[u16]) -> World {
    let mut world = world(config);
    world.start(A);
    world.introduce(A, members);
    world
}

/// Nodes that know each other.
pub fn cluster(config: Config, members: &[u16]) -> World {
    let mut world = world(config);
    members.iter().for_each(|&member| world.start(member));
    world.acquaint(members);
    world
}

impl<const MEMBERS: usize, const METADATA: usize> World<MEMBERS, METADATA> {
    pub fn empty(config: Config) -> Self {
        Self {
            config,
            now: Instant::from_secs(1_000),
            nodes: BTreeMap::new(),
            held: BTreeMap::new(),
            aliases: BTreeMap::new(),
            puppets: BTreeSet::new(),
            refusing: BTreeSet::new(),
            losses: Vec::new(),
            murmur_at: None,
            flight: VecDeque::new(),
            sent: Vec::new(),
            events: BTreeMap::new(),
            seed: 1,
        }
    }

    /// Starts or restarts the process of `member`, at the address with the same number.
    pub fn start(&mut self, member: u16) {
        self.start_as(member, Identity::new(id(member), member));
    }

    pub fn start_as(&mut self, address: u16, identity: Identity<'_, u16>) {
        self.seed += 1;
        let twin = Twin::new(identity, self.config, self.seed.into(), self.now).expect("a node");
        self.nodes.insert(address, twin);
    }

    pub fn kill(&mut self, address: u16) {
        self.nodes.remove(&address);
    }

    /// Answers pings at this address from now on.
    pub fn puppet(&mut self, address: u16) {
        self.puppets.insert(address);
    }

    /// Stalls the process of `member` for a time. Packets to it are lost.
    pub fn pause(&mut self, member: u16, millis: u64) {
        self.hold(member);
        self.run(millis);
        self.release(member);
    }

    /// Stalls the process of `member` from now on.
    pub fn hold(&mut self, member: u16) {
        let twin = self.nodes.remove(&member).expect("a living node");
        self.held.insert(member, twin);
    }

    /// Ends the stall of `member`.
    pub fn release(&mut self, member: u16) {
        let twin = self.held.remove(&member).expect("a node that stands still");
        self.nodes.insert(member, twin);
    }

    /// From now on, packets to `address` arrive at `node`, whose own packets have another source.
    pub fn listen_at(&mut self, address: u16, node: u16) {
        self.aliases.insert(address, node);
    }

    /// From now on, packets to `address` are lost.
    pub fn listen_nowhere(&mut self, address: u16) {
        self.aliases.remove(&address);
    }

    /// From now on, packets to this address are answered with port unreachable, unless a node
    /// listens there.
    pub fn refuse(&mut self, address: u16) {
        self.refusing.insert(address);
    }

    /// Tells `node` that the port at `address` is unreachable.
    pub fn unreachable(&mut self, node: u16, address: u16) {
        self.act(node, |twin, now| twin.handle_port_unreachable(address, now));
    }

    /// Adds members to the table of `node`, without anything to gossip.
    pub fn introduce(&mut self, node: u16, members: &[u16]) {
        let updates: Vec<_> = members.iter().map(|&member| alive(member, 0)).collect();
        for some in updates.chunks(64) {
            self.tell(node, UNKNOWN_NODE, last_page(0), some).expect("a page");
        }
        self.events(node);
    }

    /// Adds nodes to the tables of each other, without anything to gossip.
    pub fn acquaint(&mut self, members: &[u16]) {
        for &node in members {
            for &other in members.iter().filter(|&&other| other != node) {
                let info = self.nodes[&other].local();
                let Member { id, incarnation, generation, capabilities, address, metadata, .. } =
                    info;
                let metadata = metadata.to_vec();
                let address = address.expect("an address of one's own");
                let info = NodeInfo {
                    metadata: &metadata,
                    capabilities,
                    ..NodeInfo::new(incarnation, generation, address)
                };
                let header = self.header(UNKNOWN_NODE);
                let bytes = forge(&header, last_page(0), &[Update::alive(id, info)]);
                self.hand_trusted(node, UNKNOWN_NODE, &bytes).expect("a page");
            }
            self.events(node);
        }
    }

    pub fn header(&self, sender: u16) -> Header {
        Header { label: self.config.label, sender: id(sender), incarnation: at(0), period: 0 }
    }

    /// Delivers a forged datagram of `from` to `node`.
    pub fn tell(
        &mut self,
        node: u16,
        from: u16,
        message: Option<Message<u16>>,
        updates: &[Update<'_, u16>],
    ) -> Result<(), Rejected> {
        let bytes = forge(&self.header(from), message, updates);
        self.hand_trusted(node, from, &bytes)
    }

    /// Delivers gossip of an unknown node to `node`.
    pub fn gossip(&mut self, node: u16, updates: &[Update<'_, u16>]) {
        self.tell(node, UNKNOWN_NODE, None, updates).expect("gossip");
    }

    /// Delivers gossip of a member to `node`.
    pub fn gossip_from(&mut self, from: u16, node: u16, updates: &[Update<'_, u16>]) {
        self.tell(node, from, None, updates).expect("gossip");
    }

    /// Delivers a packet whose members `node` admits without a ping: most of them do not exist.
    pub fn hand_trusted(&mut self, node: u16, from: u16, bytes: &[u8]) -> Result<(), Rejected> {
        self.act(node, |twin, now| {
            both!(twin, trust_hearsay(true));
            let outcome = twin.handle_datagram(from, bytes, now);
            both!(twin, trust_hearsay(false));
            outcome
        })
    }

    pub fn hand(&mut self, node: u16, from: u16, bytes: &[u8]) -> Result<(), Rejected> {
        self.act(node, |twin, now| twin.handle_datagram(from, bytes, now))
    }

    /// Reports the deaths of `members` to `node`, after they were suspect for as long as it takes
    /// until such a report is accepted.
    pub fn report_dead(&mut self, node: u16, members: &[u16]) {
        let known = |&member: &u16| self.known(node, member).expect("a member").1;
        let incarnations: Vec<_> = members.iter().map(known).collect();
        let reported = || members.iter().zip(&incarnations);
        let accusations: Vec<_> =
            reported().map(|(&m, &at)| suspect(m, at, UNKNOWN_NODE)).collect();
        self.gossip(node, &accusations);
        let Config { pause_tolerance, probe_timeout, .. } = self.config;
        let probe_timeout_min = self.config.tuning_values().probe_timeout_min;
        let wait = pause_tolerance / 3 + probe_timeout - probe_timeout_min;
        self.run(wait.as_millis() as u64 + 1);
        let deaths: Vec<_> = reported().map(|(&member, &at)| dead(member, at)).collect();
        self.gossip(node, &deaths);
        assert!(members.iter().all(|&member| self.status(node, member) == Some(Status::Dead)));
    }

    /// An unknown node pings `node`. Returns the ack, with all pending gossip.
    pub fn ask(&mut self, node: u16) -> Sent {
        let start = self.sent.len();
        let local = self.nodes[&node].local();
        let known_state =
            Some(KnownState { incarnation: local.incarnation, status: Status::Alive });
        let ping = Ping { number: 4_711, target: local.id, known_state, digest: None };
        // An unknown node gets no more bytes than it sends.
        let bytes = forge_long(&self.header(UNKNOWN_NODE), Some(Message::Ping(ping)));
        self.hand(node, UNKNOWN_NODE, &bytes).expect("a ping");
        let ack = self.sent[start..].iter().find(|sent| sent.to == UNKNOWN_NODE).cloned();
        ack.expect("an answer")
    }

    /// Calls a method of a node, and polls all output.
    pub fn act<T>(
        &mut self,
        node: u16,
        call: impl FnOnce(&mut Twin<MEMBERS, METADATA>, Instant) -> T,
    ) -> T {
        let twin = self.nodes.get_mut(&node).expect("a living node");
        let outcome = call(twin, self.now);
        self.drain(node);
        outcome
    }

    pub fn join(&mut self, node: u16, seed: u16) {
        self.act(node, |twin, now| twin.join(seed, now)).expect("a seed");
    }

    /// From now on, packets for which `loss` returns true are lost.
    pub fn lose(&mut self, loss: impl FnMut(&Sent) -> bool + 'static) {
        self.losses.push(Box::new(loss));
    }

    /// From now on, all nodes get an empty packet of the member `B` every second.
    pub fn murmur(&mut self) {
        self.murmur_at = Some(self.now);
    }

    /// Delivers packets in flight, and lets time pass.
    pub fn run(&mut self, millis: u64) {
        let end = self.now.after(Duration::from_millis(millis));
        self.run_to(end);
    }

    pub fn run_to(&mut self, end: Instant) {
        while self.step(end) {}
        self.now = end;
    }

    /// Lets time pass until a matching packet is sent. It is still in flight then.
    pub fn next(&mut self, wanted: impl Fn(&Sent) -> bool) -> Sent {
        let end = self.now.after(SEARCH_MAX);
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

    /// Lets time pass until `node` reports this event. Returns the time.
    pub fn until(&mut self, node: u16, event: Event<u16>) -> Instant {
        let end = self.now.after(SEARCH_MAX);
        while !self.events.get(&node).is_some_and(|events| events.contains(&event)) {
            assert!(self.step(end), "no {event:?} in a day");
        }
        self.now
    }

    /// All packets since the last call.
    pub fn sent(&mut self) -> Vec<Sent> {
        std::mem::take(&mut self.sent)
    }

    /// Takes all packets in flight. They do not arrive unless they are delivered by hand.
    pub fn intercept(&mut self) -> Vec<Sent> {
        self.flight.drain(..).collect()
    }

    /// All events of `node` since the last call.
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
        self.nodes[&node].member(member).map(|member| member.status)
    }

    /// The status and the incarnation of `member` at `node`.
    pub fn known(&self, node: u16, member: u16) -> Option<(Status, u32)> {
        let member = self.nodes[&node].member(member)?;
        Some((member.status, member.incarnation.number()))
    }

    /// Delivers one packet, or handles the next timers. False if there is neither.
    fn step(&mut self, end: Instant) -> bool {
        if let Some(sent) = self.flight.pop_front() {
            self.deliver(&sent);
            return true;
        }
        let timers = self.nodes.values().filter_map(|twin| twin.poll_timeout());
        let next = timers.chain(self.murmur_at).min();
        let Some(due) = next.filter(|&due| due <= end) else { return false };
        self.now = self.now.max(due);
        let nodes: Vec<u16> = self.nodes.keys().copied().collect();
        if self.murmur_at.is_some_and(|at| at <= self.now) {
            self.murmur_at = Some(self.now.after(Duration::from_secs(1)));
            nodes.iter().for_each(|&node| self.gossip_from(B, node, &[]));
        }
        for node in nodes {
            self.fire(node);
        }
        true
    }

    /// After timers were handled and outputs were polled, no deadline is overdue.
    fn fire(&mut self, node: u16) {
        for _ in 0..STEPS_PER_MOMENT_MAX {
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
        let listener = self.aliases.get(&sent.to).copied().unwrap_or(sent.to);
        if self.nodes.contains_key(&listener) {
            // Rejections are counted by the node. Most tests ignore them.
            let _ = self.hand(listener, sent.from, &sent.bytes);
        } else if self.puppets.contains(&sent.to)
            && let Some(ping) = sent.ping().filter(|ping| ping.target == id(sent.to))
        {
            self.tell(sent.from, sent.to, ack(ping.number), &[]).expect("an ack");
        } else if self.refusing.contains(&sent.to) && self.nodes.contains_key(&sent.from) {
            self.unreachable(sent.from, sent.to);
        }
    }

    fn drain(&mut self, node: u16) {
        let (packets, events) = self.nodes.get_mut(&node).expect("a node").drain(self.now);
        for (Transmit { to, .. }, bytes) in packets {
            let sent = Sent { at: self.now, from: node, to, bytes };
            self.sent.push(sent.clone());
            self.flight.push_back(sent);
        }
        self.events.entry(node).or_default().extend(events);
    }
}
