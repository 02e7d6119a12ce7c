//! The smallest member of a Serf cluster: UDP only, no heap.

use core::net::SocketAddr;
use core::time::Duration;

use heapless::{Deque, Vec};
use swim_protocol::{Instant, Transmit};

use crate::clock::Clock;
use crate::wire::envelope::{Envelope, LABEL_LEN_MAX, Rejected, Unpacked};
use crate::wire::key::{Key, Nonces};
use crate::wire::memberlist::{Accusation, Message, NAME_LEN_MAX, Node};
use crate::wire::msgpack::{Slice, Writer};
use crate::wire::serf::{self, Intent, Response};
use crate::wire::tags;
use crate::{META_LEN_MAX, SettingsError};

/// Number of members that get the announcements of a beacon: those that pinged it last.
const PEERS_MAX: usize = 3;
/// Maximum number of packets that wait until they are polled. Beyond it, new ones are dropped.
const OUTBOX_LEN_MAX: usize = 8;
/// After this time without a ping, the others do not know this member, or have forgotten it.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Time in which an announcement reaches most members.
const GOSSIP_TIME: Duration = Duration::from_secs(1);
/// Maximum length of a packet in bytes, also when it is decompressed.
const PACKET_LEN_MAX: usize = 1_400;
/// Maximum number of codes in a compressed packet of this length.
const TABLE_LEN: usize = PACKET_LEN_MAX * 8 / 9 + 1;
/// The versions of memberlist and Serf that a beacon speaks. The later ones of memberlist add pings
/// over TCP, which it cannot answer, and nacks for members that it does not reach.
const VERSIONS: [u8; 6] = [1, 2, 2, 2, 5, 5];
/// Maximum difference between the incarnation that a member has and a later one that is reported.
const INCARNATION_JUMP_MAX: u32 = 1 << 20;

/// What a [`Beacon`] is, and where its cluster is.
#[derive(Clone, Copy, Debug)]
pub struct BeaconSettings<'a> {
    /// Its name, which no other member may have. Length: 1 to 255 bytes.
    pub name: &'a str,
    /// Where other members reach it.
    pub address: SocketAddr,
    /// Its tags, keys and values: at most 512 bytes when encoded.
    pub tags: &'a [(&'a str, &'a str)],
    /// Some members of the cluster.
    pub seeds: &'a [SocketAddr],
    /// The label of the cluster; most have none.
    pub label: &'a str,
    /// The keys of an encrypted cluster. The first one encrypts. A beacon does not follow changes
    /// of the keys.
    pub keys: &'a [Key],
}

/// A member of a Serf cluster that needs only UDP, and no heap: a microcontroller, for example.
///
/// `serf members` shows it as `alive`. It answers pings, refutes suspicions and can leave. It does
/// not look for failed members and does not know the others. These cannot connect to a beacon over
/// TCP: the whole cluster logs that about twice a minute.
///
/// ```
/// use swim_protocol::Instant;
/// use swim_serf::{Beacon, BeaconSettings};
///
/// # fn receive() -> Option<(std::net::SocketAddr, &'static mut [u8])> { None }
/// # fn send(_to: std::net::SocketAddr, _bytes: &[u8]) {}
/// # fn wait_until(_deadline: Instant) {}
/// # fn clock() -> Instant { Instant::ZERO }
/// # fn random() -> u64 { 42 }
/// let settings = BeaconSettings {
///     name: "sensor-1",
///     address: "10.0.0.9:7946".parse()?,
///     tags: &[("role", "sensor")],
///     seeds: &["10.0.0.1:7946".parse()?],
///     label: "",
///     keys: &[],
/// };
/// let mut beacon = Beacon::new(settings, random(), 0, clock())?;
/// let mut buffer = [0; 1_400];
/// # let mut steps = 0..3;
/// while steps.next().is_some() {
///     match receive() {
///         Some((from, datagram)) => drop(beacon.handle_datagram(from, datagram, clock())),
///         None => beacon.handle_timeout(clock()),
///     }
///     while let Some(transmit) = beacon.poll_transmit(&mut buffer) {
///         send(transmit.to, &buffer[..transmit.len]);
///     }
///     wait_until(beacon.poll_timeout()); // or until a datagram arrives
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Beacon<'a> {
    settings: BeaconSettings<'a>,
    incarnation: u32,
    clock: Clock,
    nonces: Nonces,
    peers: [Option<SocketAddr>; PEERS_MAX],
    outbox: Deque<(SocketAddr, Content), OUTBOX_LEN_MAX>,
    lifecycle: Lifecycle,
    /// When to announce itself, or to take the next step of leaving.
    deadline: Instant,
    unpacked: Unpacked<PACKET_LEN_MAX, TABLE_LEN>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lifecycle {
    Member,
    /// The others learn that it will leave. Without this they would report a failure.
    Announced,
    Leaving,
    Left,
}

