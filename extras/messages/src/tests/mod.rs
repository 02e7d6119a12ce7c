//! A test cluster in virtual time, with an attacker that records packets and injects its own.

mod amplification;
mod confirmations;
mod garbage;
mod joining;
mod leaving;
mod losses;
mod ordering;
mod pauses;
mod replays;
mod state;

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use swim_protocol::encryption::{EncryptionMode, Key, KeyRing, NonceParams};
use swim_protocol::layer::Context;
use swim_protocol::storage::Growable;
use swim_protocol::unstable::ContextExt;
use swim_protocol::wire::{Header, PacketWriter, ReceiverBinding, Update};
use swim_protocol::{Config, Identity, Incarnation, Instant, Node, NodeId, NodeInfo};

use crate::log_id::{LogId, LogKind};
use crate::{CAPABILITY, Event, HeapMemory, LayerKind, Messages, MessagesConfig, PayloadKind};

/// The attacker's address.
const OUTSIDE: u16 = 99;
/// Maximum number of packets that members may exchange without time passing.
const MAX_EXCHANGE: usize = 20_000;
const STEP: Duration = Duration::from_millis(5);

type Member = (Node<u16, Growable>, Messages<HeapMemory>);

/// A packet on the network.
#[derive(Clone, Debug)]
struct Sent {
    from: u16,
    to: u16,
    bytes: Vec<u8>,
    /// Whether the packet contains frames of the layer under test.
    is_of_layer: bool,
}

/// An event that a member has reported.
#[derive(Clone, Debug, PartialEq)]
enum Report {
    Message(NodeId, Vec<u8>),
    Missed(NodeId, Option<u64>),
    Delivered,
    TimedOut,
}

/// A cluster whose members are keyed by address. Packets arrive without delay.
struct TestCluster {
    now: Instant,
    has_key: bool,
    layer: LayerKind,
    members: BTreeMap<u16, Member>,
    sent: Vec<Sent>,
    reports: Vec<(u16, Report)>,
    flights: VecDeque<Sent>,
    /// Members whose process is paused, with the packets that are queued for them.
    paused: BTreeMap<u16, Vec<Sent>>,
    /// Members whose application does not poll the layer's events.
    busy: Vec<u16>,
    starts: u64,
    /// Selects the packets that the network drops.
    is_lost: fn(&[u8]) -> bool,
}

fn id(address: u16) -> NodeId {
    NodeId::new(address.into())
}

impl TestCluster {
    /// Creates members 1 to `count`, which all know each other.
    fn new(has_key: bool, count: u16) -> Self {
        Self::with(LayerKind::Messages, has_key, count)
    }

    fn with(layer: LayerKind, has_key: bool, count: u16) -> Self {
        let mut cluster = Self {
            now: Instant::from_secs(1_000),
            has_key,
            layer,
            members: BTreeMap::new(),
            sent: Vec::new(),
            reports: Vec::new(),
            flights: VecDeque::new(),
            paused: BTreeMap::new(),
            busy: Vec::new(),
            starts: 0,
            is_lost: |_| false,
        };
        (1..=count).for_each(|address| cluster.start(address));
        if let Some((_, first)) = cluster.members.get_mut(&1) {
            first.bootstrap();
        }
        cluster.pass(10_000);
        assert!(cluster.members.values().all(|(node, _)| node.live_count() == count.into()));
        cluster.sent.clear();
        cluster
    }

    /// Starts the process of a member, which joins the first one.
    fn start(&mut self, address: u16) {
        self.start_with_secret(address, u128::from(self.starts + 1) << 64 | 5);
    }

    /// Two processes with one secret have the same generation.
    fn start_with_secret(&mut self, address: u16, secret: u128) {
        self.starts += 1;
        let capabilities = self.layer.capability();
        let identity = Identity::new(id(address), address).with_capabilities(capabilities);
        let (identity, storage) =
            (identity.with_epoch(self.starts as u32), Growable::new(4_096, 64));
        let node = Node::new(identity, Config::lan(), storage, secret, self.now);
        let mut node = node.unwrap();
        if self.has_key {
            let seconds =
                1_000_000 + self.now.saturating_duration_since(Instant::ZERO).as_secs() as u32;
            let nonces = NonceParams { salt: self.starts, seconds };
            let ring = KeyRing::new(Key::new([7; 32]));
            node.set_keys(ring, EncryptionMode::Require, nonces, self.now).unwrap();
        }
        let run = (node.id(), node.local().generation);
        let memory = HeapMemory::default();
        let settings = MessagesConfig { layer: self.layer, ..MessagesConfig::lan() };
        let messages = Messages::new(
            settings,
            memory,
            run,
            Context::new(&mut node, self.now).secret(),
            self.now,
        );
        if address > 1 {
            node.add_seed(1, self.now).unwrap();
        }
        self.members.insert(address, (node, messages));
        self.settle(address);
    }

