//! Fuzzes a single node with arbitrary packets, timeouts and commands.

mod events;
mod honest_peer;
mod invariants;
mod packet_generator;
mod phi;
mod random_config;
mod recent_packets;
mod replies;

use core::cell::RefCell;
use core::fmt::{self, Write};
use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind};

use swim_protocol::driver::{AddressPredicate, Decision, SavedPeers};
use swim_protocol::encryption::{ENCRYPTION_OVERHEAD, EncryptionMode, MAX_KEYS};
use swim_protocol::error::PacketError;
use swim_protocol::internals::PacketCrypto;
use swim_protocol::storage::{EmbeddedLimits, Fixed, Growable, Storage, WithLimits};
use swim_protocol::wire::{Message, Packet};
use swim_protocol::{Event, Identity, Instant, Lifecycle, Node, NodeId, Stats, Status, Transmit};

use self::honest_peer::{BUFFER_LEN, HonestPeer};
use self::invariants::InvariantChecker;
use self::packet_generator::PacketGenerator;
use self::phi::PhiMonitorChecker;
use self::random_config::{is_address_allowed, random_config, random_encryption_mode};
use self::recent_packets::RecentPackets;
use self::replies::{InboundPacket, MAX_AMPLIFICATION, RequestTracker};
use crate::key_fixtures::encrypt_to_vec;
use crate::key_fixtures::{enable_encryption, insider_crypto, test_key};
use crate::{Depth, FuzzInput};

/// Maximum number of steps in one run. The rest of the input is ignored.
const MAX_STEPS: usize = 256;
/// While searching, the run ends after the step that exceeds this much work. A packet or a timeout
/// is one unit, and so is each member that a step adds in bulk.
const MAX_SEARCH_WORK: usize = 1_000;
/// Maximum number of packets or events after one input. Exceeding it counts as an infinite loop.
const MAX_OUTPUTS: usize = 1_024;
/// Maximum number of `handle_timeout` calls at the same instant. Exceeding it counts as an infinite
/// loop.
const MAX_TIMEOUT_CALLS: usize = 64;
/// The number of packets in a flood, which exceeds the outbox capacity and the burst size of every
/// rate limit.
const FLOOD_LEN: usize = 50;
/// The latest time at which deadlines are checked. Beyond it, deadlines may saturate at the maximum
/// `Instant`.
const MAX_TIME: Instant = Instant::from_micros(u64::MAX / 2);
/// The ID of the node under test, which is also its address.
const LOCAL: u16 = 1;
/// An address that appears only as the spoofed source of packets, and never replies.
const VICTIM: u16 = 1_000;

/// Feeds a single node with inputs derived from `bytes`: packets from members, unknown nodes and a
/// correct peer, invalid packets, time that advances, jumps or goes backward, ICMP port unreachable
/// errors, and all commands. After each input, polls the node's output and checks the invariants.
/// Some fuzzer inputs run twice, with fixed-size and with growable member tables of equal capacity,
/// and both runs must produce identical output.
///
/// # Panics
///
/// Panics if an invariant is violated.
pub fn fuzz_node(bytes: &[u8]) {
    fuzz_node_with_stats(bytes);
}

/// Like [`fuzz_node`], but returns the node's counters, which show which protocol rules were
/// exercised.
pub fn fuzz_node_with_stats(bytes: &[u8]) -> Stats {
    run_input(bytes, Depth::Replay, None)
}

/// Like [`fuzz_node`], but fast enough for a fuzzer's search.
pub fn search_node(bytes: &[u8]) {
    run_input(bytes, Depth::Search, None);
}

/// Runs an input, and returns what the node receives and emits, up to the first violation.
pub fn describe_node_input(bytes: &[u8]) -> String {
    let log = RefCell::new(String::new());
    let outcome = catch_unwind(AssertUnwindSafe(|| run_input(bytes, Depth::Replay, Some(&log))));
    log.take() + if outcome.is_err() { "an invariant is violated here" } else { "" }
}

