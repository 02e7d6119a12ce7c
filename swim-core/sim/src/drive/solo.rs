//! Random bytes as inputs of a single node.

use core::time::Duration;

use swim_protocol::internals::PacketCrypto;
use swim_protocol::storage::{Fixed, Storage};
use swim_protocol::wire::{Message, Packet};
use swim_protocol::{
    AddressPredicate, DATAGRAM_LEN_MAX, Decision, ENCRYPTION_LEN, EncryptionMode, Event,
    INCARNATION_SKEW_MAX, Identity, Incarnation, Instant, KEYS_MAX, Lifecycle, Node, NodeId,
    Rejected, SavedPeers, Stats, Status, Transmit,
};

use super::Bytes;
use super::envelope::{equip, insider, key};
use super::exchanges::{Exchanges, Inbound};
use super::memory::Memory;
use super::monitor::Monitor;
use super::packet::World;
use super::peer::Peer;
use super::phi::CheckedMonitor;
use super::settings::{config, encryption_mode, is_allowed};
use crate::key_holder::encrypted;
use crate::storage;

/// Maximum length of a program. The rest is ignored.
const MOVES_MAX: usize = 256;
/// Maximum number of packets and events after one input. More count as endless.
const OUTPUTS_MAX: usize = 1_024;
/// Maximum number of calls of `handle_timeout` at one time. More count as endless.
const FIRINGS_MAX: usize = 64;
/// Packets in a flood: more than the outbox holds, and than any rate limit allows at once.
const FLOOD_LEN: usize = 50;
/// The highest time that is tested. Later deadlines are limited to the maximum time.
const TIME_MAX: Instant = Instant::from_micros(u64::MAX / 2);
/// The id of the node, and its address.
const ME: u16 = 1;
/// An address that only appears as the spoofed source of packets. Nothing there replies.
const VICTIM: u16 = 1_000;

/// Runs random inputs on one node: packets of members, unknown nodes and a correct peer, invalid
/// packets, time that passes, jumps and goes back, port unreachable messages, and all commands.
/// After each input polls the output and checks the invariants. Some programs run twice, with fixed
/// and growable tables of the same size. Their output must be equal.
///
/// # Panics
///
/// An invariant is violated.
// Inlined, so that the caller compiles the two types of nodes that only this function uses. Tests
// compile them without optimisation, which is faster.
#[inline]
pub fn node(bytes: &[u8]) {
    node_stats(bytes);
}

/// Like [`node`]. Returns the counters of the node, which show the rules that were reached.
#[inline]
pub fn node_stats(bytes: &[u8]) -> Stats {
    let mut bytes = Bytes::new(bytes);
    let storage = match bytes.below(4) {
        0 => storage::server(16, 32),
        1 => storage::server(200, 8),
        2 => storage::board(1, 0),
        _ => {
            run(storage::minimal(8, 16), bytes);
            let growable = run(storage::board(8, 16), bytes);
            assert_eq!(run(Fixed::<8, 16>::new(), bytes), growable);
            return growable.0;
        }
    };
    run(storage, bytes).0
}

/// An output of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Output {
    Packet(Transmit<u16>, Vec<u8>),
    Event(Event<u16>),
    Decision(Decision<u16>),
    Rejected(Rejected),
}

fn run<S: Storage>(storage: S, mut bytes: Bytes<'_>) -> (Stats, Vec<Output>) {
    let mut play = Driver::new(storage, &mut bytes);
    let mut moves = 0..MOVES_MAX;
    while !bytes.is_empty() && moves.next().is_some() {
        play.make_move(&mut bytes);
    }
    (play.node.stats().widened(), play.outputs)
}

struct Driver<S: Storage> {
    node: Node<u16, S>,
    rows_max: usize,
    /// The number of ids.
    id_count: usize,
    /// The time of the driver.
    now: Instant,
    peer: Peer,
    /// Decrypts packets of the node, and encrypts packets to it.
    insider: PacketCrypto,
    saved_peers: SavedPeers<u16>,
    memory: Memory,
    monitor: Monitor,
    phi: CheckedMonitor,
    exchanges: Exchanges,
    /// Bytes that [`VICTIM`] seems to have sent, and bytes that the node has sent to it.
    spoofed_len: usize,
    reflected_len: usize,
    last_packet: Vec<u8>,
    buffer: Vec<u8>,
    outputs: Vec<Output>,
}

