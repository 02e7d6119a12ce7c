//! The [`Serf`] state machine, which combines failure detection, gossip, user events and queries.

mod address_verification;
mod alive_suspect_dead;
mod broadcast_queue;
mod consul_compat;
mod dedup;
mod event;
mod failure_detector;
mod internal_queries;
mod join_leave_intents;
mod leave;
mod member_table;
mod mirrored_members;
mod peer_crash_watchdog;
mod push_pull;
mod queries;
mod seed_join;
mod settings;
mod suspicion;
mod tcp_streams;
#[cfg(test)]
mod tests;
mod urgent_broadcasts;
mod user_events;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use swim_protocol::{Instant, Transmit};

use crate::settings_error::SettingsError;
use crate::wire::encryption_key::{Key, NonceGenerator};
use crate::wire::envelope::{COMPOUND_OVERHEAD, DecodeError, DecompressBuffer, EnvelopeCodec};
use crate::wire::memberlist::{COMPOUND, MAX_META_LEN, Message};
use crate::wire::msgpack::Writer;
use crate::wire::{lzw, serf, tags};
use address_verification::PendingVerifications;
use broadcast_queue::{BroadcastQueue, BroadcastSubject};
use failure_detector::FailureDetector;
use join_leave_intents::JoinLeaveIntents;
use leave::LeaveState;
use member_table::{MemberRow, MemberTable};
use peer_crash_watchdog::PeerCrashWatchdog;
use queries::QueryState;
use seed_join::SeedRetryState;
use settings::validate_name_and_label;
use tcp_streams::OutboundConnections;
use urgent_broadcasts::UrgentBroadcastState;
use user_events::UserEventBuffer;

pub use event::{Event, JoinError, MemberChange, Query, QueryId, TcpRequestError, UserEvent};
pub use member_table::{Member, Status, Tags};
pub use mirrored_members::NameTaken;
pub use queries::{QueryFilter, RespondError};
pub use settings::Settings;
pub use tcp_streams::{ConnectRequest, ConnectionId, StreamAction};
pub use user_events::PayloadTooLong;

/// The maximum length of an outgoing packet in bytes.
pub const MAX_PACKET_LEN: usize = 1_400;
/// The maximum length of a decompressed packet in bytes. Serf agents compress packets of up to 1
/// 400 bytes.
const MAX_DECOMPRESSED_LEN: usize = 4_096;
/// The maximum number of packets that are queued for transmission. Further packets are dropped.
const MAX_OUTBOX_LEN: usize = 4_096;
/// How often broadcasts are gossiped, and to how many random members.
const GOSSIP_INTERVAL: Duration = Duration::from_millis(200);
const GOSSIP_NODES: usize = 3;
/// If a timer fires more than this late, the process is assumed to have stalled, and other members
/// are not blamed for missing acks.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);

/// A member of a Serf cluster, as a sans-IO state machine without sockets, clocks or threads.
///
/// Drive it like a [`swim_protocol::Node`]: pass in one input, drain all outputs, and then wait for
/// the next datagram or timeout. Joins and push/pull state syncs also need TCP connections; see
/// [`poll_connect`](Self::poll_connect) and [`handle_request`](Self::handle_request).
#[derive(Debug)]
pub struct Serf {
    name: Arc<str>,
    label: String,
    keys: Vec<Key>,
    nonces: NonceGenerator,
    /// The random number generator. It also provides ping sequence numbers, so that only the target
    /// of a ping can ack it.
    random: Rng,
    members: MemberTable,
    max_members: usize,
    broadcasts: BroadcastQueue,
    gossip_at: Instant,
    urgent: UrgentBroadcastState,
    push_pull_at: Instant,
    detector: FailureDetector,
    verifications: PendingVerifications,
    watchdog: Option<PeerCrashWatchdog>,
    seeds: SeedRetryState,
    streams: OutboundConnections,
    intents: JoinLeaveIntents,
    user_events: UserEventBuffer,
    /// Whether the next join skips user events that were sent before it.
    skip_old_events: bool,
    queries: QueryState,
    leave: Option<LeaveState>,
    outbox: VecDeque<(SocketAddr, Vec<u8>)>,
    events: VecDeque<Event>,
    decompress_buffer: Option<Box<DecompressBuffer<MAX_DECOMPRESSED_LEN, { lzw::TABLE_LEN }>>>,
}