fn run_input(bytes: &[u8], depth: Depth, log: Option<&RefCell<String>>) -> Stats {
    let options = Options { depth, log, records_outputs: false };
    let mut bytes = FuzzInput::new(bytes);
    match bytes.read_below(4) {
        0 => run(Growable::new(16, 32), bytes, options).0,
        1 => run(Growable::new(200, 8), bytes, options).0,
        2 => run(embedded(1, 0), bytes, options).0,
        _ => {
            let options = Options { records_outputs: true, ..options };
            let growable = run(embedded(8, 16), bytes, options);
            assert_eq!(run(Fixed::<8, 16>::new(), bytes, options), growable);
            growable.0
        }
    }
}

fn embedded(max_members: usize, max_metadata_len: usize) -> WithLimits<Growable, EmbeddedLimits> {
    WithLimits::new(Growable::new(max_members, max_metadata_len), EmbeddedLimits)
}

#[derive(Clone, Copy)]
struct Options<'l> {
    depth: Depth,
    /// Receives a line for each input and output.
    log: Option<&'l RefCell<String>>,
    records_outputs: bool,
}

/// Something that the node emitted, recorded so that two runs can be compared.
#[derive(Clone, Debug, PartialEq, Eq)]
enum RecordedOutput {
    Packet(Transmit<u16>, Vec<u8>),
    Event(Event<u16>),
    Decision(Decision<u16>),
    Rejected(PacketError),
}

fn run<S: Storage>(
    storage: S,
    mut bytes: FuzzInput<'_>,
    options: Options<'_>,
) -> (Stats, Vec<RecordedOutput>) {
    let mut driver = NodeDriver::new(storage, &mut bytes, options);
    let max_work = if options.depth == Depth::Search { MAX_SEARCH_WORK } else { usize::MAX };
    let mut steps = 0..MAX_STEPS;
    while !bytes.is_empty() && steps.next().is_some() && driver.work < max_work {
        driver.step(&mut bytes);
    }
    driver.options.depth = Depth::Replay;
    driver.drain_and_check();
    (driver.node.stats().widened(), driver.outputs)
}

struct NodeDriver<'l, S: Storage> {
    options: Options<'l>,
    /// See [`MAX_SEARCH_WORK`].
    work: usize,
    started_at: Instant,
    node: Node<u16, S>,
    max_rows: usize,
    /// The number of distinct node IDs that generated packets and commands use.
    id_count: usize,
    /// The driver's current time.
    now: Instant,
    peer: HonestPeer,
    /// Decrypts packets from the node, and encrypts packets sent to it.
    insider: PacketCrypto,
    saved_peers: SavedPeers<u16>,
    recent: RecentPackets,
    checker: InvariantChecker,
    phi: PhiMonitorChecker,
    requests: RequestTracker,
    /// The number of bytes spoofed as coming from [`VICTIM`], and the number that the node has sent
    /// back to it.
    spoofed_len: usize,
    reflected_len: usize,
    last_packet: Vec<u8>,
    buffer: Vec<u8>,
    outputs: Vec<RecordedOutput>,
}

impl<'l, S: Storage> NodeDriver<'l, S> {
    fn new(storage: S, bytes: &mut FuzzInput<'_>, options: Options<'l>) -> Self {
        let (config, secret) = (random_config(bytes), bytes.read_u16().into());
        let now = Instant::from_secs(bytes.choose(&[1_000_000, 0, 1 << 44]));
        let max_rows = storage.max_members();
        let identity = Identity::new(NodeId::new(LOCAL.into()), LOCAL);
        let node = Node::new(identity, config, storage, secret, now);
        let mut node = node.expect("the generated config is valid");
        node.set_address_filter(AddressPredicate::from_fn(is_address_allowed));
        node.track_changes();
        node.record_decisions();
        let encryption_mode = random_encryption_mode(bytes);
        if let Some(encryption_mode) = encryption_mode {
            enable_encryption(&mut node, encryption_mode, now);
        }
        if let Some(log) = options.log {
            let _ = writeln!(log.borrow_mut(), "{max_rows} rows, encryption {encryption_mode:?}");
        }
        Self {
            options,
            work: 0,
            started_at: now,
            node,
            max_rows,
            id_count: max_rows.clamp(8, 16) * 3 / 2,
            now,
            peer: HonestPeer::new(config, encryption_mode, now),
            insider: insider_crypto(now),
            saved_peers: SavedPeers::none(),
            recent: RecentPackets::default(),
            checker: InvariantChecker::default(),
            phi: PhiMonitorChecker::default(),
            requests: RequestTracker::new(identity.id),
            spoofed_len: 0,
            reflected_len: 0,
            last_packet: Vec::new(),
            buffer: vec![0; BUFFER_LEN],
            outputs: Vec::new(),
        }
    }

