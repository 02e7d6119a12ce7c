//! Finds a cluster by broadcast, for nodes that know no seed.

use crate::address::Address;
use crate::config::Label;
use crate::member::NodeId;
use crate::storage::Storage;
use crate::time::Instant;

use super::{Lifecycle, Node};

/// The first byte of a request. That of a node's packet is its wire version.
const REQUEST: u8 = 0xd1;
/// The first byte of an offer.
const OFFER: u8 = 0xd2;
/// The length of both without the address.
const FIXED_LEN: usize = 17;

/// The mean time between two requests of a cluster, in probe intervals.
const REQUEST_INTERVALS: u32 = 4;
/// A leaf assumes that its cluster is this many times as large as its table.
const LEAF_FACTOR: usize = 8;
/// An offer is delayed by up to one part in this many of a probe interval.
const OFFER_DELAY_PARTS: u32 = 2;

/// Finds a cluster on the local link by broadcast, like Serf's `-discover`.
///
/// A node broadcasts a request. A member with the same [label](crate::Config::label) that also runs
/// discovery broadcasts an offer with its address, and the node [joins](Node::join) it in the usual
/// way. Each cluster goes on sending one request in four probe intervals, so clusters that have
/// formed at the same time merge.
///
/// The driver passes received broadcasts to [`handle_datagram`](Self::handle_datagram), and sends
/// what [`poll_transmit`](Self::poll_transmit) writes to the broadcast address. It must never pass
/// a broadcast to the node itself. Call [`Node::expect_seeds`] too: otherwise a lone node joins any
/// cluster that pings its address.
///
/// An offer is a seed for a few seconds, so discovery needs one free entry of the node's seeds.
/// Clusters that are larger than their tables can take minutes to merge.
///
/// ```
/// use swim_protocol::storage::Fixed;
/// use swim_protocol::{Config, Discovery, Identity, Instant, Node, NodeId};
///
/// let now = Instant::ZERO;
/// let [mut a, mut b] = [1_u16, 2].map(|address| {
///     let identity = Identity::new(NodeId::new(address.into()), address);
///     Node::new(identity, Config::lan(), Fixed::<8, 0>::new(), address.into(), now).unwrap()
/// });
/// let (mut of_a, mut of_b) = (Discovery::new(now), Discovery::new(now));
/// let mut buffer = [0; 64];
///
/// let len = of_a.poll_transmit(&mut a, now, &mut buffer).expect("a request");
/// of_b.handle_datagram(&mut b, &buffer[..len], now);
///
/// let now = Instant::from_millis(500);
/// let len = of_b.poll_transmit(&mut b, now, &mut buffer).expect("an offer");
/// of_a.handle_datagram(&mut a, &buffer[..len], now);
/// a.handle_timeout(now);
/// assert_eq!(a.poll_transmit(now, &mut [0; 256]).map(|join| join.to), Some(2));
/// ```
///
/// # Security
///
/// No reply goes to the source address of a broadcast, so a forged request has no victim. Members
/// delay their offers at random, and drop them when they hear another one (as in multicast DNS, RFC
/// 6762, section 7.4). An offer counts only for the node whose unpredictable number it repeats.
///
/// The packets are not encrypted. A host on the link can read them, and can direct a node to
/// another address for a few seconds. With keys, the join then fails and is tried again. Give
/// clusters with different keys different labels, or the larger one answers most requests.
#[derive(Debug)]
pub struct Discovery<A> {
    /// When to consider the next request.
    request_at: Instant,
    /// The number of this node's last request, until it is answered.
    awaited: Option<u32>,
    /// The address in the last offer, and the number of the joins to it. It is a seed only until
    /// the next request, because the offer may be forged.
    seed: Option<(A, u32)>,
    /// When to send an offer; [`Instant::MAX`] if none is pending. Further requests are ignored
    /// meanwhile.
    offer_at: Instant,
    /// The number of the request that the pending offer answers.
    offer_number: u32,
}

impl<A: Address> Discovery<A> {
    /// Starts discovery. The first request is due at once.
    pub const fn new(now: Instant) -> Self {
        Self { request_at: now, awaited: None, seed: None, offer_at: Instant::MAX, offer_number: 0 }
    }

    /// Whether a datagram is for discovery, and so not for the node. For drivers that receive both
    /// on one socket.
    pub const fn is_discovery(datagram: &[u8]) -> bool {
        matches!(datagram.first(), Some(&(REQUEST | OFFER)))
    }