impl<S: Storage> Driver<S> {
    fn new(storage: S, bytes: &mut Bytes<'_>) -> Self {
        let (config, secret) = (config(bytes), bytes.word().into());
        let now = Instant::from_secs(bytes.choose(&[1_000_000, 0, 1 << 44]));
        let rows_max = storage.members_max();
        let identity = Identity::new(NodeId::new(ME.into()), ME);
        let node = Node::new(identity, config, storage, secret, now);
        let mut node = node.expect("settings of a program are valid");
        node.allow(AddressPredicate::function(is_allowed));
        node.keep_changes();
        node.keep_decisions();
        let encryption_mode = encryption_mode(bytes);
        if let Some(encryption_mode) = encryption_mode {
            equip(&mut node, encryption_mode, now);
        }
        Self {
            node,
            rows_max,
            id_count: rows_max.clamp(8, 16) * 3 / 2,
            now,
            peer: Peer::new(config, encryption_mode, now),
            insider: insider(now),
            saved_peers: SavedPeers::none(),
            memory: Memory::default(),
            monitor: Monitor::default(),
            phi: CheckedMonitor::default(),
            exchanges: Exchanges::new(identity.id),
            spoofed_len: 0,
            reflected_len: 0,
            last_packet: Vec::new(),
            buffer: vec![0; DATAGRAM_LEN_MAX],
            outputs: Vec::new(),
        }
    }

    fn make_move(&mut self, bytes: &mut Bytes<'_>) {
        match bytes.byte() {
            0..=39 => self.meet_deadline(Duration::ZERO),
            40..=47 => self.meet_deadline(Duration::from_millis(bytes.word().into())),
            48..=59 => self.pass(Duration::from_millis(bytes.byte().into())),
            60..=63 => self.pass(Duration::from_secs(1 << (bytes.byte() % 24))),
            64..=67 => self.now = self.now.before(Duration::from_millis(bytes.word().into())),
            68..=106 => self.receive_random_packet(bytes),
            107 => self.receive_flood(bytes),
            108..=113 => self.receive_spoofed(bytes),
            114 | 115 => self.fill_tables(bytes),
            116..=155 => self.answer(bytes),
            156..=187 => self.receive_from_peer(bytes),
            188..=199 => self.peer.run(ME, self.now),
            200..=207 => self.replay(bytes),
            208..=211 => self.receive_modified(bytes),
            212..=215 => self.receive_noise(bytes),
            216..=218 => self.report_port_unreachable(bytes.byte().into()),
            219..=221 => self.quote_in_port_unreachable(bytes),
            222..=249 => self.command(bytes),
            250..=252 => return self.use_small_buffer(bytes),
            253.. => return self.skip_output(),
        }
        self.drain();
    }

    fn pass(&mut self, duration: Duration) {
        self.now = self.now.after(duration);
        self.handle_deadlines();
    }

    /// Lets time pass until the deadline, or later.
    fn meet_deadline(&mut self, late: Duration) {
        if let Some(deadline) = self.node.poll_timeout() {
            self.now = self.now.max(deadline).after(late);
        }
        self.handle_deadlines();
    }

    /// Handles all deadlines that are due.
    fn handle_deadlines(&mut self) {
        let mut firings = 0..FIRINGS_MAX;
        loop {
            self.node.handle_timeout(self.now);
            self.phi.handle_timeout(&mut self.node, self.now);
            self.drain();
            let due = self.node.poll_timeout().is_some_and(|deadline| deadline <= self.now);
            if !due || self.now > TIME_MAX {
                return;
            }
            assert!(firings.next().is_some(), "deadlines at one instant do not end");
        }
    }

    /// A random packet arrives.
    fn receive_random_packet(&mut self, bytes: &mut Bytes<'_>) {
        let world = self.world();
        let sender = world.random_id(bytes);
        let packet = world.random_packet(bytes, sender);
        let packet = self.encrypt(bytes, packet);
        let from = if bytes.byte() < 240 { sender.number() as u16 } else { bytes.byte().into() };
        self.receive(from, &packet);
    }

    /// Many packets of one kind arrive at once. The driver may poll no output in between.
    fn receive_flood(&mut self, bytes: &mut Bytes<'_>) {
        let is_polled = bytes.flip();
        let program = *bytes;
        for _ in 0..FLOOD_LEN {
            *bytes = program;
            self.receive_random_packet(bytes);
            if is_polled {
                self.drain();
            } else {
                self.monitor.reset();
                self.exchanges.note_missed_packets();
            }
        }
    }