    fn step(&mut self, bytes: &mut FuzzInput<'_>) {
        match bytes.read_u8() {
            0..=39 => self.advance_to_deadline(Duration::ZERO),
            40..=47 => self.advance_to_deadline(Duration::from_millis(bytes.read_u16().into())),
            48..=59 => self.advance_time(Duration::from_millis(bytes.read_u8().into())),
            60..=63 => self.advance_time(Duration::from_secs(1 << (bytes.read_u8() % 24))),
            64..=67 => {
                self.now = self.now.saturating_sub(Duration::from_millis(bytes.read_u16().into()))
            }
            68..=106 => self.receive_random_packet(bytes),
            107 => self.receive_flood(bytes),
            108..=113 => self.receive_spoofed(bytes),
            114 | 115 => self.add_many_members(bytes),
            116..=155 => self.receive_response(bytes),
            156..=187 => self.receive_from_peer(bytes),
            188..=199 => self.peer.fire_timers_and_join(LOCAL, self.now),
            200..=207 => self.reflect_own_packet(bytes),
            208..=211 => self.receive_corrupted(bytes),
            212..=215 => self.receive_garbage(bytes),
            216..=218 => self.report_port_unreachable(bytes.read_u8().into()),
            219..=221 => self.report_quoted_port_unreachable(bytes),
            222..=249 => self.run_random_command(bytes),
            250..=252 => return self.poll_with_small_buffer(bytes),
            253.. => return self.tick_without_polling(),
        }
        self.drain_and_check();
    }

    fn advance_time(&mut self, duration: Duration) {
        self.now = self.now.saturating_add(duration);
        self.handle_deadlines();
    }

    /// Advances time to the node's next deadline plus `late`, and fires the timers.
    fn advance_to_deadline(&mut self, late: Duration) {
        if let Some(deadline) = self.node.poll_timeout() {
            self.now = self.now.max(deadline).saturating_add(late);
        }
        self.handle_deadlines();
    }

    /// Handles all deadlines that are due.
    fn handle_deadlines(&mut self) {
        let mut firings = 0..MAX_TIMEOUT_CALLS;
        loop {
            self.work += 1;
            self.log(format_args!("handle_timeout"));
            self.node.handle_timeout(self.now);
            self.phi.handle_timeout(&mut self.node, self.now);
            self.drain_and_check();
            let due = self.node.poll_timeout().is_some_and(|deadline| deadline <= self.now);
            if !due || self.now > MAX_TIME {
                return;
            }
            assert!(firings.next().is_some(), "timers keep firing at the same instant");
        }
    }

    /// Delivers a random packet to the node.
    fn receive_random_packet(&mut self, bytes: &mut FuzzInput<'_>) {
        let generator = self.packet_generator();
        let sender = generator.random_id(bytes);
        let packet = generator.random_packet(bytes, sender);
        let packet = self.maybe_encrypt(bytes, packet);
        let from =
            if bytes.read_u8() < 240 { sender.number() as u16 } else { bytes.read_u8().into() };
        self.receive(from, &packet);
    }

    /// Delivers a burst of similar packets, optionally without polling the node's output in
    /// between.
    fn receive_flood(&mut self, bytes: &mut FuzzInput<'_>) {
        let is_polled = bytes.read_bool();
        let saved_input = *bytes;
        for _ in 0..FLOOD_LEN {
            *bytes = saved_input;
            self.receive_random_packet(bytes);
            if is_polled {
                self.drain_and_check();
            } else {
                self.checker.reset();
                self.requests.mark_unpolled_packets();
            }
        }
    }

