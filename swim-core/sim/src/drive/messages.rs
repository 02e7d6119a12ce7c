//! A few members that send each other messages, over a network that the program controls.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use swim_messages::{Board, CAPABILITY, Event, Kind, Memory, Messages, Receipt, Server, Settings};
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, Layered, Node, NodeId};
use swim_test_node::TestNode;

use super::bytes::Bytes;

const MEMBERS: usize = 4;
/// A datagram that is delayed for longer is lost.
const DELAY_MAX: Duration = Duration::from_secs(60);
/// Datagrams on their way. More are lost.
const FLIGHTS_MAX: usize = 64;
const STEPS_MAX: usize = 400;
/// After a long silence, members compare their logs once a minute.
const SETTLING_SECONDS: usize = 600;
/// Bytes before a message in its log, if it is shorter than 128 bytes.
const RECORD_HEADER_LEN: u64 = 4;

/// Members send messages of up to 90 bytes. Their datagrams are lost, delayed, swapped and
/// repeated. Then the network works again for ten minutes. Each member must have delivered the
/// messages of each other one in order and once, or have reported what is missing to the byte.
///
/// If the first byte is odd, one member also sends any frames. Then only the order is checked, and
/// that nothing panics or runs forever.
///
/// # Panics
///
/// A rule is broken.
pub fn messages(bytes: &[u8]) {
    let mut program = Bytes::new(bytes);
    let options = program.byte();
    let is_hostile = options & 1 != 0;
    if options & 2 == 0 {
        let memory = Server { logs_max: 16, log_len_max: 400, store_max: 1_200 };
        Room::new(memory, Settings::lan()).run(program, is_hostile);
    } else {
        Room::new(Board::<16, 100, 400>, Settings::board()).run(program, is_hostile);
    }
}

/// A datagram of the layer.
struct Flight {
    sent_at: Instant,
    from: usize,
    to: usize,
    bytes: Vec<u8>,
}

struct Member<M: Memory> {
    node: TestNode,
    messages: Messages<M>,
    /// Bytes appended to the log for all.
    sent: u64,
    /// When the first of them was sent.
    sent_since: Instant,
    /// When the first packet of each member has arrived.
    known_since: [Option<Instant>; MEMBERS],
    next_number: u32,
    /// By sender.
    heard: BTreeMap<NodeId, Heard>,
    /// Messages to single members: receiver and number.
    sent_to: BTreeMap<Receipt, (usize, u32)>,
    /// Those that have arrived here: sender and number.
    received: BTreeSet<(NodeId, u32)>,
    confirmed: Vec<Receipt>,
}

/// What a member has heard from another one.
#[derive(Default)]
struct Heard {
    bytes: u64,
    missed: u64,
    is_unknown: bool,
    last_number: Option<u32>,
}

struct Room<M: Memory> {
    members: Vec<Member<M>>,
    flights: VecDeque<Flight>,
    now: Instant,
    /// Whether a member sends any frames.
    is_hostile: bool,
}

impl<M: Memory> Room<M> {
    fn new(memory: M, settings: Settings) -> Self {
        let now = Instant::from_secs(1);
        let member = |number: usize| {
            let address = number as u16 + 1;
            let id = NodeId::new(address.into());
            let identity = Identity { capabilities: CAPABILITY, ..Identity::new(id, address) };
            let secret = u128::from(address);
            let node = Node::new(identity, Config::lan(), Growable::new(8, 0), secret, now);
            let node = node.expect("the settings are valid");
            let run = (id, node.local().generation);
            let messages = Messages::new(settings, memory, run, secret as u64, now);
            Member {
                node,
                messages,
                sent: 0,
                sent_since: now,
                known_since: [None; MEMBERS],
                next_number: 0,
                heard: BTreeMap::new(),
                sent_to: BTreeMap::new(),
                received: BTreeSet::new(),
                confirmed: Vec::new(),
            }
        };
        let members = (0..MEMBERS).map(member).collect();
        let mut room = Self { members, flights: VecDeque::new(), now, is_hostile: false };
        for member in &mut room.members[1..] {
            member.node.join(1, now).expect("there is room for a seed");
        }
        for _ in 0..30 {
            room.pass(Duration::from_millis(100));
        }
        assert!(room.members.iter().all(|member| member.node.live_count() == MEMBERS));
        room
    }