    /// A packet arrives from an attacker that has no key, and sees no packet of the node.
    fn receive_spoofed(&mut self, bytes: &mut Bytes<'_>) {
        let world = World { memory: &Memory::default(), ..self.world() };
        let sender = world.random_id(bytes);
        let packet = world.random_packet(bytes, sender);
        let overhead_len = self.node.keys().map_or(0, |_| ENCRYPTION_LEN);
        self.spoofed_len += packet.len() + overhead_len;
        self.receive(VICTIM, &packet);
    }

    /// The node, the peer or both get many members at once, which would take a long program.
    fn fill_tables(&mut self, bytes: &mut Bytes<'_>) {
        let receivers = bytes.below(4);
        let packet = self.world().many_members(bytes, NodeId::new(Peer::NUMBER.into()));
        match receivers {
            0 => self.node.fill(&packet, self.now),
            1 => self.peer.fill(&packet, self.now),
            2 => {
                self.node.fill(&packet, self.now);
                self.peer.fill(&packet, self.now);
            }
            _ => self.receive(Peer::NUMBER, &packet),
        }
    }

    fn report_port_unreachable(&mut self, address: u16) {
        self.node.handle_port_unreachable(address, self.now);
        self.phi.handle_port_unreachable(&mut self.node, address, self.now);
    }

    /// A packet of the node comes back in an ICMP error.
    fn quote_in_port_unreachable(&mut self, bytes: &mut Bytes<'_>) {
        let Some(sent) = self.memory.packet(bytes.byte().into()) else { return };
        self.node.handle_quoted_port_unreachable(sent.transmit.to, &sent.bytes, self.now);
    }

    /// An answer to a request of the node arrives, if there is a request.
    fn answer(&mut self, bytes: &mut Bytes<'_>) {
        let Some(sent) = self.memory.packet(bytes.byte().into()) else { return };
        let (transmit, world) = (sent.transmit, self.world());
        let Some(message) = sent.message.and_then(|asked| world.answer(bytes, &asked)) else {
            return;
        };
        let sender = match (bytes.byte(), sent.message) {
            (0..=199, Some(Message::Ping(ping))) => ping.target,
            (0..=239, _) => NodeId::new(transmit.to.into()),
            _ => world.random_id(bytes),
        };
        let packet = world.packet(bytes, sender, Some(message));
        let packet = self.encrypt(bytes, packet);
        self.receive(transmit.to, &packet);
    }

    /// The next packet of the peer arrives, is lost, or is modified.
    fn receive_from_peer(&mut self, bytes: &mut Bytes<'_>) {
        let Some(mut packet) = self.peer.next_packet() else {
            return self.peer.run(ME, self.now);
        };
        match bytes.byte() {
            0..=199 => self.receive(Peer::NUMBER, &packet),
            200..=215 => {}
            216..=235 => {
                change(bytes, &mut packet);
                self.receive(Peer::NUMBER, &packet);
            }
            236.. => {
                self.receive(Peer::NUMBER, &packet);
                self.drain();
                self.receive(Peer::NUMBER, &packet);
            }
        }
    }

    /// The node gets one of its own packets.
    fn replay(&mut self, bytes: &mut Bytes<'_>) {
        let Some(sent) = self.memory.packet(bytes.byte().into()).cloned() else { return };
        self.receive(sent.transmit.to, &sent.bytes);
    }

    /// Encrypts a packet if the node expects this. In one of four cases the other way round.
    fn encrypt(&mut self, bytes: &mut Bytes<'_>, packet: Vec<u8>) -> Vec<u8> {
        let Some(encryption_mode) = self.node.encryption_mode() else { return packet };
        let as_wanted = bytes.byte() < 192;
        match (encryption_mode >= EncryptionMode::Send) == as_wanted {
            true => encrypted(&mut self.insider, &packet, self.now).unwrap_or(packet),
            false => packet,
        }
    }

    /// The last packet arrives again, modified.
    fn receive_modified(&mut self, bytes: &mut Bytes<'_>) {
        let mut packet = core::mem::take(&mut self.last_packet);
        change(bytes, &mut packet);
        self.receive(bytes.byte().into(), &packet);
    }

