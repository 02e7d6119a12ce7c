//! A model of `PROTOCOL.md`, which shares only the wire format with the core.
//!
//! After each input, the model predicts the node's table, its events, its local health, and every
//! ping, ping-req and nack that concerns a live member, to the microsecond. It also bounds how
//! often and how soon each update is gossiped. Assertions start with the name of their rule.
//!
//! The model takes from the node what the protocol leaves to chance (sequence numbers, relays, the
//! targets of gossip, the time of the first probe), and three things that it does not cover:
//! whether a packet is admitted, the node's own record, and reconnect pings.
//!
//! Hostile packets are predicted like any other. But the model *stops* for the rest of a case in
//! the situations of [`Model::find_limit`], and where the driver calls [`Model::stop`].

mod gossip;
mod isolation;
mod leave;
mod members;
mod probes;
mod relaying;
mod timers;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use swim_protocol::encryption::EncryptionMode;
use swim_protocol::error::PacketError;
use swim_protocol::storage::Storage;
use swim_protocol::wire::{
    Header, KnownTargetState, Message, NackReason, Packet, Ping, ReceiverBinding,
};
use swim_protocol::{
    Config, Event, Incarnation, Instant, Label, Lifecycle, Node, NodeId, Status, Transmit,
};

use super::setup::{Addr, LOCAL};
use gossip::Gossip;
use isolation::{Isolation, Sweep};
use leave::Leave;
use members::{Member, State};
use probes::Probe;
use relaying::RelayedPing;
use timers::Timers;

/// A duration, or a time since the start of the node, in microseconds.
type Micros = i64;

/// An input of the node, and the output that it caused.
pub(super) struct Step<'a> {
    pub now: Instant,
    /// The node's deadline before the input.
    pub was_due_at: Option<Instant>,
    pub input: Input<'a>,
    pub sent: &'a [(Transmit<Addr>, Vec<u8>)],
    pub events: &'a [Event<Addr>],
}

#[derive(Clone, Copy)]
pub(super) enum Input<'a> {
    Timeout,
    Packet {
        from: Addr,
        packet: &'a Packet<'a, Addr>,
        is_reconnect_ack: bool,
    },
    Rejected {
        from: Addr,
        error: PacketError,
        message: Option<Message<Addr>>,
    },
    PortUnreachable(Addr),
    QuotedPortUnreachable {
        address: Addr,
        quoted: Option<Message<Addr>>,
        is_accepted: bool,
    },
    ProbeNow(NodeId),
    Remove(NodeId),
    Leave,
    Rejoin,
    /// An input that must not change anything that the model predicts.
    Other,
}

/// What the node's queries return after a step.
pub(super) struct NodeView<'a> {
    local: swim_protocol::Member<'a, Addr>,
    /// The other members, each with the status that is gossiped and its RTT.
    members: Vec<(swim_protocol::Member<'a, Addr>, Option<Status>, Option<Duration>)>,
    lifecycle: Lifecycle,
    encryption: Option<EncryptionMode>,
    health: u8,
    is_isolated: bool,
    deadline: Option<Instant>,
    has_overflowed: bool,
}

impl<'a> NodeView<'a> {
    pub fn of<S: Storage>(node: &'a Node<Addr, S>) -> Self {
        let stats = node.stats();
        let overflows = [
            stats.send_buffer_too_small,
            stats.relays_rejected,
            stats.metadata_too_long,
            stats.updates_too_long,
        ];
        let others = node.members().skip(1);
        Self {
            local: node.local(),
            members: others.map(|it| (it, node.gossiped_status(it.id), node.rtt(it.id))).collect(),
            lifecycle: node.lifecycle(),
            encryption: node.encryption().map(|it| it.mode()),
            health: node.health_score(),
            is_isolated: node.is_isolated(),
            deadline: node.poll_timeout(),
            has_overflowed: overflows.into_iter().any(|count| count.into() > 0_u64),
        }
    }
}

/// A packet that the node has sent in the current step.
#[derive(Clone, Copy, Debug)]
struct Sent {
    to: Addr,
    label: Label,
    message: Option<Message<Addr>>,
    first_update: Option<NodeId>,
    /// Whether the model has predicted the packet.
    is_expected: bool,
    /// Whether the packet must carry the queued updates.
    has_gossip: bool,
}

