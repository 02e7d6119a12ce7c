//! Fuzzes the messaging layer with a few members on a network that the fuzzer controls.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use swim_fuzz_harness::FuzzInput;
use swim_messages::{
    CAPABILITY, Event, FixedMemory, HeapMemory, Memory, Messages, MessagesConfig, PayloadKind,
    Receipt,
};
use swim_protocol::layer::Context;
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, Layered, Node, NodeId};

const MEMBERS: usize = 4;
/// A datagram that is delayed for longer than this is dropped.
const MAX_DELAY: Duration = Duration::from_secs(60);
/// Maximum number of datagrams in flight. Any further datagrams are dropped.
const MAX_IN_FLIGHT: usize = 64;
const MAX_STEPS: usize = 400;
/// How long the cluster runs after the faults end. Several minutes are needed because long-idle
/// members compare their message logs only once a minute.
const SETTLING_SECONDS: usize = 600;

/// Fuzzes the messaging layer. Members send messages of up to 90 bytes while their datagrams are
/// dropped, delayed, reordered and duplicated. The network is then reliable for ten minutes. By
/// then, each member must have delivered every other member's messages in order and exactly once,
/// or have reported a loss. With enough logs, it must report one only for a sender of which it
/// lacks a message.
///
/// If the first input byte is odd, members also send arbitrary frames. In that case the delivery
/// guarantees are not checked, but nothing may panic or loop forever.
///
/// # Panics
///
/// Panics if an invariant is violated.
pub fn fuzz_messaging(bytes: &[u8]) {
    let mut input = FuzzInput::new(bytes);
    let options = input.read_u8();
    let is_hostile = options & 1 != 0;
    if options & 2 == 0 {
        // With fewer logs than senders, logs are evicted and fetched again.
        let max_logs = if options & 4 == 0 { 16 } else { 2 };
        let memory = HeapMemory::default()
            .with_max_logs(max_logs)
            .with_max_log_len(400)
            .with_max_store(1_200);
        let cluster = MessagingCluster::new(memory, MessagesConfig::lan());
        run_and_check(cluster, input, is_hostile, max_logs < MEMBERS);
    } else {
        let memory = FixedMemory::<16, 100, 400>;
        let cluster = MessagingCluster::new(memory, MessagesConfig::embedded());
        run_and_check(cluster, input, is_hostile, false);
    }
}

fn run_and_check<M: Memory>(
    mut cluster: MessagingCluster<M>,
    input: FuzzInput<'_>,
    is_hostile: bool,
    evicts_logs: bool,
) {
    cluster.run(input, is_hostile);
    if !is_hostile {
        cluster.check_delivered_or_missed(evicts_logs);
    }
}

/// A datagram of the messaging layer that is in flight.
struct InFlightPacket {
    sent_at: Instant,
    from: usize,
    to: usize,
    bytes: Vec<u8>,
}

struct Member<M: Memory> {
    node: Node<u16, Growable>,
    messages: Messages<M>,
    /// The number of broadcasts that this member has sent.
    sent: u64,
    next_number: u32,
    /// The greatest Lamport counter that this member has sent or delivered.
    latest_counter: u64,
    /// The broadcasts that this member has received, by sender.
    broadcasts: BTreeMap<NodeId, ReceivedBroadcasts>,
    /// The recipient and number of each direct message that this member has sent.
    sent_to: BTreeMap<Receipt, (usize, u32)>,
    /// The sender and number of each direct message that this member has received.
    received: BTreeSet<(NodeId, u32)>,
    confirmed: Vec<Receipt>,
}

/// A summary of the broadcasts that a member has received from one sender.
#[derive(Default)]
struct ReceivedBroadcasts {
    count: u64,
    is_loss_reported: bool,
    last_number: Option<u32>,
}

struct MessagingCluster<M: Memory> {
    members: Vec<Member<M>>,
    in_flight: VecDeque<InFlightPacket>,
    now: Instant,
    /// Whether members may send arbitrary frames.
    is_hostile: bool,
}

impl<M: Memory> MessagingCluster<M> {
    fn new(memory: M, settings: MessagesConfig) -> Self {
        let now = Instant::from_secs(1);
        let member = |number: usize| {
            let address = number as u16 + 1;
            let id = NodeId::new(address.into());
            let identity = Identity::new(id, address).with_capabilities(CAPABILITY);
            let secret = u128::from(address);
            let node = Node::new(identity, Config::lan(), Growable::new(8, 0), secret, now);
            let node = node.expect("the settings are valid");
            let run = (id, node.local().generation);
            let messages = Messages::new(settings, memory, run, secret as u64, now);
            Member {
                node,
                messages,
                sent: 0,
                next_number: 0,
                latest_counter: 0,
                broadcasts: BTreeMap::new(),
                sent_to: BTreeMap::new(),
                received: BTreeSet::new(),
                confirmed: Vec::new(),
            }
        };
        let members = (0..MEMBERS).map(member).collect();
        let mut cluster = Self { members, in_flight: VecDeque::new(), now, is_hostile: false };
        for member in &mut cluster.members[1..] {
            member.node.add_seed(1, now).expect("the seed list is not full");
        }
        for _ in 0..30 {
            cluster.advance_time(Duration::from_millis(100));
        }
        assert!(cluster.members.iter().all(|member| member.node.live_count() == MEMBERS));
        cluster
    }