    /// Delivers a spoofed packet from an attacker that has no key and cannot see the node's
    /// packets.
    fn receive_spoofed(&mut self, bytes: &mut FuzzInput<'_>) {
        let generator =
            PacketGenerator { recent: &RecentPackets::default(), ..self.packet_generator() };
        let sender = generator.random_id(bytes);
        let packet = generator.random_packet(bytes, sender);
        let overhead_len = self.node.keys().map_or(0, |_| ENCRYPTION_OVERHEAD);
        self.spoofed_len += packet.len() + overhead_len;
        self.receive(VICTIM, &packet);
    }

    /// Adds many members at once to the node, the peer or both. Adding them one by one would
    /// require a very long input.
    fn add_many_members(&mut self, bytes: &mut FuzzInput<'_>) {
        let receivers = bytes.read_below(4);
        let packet = self
            .packet_generator()
            .many_members_packet(bytes, NodeId::new(HonestPeer::NUMBER.into()));
        let count = Packet::<u16>::parse(&packet).map_or(0, |it| it.updates().count());
        self.work += count;
        self.log(format_args!("{count} members are added in bulk"));
        match receivers {
            0 => self.node.preload_members(&packet, self.now),
            1 => self.peer.preload_members(&packet, self.now),
            2 => {
                self.node.preload_members(&packet, self.now);
                self.peer.preload_members(&packet, self.now);
            }
            _ => self.receive(HonestPeer::NUMBER, &packet),
        }
    }

    fn report_port_unreachable(&mut self, address: u16) {
        self.log(format_args!("handle_port_unreachable({address})"));
        self.node.handle_port_unreachable(address, self.now);
        self.phi.handle_port_unreachable(&mut self.node, address, self.now);
    }

    /// Delivers an ICMP port unreachable error that quotes one of the node's packets.
    fn report_quoted_port_unreachable(&mut self, bytes: &mut FuzzInput<'_>) {
        let Some(sent) = self.recent.pick_packet(bytes.read_u8().into()) else { return };
        self.log(format_args!("handle_quoted_port_unreachable({})", sent.transmit.to));
        self.node.handle_quoted_port_unreachable(sent.transmit.to, &sent.bytes, self.now);
    }

    /// Delivers a response to one of the node's recent requests, if there is one.
    fn receive_response(&mut self, bytes: &mut FuzzInput<'_>) {
        let Some(sent) = self.recent.pick_packet(bytes.read_u8().into()) else { return };
        let (transmit, generator) = (sent.transmit, self.packet_generator());
        let Some(message) =
            sent.message.and_then(|request| generator.random_response(bytes, &request))
        else {
            return;
        };
        let target = match sent.message {
            Some(Message::IdQuery(_)) => Some(self.node.id()),
            request => request.and_then(|it| it.as_ping()).map(|ping| ping.target),
        };
        let sender = match (bytes.read_u8(), target) {
            (0..=199, Some(target)) => target,
            (0..=239, _) => NodeId::new(transmit.to.into()),
            _ => generator.random_id(bytes),
        };
        let packet = generator.build_packet(bytes, sender, Some(message));
        let packet = self.maybe_encrypt(bytes, packet);
        self.receive(transmit.to, &packet);
    }

    /// Delivers the peer's next packet, which may instead be dropped, corrupted or duplicated.
    fn receive_from_peer(&mut self, bytes: &mut FuzzInput<'_>) {
        let Some(mut packet) = self.peer.next_packet() else {
            return self.peer.fire_timers_and_join(LOCAL, self.now);
        };
        match bytes.read_u8() {
            0..=199 => self.receive(HonestPeer::NUMBER, &packet),
            200..=215 => {}
            216..=235 => {
                corrupt_packet(bytes, &mut packet);
                self.receive(HonestPeer::NUMBER, &packet);
            }
            236.. => {
                self.receive(HonestPeer::NUMBER, &packet);
                self.drain_and_check();
                self.receive(HonestPeer::NUMBER, &packet);
            }
        }
    }

    /// Sends one of the node's own packets back to it.
    fn reflect_own_packet(&mut self, bytes: &mut FuzzInput<'_>) {
        let Some(sent) = self.recent.pick_packet(bytes.read_u8().into()).cloned() else { return };
        self.receive(sent.transmit.to, &sent.bytes);
    }