impl Serf {
    /// Creates a member that does not know any other members yet. Call [`join`](Self::join) to join
    /// a cluster.
    ///
    /// `random` must be different on every start, because the nonces of encrypted packets are
    /// derived from it.
    ///
    /// # Errors
    ///
    /// Returns a [`SettingsError`] if the name is empty, or if the name, label or tags are too
    /// long.
    pub fn new(settings: Settings, random: u64, now: Instant) -> Result<Self, SettingsError> {
        validate_name_and_label(&settings.name, &settings.label)?;
        let mut random = Rng::with_seed(random);
        let name: Arc<str> = settings.name.into();
        // Canonicalize the address, so that it matches the form in which other members decode it.
        let mut address = settings.address;
        address.set_ip(address.ip().to_canonical());
        let mut serf = Self {
            name: Arc::clone(&name),
            label: settings.label,
            keys: settings.keys,
            // Derive the nonces from a separate random number. Nonces are visible on the network,
            // and an attacker who learned the seed could predict all ping sequence numbers.
            nonces: NonceGenerator::new(random.u64(..)),
            random,
            members: MemberTable::default(),
            max_members: settings.max_members,
            broadcasts: BroadcastQueue::default(),
            gossip_at: now,
            urgent: UrgentBroadcastState::default(),
            push_pull_at: now.saturating_add(push_pull::PUSH_PULL_INTERVAL),
            detector: FailureDetector::new(now),
            verifications: PendingVerifications::default(),
            watchdog: settings.is_watchdog.then(|| PeerCrashWatchdog::new(now)),
            seeds: SeedRetryState::default(),
            streams: OutboundConnections::default(),
            intents: JoinLeaveIntents::default(),
            user_events: UserEventBuffer {
                min_time: settings.replay_events.then_some(0),
                ..Default::default()
            },
            skip_old_events: !settings.replay_events,
            queries: QueryState::default(),
            leave: None,
            outbox: VecDeque::new(),
            events: VecDeque::new(),
            decompress_buffer: None,
        };
        let meta = encode_tags(settings.tags.iter().map(|(key, value)| (&**key, &**value)))?;
        serf.add_local_member(name, address, meta, now);
        Ok(serf)
    }