impl Sent {
    fn is_addressed_to(&self, id: NodeId) -> bool {
        self.label == ReceiverBinding::for_any_generation(id).xor_into_label(Label::default())
    }
}

pub(super) struct Model {
    config: Config,
    started_at: Instant,
    now: Micros,
    /// Why the model has stopped.
    pub stop: Option<&'static str>,
    /// The rules that have applied so far.
    pub rules: BTreeSet<&'static str>,
    sent: Vec<Sent>,

    address: Addr,
    /// The node's incarnation before the current step.
    incarnation: Incarnation,
    encryption: Option<EncryptionMode>,
    /// Whether the node is a member, rather than leaving or gone.
    is_active: bool,
    has_sent_join: bool,
    last_input_at: Micros,
    stall_ended_at: Micros,

    members: BTreeMap<NodeId, Member>,
    /// The members whose tombstone has been removed.
    removed: BTreeSet<NodeId>,
    timers: Timers,
    next_probe_at: Micros,
    period: u16,
    /// The latest period that the node has started or received.
    latest_period: u16,
    probes: Vec<Probe>,
    relayed: Vec<RelayedPing>,
    /// The sequence number of the pings to a member in the suspicion or sweep that began at a time.
    ping_series: BTreeMap<(NodeId, Micros), u32>,
    excess_failures: u32,
    sweep: Option<Sweep>,
    isolation: Isolation,
    gossip: Gossip,
    leave: Leave,
}

impl Model {
    pub fn new(config: Config, node: &NodeView<'_>, now: Instant) -> Self {
        let first_probe_at = node.deadline.expect("a new node only waits for its first probe");
        Self {
            config,
            started_at: now,
            now: 0,
            stop: None,
            rules: BTreeSet::new(),
            sent: Vec::new(),
            address: LOCAL,
            incarnation: node.local.incarnation,
            encryption: None,
            is_active: true,
            has_sent_join: false,
            last_input_at: 0,
            stall_ended_at: 0,
            members: BTreeMap::new(),
            removed: BTreeSet::new(),
            timers: Timers::new(&config),
            next_probe_at: micros(first_probe_at - now),
            period: 0,
            latest_period: 0,
            probes: Vec::new(),
            relayed: Vec::new(),
            ping_series: BTreeMap::new(),
            excess_failures: 0,
            sweep: None,
            isolation: Isolation::default(),
            gossip: Gossip::default(),
            leave: Leave::default(),
        }
    }

    /// Ends all predictions.
    pub fn stop(&mut self, reason: &'static str) {
        self.stop.get_or_insert(reason);
    }

    /// Makes the same step as the node, and compares the results.
    pub fn check(&mut self, step: &Step<'_>, node: &NodeView<'_>) {
        self.now = micros(step.now - self.started_at);
        if let Some(limit) = self.find_limit(step, node) {
            return self.stop(limit);
        }
        self.address = node.local.address.expect("a node has an address");
        self.encryption = node.encryption;
        let packets = step.sent.iter().map(|(_, bytes)| Packet::parse(bytes).expect("a packet"));
        let packets: Vec<_> = packets.collect();
        self.sent.clear();
        for ((transmit, _), packet) in step.sent.iter().zip(&packets) {
            self.has_sent_join |= matches!(packet.message, Some(Message::Join(_)));
            self.sent.push(Sent {
                to: transmit.to,
                label: packet.header.label,
                message: packet.message,
                first_update: packet.updates().next().map(|update| update.id),
                is_expected: false,
                has_gossip: false,
            });
        }
        let covered_before = self.ids(Member::is_covered);
        let had_peer = self.members.values().any(Member::is_awake);

        let has_stalled = self.detect_stall(step.was_due_at);
        self.detect_absence();
        self.handle(step.input, has_stalled);

        self.check_unexpected_packets(&covered_before);
        self.check_table(node);
        self.check_events(step.events);
        self.check_gossip(step, &packets, node);
        self.check_leave(step, had_peer);
        self.check_deadline(node);
        self.incarnation = node.local.incarnation;
    }