    /// Encrypts a packet if the node expects encryption. One packet in four deliberately uses the
    /// wrong mode: cleartext instead of encrypted, or the reverse.
    fn maybe_encrypt(&mut self, bytes: &mut FuzzInput<'_>, packet: Vec<u8>) -> Vec<u8> {
        let Some(encryption_mode) = self.node.encryption_mode() else { return packet };
        let as_wanted = bytes.read_u8() < 192;
        match (encryption_mode >= EncryptionMode::Send) == as_wanted {
            true => encrypt_to_vec(&mut self.insider, &packet, self.now).unwrap_or(packet),
            false => packet,
        }
    }

    /// Delivers a corrupted copy of the last packet.
    fn receive_corrupted(&mut self, bytes: &mut FuzzInput<'_>) {
        let mut packet = core::mem::take(&mut self.last_packet);
        corrupt_packet(bytes, &mut packet);
        self.receive(bytes.read_u8().into(), &packet);
    }

    /// Delivers arbitrary bytes to the node.
    fn receive_garbage(&mut self, bytes: &mut FuzzInput<'_>) {
        let (from, len) = (bytes.read_u8().into(), bytes.read_u8().into());
        let garbage = bytes.take(len);
        if Packet::<u16>::parse(&self.decrypt(garbage).0).is_ok() {
            self.requests.allow_guessed_secrets();
        }
        self.receive(from, garbage);
    }

    /// Delivers a datagram and checks its effect on the node.
    fn receive(&mut self, from: u16, datagram: &[u8]) {
        self.last_packet = datagram.to_vec();
        let (cleartext, is_encrypted) = self.decrypt(datagram);
        let packet = Packet::<u16>::parse(&cleartext).ok();
        self.work += 1;
        self.log(format_args!("from {from}: {}", Summary(packet.as_ref())));
        self.checker.check_changes(&mut self.node);
        let stats = self.node.stats().widened();
        let is_from_member = packet.is_some_and(|it| self.is_listed_at(it.header.sender, from));

        let mut copy = datagram.to_vec();
        let outcome = self.node.handle_datagram(from, &mut copy, self.now);

        if let Err(rejected) = outcome {
            self.log(format_args!("  rejected: {rejected}"));
            assert!(
                !self.checker.check_changes(&mut self.node),
                "{rejected} has changed the table"
            );
            self.record(|| RecordedOutput::Rejected(rejected));
        }
        let Some(packet) = packet else { return assert!(outcome.is_err()) };
        // The packet's own updates can change the address that is listed for its sender.
        let is_from_member = is_from_member || self.is_listed_at(packet.header.sender, from);
        let inbound = InboundPacket {
            from,
            len: datagram.len(),
            is_encrypted,
            is_from_member,
            packet: &packet,
        };
        self.requests.record_received(&inbound, self.node.keys().is_some());
        let stats_after = self.node.stats().widened();
        self.requests.check_ack_counters(&packet, &stats, &stats_after);
        if let Ok(received) = &outcome {
            self.phi.handle_packet(received, &packet, &self.requests, self.now);
        }
        // Updates are counted only if the packet was admitted.
        let is_merged = stats_after.updates_received > stats.updates_received;
        if is_merged && stats_after.refutations_deferred == stats.refutations_deferred {
            self.check_refutation(&packet);
        }
    }

    fn is_listed_at(&self, id: NodeId, address: u16) -> bool {
        self.node.member(id).is_some_and(|member| member.address == Some(address))
    }

    /// Checks that a single refutation supersedes an accusation (SWIM, section 4.2).
    fn check_refutation(&self, packet: &Packet<'_, u16>) {
        if self.node.lifecycle() != Lifecycle::Alive {
            return;
        }
        let own = self.node.incarnation();
        for update in packet.updates().filter(|update| update.id == self.node.id()) {
            let accused = update.state.incarnation;
            // A suspicion of another process waits for the check of a rival.
            let is_due = match update.state.status {
                Status::Alive => false,
                Status::Suspect => accused.generation() == own.generation(),
                Status::Dead | Status::Left => true,
            };
            if is_due && accused.epoch() < u32::MAX {
                assert!(own > accused, "{update:?} is not refuted: {:?}", self.node);
            }
        }
    }