    fn run(mut self, mut program: Bytes<'_>, is_hostile: bool) {
        self.is_hostile = is_hostile;
        for _ in 0..STEPS_MAX {
            if program.is_empty() {
                break;
            }
            self.step(&mut program, is_hostile);
        }
        for _ in 0..SETTLING_SECONDS {
            self.pass(Duration::from_secs(1));
            while !self.flights.is_empty() {
                self.deliver(0);
            }
        }
        if !is_hostile {
            self.check();
        }
    }

    fn step(&mut self, program: &mut Bytes<'_>, is_hostile: bool) {
        let member = program.below(MEMBERS);
        let flight = program.below(self.flights.len().max(1));
        match program.below(10) {
            0 | 1 => self.broadcast(member, program.below(90)),
            2 => self.send(member, program.below(MEMBERS), program.below(90)),
            3 => drop(self.flights.remove(flight)),
            4 => {
                if let Some(Flight { sent_at, from, to, bytes }) = self.flights.get(flight) {
                    let copy =
                        Flight { sent_at: *sent_at, from: *from, to: *to, bytes: bytes.clone() };
                    self.flights.push_back(copy);
                }
            }
            5 => self.pass(Duration::from_millis(program.byte().into())),
            6 if is_hostile => {
                let (kind, len) = (40 + program.below(6) as u8, program.below(60));
                self.forge(member, program.below(MEMBERS), (kind, program.take(len)));
            }
            6 => self.pass(Duration::from_secs(program.below(20) as u64)),
            _ => self.deliver(flight),
        }
    }

    fn broadcast(&mut self, index: usize, len: usize) {
        let (now, member) = (self.now, &mut self.members[index]);
        let mut message = member.next_number.to_le_bytes().to_vec();
        message.resize(4 + len, index as u8);
        if member.messages.broadcast(&message, now).is_ok() {
            member.next_number += 1;
            member.sent_since = if member.sent == 0 { now } else { member.sent_since };
            member.sent += RECORD_HEADER_LEN + message.len() as u64;
        }
        self.drain(index);
    }

    fn send(&mut self, from: usize, to: usize, len: usize) {
        let (now, id) = (self.now, self.members[to].node.id());
        let Member { node, messages, next_number, sent_to, .. } = &mut self.members[from];
        let mut message = next_number.to_le_bytes().to_vec();
        message.resize(4 + len, 7);
        let timeout = Duration::from_secs(3);
        if let Ok(receipt) = messages.send_to(node, id, (Kind::Answer, &message), timeout, now) {
            sent_to.insert(receipt, (to, *next_number));
            *next_number += 1;
        }
        self.drain(from);
    }

    /// Any frame from one member to another.
    fn forge(&mut self, from: usize, to: usize, (kind, body): (u8, &[u8])) {
        let (now, id) = (self.now, self.members[to].node.id());
        let mut buffer = [0; 1_400];
        let length = [body.len() as u8, kind];
        let transmit = self.members[from].node.write_to(id, now, &mut buffer, |writer| {
            writer.copy_frames(&[&length, body].concat());
        });
        if let Some(transmit) = transmit {
            let bytes = buffer[..transmit.len].to_vec();
            self.flights.push_back(Flight { sent_at: now, from, to, bytes });
        }
    }

    /// Lets time pass, and timers fire.
    fn pass(&mut self, duration: Duration) {
        self.now = self.now.after(duration);
        for index in 0..MEMBERS {
            let Member { node, messages, .. } = &mut self.members[index];
            Layered::new(node, &mut *messages).handle_timeout(self.now);
            let next = messages.poll_timeout();
            assert!(next.is_none_or(|next| next > self.now), "a deadline that does not end");
            self.drain(index);
        }
    }