    /// Returns why the outcome of a step does not follow from the rules that the model covers.
    fn find_limit(&self, step: &Step<'_>, node: &NodeView<'_>) -> Option<&'static str> {
        // The smaller table has 16 rows. From 22 packets on, a sweep takes a second batch.
        if node.members.len() >= 15 {
            return Some("the table may be full");
        }
        if node.has_overflowed || step.sent.len() >= 22 {
            return Some("a packet or a queue may be full");
        }
        if node.lifecycle == Lifecycle::IdLost {
            return Some("the node has lost its ID");
        }
        match step.input {
            Input::Packet { packet, .. } => {
                let is_join_response =
                    matches!(packet.message, Some(Message::Welcome(_) | Message::JoinReject(_)));
                if self.has_sent_join && is_join_response {
                    return Some("a seed may have responded");
                }
                if let Some(Message::SyncReply(reply)) = packet.message
                    && reply.step == 1
                    && packet.sync_entries().next().is_none()
                    && packet.updates().next().is_some()
                    && (reply.members as usize) <= node.members.len()
                {
                    return Some("a sync may have started a sweep");
                }
                let mut alive = packet.updates().filter(|update| update.info.is_some());
                let is_lost_peer = alive.any(|it| self.removed.contains(&it.id));
                is_lost_peer.then_some("a record may be about a lost peer")
            }
            Input::Timeout if self.is_order_of_timers_open() => Some("timers expire together"),
            _ => None,
        }
    }

    fn handle(&mut self, input: Input<'_>, has_stalled: bool) {
        match input {
            Input::Timeout => {
                self.run_leave_timer();
                self.run_member_timers();
                self.run_relay_timers();
                if self.is_active {
                    self.run_sweep_timer();
                    self.run_isolation_timers();
                    self.run_probe_timers();
                }
            }
            Input::Packet { from, packet, is_reconnect_ack } => {
                self.receive(from, packet, is_reconnect_ack);
            }
            Input::Rejected { from, error, message } => self.handle_rejected(from, error, message),
            Input::PortUnreachable(address) => self.handle_port_unreachable(address),
            // The stall has discarded the ping.
            Input::QuotedPortUnreachable { .. } if has_stalled => {}
            Input::QuotedPortUnreachable { address, quoted, is_accepted } => {
                self.handle_quoted_port_unreachable(address, quoted, is_accepted);
            }
            Input::ProbeNow(id) if self.is_active => self.start_extra_probe(id),
            Input::Remove(id) => self.remove(id),
            Input::Leave if self.is_active => {
                self.start_leave();
                self.is_active = false;
                self.probes.clear();
            }
            Input::Rejoin if !self.is_active => {
                self.is_active = true;
                self.leave.cancel();
                self.relayed.clear();
                self.stop_sweep();
                self.isolation.last_contact_at = self.now;
                self.next_probe_at = self.now + self.timers.probe_interval;
                self.detect_absence();
            }
            Input::ProbeNow(_) | Input::Leave | Input::Rejoin | Input::Other => {}
        }
    }

    fn receive(&mut self, from: Addr, packet: &Packet<'_, Addr>, is_reconnect_ack: bool) {
        use Message::*;
        match packet.message {
            // Nothing in these packets is merged, because one side may not be a member.
            Some(
                JoinRequired(_) | Challenge(_) | ObservedAddress(_) | IdQuery(_) | IdStatus(_),
            ) => return,
            Some(message) if message.as_ping().is_some_and(|it| it.target != LOCAL.id()) => return,
            _ => self.observe_period(packet.header.period),
        }
        let is_table_copy =
            matches!(packet.message, Some(Page(_) | Welcome(_) | Sync(_) | SyncReply(_)));
        for update in packet.updates().filter(|update| update.id != LOCAL.id()) {
            self.receive_update(&update, packet.header.sender, is_table_copy);
        }
        self.linger_for(packet.header.sender);
        match packet.message {
            Some(Ack(ack)) => {
                self.handle_digest(ack.digest_result);
                let is_response = self.handle_ack(ack.seq, packet)
                    || self.handle_leave_ack(ack, packet.header.sender);
                if is_response || (is_reconnect_ack && self.is_active) {
                    self.record_contact(&packet.header);
                }
            }
            Some(Nack(nack)) => self.handle_nack(nack, &packet.header, from),
            Some(PingRequest(request)) => {
                self.handle_ping_request(request, packet.header.sender, from)
            }
            Some(Ping(ping)) => self.handle_ping(ping, from, packet),
            _ => {}
        }
    }

    /// Expects an ack, unless the ping may be meant for another process with this node's ID.
    fn handle_ping(&mut self, ping: Ping, from: Addr, packet: &Packet<'_, Addr>) {
        if ping.known_state.is_none_or(|known| known.incarnation == self.incarnation) {
            self.expect("Probe stages: ack", |sent| {
                sent.to == from
                    && matches!(sent.message, Some(Message::Ack(it)) if it.seq == ping.seq)
            });
        }
        let Header { sender, incarnation, .. } = packet.header;
        let Some(member) = self.members.get(&sender) else { return };
        let listed = (rank(member.incarnation), member.state.status());
        let is_outdated = listed > (rank(incarnation), Status::Alive) && packet.update_count == 0;
        if is_outdated && self.is_active {
            self.expect("Corrections", |sent| sent.to == from && sent.is_addressed_to(sender));
        }
    }

    /// Returns whether the ack responds to a probe, a relayed ping, a suspicion or a sweep.
    fn handle_ack(&mut self, seq: u32, packet: &Packet<'_, Addr>) -> bool {
        let sender = packet.header.sender;
        self.handle_probe_ack(seq, sender)
            || self.handle_relayed_ack(seq, packet)
            || self.handle_suspect_ack(seq, sender)
            || self.handle_sweep_ack(seq, sender)
    }

    /// **Stall detection**
    fn detect_stall(&mut self, was_due_at: Option<Instant>) -> bool {
        let lateness = was_due_at.map_or(0, |due| self.now - micros(due - self.started_at));
        if lateness <= self.timers.stall || !self.is_active || self.is_alone() {
            return false;
        }
        self.note("Stall detection");
        self.stall_ended_at = self.now;
        self.probes.clear();
        self.relayed.clear();
        self.isolation.last_contact_at += lateness;
        self.timers.worsen_health();
        true
    }

    /// **Stale rows**
    fn detect_absence(&mut self) {
        if !self.is_active {
            return;
        }
        let absence = self.now - core::mem::replace(&mut self.last_input_at, self.now);
        let limit = self.timers.lost_contact.min(self.tombstone_timeout() / 2);
        if absence > limit + self.timers.probe_interval {
            self.note("Stale rows");
            for member in self.members.values_mut() {
                let is_asleep = member.state == State::Asleep && member.timer > Some(self.now);
                member.is_stale |= member.info.is_some() && !is_asleep;
            }
            self.start_sweep();
        }
    }

    /// Finds a packet that `rule` requires, among those that no other rule has claimed.
    fn expect(&mut self, rule: &'static str, is_match: impl Fn(&Sent) -> bool) -> &mut Sent {
        self.note(rule);
        let found = self.sent.iter_mut().find(|sent| !sent.is_expected && is_match(sent));
        let sent = found.unwrap_or_else(|| panic!("{rule}: the packet is missing"));
        sent.is_expected = true;
        sent
    }

    /// Expects a ping that states `known` about its target (**Buddy system**). Returns the ping's
    /// sequence number.
    fn expect_ping(
        &mut self,
        rule: &'static str,
        target: NodeId,
        to: Addr,
        known: Option<KnownTargetState>,
        has_gossip: bool,
    ) -> u32 {
        let sent = self.expect(rule, |sent| {
            matches!(sent.message, Some(Message::Ping(ping))
                if (sent.to, ping.target, ping.known_state) == (to, target, known))
        });
        sent.has_gossip = has_gossip;
        sent.message.and_then(|it| it.as_ping()).expect("a ping").seq
    }

    fn check_unexpected_packets(&self, covered_before: &[NodeId]) {
        for sent in self.sent.iter().filter(|sent| !sent.is_expected) {
            let target = match sent.message {
                Some(Message::Ping(ping)) => ping.target,
                Some(Message::PingRequest(request)) => request.target,
                Some(Message::Nack(nack)) if nack.reason != NackReason::WrongTarget => {
                    panic!("Nacks: no rule calls for the nack to {:?}", sent.to)
                }
                _ => continue,
            };
            let Some(member) = self.members.get(&target) else { continue };
            assert!(
                !covered_before.contains(&target) || !member.is_covered(),
                "Probes: no rule calls for the packet to {:?} for {}, which is {:?} with a timer \
                 at {:?} µs",
                sent.to,
                target.number(),
                member.state,
                member.timer,
            );
        }
    }

    fn check_table(&self, node: &NodeView<'_>) {
        assert_eq!(node.members.len(), self.members.len(), "Tombstones: the number of rows");
        for (row, gossiped, rtt) in &node.members {
            let id = row.id.number();
            let member =
                self.members.get(&row.id).unwrap_or_else(|| panic!("Merge: {id} is listed"));
            let state = member.state;
            assert_eq!(
                (row.status, *gossiped, row.asleep, row.withheld),
                (
                    state.visible(),
                    state.gossiped(),
                    state == State::Asleep,
                    state == State::Withheld
                ),
                "States: {id} must be {state:?}. Compared: seen as, gossiped as, asleep, withheld"
            );
            assert_eq!(row.incarnation, member.incarnation, "Merge: the incarnation of {id}");
            assert_eq!(
                row.address.map(|address| (row.level, row.capabilities, address, row.metadata)),
                member.info.as_ref().map(|it| (
                    it.level,
                    it.capabilities,
                    it.address,
                    &it.metadata[..]
                )),
                "Merge: the node info of {id}"
            );
            let is_paused = state.visible() == Status::Suspect && member.has_host_response;
            assert_eq!(row.paused, is_paused, "Host ping: whether {id} is paused");
            assert_eq!(
                micros(row.since - self.started_at),
                member.since,
                "States: `since` of {id}"
            );
            assert_eq!(
                rtt.map(micros),
                self.timers.rtt(member),
                "Adaptive ack timeout: RTT of {id}"
            );
        }
        assert_eq!(Micros::from(node.health), self.timers.health, "Local health: the score");
        assert_eq!(node.is_isolated, self.isolation.is_isolated, "Isolation: is the node isolated");
        assert_eq!(node.lifecycle == Lifecycle::Alive, self.is_active, "Leave: is it a member");
    }

    /// Checks that the node asks to be woken for the model's next timer.
    fn check_deadline(&self, node: &NodeView<'_>) {
        let mut timers: Vec<_> = self.members.values().map(|member| member.timer).collect();
        timers.extend(self.relayed.iter().map(RelayedPing::deadline));
        timers.push(self.leave.deadline());
        if self.is_active {
            timers.extend(self.probes.iter().map(|probe| probe.step_at));
            timers.extend([Some(self.next_probe_at), self.withheld_until(), self.gossip.round_by]);
            timers.push(self.sweep.map(|sweep| sweep.step_at));
        }
        let Some(next) = timers.into_iter().flatten().min() else { return };
        let deadline = node.deadline.map(|at| micros(at - self.started_at));
        let is_in_time = deadline.is_some_and(|at| at <= next.max(self.now));
        assert!(is_in_time, "Timers: one expires at {next} µs, but the deadline is {deadline:?}");
    }

    fn ids(&self, filter: impl Fn(&Member) -> bool) -> Vec<NodeId> {
        self.members.iter().filter(|(_, member)| filter(member)).map(|(id, _)| *id).collect()
    }

    fn member_mut(&mut self, id: NodeId) -> &mut Member {
        self.members.get_mut(&id).expect("a listed member")
    }

    /// Returns N, which includes this node.
    fn live_count(&self) -> usize {
        1 + self.members.values().filter(|member| member.is_live()).count()
    }

    fn is_alone(&self) -> bool {
        self.live_count() == 1
    }

    fn note(&mut self, rule: &'static str) {
        self.rules.insert(rule);
    }
}

/// Returns an incarnation in a form that is ordered as **Incarnations** requires.
fn rank(incarnation: Incarnation) -> (u32, u16, u16) {
    (incarnation.epoch(), incarnation.generation(), incarnation.number())
}

/// Converts a duration. One that is practically endless can still be added to a time.
fn micros(duration: Duration) -> Micros {
    duration.as_micros().min(1 << 61) as Micros
}
