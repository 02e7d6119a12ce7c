//! A complete member: it detects failures, and passes on what it learns.

mod broadcasts;
mod consul;
mod detector;
mod direct;
mod event;
mod intents;
mod keys;
mod leave;
mod members;
mod merge;
mod mirror;
mod proof;
mod push_pull;
mod queries;
mod recent;
mod seeds;
mod settings;
mod streams;
mod suspicion;
#[cfg(test)]
mod tests;
mod user_events;
mod watchdog;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use swim_protocol::{Instant, Transmit};

use crate::error::SettingsError;
use crate::wire::envelope::{COMPOUND_LEN, Envelope, Rejected, Unpacked};
use crate::wire::key::{Key, Nonces};
use crate::wire::memberlist::{COMPOUND, META_LEN_MAX, Message};
use crate::wire::msgpack::Writer;
use crate::wire::{lzw, serf, tags};
use broadcasts::{Broadcasts, Subject};
use detector::Detector;
use direct::Direct;
use intents::Intents;
use leave::Leave;
use members::{Members, Row};
use proof::Proofs;
use queries::Queries;
use seeds::Seeds;
use settings::check;
use streams::Streams;
use user_events::UserEvents;
use watchdog::Watchdog;

pub use event::{ConnectError, Event, JoinError, MemberChange, Query, QueryId, UserEvent};
pub use members::{Member, Status, Tags};
pub use mirror::NameTaken;
pub use queries::{QueryFilter, RespondError};
pub use settings::Settings;
pub use streams::{Connect, ConnectionId, StreamAction};
pub use user_events::TooLong;

/// Maximum length of a packet in bytes.
pub const PACKET_LEN_MAX: usize = 1_400;
/// Maximum length of a decompressed packet in bytes. Agents compress packets of up to 1 400.
const UNPACKED_LEN_MAX: usize = 4_096;
/// Maximum number of packets that wait until they are polled. Beyond it, new ones are dropped.
const OUTBOX_LEN_MAX: usize = 4_096;
/// How often broadcasts go to random members, and to how many.
const GOSSIP_INTERVAL: Duration = Duration::from_millis(200);
const GOSSIP_NODES: usize = 3;
/// After such a delay of a timer, this process has stood still: members that did not get its pings
/// are not to blame.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// A member of a Serf cluster, as a state machine: no sockets, no clock, no threads.
///
/// It is driven like [`swim_protocol::Node`]: pass one input, take all outputs, then wait for the
/// next datagram or the deadline. In addition, it needs TCP connections to join and to compare
/// tables: [`poll_connect`](Self::poll_connect) and [`handle_request`](Self::handle_request).
#[derive(Debug)]
pub struct Serf {
    name: Arc<str>,
    label: String,
    keys: Vec<Key>,
    nonces: Nonces,
    /// The numbers of pings are random too, so that only the target of a ping can answer it.
    random: Rng,
    members: Members,
    members_max: usize,
    broadcasts: Broadcasts,
    gossip_at: Instant,
    direct: Direct,
    push_pull_at: Instant,
    detector: Detector,
    proofs: Proofs,
    watchdog: Option<Watchdog>,
    seeds: Seeds,
    streams: Streams,
    intents: Intents,
    user_events: UserEvents,
    /// Whether the next join skips earlier events.
    skips_events: bool,
    queries: Queries,
    leave: Option<Leave>,
    outbox: VecDeque<(SocketAddr, Vec<u8>)>,
    events: VecDeque<Event>,
    unpacked: Option<Box<Unpacked<UNPACKED_LEN_MAX, { lzw::TABLE_LEN }>>>,
}