    /// Random bytes arrive.
    fn receive_noise(&mut self, bytes: &mut Bytes<'_>) {
        let (from, len) = (bytes.byte().into(), bytes.byte().into());
        let noise = bytes.take(len);
        if Packet::<u16>::parse(&self.decrypt(noise).0).is_ok() {
            self.exchanges.note_raw_packet();
        }
        self.receive(from, noise);
    }

    /// Delivers a datagram, and checks its effect.
    fn receive(&mut self, from: u16, datagram: &[u8]) {
        self.last_packet = datagram.to_vec();
        let (cleartext, is_encrypted) = self.decrypt(datagram);
        let packet = Packet::<u16>::parse(&cleartext).ok();
        let rows = others(&self.node);
        let stats = self.node.stats().widened();
        let incarnation = self.node.incarnation();

        let mut copy = datagram.to_vec();
        let outcome = self.node.handle_datagram(from, &mut copy, self.now);

        if let Err(rejected) = outcome {
            assert_eq!(others(&self.node), rows, "{rejected} has changed the table");
            self.outputs.push(Output::Rejected(rejected));
        }
        let Some(packet) = packet else { return assert!(outcome.is_err()) };
        let sender = self.node.member(packet.header.sender);
        let is_from_member = sender.is_some_and(|member| member.address == Some(from));
        let inbound =
            Inbound { from, len: datagram.len(), is_encrypted, is_from_member, packet: &packet };
        self.exchanges.receive(&inbound, self.node.keys().is_some());
        let stats_after = self.node.stats().widened();
        self.exchanges.check_effect(&packet, &stats, &stats_after);
        if let Ok(received) = &outcome {
            self.phi.handle_packet(received, &packet, &self.exchanges, self.now);
        }
        if outcome.is_ok() && stats_after.refutations_put_off == stats.refutations_put_off {
            self.check_refutation(&packet, incarnation);
        }
    }

    /// SWIM, section 4.2: one refutation supersedes an accusation. `before` is the incarnation that
    /// the node had before the packet.
    fn check_refutation(&self, packet: &Packet<'_, u16>, before: Incarnation) {
        // The updates of a rival and of a rejection are about another node with this id.
        let is_about_rival = packet.header.sender == self.node.id()
            || matches!(packet.message, Some(Message::JoinReject(_)));
        if is_about_rival || self.node.lifecycle() != Lifecycle::Alive {
            return;
        }
        let raised = self.node.incarnation().number().wrapping_sub(before.number());
        for update in packet.updates().filter(|update| update.id == self.node.id()) {
            let ahead = update.state.incarnation.number().wrapping_sub(before.number());
            if update.state.status != Status::Alive && ahead <= INCARNATION_SKEW_MAX {
                assert!(raised > ahead, "{update:?} is not refuted: {:?}", self.node);
            }
        }
    }

    /// The cleartext of a datagram, and whether it was encrypted. What cannot be decrypted stays.
    fn decrypt(&mut self, datagram: &[u8]) -> (Vec<u8>, bool) {
        match self.insider.decrypt(&mut datagram.to_vec(), self.now) {
            Ok(decrypted) => (decrypted.packet.to_vec(), true),
            Err(_) => (datagram.to_vec(), false),
        }
    }

    fn command(&mut self, bytes: &mut Bytes<'_>) {
        let (kind, number, now) = (bytes.below(24), bytes.byte(), self.now);
        let id = NodeId::new(1 + u64::from(number) % self.id_count as u64);
        // The node can reject the command. The invariants hold in any case.
        let _ = match kind {
            0 | 1 => self.node.join(number.into(), now).is_ok(),
            2 => self.node.cancel_join(number.into()),
            3 => self.leave_or_return(number, now),
            4 => self.node.set_metadata(bytes.take(number.into()), now).is_ok(),
            5 => self.node.set_address(number.into(), now).is_ok(),
            6 | 7 => self.node.sleep(Duration::from_millis(u64::from(number) * 500), now).is_ok(),
            8 => {
                self.node.wake(now);
                true
            }
            9..=11 => self.node.add_lost_peer(id, number.into(), now),
            12 => {
                let peers = (1..u64::from(number)).map(|id| (NodeId::new(id), id as u16));
                self.saved_peers = SavedPeers::new(peers, number.into(), now);
                true
            }
            13 if number < 128 => self.node.remove(id, now).is_ok(),
            13 => {
                self.monitor.reset();
                self.node.forget(id)
            }
            14 | 15 => {
                self.node.add_saved_peers(&mut self.saved_peers, now);
                true
            }
            16..=19 => self.change_keys(kind, number),
            21 if number >= 64 => self.phi.start(id, number, now),
            20 | 21 => self.node.check(id, now),
            22 => {
                self.node.expect_seeds(number & 1 == 1);
                true
            }
            _ => self.node.set_salt(number.into()),
        };
    }