    /// Handles a received broadcast. Ignores anything but requests and offers with the label of
    /// `node`. After an offer, the node has a join to send.
    pub fn handle_datagram<S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        datagram: &[u8],
        now: Instant,
    ) {
        let Some(packet) = Packet::<A>::read(datagram) else { return };
        if packet.label != node.config.label {
            return;
        }
        if packet.kind == OFFER && packet.number == self.offer_number {
            self.offer_at = Instant::MAX;
        }
        // A member's id at another address has moved, or is in conflict. A join settles both.
        let is_member = node
            .table
            .find_record(packet.sender)
            .is_some_and(|row| row.is_live() && row.address() == Some(packet.address));
        if is_member || !is_active(node) {
            return;
        }
        if packet.kind == REQUEST && self.offer_at == Instant::MAX {
            self.offer_number = packet.number;
            let delay_max = node.config.probe_interval.part(OFFER_DELAY_PARTS);
            self.offer_at = now.after(node.rng.up_to(delay_max));
        } else if packet.kind == OFFER && self.awaited == Some(packet.number) {
            self.awaited = None;
            self.schedule_request(node, now);
            self.join(node, packet.address, now);
        }
    }

    /// Writes the next broadcast into `buffer`, and returns its length: 17 bytes and an
    /// address. Call it when [`poll_timeout`](Self::poll_timeout) is due, until it returns `None`.
    #[must_use]
    pub fn poll_transmit<S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        now: Instant,
        buffer: &mut [u8],
    ) -> Option<usize> {
        if !is_active(node) {
            self.offer_at = Instant::MAX;
        }
        let (kind, number) = if self.offer_at <= now {
            self.offer_at = Instant::MAX;
            (OFFER, self.offer_number)
        } else if self.request_at <= now {
            (REQUEST, self.next_request(node, now)?)
        } else {
            return None;
        };
        let (label, sender, address) = (node.config.label, node.id(), node.address());
        Packet { kind, label, number, sender, address }.write(buffer)
    }

    /// When to call [`poll_transmit`](Self::poll_transmit) next; [`Instant::MAX`] while the node is
    /// asleep or has left.
    #[must_use]
    pub fn poll_timeout<S: Storage>(&self, node: &Node<A, S>) -> Instant {
        if is_active(node) { self.request_at.min(self.offer_at) } else { Instant::MAX }
    }

    /// Ends discovery, and the join that it has begun if that is still running.
    pub fn stop<S: Storage>(mut self, node: &mut Node<A, S>) {
        self.cancel_join(node);
    }

    /// Ends the current attempt. Returns the number of a new request, if it is this node's turn.
    fn next_request<S: Storage>(&mut self, node: &mut Node<A, S>, now: Instant) -> Option<u32> {
        self.schedule_request(node, now);
        self.cancel_join(node);
        // On average, one member of a cluster sends a request. A leaf knows only some of them.
        let factor = if node.is_leaf() { LEAF_FACTOR } else { 1 };
        let has_turn = node.rng.below(node.table.live_count().saturating_mul(factor)) == 0;
        self.awaited = (has_turn && is_active(node)).then(|| node.draw_number());
        self.awaited
    }

    /// Adds an offered address as a seed, unless that would change the seeds of the application.
    fn join<S: Storage>(&mut self, node: &mut Node<A, S>, address: A, now: Instant) {
        let seeds = &node.contacts.seeds;
        if seeds.is_full() || seeds.number_of(address).is_some() || address == node.address() {
            return;
        }
        if node.join(address, now).is_ok() {
            self.seed = node.contacts.seeds.number_of(address).map(|number| (address, number));
        }
    }

    /// Removes the offered seed, unless the application has joined the same address since then.
    fn cancel_join<S: Storage>(&mut self, node: &mut Node<A, S>) {
        if let Some((seed, number)) = self.seed.take()
            && node.contacts.seeds.number_of(seed) == Some(number)
        {
            let _ = node.cancel_join(seed);
        }
    }

    fn schedule_request<S: Storage>(&mut self, node: &mut Node<A, S>, now: Instant) {
        let interval = node.config.probe_interval.times(REQUEST_INTERVALS);
        self.request_at = now.after(node.rng.jittered(interval));
    }
}

fn is_active<A: Address, S: Storage>(node: &Node<A, S>) -> bool {
    node.local.lifecycle == Lifecycle::Alive && !node.local.sleep.is_asleep()
}

/// A request or an offer: see *Discovery* in `WIRE.md`.
struct Packet<A> {
    kind: u8,
    label: Label,
    /// Chosen for a request, and repeated by its offer.
    number: u32,
    sender: NodeId,
    /// The address that the sender announces.
    address: A,
}

impl<A: Address> Packet<A> {
    fn read(bytes: &[u8]) -> Option<Self> {
        let (&kind, rest) = bytes.split_first()?;
        let (&label, rest) = rest.split_first_chunk()?;
        let (&number, rest) = rest.split_first_chunk()?;
        let (&sender, rest) = rest.split_first_chunk()?;
        Some(Self {
            kind,
            label: Label(u32::from_le_bytes(label)),
            number: u32::from_le_bytes(number),
            sender: NodeId::new(u64::from_le_bytes(sender)),
            address: postcard::from_bytes(rest).ok()?,
        })
    }

    fn write(&self, buffer: &mut [u8]) -> Option<usize> {
        let (kind, rest) = buffer.split_first_mut()?;
        let (label, rest) = rest.split_first_chunk_mut()?;
        let (number, rest) = rest.split_first_chunk_mut()?;
        let (sender, rest) = rest.split_first_chunk_mut()?;
        *kind = self.kind;
        *label = self.label.0.to_le_bytes();
        *number = self.number.to_le_bytes();
        *sender = self.sender.number().to_le_bytes();
        postcard::to_slice(&self.address, rest).ok()?.len().checked_add(FIXED_LEN)
    }
}