    fn deliver(&mut self, flight: usize) {
        let Some(flight) = self.flights.remove(flight) else { return };
        let Flight { sent_at, from, to, mut bytes } = flight;
        if self.now.since(sent_at) > DELAY_MAX {
            return;
        }
        let now = self.now;
        self.members[to].known_since[from].get_or_insert(now);
        let Member { node, messages, .. } = &mut self.members[to];
        let received =
            Layered::new(node, messages).handle_datagram(from as u16 + 1, &mut bytes, now);
        received.expect("a packet of a member");
        self.drain(to);
    }

    /// Takes all output. Packets of membership arrive at once.
    fn drain(&mut self, index: usize) {
        let mut buffer = [0; 1_400];
        while let Some(transmit) = self.members[index].node.poll_transmit(self.now, &mut buffer) {
            let to = usize::from(transmit.to) - 1;
            let packet = &mut buffer[..transmit.len];
            let _ = self.members[to].node.handle_datagram(index as u16 + 1, packet, self.now);
            self.drain(to);
        }
        while self.members[index].node.poll_event().is_some() {}
        // Others hear only of messages that were read.
        self.members[index].read(self.is_hostile);
        self.check_confirmed(index);
        let (now, Member { node, messages, .. }) = (self.now, &mut self.members[index]);
        let mut layered = Layered::new(node, messages);
        while let Some(transmit) = layered.poll_transmit(now, &mut buffer) {
            if self.flights.len() < FLIGHTS_MAX {
                let (to, bytes) = (usize::from(transmit.to) - 1, buffer[..transmit.len].to_vec());
                self.flights.push_back(Flight { sent_at: now, from: index, to, bytes });
            }
        }
    }

    /// A confirmed message has arrived.
    fn check_confirmed(&mut self, index: usize) {
        let sender = self.members[index].node.id();
        for receipt in core::mem::take(&mut self.members[index].confirmed) {
            let (to, number) = self.members[index].sent_to[&receipt];
            let is_there = self.members[to].received.contains(&(sender, number));
            assert!(is_there || self.is_hostile, "{receipt:?} did not arrive");
        }
    }

    /// What was lost is known to the byte, unless a member had no packet of the sender before.
    fn check(&self) {
        for (index, sender) in self.members.iter().enumerate() {
            let id = sender.node.id();
            for reader in self.members.iter().filter(|reader| reader.node.id() != id) {
                let nothing = Heard::default();
                let heard = reader.heard.get(&id).unwrap_or(&nothing);
                let known = heard.bytes + heard.missed;
                let was_known =
                    reader.known_since[index].is_some_and(|since| since < sender.sent_since);
                let is_unknown = heard.is_unknown || !was_known;
                let is_right = known == sender.sent || (is_unknown && known < sender.sent);
                assert!(
                    is_right,
                    "{:?} has {} bytes of {id:?}, and misses {}: {} were sent",
                    reader.node.id(),
                    heard.bytes,
                    heard.missed,
                    sender.sent
                );
            }
        }
    }
}

impl<M: Memory> Member<M> {
    fn read(&mut self, is_hostile: bool) {
        while let Some(event) = self.messages.poll_event() {
            match event {
                Event::Message { from, kind: Kind::Message, bytes, .. } => {
                    let heard = self.heard.entry(from).or_default();
                    heard.bytes += RECORD_HEADER_LEN + bytes.len() as u64;
                    let Some(number) = bytes.first_chunk() else { continue };
                    let number = u32::from_le_bytes(*number);
                    let last = heard.last_number.replace(number);
                    assert!(
                        is_hostile || last < Some(number),
                        "message {number} of {from:?} after {last:?}"
                    );
                }
                Event::Missed { from, bytes } => {
                    let heard = self.heard.entry(from).or_default();
                    heard.missed += bytes.unwrap_or(0);
                    heard.is_unknown |= bytes.is_none();
                }
                Event::Message { from, kind: Kind::Answer, bytes, .. } => {
                    let Some(number) = bytes.first_chunk() else { continue };
                    let is_new = self.received.insert((from, u32::from_le_bytes(*number)));
                    assert!(is_new || is_hostile, "a message of {from:?} to one member came twice");
                }
                Event::Delivered(receipt) => self.confirmed.push(receipt),
                _ => {}
            }
        }
    }
}
