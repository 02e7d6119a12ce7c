//! Fuzzes replay attacks. Members exchange encrypted messages while an attacker without the key
//! captures their packets. The attacker replays them to the same or another member, either
//! immediately or after a restart.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use swim_protocol::encryption::{EncryptionMode, Key, KeyRing, NonceParams};
use swim_protocol::layer::{Context, Layer};
use swim_protocol::storage::Growable;
use swim_protocol::{Capabilities, Config, Identity, Instant, Layered, Node, NodeId, Transmit};

use super::input_reader::FuzzInput;
use super::replay_probe::ReplayProbe;

const MEMBERS: usize = 4;
const MAX_STEPS: usize = 300;
const MAX_RECORDED: usize = 4_096;
/// Maximum number of packets that may be exchanged without time advancing.
const MAX_PACKETS_AT_ONCE: usize = 10_000;
/// The margin of error in a member's estimate of the age of another member's message.
const CLOCK_MARGIN: Duration = Duration::from_millis(1_100);

/// A layer that carries the messages of [`fuzz_replay_attacks_on`]. It may drop a message that it
/// cannot send.
pub trait MessageCarrier {
    /// Returns the layer, which the harness drives together with its node.
    fn layer(&mut self) -> &mut dyn Layer<u16, Growable>;

    /// Sends `message` to the member `to`, or to all other members if `to` is `None`.
    fn send(&mut self, cx: &Context<'_, u16, Growable>, to: Option<NodeId>, message: &[u8]);

    /// Returns the next received message, of which only the first four bytes matter.
    fn poll_message(&mut self) -> Option<Vec<u8>>;
}

/// Creates the layer of a node that is starting.
type StartCarrier = fn(&Context<'_, u16, Growable>) -> Box<dyn MessageCarrier>;

/// Fuzzes replay attacks. Members send messages and restart while the attacker replays captured
/// packets. No member may deliver a duplicate, a message addressed to another member, or a
/// broadcast from before the member started. Every packet exchange must terminate, and all messages
/// sent after the attack must arrive.
///
/// # Panics
///
/// Panics if an invariant is violated.
pub fn fuzz_replay_attacks(bytes: &[u8]) {
    fuzz_replay_attacks_on(
        Capabilities::APPLICATION,
        |cx| Box::new(ReplayProbe::new(cx.now())),
        bytes,
    );
}

/// Like [`fuzz_replay_attacks`], but with the layer that `start_carrier` creates. Nodes start with
/// the given `capabilities`.
///
/// # Panics
///
/// Panics if an invariant is violated.
pub fn fuzz_replay_attacks_on(
    capabilities: Capabilities,
    start_carrier: StartCarrier,
    bytes: &[u8],
) {
    let mut input = FuzzInput::new(bytes);
    let mut cluster = ReplayAttackCluster::new(capabilities, start_carrier);
    for _ in 0..MAX_STEPS {
        if input.is_empty() {
            break;
        }
        cluster.step(&mut input);
    }
    // Longer steps would be stalls, which discard the probes that find a restarted member.
    cluster.advance_time(300, Duration::from_millis(200));
    let number = cluster.next_number;
    (0..MEMBERS).for_each(|from| cluster.broadcast(from, 200 * from));
    cluster.advance_time(100, Duration::from_millis(100));
    for (index, member) in cluster.members.iter().enumerate() {
        let others = (0..MEMBERS).filter(|from| *from != index);
        let is_there = |from: usize| member.delivered.contains(&(number + from as u32));
        assert!(others.into_iter().all(is_there), "a message after the attack is missing");
    }
}

struct Member {
    node: Node<u16, Growable>,
    messages: Box<dyn MessageCarrier>,
    started_at: Instant,
    delivered: BTreeSet<u32>,
}

struct Packet {
    from: u16,
    to: usize,
    bytes: Vec<u8>,
}

/// The send time of a message, and its recipient unless it was a broadcast.
struct SentMessage {
    at: Instant,
    recipient: Option<usize>,
}

struct ReplayAttackCluster {
    capabilities: Capabilities,
    start_carrier: StartCarrier,
    members: Vec<Member>,
    now: Instant,
    starts: u64,
    in_flight: VecDeque<Packet>,
    recorded: Vec<Packet>,
    sent: BTreeMap<u32, SentMessage>,
    next_number: u32,
}

impl ReplayAttackCluster {
    fn new(capabilities: Capabilities, start_carrier: StartCarrier) -> Self {
        let now = Instant::from_secs(1_000);
        let mut cluster = Self {
            capabilities,
            start_carrier,
            members: Vec::new(),
            now,
            starts: 0,
            in_flight: VecDeque::new(),
            recorded: Vec::new(),
            sent: BTreeMap::new(),
            next_number: 0,
        };
        for index in 0..MEMBERS {
            let member = cluster.start_member(index);
            cluster.members.push(member);
        }
        cluster.advance_time(50, Duration::from_millis(100));
        assert!(cluster.members.iter().all(|member| member.node.live_count() == MEMBERS));
        cluster
    }

    fn start_member(&mut self, index: usize) -> Member {
        self.starts += 1;
        let (now, address) = (self.now, index as u16 + 1);
        let identity = Identity::new(NodeId::new(address.into()), address)
            .with_capabilities(self.capabilities);
        let (storage, secret) = (Growable::new(16, 0), u128::from(self.starts) << 64 | 1);
        let node = Node::new(identity, Config::lan(), storage, secret, now);
        let mut node = node.expect("the settings are valid");
        let seconds = 1_000_000 + now.saturating_duration_since(Instant::ZERO).as_secs() as u32;
        let nonces = NonceParams { salt: self.starts, seconds };
        let ring = KeyRing::new(Key::new([7; 32]));
        node.set_keys(ring, EncryptionMode::Require, nonces, now).expect("there is no metadata");
        let seed = if index == 0 { 2 } else { 1 };
        node.add_seed(seed, now).expect("the seed list is not full");
        let messages = (self.start_carrier)(&Context::new(&mut node, now));
        Member { node, messages, started_at: now, delivered: BTreeSet::new() }
    }

    fn step(&mut self, input: &mut FuzzInput<'_>) {
        let member = input.read_below(MEMBERS);
        match input.read_below(10) {
            0 | 1 => self.broadcast(member, 20 * input.read_below(256)),
            2 => self.send_direct(member, input.read_below(MEMBERS), 10 * input.read_below(256)),
            3 => {
                self.members[member] = self.start_member(member);
                self.deliver_until_idle(member);
            }
            4 => self.advance_time(1, Duration::from_secs(input.read_below(40) as u64)),
            5 => self.advance_time(10, Duration::from_millis(input.read_u8().into())),
            _ => self.replay_packets(input),
        }
    }

    /// Replays a range of captured packets in their original order, each once or twice.
    fn replay_packets(&mut self, input: &mut FuzzInput<'_>) {
        let (age, count) = (usize::from(input.read_u16()), input.read_below(32));
        let (to, is_sent_twice) = (input.read_below(MEMBERS + 1), input.read_bool());
        let start = self.recorded.len().saturating_sub(age);
        for index in start..self.recorded.len().min(start + count) {
            let Packet { to: receiver, ref bytes, .. } = self.recorded[index];
            let (to, bytes) = (if to < MEMBERS { to } else { receiver }, bytes.clone());
            for _ in 0..=usize::from(is_sent_twice) {
                self.receive(Packet { from: 99, to, bytes: bytes.clone() });
                self.deliver_until_idle(to);
            }
        }
    }

    fn broadcast(&mut self, from: usize, len: usize) {
        let (now, message) = (self.now, self.new_message(None, len));
        let Member { node, messages, .. } = &mut self.members[from];
        messages.send(&Context::new(node, now), None, &message);
        self.deliver_until_idle(from);
    }

    fn send_direct(&mut self, from: usize, to: usize, len: usize) {
        let (now, message) = (self.now, self.new_message(Some(to), len));
        let id = self.members[to].node.id();
        let Member { node, messages, .. } = &mut self.members[from];
        messages.send(&Context::new(node, now), Some(id), &message);
        self.deliver_until_idle(from);
    }

    fn new_message(&mut self, recipient: Option<usize>, len: usize) -> Vec<u8> {
        let number = self.next_number;
        self.next_number += 1;
        self.sent.insert(number, SentMessage { at: self.now, recipient });
        let mut message = number.to_le_bytes().to_vec();
        message.resize(4 + len, 7);
        message
    }

    fn advance_time(&mut self, steps: usize, time: Duration) {
        for _ in 0..steps {
            self.now = self.now.saturating_add(time);
            for index in 0..self.members.len() {
                let Member { node, messages, .. } = &mut self.members[index];
                Layered::new(node, messages.layer()).handle_timeout(self.now);
                self.deliver_until_idle(index);
            }
        }
    }

    /// Delivers a member's packets, and all packets sent in response, until the network is idle.
    fn deliver_until_idle(&mut self, index: usize) {
        self.poll_member(index);
        for _ in 0..MAX_PACKETS_AT_ONCE {
            let Some(packet) = self.in_flight.pop_front() else { return };
            let to = packet.to;
            self.receive(packet);
            self.poll_member(to);
        }
        panic!("{MAX_PACKETS_AT_ONCE} packets were exchanged without time advancing");
    }

    fn receive(&mut self, Packet { from, to, mut bytes }: Packet) {
        let Some(Member { node, messages, .. }) = self.members.get_mut(to) else { return };
        let _ = Layered::new(node, messages.layer()).handle_datagram(from, &mut bytes, self.now);
    }

    fn poll_member(&mut self, index: usize) {
        let Some(member) = self.members.get_mut(index) else { return };
        member.drain_and_check_events(index, &self.sent);
        let (mut buffer, now) = ([0; 1_400], self.now);
        loop {
            let Member { node, messages, .. } = &mut *member;
            let next = Layered::new(node, messages.layer()).poll_transmit(now, &mut buffer);
            let Some(Transmit { to, len, .. }) = next else { return };
            let (from, to, bytes) = (index as u16 + 1, usize::from(to) - 1, &buffer[..len]);
            self.in_flight.push_back(Packet { from, to, bytes: bytes.to_vec() });
            if self.recorded.len() < MAX_RECORDED {
                self.recorded.push(Packet { from, to, bytes: bytes.to_vec() });
            }
        }
    }
}

impl Member {
    fn drain_and_check_events(&mut self, index: usize, sent: &BTreeMap<u32, SentMessage>) {
        while self.node.poll_event().is_some() {}
        while let Some(bytes) = self.messages.poll_message() {
            let number =
                u32::from_le_bytes(*bytes.first_chunk().expect("the message has a number"));
            let SentMessage { at, recipient } = &sent[&number];
            assert!(self.delivered.insert(number), "message {number} was delivered twice");
            assert!(
                recipient.is_none_or(|recipient| recipient == index),
                "{number} is for {recipient:?}"
            );
            // A direct message may legitimately arrive after its recipient has restarted.
            let is_new = recipient.is_some() || at.saturating_add(CLOCK_MARGIN) >= self.started_at;
            assert!(is_new, "message {number} was sent before the member started");
        }
    }
}