    fn run(&mut self, mut input: FuzzInput<'_>, is_hostile: bool) {
        self.is_hostile = is_hostile;
        for _ in 0..MAX_STEPS {
            if input.is_empty() {
                break;
            }
            self.step(&mut input, is_hostile);
        }
        for _ in 0..SETTLING_SECONDS {
            self.advance_time(Duration::from_secs(1));
            while !self.in_flight.is_empty() {
                self.deliver(0);
            }
        }
    }

    fn step(&mut self, input: &mut FuzzInput<'_>, is_hostile: bool) {
        let member = input.read_below(MEMBERS);
        let flight = input.read_below(self.in_flight.len().max(1));
        match input.read_below(10) {
            0 | 1 => self.broadcast(member, input.read_below(90)),
            2 => {
                let (to, len) = (input.read_below(MEMBERS), input.read_below(90));
                // Messages to one member share a log, so the fate of one can affect the others.
                let burst_len = if len < 45 { 3 } else { 1 };
                (len..len + burst_len).for_each(|len| self.send_direct(member, to, len));
            }
            3 => drop(self.in_flight.remove(flight)),
            4 => {
                if let Some(InFlightPacket { sent_at, from, to, bytes }) =
                    self.in_flight.get(flight)
                {
                    let copy = InFlightPacket {
                        sent_at: *sent_at,
                        from: *from,
                        to: *to,
                        bytes: bytes.clone(),
                    };
                    self.in_flight.push_back(copy);
                }
            }
            5 => self.advance_time(Duration::from_millis(input.read_u8().into())),
            6 if is_hostile => {
                let (kind, len) = (40 + input.read_below(8) as u8, input.read_below(60));
                self.send_forged_frame(member, input.read_below(MEMBERS), (kind, input.take(len)));
            }
            6 => self.advance_time(Duration::from_secs(input.read_below(20) as u64)),
            _ => self.deliver(flight),
        }
    }

    fn broadcast(&mut self, index: usize, len: usize) {
        let (now, member) = (self.now, &mut self.members[index]);
        let mut message = member.next_number.to_le_bytes().to_vec();
        message.resize(4 + len, index as u8);
        if let Ok(time) = member.messages.broadcast(&message, now) {
            assert!(self.is_hostile || time.counter > member.latest_counter, "{time:?} is old");
            member.latest_counter = time.counter;
            member.next_number += 1;
            member.sent += 1;
        }
        self.drain_output(index);
    }

    fn send_direct(&mut self, from: usize, to: usize, len: usize) {
        let (now, id) = (self.now, self.members[to].node.id());
        let Member { node, messages, next_number, sent_to, .. } = &mut self.members[from];
        let mut message = next_number.to_le_bytes().to_vec();
        message.resize(4 + len, 7);
        // A later message may time out before an earlier one.
        let timeout = Duration::from_millis([3_000, 100, 30_000][len % 3]);
        if let Ok(receipt) = messages.send_to(
            &Context::new(node, now),
            id,
            (PayloadKind::Response, &message),
            timeout,
            now,
        ) {
            sent_to.insert(receipt, (to, *next_number));
            *next_number += 1;
        }
        self.drain_output(from);
    }

    /// Sends an arbitrary frame from one member to another.
    fn send_forged_frame(&mut self, from: usize, to: usize, (kind, body): (u8, &[u8])) {
        let (now, id) = (self.now, self.members[to].node.id());
        let mut buffer = [0; 1_400];
        let length = [body.len() as u8, kind];
        let transmit = Context::new(&mut self.members[from].node, now).write_packet(
            id,
            &mut buffer,
            |writer| {
                writer.write_encoded_frames(&[&length, body].concat());
                Ok(())
            },
        );
        if let Ok(transmit) = transmit {
            let bytes = buffer[..transmit.len].to_vec();
            self.in_flight.push_back(InFlightPacket { sent_at: now, from, to, bytes });
        }
    }

    /// Advances time by `duration` and fires the timers of all members.
    fn advance_time(&mut self, duration: Duration) {
        self.now = self.now.saturating_add(duration);
        for index in 0..MEMBERS {
            let Member { node, messages, .. } = &mut self.members[index];
            Layered::new(node, &mut *messages).handle_timeout(self.now);
            let next = messages.poll_timeout();
            assert!(next.is_none_or(|next| next > self.now), "a deadline is still due");
            self.drain_output(index);
        }
    }