    /// Returns the cleartext of a datagram and whether it was encrypted. A datagram that cannot be
    /// decrypted is returned unchanged.
    fn decrypt(&mut self, datagram: &[u8]) -> (Vec<u8>, bool) {
        match self.insider.decrypt(&mut datagram.to_vec(), self.now) {
            Ok(decrypted) => (decrypted.packet.to_vec(), true),
            Err(_) => (datagram.to_vec(), false),
        }
    }

    fn run_random_command(&mut self, bytes: &mut FuzzInput<'_>) {
        let (kind, number, now) = (bytes.read_below(24), bytes.read_u8(), self.now);
        let id = NodeId::new(1 + u64::from(number) % self.id_count as u64);
        self.log(format_args!("{}({number})", command_name(kind, number)));
        // The node may reject the command. The invariants must hold either way.
        let _ = match kind {
            1 if number >= 192 => self.change_seed_name(number, bytes),
            0 | 1 => self.node.join(number.into(), now).is_ok(),
            2 => self.node.cancel_join(number.into()),
            3 => self.leave_or_rejoin(number, now),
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
                self.checker.reset();
                self.node.forget(id)
            }
            14 | 15 => {
                self.node.add_saved_peers(&mut self.saved_peers, now);
                true
            }
            16..=19 => self.change_keys(kind, number),
            21 if number >= 64 => self.phi.start(id, number, now),
            20 | 21 => self.node.probe_now(id, now),
            22 => {
                self.node.expect_seeds(number & 1 == 1);
                true
            }
            _ => self.node.set_salt(number.into()),
        };
    }

    /// Adds, cancels or resolves one of two names. A lookup may be late or unrequested.
    fn change_seed_name(&mut self, number: u8, bytes: &mut FuzzInput<'_>) -> bool {
        let name = if number & 1 == 0 { "a" } else { "b" };
        match number >> 1 & 0x1f {
            0..8 => return self.node.join_name(name, self.now).is_ok(),
            8 => return self.node.cancel_join_name(name),
            9 => self.node.handle_lookup(name, None, self.now),
            kind => {
                let records = bytes.take(usize::from(kind - 10));
                let records: Vec<_> = records.iter().copied().map(u16::from).collect();
                self.node.handle_lookup(name, Some(&records), self.now);
            }
        }
        self.node.poll_lookup().is_some()
    }

    fn change_keys(&mut self, kind: usize, number: u8) -> bool {
        let steps = [EncryptionMode::Accept, EncryptionMode::Send, EncryptionMode::Require];
        if kind == 16 {
            let step = steps[usize::from(number) % steps.len()];
            return self.node.set_encryption_mode(step).is_ok();
        }
        let Some(keys) = self.node.keys_mut() else { return false };
        let key = test_key(usize::from(number) % MAX_KEYS);
        match kind {
            17 => keys.add(key),
            18 => keys.use_key(key.id()),
            _ => keys.remove(key.id()),
        }
        .is_ok()
    }

    fn leave_or_rejoin(&mut self, number: u8, now: Instant) -> bool {
        let leaves = number & 1 == 0;
        if leaves {
            self.node.leave(now)
        } else {
            self.node.rejoin(now)
        }
        leaves
    }

    /// Fires the node's timers without polling its output.
    fn tick_without_polling(&mut self) {
        self.checker.reset();
        self.requests.mark_unpolled_packets();
        self.log(format_args!("handle_timeout, without polling"));
        self.node.handle_timeout(self.now);
    }

    /// Polls the node's packets with a small buffer.
    fn poll_with_small_buffer(&mut self, bytes: &mut FuzzInput<'_>) {
        let mut buffer = vec![0; bytes.read_u8().into()];
        self.poll_packets(&mut buffer);
        self.poll_events();
    }

    fn drain_and_check(&mut self) {
        let mut buffer = core::mem::take(&mut self.buffer);
        self.poll_packets(&mut buffer);
        self.buffer = buffer;
        self.poll_events();
        match self.options.depth {
            Depth::Search => self.checker.check_local(&self.node),
            Depth::Replay => self.checker.check(&self.node, self.max_rows),
        }
    }

    fn poll_packets(&mut self, buffer: &mut [u8]) {
        let mut outputs = 0..MAX_OUTPUTS;
        while let Some(transmit) = self.node.poll_transmit(self.now, buffer) {
            assert!(outputs.next().is_some(), "one input caused endless packets");
            let packet = &buffer[..transmit.len];
            let (cleartext, _) = self.decrypt(packet);
            self.checker.check_packet(&self.node, transmit, &cleartext);
            let parsed = Packet::parse(&cleartext).expect("the packet was already checked");
            self.work += 1;
            self.log(format_args!("  to {}: {}", transmit.to, Summary(Some(&parsed))));
            self.requests.record_and_check_sent(transmit.to, transmit.len, &parsed);
            if transmit.to == VICTIM {
                self.reflected_len += transmit.len;
                let (spoofed, reflected) = (self.spoofed_len, self.reflected_len);
                assert!(
                    reflected <= MAX_AMPLIFICATION * spoofed,
                    "amplification: {reflected} bytes for {spoofed}"
                );
            } else {
                self.recent.record(transmit, packet, &parsed);
            }
            self.record(|| RecordedOutput::Packet(transmit, packet.to_vec()));
            if transmit.to == HonestPeer::NUMBER {
                self.peer.receive(LOCAL, packet, self.now);
            }
        }
        let stats = self.node.stats().widened();
        if stats.send_buffer_too_small + stats.outbox_full > 0 {
            self.requests.mark_unpolled_packets();
        }
    }

    fn poll_events(&mut self) {
        let mut outputs = 0..MAX_OUTPUTS;
        while let Some(event) = self.node.poll_event() {
            assert!(outputs.next().is_some(), "one input caused endless events");
            self.log(format_args!("  {event:?}"));
            self.checker.check_event(&self.node, &event);
            self.record(|| RecordedOutput::Event(event));
        }
        self.checker.check_changes(&mut self.node);
        while let Some(decision) = self.node.poll_decision() {
            self.record(|| RecordedOutput::Decision(decision));
        }
    }

    fn record(&mut self, output: impl FnOnce() -> RecordedOutput) {
        if self.options.records_outputs {
            self.outputs.push(output());
        }
    }

    fn log(&self, line: fmt::Arguments<'_>) {
        if let Some(log) = self.options.log {
            let seconds = self.now.saturating_duration_since(self.started_at).as_secs_f64();
            let _ = writeln!(log.borrow_mut(), "{seconds:9.3} s  {line}");
        }
    }

    fn packet_generator(&self) -> PacketGenerator<'_, S> {
        PacketGenerator { node: &self.node, recent: &self.recent, id_count: self.id_count }
    }
}