impl Serf {
    /// A member that knows no other yet: see [`join`](Self::join).
    ///
    /// `random` must be another number for each start, because it makes the nonces of encrypted
    /// packets.
    ///
    /// # Errors
    ///
    /// A setting is too long or empty.
    pub fn new(settings: Settings, random: u64, now: Instant) -> Result<Self, SettingsError> {
        check(&settings.name, &settings.label)?;
        let mut random = Rng::with_seed(random);
        let name: Arc<str> = settings.name.into();
        // In the form in which the others read it.
        let mut address = settings.address;
        address.set_ip(address.ip().to_canonical());
        let mut serf = Self {
            name: Arc::clone(&name),
            label: settings.label,
            keys: settings.keys,
            // Any host can read the nonces. The seed would tell it the numbers of all pings.
            nonces: Nonces::new(random.u64(..)),
            random,
            members: Members::default(),
            members_max: settings.members_max,
            broadcasts: Broadcasts::default(),
            gossip_at: now,
            direct: Direct::default(),
            push_pull_at: now.after(push_pull::INTERVAL),
            detector: Detector::new(now),
            proofs: Proofs::default(),
            watchdog: settings.is_watchdog.then(|| Watchdog::new(now)),
            seeds: Seeds::default(),
            streams: Streams::default(),
            intents: Intents::default(),
            user_events: UserEvents {
                time_min: settings.replays_events.then_some(0),
                ..Default::default()
            },
            skips_events: !settings.replays_events,
            queries: Queries::default(),
            leave: None,
            outbox: VecDeque::new(),
            events: VecDeque::new(),
            unpacked: None,
        };
        let meta = encode_tags(settings.tags.iter().map(|(key, value)| (&**key, &**value)))?;
        serf.add_local(name, address, meta, now);
        Ok(serf)
    }