/// A packet that is not written yet.
#[derive(Clone, Copy, Debug)]
enum Content {
    Alive,
    Ack {
        sequence: u32,
    },
    /// The query has arrived.
    QueryAck {
        time: u64,
        id: u32,
    },
    Intent,
    Dead,
}

impl<'a> Beacon<'a> {
    /// A beacon that will announce itself to its seeds.
    ///
    /// `random` must be another number for each start, because it makes the nonces of encrypted
    /// packets. `time` is what [`time`](Self::time) returned before the last restart, or zero: with
    /// less, a beacon that has left before is reported as failed when it leaves again.
    ///
    /// # Errors
    ///
    /// A setting is too long or empty.
    pub fn new(
        settings: BeaconSettings<'a>,
        random: u64,
        time: u64,
        now: Instant,
    ) -> Result<Self, SettingsError> {
        check(settings.name, settings.label)?;
        let mut meta = [0; META_LEN_MAX];
        write_meta(settings.tags, &mut meta).ok_or(SettingsError::Tags)?;
        Ok(Self {
            settings,
            incarnation: 1,
            clock: Clock(time),
            nonces: Nonces::new(random),
            peers: [None; PEERS_MAX],
            outbox: Deque::new(),
            lifecycle: Lifecycle::Member,
            deadline: now,
            unpacked: Unpacked::new(),
        })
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
        let BeaconSettings { name, label, keys, .. } = self.settings;
        let packet = Envelope { label, keys }.open_packet(datagram)?;
        // One ping and one query of a packet are answered: the address in a query may be that of a
        // victim. Other packets have the other queries.
        let (mut is_pinged, mut is_asked, mut reported) = (false, false, None);
        for message in self.unpacked.messages(packet)?.flatten() {
            match message {
                // Not to the address in the message, which may be that of a victim.
                Message::Ping(ping) if ping.node == name && !is_pinged => {
                    is_pinged = true;
                    let _ = self.outbox.push_back((from, Content::Ack { sequence: ping.sequence }));
                }
                Message::Suspect(report) | Message::Dead(report) if report.node == name => {
                    reported = reported.max(Some(report.incarnation));
                }
                // An announcement from before a restart.
                Message::Alive(node)
                    if node.name == name && node.incarnation > self.incarnation =>
                {
                    reported = reported.max(Some(node.incarnation));
                }
                Message::User(message) => match serf::Message::read(message) {
                    Ok(serf::Message::Intent(intent)) => _ = self.clock.witness(intent.time),
                    Ok(serf::Message::Query(query))
                        if query.wants_ack && query.filters.as_bytes().is_empty() && !is_asked =>
                    {
                        is_asked = true;
                        let ack = Content::QueryAck { time: query.time, id: query.id };
                        let _ = self.outbox.push_back((query.address, ack));
                    }
                    _ => {}
                },
                _ => {}
            }
        }
        if is_pinged {
            self.note_peer(from);
            if self.lifecycle == Lifecycle::Member {
                self.deadline = now.after(SILENCE_MAX);
            }
        }
        if let Some(reported) = reported {
            self.refute(from, reported);
        }
        Ok(())
    }

    /// Announces a higher incarnation than the reported one.
    fn refute(&mut self, from: SocketAddr, reported: u32) {
        if reported >= self.incarnation
            && can_follow(self.incarnation, reported)
            && self.lifecycle != Lifecycle::Leaving
        {
            self.incarnation = reported.saturating_add(1);
            self.note_peer(from);
            self.announce(Content::Alive);
        }
    }

    fn note_peer(&mut self, address: SocketAddr) {
        if !self.peers.contains(&Some(address)) {
            self.peers.rotate_right(1);
            self.peers[0] = Some(address);
        }
    }

    /// Sends to the peers, or to the seeds if there are no peers.
    fn announce(&mut self, content: Content) {
        let seeds = self.settings.seeds.iter().filter(|_| self.peers == [None; PEERS_MAX]);
        let targets = self.peers.into_iter().flatten().chain(seeds.copied());
        let targets: Vec<_, OUTBOX_LEN_MAX> = targets.take(OUTBOX_LEN_MAX).collect();
        targets.into_iter().for_each(|to| self.send(to, content));
    }