/// Displays a packet on one line.
struct Summary<'p>(Option<&'p Packet<'p, u16>>);

impl fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(packet) = self.0 else { return f.write_str("garbage") };
        write!(f, "sender {}", packet.header.sender.number())?;
        packet.message.iter().try_for_each(|message| write!(f, ", {message:?}"))?;
        packet.updates().try_for_each(|it| {
            let (status, incarnation) = (it.state.status, it.state.incarnation.number());
            write!(f, ", {} is {status:?} at {incarnation}", it.id.number())
        })
    }
}

fn command_name(kind: usize, number: u8) -> &'static str {
    match kind {
        1 if number >= 192 => "change_seed_name",
        0 | 1 => "join",
        2 => "cancel_join",
        3 if number & 1 == 0 => "leave",
        3 => "rejoin",
        4 => "set_metadata",
        5 => "set_address",
        6 | 7 => "sleep",
        8 => "wake",
        9..=11 => "add_lost_peer",
        12 => "load_saved_peers",
        13 if number < 128 => "remove",
        13 => "forget",
        14 | 15 => "add_saved_peers",
        16..=19 => "change_keys",
        21 if number >= 64 => "start_monitor",
        20 | 21 => "probe_now",
        22 => "expect_seeds",
        _ => "set_salt",
    }
}

/// Modifies one byte of a packet, or truncates the packet.
fn corrupt_packet(bytes: &mut FuzzInput<'_>, packet: &mut Vec<u8>) {
    let (index, byte) = (usize::from(bytes.read_u16()) % packet.len().max(1), bytes.read_u8());
    match packet.get_mut(index) {
        Some(changed) if byte > 0 => *changed ^= byte,
        _ => packet.truncate(index),
    }
}