    /// Replaces a member's messaging layer with an empty one that has the given memory.
    fn set_memory(&mut self, address: u16, memory: HeapMemory) {
        self.replace_layer(address, MessagesConfig::lan(), memory);
    }

    fn replace_layer(&mut self, address: u16, config: MessagesConfig, memory: HeapMemory) {
        let (node, messages) = self.members.get_mut(&address).unwrap();
        let run = (node.id(), node.local().generation);
        let config = MessagesConfig { layer: self.layer, ..config };
        *messages =
            Messages::new(config, memory, run, Context::new(node, self.now).secret(), self.now);
    }

    /// Kills the process of a member.
    fn kill(&mut self, address: u16) {
        self.members.remove(&address);
    }

    fn pause(&mut self, address: u16) {
        self.paused.insert(address, Vec::new());
    }

    /// Resumes a paused member, which then reads all queued packets.
    fn resume(&mut self, address: u16) {
        self.flights.extend(self.paused.remove(&address).unwrap());
        self.settle(address);
    }

    fn pass(&mut self, millis: u64) {
        let end = self.now.saturating_add(Duration::from_millis(millis));
        while self.now < end {
            self.now = self.now.saturating_add(STEP);
            for address in self.members.keys().copied().collect::<Vec<_>>() {
                if self.paused.contains_key(&address) {
                    continue;
                }
                let (node, messages) = self.members.get_mut(&address).unwrap();
                node.handle_timeout(self.now);
                messages.handle_timeout(&Context::new(node, self.now), self.now);
                self.settle(address);
            }
        }
    }

    /// Delivers the packets of a member, and all packets that follow from them.
    fn settle(&mut self, address: u16) {
        self.poll(address);
        for _ in 0..MAX_EXCHANGE {
            let Some(sent) = self.flights.pop_front() else { return };
            if let Some(waiting) = self.paused.get_mut(&sent.to) {
                waiting.push(sent);
                continue;
            }
            let Sent { from, to, mut bytes, .. } = sent;
            self.receive(from, to, &mut bytes);
            self.poll(to);
        }
        panic!("{MAX_EXCHANGE} packets at one moment, such as {:?}", self.flights);
    }

    fn receive(&mut self, from: u16, to: u16, bytes: &mut [u8]) -> bool {
        let Some((node, messages)) = self.members.get_mut(&to) else { return false };
        let received = node.handle_datagram(from, bytes, self.now);
        if let Ok(received) = &received {
            messages.handle_frames(&mut Context::new(node, self.now), received, self.now);
        }
        received.is_ok()
    }

    fn poll(&mut self, address: u16) {
        let Some((node, messages)) = self.members.get_mut(&address) else { return };
        while !self.busy.contains(&address)
            && let Some(event) = messages.poll_event()
        {
            let report = match event {
                Event::Message { from, bytes, .. } | Event::Record { from, bytes, .. } => {
                    Report::Message(from, bytes.to_vec())
                }
                Event::Missed { from, bytes } => Report::Missed(from, bytes),
                Event::Delivered(_) => Report::Delivered,
                Event::TimedOut(_) => Report::TimedOut,
            };
            self.reports.push((address, report));
        }
        while node.poll_event().is_some() {}
        let (mut buffer, now, is_lost) = ([0; 1_400], self.now, self.is_lost);
        let mut post = |to, packet: &[u8], is_of_layer| {
            let sent = Sent { from: address, to, bytes: packet.to_vec(), is_of_layer };
            self.sent.push(sent.clone());
            self.flights.extend(Some(sent).filter(|sent| !is_lost(&sent.bytes)));
        };
        while let Some(transmit) = node.poll_transmit(now, &mut buffer) {
            post(transmit.to, &buffer[..transmit.len], false);
        }
        while let Some(transmit) = messages.poll_transmit(&mut Context::new(node, now), &mut buffer)
        {
            post(transmit.to, &buffer[..transmit.len], true);
        }
    }