    fn deliver(&mut self, flight: usize) {
        let Some(flight) = self.in_flight.remove(flight) else { return };
        let InFlightPacket { sent_at, from, to, mut bytes } = flight;
        if self.now.saturating_duration_since(sent_at) > MAX_DELAY {
            return;
        }
        let now = self.now;
        let Member { node, messages, .. } = &mut self.members[to];
        let received =
            Layered::new(node, messages).handle_datagram(from as u16 + 1, &mut bytes, now);
        received.expect("a member's packet is valid");
        self.drain_output(to);
    }

    /// Polls all output of a member. Membership packets are delivered immediately.
    fn drain_output(&mut self, index: usize) {
        let mut buffer = [0; 1_400];
        while let Some(transmit) = self.members[index].node.poll_transmit(self.now, &mut buffer) {
            let to = usize::from(transmit.to) - 1;
            let packet = &mut buffer[..transmit.len];
            let _ = self.members[to].node.handle_datagram(index as u16 + 1, packet, self.now);
            self.drain_output(to);
        }
        while self.members[index].node.poll_event().is_some() {}
        // A member advertises a message to its peers only after its application has read the
        // message.
        self.members[index].drain_and_check_events(self.is_hostile);
        self.check_confirmed_messages_arrived(index);
        let (now, Member { node, messages, .. }) = (self.now, &mut self.members[index]);
        let mut layered = Layered::new(node, messages);
        while let Some(transmit) = layered.poll_transmit(now, &mut buffer) {
            if self.in_flight.len() < MAX_IN_FLIGHT {
                let (to, bytes) = (usize::from(transmit.to) - 1, buffer[..transmit.len].to_vec());
                self.in_flight.push_back(InFlightPacket { sent_at: now, from: index, to, bytes });
            }
        }
    }

    /// Checks that every confirmed direct message has reached its recipient.
    fn check_confirmed_messages_arrived(&mut self, index: usize) {
        let sender = self.members[index].node.id();
        for receipt in core::mem::take(&mut self.members[index].confirmed) {
            let (to, number) = self.members[index].sent_to[&receipt];
            let is_there = self.members[to].received.contains(&(sender, number));
            assert!(is_there || self.is_hostile, "{receipt:?} did not arrive");
        }
    }

    /// Checks that each member has delivered all broadcasts of a sender, or has reported a loss.
    /// After an eviction, one report stands for all senders, and may be without a loss.
    fn check_delivered_or_missed(&self, evicts_logs: bool) {
        for sender in &self.members {
            let id = sender.node.id();
            for reader in self.members.iter().filter(|reader| reader.node.id() != id) {
                let nothing = ReceivedBroadcasts::default();
                let broadcasts = reader.broadcasts.get(&id).unwrap_or(&nothing);
                let is_complete = broadcasts.count == sender.sent;
                let is_right = match evicts_logs {
                    true => is_complete || reader.broadcasts.values().any(|it| it.is_loss_reported),
                    false => is_complete != broadcasts.is_loss_reported,
                };
                let (reader, count, sent) = (reader.node.id(), broadcasts.count, sender.sent);
                assert!(is_right, "{reader:?} has {count} of {sent} broadcasts from {id:?}");
            }
        }
    }
}

impl<M: Memory> Member<M> {
    fn drain_and_check_events(&mut self, is_hostile: bool) {
        while let Some(event) = self.messages.poll_event() {
            match event {
                Event::Message { from, kind: PayloadKind::Message, time, bytes, .. } => {
                    self.latest_counter = self.latest_counter.max(time.map_or(0, |it| it.counter));
                    let broadcasts = self.broadcasts.entry(from).or_default();
                    broadcasts.count += 1;
                    let Some(number) = bytes.first_chunk() else { continue };
                    let number = u32::from_le_bytes(*number);
                    let last = broadcasts.last_number.replace(number);
                    assert!(
                        is_hostile || last < Some(number),
                        "message {number} of {from:?} after {last:?}"
                    );
                }
                Event::Missed { from, .. } => {
                    self.broadcasts.entry(from).or_default().is_loss_reported = true;
                }
                Event::Message { from, kind: PayloadKind::Response, bytes, .. } => {
                    let Some(number) = bytes.first_chunk() else { continue };
                    let is_new = self.received.insert((from, u32::from_le_bytes(*number)));
                    assert!(is_new || is_hostile, "duplicate direct message from {from:?}");
                }
                Event::Delivered(receipt) => self.confirmed.push(receipt),
                _ => {}
            }
        }
    }
}
