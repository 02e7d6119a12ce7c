//! Members that send each other encrypted messages, and an attacker without the key that records
//! their packets. It sends them again: to the same member or another one, at once or after a
//! restart.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use swim_messages::{CAPABILITY, Event, Kind, Messages, Server, Settings};
use swim_protocol::storage::Growable;
use swim_protocol::{
    Config, EncryptionMode, Identity, Instant, Key, KeyRing, Layered, Node, NodeId, Nonces,
    Transmit,
};
use swim_test_node::TestNode;

use super::bytes::Bytes;

const MEMBERS: usize = 4;
const STEPS_MAX: usize = 300;
const RECORDED_MAX: usize = 4_096;
/// Packets that may follow each other without time passing.
const EXCHANGE_MAX: usize = 10_000;
/// The error with which a member measures the age of messages of others.
const CLOCK_MARGIN: Duration = Duration::from_millis(1_100);

/// Members send messages and restart, while the attacker repeats recorded packets. No member
/// delivers a message twice, one for another member, or one from before its start. No exchange of
/// packets is endless. When the attack is over, all messages arrive.
///
/// # Panics
///
/// A rule is broken.
pub fn recordings(bytes: &[u8]) {
    let mut program = Bytes::new(bytes);
    let mut room = Room::new();
    for _ in 0..STEPS_MAX {
        if program.is_empty() {
            break;
        }
        room.step(&mut program);
    }
    room.pass(60, Duration::from_secs(1));
    let number = room.next_number;
    (0..MEMBERS).for_each(|from| room.broadcast(from, 200 * from));
    room.pass(100, Duration::from_millis(100));
    for (index, member) in room.members.iter().enumerate() {
        let others = (0..MEMBERS).filter(|from| *from != index);
        let is_there = |from: usize| member.delivered.contains(&(number + from as u32));
        assert!(others.into_iter().all(is_there), "a message after the attack is missing");
    }
}

struct Member {
    node: TestNode,
    messages: Messages<Server>,
    started_at: Instant,
    delivered: BTreeSet<u32>,
}

struct Packet {
    from: u16,
    to: usize,
    bytes: Vec<u8>,
}

/// A message that was sent: when, and to which member, if not to all.
struct Sent {
    at: Instant,
    reader: Option<usize>,
}

struct Room {
    members: Vec<Member>,
    now: Instant,
    starts: u64,
    flights: VecDeque<Packet>,
    recorded: Vec<Packet>,
    sent: BTreeMap<u32, Sent>,
    next_number: u32,
}

impl Room {
    fn new() -> Self {
        let now = Instant::from_secs(1_000);
        let mut room = Self {
            members: Vec::new(),
            now,
            starts: 0,
            flights: VecDeque::new(),
            recorded: Vec::new(),
            sent: BTreeMap::new(),
            next_number: 0,
        };
        for index in 0..MEMBERS {
            let member = room.start(index);
            room.members.push(member);
        }
        room.pass(50, Duration::from_millis(100));
        assert!(room.members.iter().all(|member| member.node.live_count() == MEMBERS));
        room
    }

    fn start(&mut self, index: usize) -> Member {
        self.starts += 1;
        let (now, address) = (self.now, index as u16 + 1);
        let identity = Identity {
            capabilities: CAPABILITY,
            ..Identity::new(NodeId::new(address.into()), address)
        };
        let (storage, secret) = (Growable::new(16, 0), u128::from(self.starts) << 64 | 1);
        let node = Node::new(identity, Config::lan(), storage, secret, now);
        let mut node = node.expect("the settings are valid");
        let seconds = 1_000_000 + now.since(Instant::ZERO).as_secs() as u32;
        let nonces = Nonces { salt: self.starts, seconds };
        let ring = KeyRing::new(Key::new([7; 32]));
        node.set_keys(ring, EncryptionMode::Require, nonces, now).expect("there is no metadata");
        let seed = if index == 0 { 2 } else { 1 };
        node.join(seed, now).expect("there is room for a seed");
        let run = (node.id(), node.local().generation);
        let (settings, memory) = (Settings::lan(), Server::default());
        let messages = Messages::new(settings, memory, run, node.layer_secret(), now);
        Member { node, messages, started_at: now, delivered: BTreeSet::new() }
    }