    /// Reads a datagram, in place.
    ///
    /// # Errors
    ///
    /// The datagram is not from a member of this cluster, or is damaged. Nothing has changed.
    pub fn handle_datagram(
        &mut self,
        from: SocketAddr,
        datagram: &mut [u8],
        now: Instant,
    ) -> Result<(), Rejected> {
        let packet = self.envelope().open_packet(datagram)?;
        let mut unpacked = self.unpacked.take().unwrap_or_else(|| Box::new(Unpacked::new()));
        // No member sends two pings or relays two answers in a packet. A forged one could cause
        // hundreds of packets.
        let (mut has_ping, mut has_relay) = (false, false);
        let is_read = |message: &Message<'_>| match message {
            Message::Ping(_) | Message::IndirectPing { .. } => {
                !std::mem::replace(&mut has_ping, true)
            }
            Message::User([serf::RELAY, ..]) => !std::mem::replace(&mut has_relay, true),
            _ => true,
        };
        let handled = unpacked.messages(packet).map(|messages| {
            messages.flatten().filter(is_read).for_each(|message| self.handle(from, message, now));
        });
        self.unpacked = Some(unpacked);
        handled.map_err(Into::into)
    }

    fn handle(&mut self, from: SocketAddr, message: Message<'_>, now: Instant) {
        match message {
            Message::Ping(ping) => self.answer_ping(from, ping),
            Message::IndirectPing { ping, target, wants_nack } => {
                self.relay_ping(from, ping, target, wants_nack, now);
            }
            Message::Ack { sequence } => self.handle_ack(sequence, now),
            Message::Nack { sequence } => self.handle_nack(sequence, now),
            Message::Suspect(accusation) => self.apply_suspect(accusation, now),
            Message::Alive(node) => self.apply_alive(node, now),
            Message::Dead(accusation) => self.apply_dead(accusation, now),
            Message::User(message) => self.handle_serf(message, now),
        }
    }

    fn handle_serf(&mut self, bytes: &[u8], now: Instant) {
        let (is_new, subject) = match serf::Message::read(bytes) {
            Ok(serf::Message::Intent(intent)) => {
                (self.apply_intent(intent), Subject::Intent(intent.node.into()))
            }
            Ok(serf::Message::UserEvent(event)) => {
                (self.apply_user_event(event), Subject::UserEvent)
            }
            Ok(serf::Message::Query(query)) => return self.handle_query(query, bytes, now),
            Ok(serf::Message::Response(response)) => return self.handle_answer(response),
            // Otherwise any packet could be sent from here to any address.
            Ok(serf::Message::Relay { to, message }) if self.is_proven_at(to) => {
                return self.send(to, &[forwarded(message)]);
            }
            _ => return,
        };
        if is_new {
            self.broadcasts.push(subject, forwarded(bytes));
        }
    }

    /// Does what is due. Call it at the time of [`poll_timeout`](Self::poll_timeout), and not while
    /// datagrams wait to be read.
    pub fn handle_timeout(&mut self, now: Instant) {
        // The other timers begin with an input, or when no member is left.
        let late = now.since(self.push_pull_at.min(self.detector.deadline()));
        if late > PAUSE_MIN {
            self.resume(late, now);
        }
        self.run_detector(now);
        self.run_watchdog(now);
        self.run_gossip(now);
        self.run_push_pull(now);
        self.run_seeds(now);
        self.run_queries(now);
        self.run_leave(now);
    }

    /// When to call [`handle_timeout`](Self::handle_timeout).
    pub fn poll_timeout(&self) -> Instant {
        let is_alone = self.members.live_others().next().is_none();
        // A member that leaves looks each time whether its broadcasts were sent.
        let has_gossip = !self.broadcasts.is_empty()
            || self.leave.is_some()
            || self.members.live_others().any(|row| !row.is_proven);
        let deadlines = [
            has_gossip.then_some(self.gossip_at),
            Some(self.push_pull_at),
            Some(self.detector.deadline()),
            self.members.others().filter_map(|row| row.suspicion.as_ref()?.deadline().into()).min(),
            self.watchdog.as_ref().map(Watchdog::deadline),
            self.seeds.deadline().filter(|_| is_alone),
            self.queries.deadline(),
            self.direct.deadline().map(|at| at.max(self.gossip_at)),
        ];
        deadlines.into_iter().flatten().min().unwrap_or(self.push_pull_at)
    }

    /// Writes the next packet to send into the buffer, which should have [`PACKET_LEN_MAX`] bytes.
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

    /// The next event.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// The present keys of an encrypted cluster, which any member can change.
    pub fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// All members, this one included, also those that have failed or left within a day.
    pub fn members(&self) -> impl Iterator<Item = Member> {
        self.members.0.values().map(Row::member)
    }

    /// Changes the tags of this member.
    ///
    /// # Errors
    ///
    /// The tags are too long. Nothing has changed.
    pub fn set_tags(
        &mut self,
        tags: &std::collections::BTreeMap<String, String>,
    ) -> Result<(), SettingsError> {
        let meta = encode_tags(tags.iter().map(|(key, value)| (&**key, &**value)))?;
        let name = Arc::clone(&self.name);
        if let Some(row) = self.members.get_mut(&name) {
            row.meta = meta;
        }
        self.announce(&name, 0);
        Ok(())
    }

    fn envelope(&self) -> Envelope<'_> {
        Envelope { label: &self.label, keys: &self.keys }
    }

    /// Sends broadcasts to random members.
    fn run_gossip(&mut self, now: Instant) {
        if now < self.gossip_at {
            return;
        }
        self.gossip_at = now.after(GOSSIP_INTERVAL);
        self.run_direct(now);
        self.ask_for_proofs(now);
        let is_fit = |row: &Row| row.is_proven && row.gets_gossip(now);
        let targets = self.members.random(&mut self.random, GOSSIP_NODES, is_fit);
        for to in targets.iter().map(|row| row.address).collect::<Vec<_>>() {
            if !self.broadcasts.is_empty() {
                self.send_with_gossip(to, Vec::new());
            }
        }
    }

    /// Sends messages, with as many broadcasts as fit.
    fn send_with_gossip(&mut self, to: SocketAddr, mut messages: Vec<Vec<u8>>) {
        let lens = messages.iter().map(|message| message.len().saturating_add(COMPOUND_LEN));
        let used = lens.fold(self.envelope().overhead(), usize::saturating_add);
        let room = PACKET_LEN_MAX.saturating_sub(used.saturating_add(COMPOUND_LEN));
        let members = self.members.0.len();
        messages.extend(self.broadcasts.take(room, members));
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
        if self.outbox.len() < OUTBOX_LEN_MAX {
            self.outbox.push_back((to, packet));
        }
    }
}

fn encode(message: &Message<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    message.write(&mut Writer(&mut bytes));
    bytes
}

/// A message of Serf inside of one of memberlist.
fn encode_serf(message: &serf::Message<'_>) -> Vec<u8> {
    let mut bytes = forwarded(&[]);
    message.write(&mut Writer(&mut bytes));
    bytes
}

/// An encoded message of Serf inside of one of memberlist.
fn forwarded(message: &[u8]) -> Vec<u8> {
    encode(&Message::User(message))
}

fn encode_tags<'a>(
    tags: impl ExactSizeIterator<Item = (&'a str, &'a str)>,
) -> Result<Arc<[u8]>, SettingsError> {
    let mut meta = Vec::new();
    tags::write(&mut Writer(&mut meta), tags);
    if meta.len() > META_LEN_MAX { Err(SettingsError::Tags) } else { Ok(meta.into()) }
}