    /// Handles an incoming datagram. An encrypted datagram is decrypted in place.
    ///
    /// # Errors
    ///
    /// Returns a [`DecodeError`] if the datagram is corrupt or does not belong to this cluster. In
    /// that case, the member's state is unchanged.
    pub fn handle_datagram(
        &mut self,
        from: SocketAddr,
        datagram: &mut [u8],
        now: Instant,
    ) -> Result<(), DecodeError> {
        let packet = self.envelope().unwrap_packet(datagram)?;
        let mut decompress_buffer =
            self.decompress_buffer.take().unwrap_or_else(|| Box::new(DecompressBuffer::new()));
        // Handle at most one ping and one relayed response per packet. Real members never send
        // more, and a forged packet could otherwise trigger hundreds of outgoing packets.
        let (mut has_ping, mut has_relay) = (false, false);
        let is_within_limit = |message: &Message<'_>| match message {
            Message::Ping(_) | Message::IndirectPing { .. } => {
                !std::mem::replace(&mut has_ping, true)
            }
            Message::User([serf::RELAY, ..]) => !std::mem::replace(&mut has_relay, true),
            _ => true,
        };
        let handled = decompress_buffer.decompress_messages(packet).map(|messages| {
            messages
                .flatten()
                .filter(is_within_limit)
                .for_each(|message| self.handle_memberlist_message(from, message, now));
        });
        self.decompress_buffer = Some(decompress_buffer);
        handled.map_err(Into::into)
    }

    fn handle_memberlist_message(&mut self, from: SocketAddr, message: Message<'_>, now: Instant) {
        match message {
            Message::Ping(ping) => self.handle_ping(from, ping),
            Message::IndirectPing { ping, target, wants_nack } => {
                self.handle_indirect_ping(from, ping, target, wants_nack, now);
            }
            Message::Ack { sequence } => self.handle_ack(sequence, now),
            Message::Nack { sequence } => self.handle_nack(sequence, now),
            Message::Suspect(accusation) => self.apply_suspect(accusation, now),
            Message::Alive(node) => self.apply_alive(node, now),
            Message::Dead(accusation) => self.apply_dead(accusation, now),
            Message::User(message) => self.handle_serf_message(message, now),
        }
    }

    fn handle_serf_message(&mut self, bytes: &[u8], now: Instant) {
        let (is_new, subject) = match serf::Message::read(bytes) {
            Ok(serf::Message::Intent(intent)) => {
                (self.apply_intent(intent), BroadcastSubject::Intent(intent.node.into()))
            }
            Ok(serf::Message::UserEvent(event)) => {
                (self.apply_user_event(event), BroadcastSubject::UserEvent)
            }
            Ok(serf::Message::Query(query)) => {
                return self.handle_incoming_query(query, bytes, now);
            }
            Ok(serf::Message::Response(response)) => return self.handle_query_response(response),
            // Only relay to verified members, or else an attacker could make this node send
            // arbitrary packets to any address.
            Ok(serf::Message::Relay { to, message }) if self.is_verified_address(to) => {
                return self.send(to, &[wrap_in_user_message(message)]);
            }
            _ => return,
        };
        if is_new {
            self.broadcasts.push(subject, wrap_in_user_message(bytes));
        }
    }

    /// Runs all timers that have expired. Call this method at the time returned by
    /// [`poll_timeout`](Self::poll_timeout), after handling any datagrams that have already
    /// arrived.
    pub fn handle_timeout(&mut self, now: Instant) {
        // Only the push/pull and probe timers reliably indicate a stall of this process. Other
        // timers can be overdue without a stall, because their deadlines may pass while they are
        // inactive.
        let late = now.saturating_duration_since(self.push_pull_at.min(self.detector.deadline()));
        if late > STALL_THRESHOLD {
            self.resume_after_stall(late, now);
        }
        self.handle_detector_timers(now);
        self.handle_watchdog_timers(now);
        self.gossip_if_due(now);
        self.push_pull_and_reap(now);
        self.retry_seeds(now);
        self.expire_queries(now);
        self.advance_leave_phase(now);
    }

    /// Returns the time at which [`handle_timeout`](Self::handle_timeout) should be called next.
    pub fn poll_timeout(&self) -> Instant {
        let is_alone = self.members.live_remote_members().next().is_none();
        // While leaving, check at every gossip interval whether the leave broadcasts have been
        // sent.
        let has_gossip = !self.broadcasts.is_empty()
            || self.leave.is_some()
            || self.members.live_remote_members().any(|row| !row.is_verified);
        let deadlines = [
            has_gossip.then_some(self.gossip_at),
            Some(self.push_pull_at),
            Some(self.detector.deadline()),
            self.members
                .remote_members()
                .filter_map(|row| row.suspicion.as_ref()?.deadline().into())
                .min(),
            self.watchdog.as_ref().map(PeerCrashWatchdog::deadline),
            self.seeds.deadline().filter(|_| is_alone),
            self.queries.deadline(),
            self.urgent.deadline().map(|at| at.max(self.gossip_at)),
        ];
        deadlines.into_iter().flatten().min().unwrap_or(self.push_pull_at)
    }

    /// Writes the next outgoing packet to `buffer`, which should hold [`MAX_PACKET_LEN`] bytes.
    /// Returns `None` if there is nothing to send.
    pub fn poll_transmit(&mut self, buffer: &mut [u8]) -> Option<Transmit<SocketAddr>> {
        while let Some((to, packet)) = self.outbox.pop_front() {
            let nonce = self.nonces.next();
            let write = |writer: &mut Writer<'_>| {
                writer.raw(&packet);
            };
            if let Some(len) = self.envelope().write_packet(buffer, nonce, write) {
                return Some(Transmit::new(to, len));
            }
        }
        None
    }

    /// Returns the next event for the application, if any.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Returns the current keyring, with the primary key first. Any member of the cluster can
    /// change the keyring.
    pub fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// Returns all members, including this member and those that failed or left within the last 24
    /// hours.
    pub fn members(&self) -> impl Iterator<Item = Member> {
        self.members.0.values().map(MemberRow::to_member)
    }

    /// Replaces this member's tags and announces the change.
    ///
    /// # Errors
    ///
    /// Returns [`SettingsError::TagsTooLong`] if the encoded tags exceed [`MAX_META_LEN`] bytes. In
    /// that case, the tags are unchanged.
    pub fn set_tags(
        &mut self,
        tags: &std::collections::BTreeMap<String, String>,
    ) -> Result<(), SettingsError> {
        let meta = encode_tags(tags.iter().map(|(key, value)| (&**key, &**value)))?;
        let name = Arc::clone(&self.name);
        if let Some(row) = self.members.get_mut(&name) {
            row.meta = meta;
        }
        self.announce_new_incarnation(&name, 0);
        Ok(())
    }

    fn envelope(&self) -> EnvelopeCodec<'_> {
        EnvelopeCodec { label: &self.label, keys: &self.keys }
    }

    /// Gossips the queued broadcasts to random members, once per gossip interval.
    fn gossip_if_due(&mut self, now: Instant) {
        if now < self.gossip_at {
            return;
        }
        self.gossip_at = now.saturating_add(GOSSIP_INTERVAL);
        self.send_delayed_urgent_broadcasts(now);
        self.ping_unverified_members(now);
        let is_eligible = |row: &MemberRow| row.is_verified && row.is_gossip_target(now);
        let targets = self.members.choose_random(&mut self.random, GOSSIP_NODES, is_eligible);
        for to in targets.iter().map(|row| row.address).collect::<Vec<_>>() {
            if !self.broadcasts.is_empty() {
                self.send_with_gossip(to, Vec::new());
            }
        }
    }

    /// Sends `messages` in one packet, piggybacking as many broadcasts as fit.
    fn send_with_gossip(&mut self, to: SocketAddr, mut messages: Vec<Vec<u8>>) {
        let lens = messages.iter().map(|message| message.len().saturating_add(COMPOUND_OVERHEAD));
        let used = lens.fold(self.envelope().overhead(), usize::saturating_add);
        let budget = MAX_PACKET_LEN.saturating_sub(used.saturating_add(COMPOUND_OVERHEAD));
        let local = self.members.0.values().filter(|row| row.is_local).count();
        messages.extend(self.broadcasts.select_for_packet(budget, self.members.0.len(), local));
        if !messages.is_empty() {
            self.send(to, &messages);
        }
    }

    fn send(&mut self, to: SocketAddr, messages: &[Vec<u8>]) {
        let mut packet = Vec::new();
        if let [message] = messages {
            packet.extend(message);
        } else {
            packet.extend([COMPOUND, messages.len() as u8]);
            messages.iter().for_each(|it| packet.extend((it.len() as u16).to_be_bytes()));
            messages.iter().for_each(|it| packet.extend(it));
        }
        if self.outbox.len() < MAX_OUTBOX_LEN {
            self.outbox.push_back((to, packet));
        }
    }
}

fn encode_memberlist_message(message: &Message<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    message.write(&mut Writer(&mut bytes));
    bytes
}

/// Encodes a Serf message and wraps it in a memberlist user message.
fn encode_serf_message(message: &serf::Message<'_>) -> Vec<u8> {
    let mut bytes = wrap_in_user_message(&[]);
    message.write(&mut Writer(&mut bytes));
    bytes
}

/// Wraps an already encoded Serf message in a memberlist user message.
fn wrap_in_user_message(message: &[u8]) -> Vec<u8> {
    encode_memberlist_message(&Message::User(message))
}

fn encode_tags<'a>(
    tags: impl ExactSizeIterator<Item = (&'a str, &'a str)>,
) -> Result<Arc<[u8]>, SettingsError> {
    let mut meta = Vec::new();
    tags::write(&mut Writer(&mut meta), tags);
    if meta.len() > MAX_META_LEN { Err(SettingsError::TagsTooLong) } else { Ok(meta.into()) }
}