    fn step(&mut self, program: &mut Bytes<'_>) {
        let member = program.below(MEMBERS);
        match program.below(10) {
            0 | 1 => self.broadcast(member, 20 * program.below(256)),
            2 => self.send(member, program.below(MEMBERS), 10 * program.below(256)),
            3 => {
                self.members[member] = self.start(member);
                self.settle(member);
            }
            4 => self.pass(1, Duration::from_secs(program.below(40) as u64)),
            5 => self.pass(10, Duration::from_millis(program.byte().into())),
            _ => self.replay(program),
        }
    }

    /// Some packets in the order in which they were recorded, each once or twice.
    fn replay(&mut self, program: &mut Bytes<'_>) {
        let (age, count) = (usize::from(program.word()), program.below(32));
        let (to, again) = (program.below(MEMBERS + 1), program.flip());
        let start = self.recorded.len().saturating_sub(age);
        for index in start..self.recorded.len().min(start + count) {
            let Packet { to: receiver, ref bytes, .. } = self.recorded[index];
            let (to, bytes) = (if to < MEMBERS { to } else { receiver }, bytes.clone());
            for _ in 0..=usize::from(again) {
                self.receive(Packet { from: 99, to, bytes: bytes.clone() });
                self.settle(to);
            }
        }
    }

    fn broadcast(&mut self, from: usize, len: usize) {
        let (now, message) = (self.now, self.message(None, len));
        // An error while there is no room.
        let _ = self.members[from].messages.broadcast(&message, now);
        self.settle(from);
    }

    fn send(&mut self, from: usize, to: usize, len: usize) {
        let (now, message) = (self.now, self.message(Some(to), len));
        let (id, timeout) = (self.members[to].node.id(), Duration::from_secs(5));
        let Member { node, messages, .. } = &mut self.members[from];
        // An error if the member is not known yet, or is the same one.
        let _ = messages.send_to(node, id, (Kind::Message, &message), timeout, now);
        self.settle(from);
    }

    fn message(&mut self, reader: Option<usize>, len: usize) -> Vec<u8> {
        let number = self.next_number;
        self.next_number += 1;
        self.sent.insert(number, Sent { at: self.now, reader });
        let mut message = number.to_le_bytes().to_vec();
        message.resize(4 + len, 7);
        message
    }

    fn pass(&mut self, steps: usize, time: Duration) {
        for _ in 0..steps {
            self.now = self.now.after(time);
            for index in 0..self.members.len() {
                let Member { node, messages, .. } = &mut self.members[index];
                Layered::new(node, messages).handle_timeout(self.now);
                self.settle(index);
            }
        }
    }

    /// Delivers all packets, and those that they cause.
    fn settle(&mut self, index: usize) {
        self.poll(index);
        for _ in 0..EXCHANGE_MAX {
            let Some(packet) = self.flights.pop_front() else { return };
            let to = packet.to;
            self.receive(packet);
            self.poll(to);
        }
        panic!("{EXCHANGE_MAX} packets in a row");
    }

    fn receive(&mut self, Packet { from, to, mut bytes }: Packet) {
        let Some(Member { node, messages, .. }) = self.members.get_mut(to) else { return };
        let _ = Layered::new(node, messages).handle_datagram(from, &mut bytes, self.now);
    }

    fn poll(&mut self, index: usize) {
        let Some(member) = self.members.get_mut(index) else { return };
        member.read(index, &self.sent);
        let (mut buffer, now) = ([0; 1_400], self.now);
        loop {
            let Member { node, messages, .. } = &mut *member;
            let next = Layered::new(node, messages).poll_transmit(now, &mut buffer);
            let Some(Transmit { to, len, .. }) = next else { return };
            let (from, to, bytes) = (index as u16 + 1, usize::from(to) - 1, &buffer[..len]);
            self.flights.push_back(Packet { from, to, bytes: bytes.to_vec() });
            if self.recorded.len() < RECORDED_MAX {
                self.recorded.push(Packet { from, to, bytes: bytes.to_vec() });
            }
        }
    }
}

impl Member {
    fn read(&mut self, index: usize, sent: &BTreeMap<u32, Sent>) {
        while self.node.poll_event().is_some() {}
        while let Some(event) = self.messages.poll_event() {
            let Event::Message { bytes, .. } = event else { continue };
            let number = u32::from_le_bytes(*bytes.first_chunk().expect("a number"));
            let Sent { at, reader } = &sent[&number];
            assert!(self.delivered.insert(number), "message {number} came twice");
            assert!(reader.is_none_or(|reader| reader == index), "{number} is for {reader:?}");
            // A message to one member may arrive after its restart.
            let is_new = reader.is_some() || at.after(CLOCK_MARGIN) >= self.started_at;
            assert!(is_new, "message {number} is from before the start");
        }
    }
}