    fn send(&mut self, to: SocketAddr, content: Content) {
        // A dropped answer is like a lost packet.
        let _ = self.outbox.push_back((to, content));
    }

    /// Announces the beacon again if no member has pinged it for a while, or goes on leaving.
    pub fn handle_timeout(&mut self, now: Instant) {
        if now < self.deadline {
            return;
        }
        let pause = match self.lifecycle {
            Lifecycle::Member => {
                self.peers = [None; PEERS_MAX];
                self.announce(Content::Alive);
                SILENCE_MAX
            }
            Lifecycle::Announced => {
                self.lifecycle = Lifecycle::Leaving;
                self.announce(Content::Dead);
                GOSSIP_TIME
            }
            Lifecycle::Leaving | Lifecycle::Left => {
                self.lifecycle = Lifecycle::Left;
                Duration::MAX
            }
        };
        self.deadline = now.after(pause);
    }

    /// When to call [`handle_timeout`](Self::handle_timeout).
    pub const fn poll_timeout(&self) -> Instant {
        self.deadline
    }

    /// Leaves the cluster. Go on with the loop until [`has_left`](Self::has_left), which takes two
    /// seconds.
    pub fn leave(&mut self, now: Instant) {
        if self.lifecycle == Lifecycle::Member {
            self.clock.witness(self.clock.0);
            self.lifecycle = Lifecycle::Announced;
            self.announce(Content::Intent);
            self.deadline = now.after(GOSSIP_TIME);
        }
    }

    /// Whether the others know that this member has left.
    pub fn has_left(&self) -> bool {
        self.lifecycle == Lifecycle::Left
    }

    /// The time of the cluster, for [`new`](Self::new) after a restart.
    pub const fn time(&self) -> u64 {
        self.clock.0
    }

    /// Writes the next packet to send into the buffer, which should have 1 400 bytes.
    pub fn poll_transmit(&mut self, buffer: &mut [u8]) -> Option<Transmit<SocketAddr>> {
        while let Some((to, content)) = self.outbox.pop_front() {
            let envelope = Envelope { label: self.settings.label, keys: self.settings.keys };
            let nonce = self.nonces.next();
            if let Some(len) = envelope.write_packet(buffer, nonce, |to| self.write(content, to)) {
                return Some(Transmit::new(to, len));
            }
        }
        None
    }

    fn write(&self, content: Content, writer: &mut Writer<'_>) {
        let BeaconSettings { name, address, .. } = self.settings;
        let (from, incarnation) = (name, self.incarnation);
        match content {
            Content::Alive => {
                let mut meta = [0; META_LEN_MAX];
                let len = write_meta(self.settings.tags, &mut meta).unwrap_or_default();
                let meta = meta.get(..len).unwrap_or_default();
                let (is_mapped, versions) = (false, VERSIONS);
                let node = Node { name, address, is_mapped, incarnation, meta, versions };
                Message::Alive(node).write(writer);
            }
            Content::Ack { sequence } => Message::Ack { sequence }.write(writer),
            Content::QueryAck { time, id } => {
                let response = Response { time, id, from, payload: None };
                Message::User(&[]).write(writer);
                serf::Message::Response(response).write(writer);
            }
            Content::Intent => {
                let intent =
                    Intent { time: self.clock.0, node: name, is_leave: true, prune: false };
                Message::User(&[]).write(writer);
                serf::Message::Intent(intent).write(writer);
            }
            Content::Dead => {
                Message::Dead(Accusation { node: name, incarnation, from }).write(writer);
            }
        }
    }
}

/// Whether a member with the known incarnation can have this one now. Otherwise the report is
/// forged: a member could never refute the highest incarnation.
pub(crate) const fn can_follow(known: u32, incarnation: u32) -> bool {
    incarnation <= known.saturating_add(INCARNATION_JUMP_MAX)
}

/// Checks what all kinds of members have.
pub(crate) fn check(name: &str, label: &str) -> Result<(), SettingsError> {
    if !(1..=NAME_LEN_MAX).contains(&name.len()) {
        return Err(SettingsError::Name);
    }
    if label.len() > LABEL_LEN_MAX {
        return Err(SettingsError::Label);
    }
    Ok(())
}

/// The length of the encoded tags; `None` if they are too long.
fn write_meta(of: &[(&str, &str)], meta: &mut [u8]) -> Option<usize> {
    let mut slice = Slice::new(meta);
    tags::write(&mut Writer(&mut slice), of.iter().copied());
    slice.len()
}