    fn change_keys(&mut self, kind: usize, number: u8) -> bool {
        let steps = [EncryptionMode::Accept, EncryptionMode::Send, EncryptionMode::Require];
        if kind == 16 {
            let step = steps[usize::from(number) % steps.len()];
            return self.node.set_encryption_mode(step).is_ok();
        }
        let Some(keys) = self.node.keys_mut() else { return false };
        let key = key(usize::from(number) % KEYS_MAX);
        match kind {
            17 => keys.add(key),
            18 => keys.use_key(key.id()),
            _ => keys.remove(key.id()),
        }
        .is_ok()
    }

    fn leave_or_return(&mut self, number: u8, now: Instant) -> bool {
        let leaves = number & 1 == 0;
        if leaves {
            self.node.leave(now)
        } else {
            self.node.rejoin(now)
        }
        leaves
    }

    /// The output is not polled.
    fn skip_output(&mut self) {
        self.monitor.reset();
        self.exchanges.note_missed_packets();
        self.node.handle_timeout(self.now);
    }

    /// Packets are polled with a small buffer.
    fn use_small_buffer(&mut self, bytes: &mut Bytes<'_>) {
        let mut buffer = vec![0; bytes.byte().into()];
        self.take_packets(&mut buffer);
        self.take_events();
    }

    fn drain(&mut self) {
        let mut buffer = core::mem::take(&mut self.buffer);
        self.take_packets(&mut buffer);
        self.buffer = buffer;
        self.take_events();
        self.monitor.check(&self.node, self.rows_max);
    }

    fn take_packets(&mut self, buffer: &mut [u8]) {
        let mut outputs = 0..OUTPUTS_MAX;
        while let Some(transmit) = self.node.poll_transmit(self.now, buffer) {
            assert!(outputs.next().is_some(), "packets after one input do not end");
            let packet = &buffer[..transmit.len];
            let (cleartext, _) = self.decrypt(packet);
            self.monitor.packet(&self.node, transmit, &cleartext);
            let parsed = Packet::parse(&cleartext).expect("the monitor has checked it");
            self.exchanges.send(transmit.to, transmit.len, &parsed);
            if transmit.to == VICTIM {
                self.reflected_len += transmit.len;
                let (spoofed, reflected) = (self.spoofed_len, self.reflected_len);
                assert!(reflected <= spoofed, "amplification: {reflected} bytes for {spoofed}");
            } else {
                self.memory.note(transmit, packet, &parsed);
            }
            self.outputs.push(Output::Packet(transmit, packet.to_vec()));
            if transmit.to == Peer::NUMBER {
                self.peer.receive(ME, packet, self.now);
            }
        }
        let stats = self.node.stats().widened();
        if stats.unwritable + stats.outbox_full > 0 {
            self.exchanges.note_missed_packets();
        }
    }

    fn take_events(&mut self) {
        let mut outputs = 0..OUTPUTS_MAX;
        while let Some(event) = self.node.poll_event() {
            assert!(outputs.next().is_some(), "events after one input do not end");
            self.monitor.event(&self.node, &event);
            self.outputs.push(Output::Event(event));
        }
        while let Some(id) = self.node.poll_change() {
            self.monitor.change(&self.node, id);
        }
        while let Some(decision) = self.node.poll_decision() {
            self.outputs.push(Output::Decision(decision));
        }
    }

    fn world(&self) -> World<'_, S> {
        World { node: &self.node, memory: &self.memory, id_count: self.id_count }
    }
}

/// The rows of all other members.
fn others<S: Storage>(node: &Node<u16, S>) -> Vec<(NodeId, Incarnation, Status, Option<u16>)> {
    let others = node.members().skip(1);
    others.map(|other| (other.id, other.incarnation, other.status, other.address)).collect()
}

/// Changes a byte of a packet, or truncates it.
fn change(bytes: &mut Bytes<'_>, packet: &mut Vec<u8>) {
    let (place, byte) = (usize::from(bytes.word()) % packet.len().max(1), bytes.byte());
    match packet.get_mut(place) {
        Some(changed) if byte > 0 => *changed ^= byte,
        _ => packet.truncate(place),
    }
}