    /// Sends a packet from the attacker to a member. Returns `true` if the node accepted it.
    fn attack(&mut self, to: u16, packet: &[u8]) -> bool {
        let is_accepted = self.receive(OUTSIDE, to, &mut packet.to_vec());
        self.settle(to);
        is_accepted
    }

    /// Forges a cleartext packet from any sender that the member `to` accepts.
    fn forge(&self, sender: NodeId, to: u16, fill: impl FnOnce(&mut PacketWriter<'_>)) -> Vec<u8> {
        let node = &self.members[&to].0;
        let incarnation = node.member(sender).map_or(Incarnation::default(), |it| it.incarnation);
        let run = ReceiverBinding::new(node.id(), node.local().generation);
        let label = run.xor_into_label(node.config().label);
        let header = Header { label, sender, incarnation, period: 0 };
        let mut buffer = [0; 1_400];
        let mut writer = PacketWriter::new(&mut buffer, &header).unwrap().bind_to_generation(0);
        fill(&mut writer);
        let len = writer.finish();
        buffer[..len].to_vec()
    }

    /// Adds a fake member with any address to the table of the member `at`.
    fn add_fake_member(&mut self, member: NodeId, address: u16, number: u16, at: u16) {
        let incarnation = Incarnation::new(0, 7, number);
        let info =
            NodeInfo { capabilities: CAPABILITY.bits(), ..NodeInfo::new(incarnation, address) };
        // Use another fake member as the sender, because a record about a third member is not
        // validated.
        let packet = self.forge(NodeId::new(0x777), at, |writer| {
            assert!(writer.write_update(&Update::alive(member, info)));
        });
        self.attack(at, &packet);
    }

    fn log_of(&self, address: u16, kind: LogKind) -> LogId {
        let (node, messages) = &self.members[&address];
        let (generation, instance) = (node.local().generation, messages.instance());
        LogId { owner: node.id(), generation, instance, kind }
    }

    fn broadcast(&mut self, from: u16, message: &[u8]) {
        let now = self.now;
        let messages = &mut self.members.get_mut(&from).unwrap().1;
        match self.layer {
            LayerKind::Messages => drop(messages.broadcast(message, now).unwrap()),
            LayerKind::State => drop(messages.publish(message, now).unwrap()),
        }
        self.settle(from);
    }

    fn send(&mut self, from: u16, to: u16, message: &[u8]) {
        let now = self.now;
        let (node, messages) = self.members.get_mut(&from).unwrap();
        let timeout = Duration::from_secs(10);
        messages
            .send_to(
                &Context::new(node, now),
                id(to),
                (PayloadKind::Message, message),
                timeout,
                now,
            )
            .unwrap();
        self.settle(from);
    }

    /// Returns how many times a member has delivered `message`.
    fn count(&self, at: u16, message: &[u8]) -> usize {
        let is_it = |report: &Report| matches!(report, Report::Message(_, it) if it == message);
        self.reports.iter().filter(|(address, report)| *address == at && is_it(report)).count()
    }

    /// Returns the senders that a member has reported losses of.
    fn missed(&self, at: u16) -> Vec<NodeId> {
        let reports = self.reports.iter().filter(|(address, _)| *address == at);
        let sender = |(_, report): &(u16, Report)| match report {
            Report::Missed(from, _) => Some(*from),
            _ => None,
        };
        reports.filter_map(sender).collect()
    }

    fn confirmed(&self, at: u16) -> usize {
        let is_it = |entry: &&(u16, Report)| **entry == (at, Report::Delivered);
        self.reports.iter().filter(is_it).count()
    }

    /// Returns the recorded packets of this layer from one member to another.
    fn recorded(&self, from: u16, to: Option<u16>) -> Vec<Vec<u8>> {
        let sent = self.sent.iter().filter(|sent| sent.is_of_layer && sent.from == from);
        sent.filter(|sent| to.is_none_or(|to| to == sent.to)).map(|it| it.bytes.clone()).collect()
    }

    /// Returns the number of bytes of this layer that were sent to an address.
    fn bytes_to(&self, address: u16) -> usize {
        let sent = self.sent.iter().filter(|sent| sent.to == address && sent.is_of_layer);
        sent.map(|sent| sent.bytes.len()).sum()
    }
}
