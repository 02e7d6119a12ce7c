//! Cluster discovery by broadcast, for nodes that have no seeds.
//!
//! A node broadcasts a request, and a member offers its address, which becomes a temporary seed.
//! The rest is an ordinary join. `WIRE.md` defines both packets under "Discovery".

use crate::address::Address;
use crate::config::Label;
use crate::member::NodeId;
use crate::node::Node;
use crate::storage::Storage;
use crate::time::Instant;

/// The first byte of a discovery request. Regular packets start with their wire version instead.
const KIND_REQUEST: u8 = 0xd1;

/// The first byte of an offer.
const KIND_OFFER: u8 = 0xd2;

/// The length of a request or an offer in bytes, excluding the address.
const HEADER_LEN: usize = 17;

/// The mean time between requests from one cluster, in probe intervals.
const PROBE_INTERVALS_PER_REQUEST: u32 = 4;

/// A node with a partial view assumes that the cluster is this many times
/// as large as its table.
const PARTIAL_VIEW_SIZE_FACTOR: usize = 8;

/// An offer is randomly delayed by up to the probe interval divided by this value.
const OFFER_DELAY_DIVISOR: u32 = 2;

/// Finds a cluster on the local link by broadcast, like Serf's `-discover`.
///
/// A node broadcasts a request. A member that has the same [label](crate::Config::label) and also
/// runs discovery broadcasts an offer with its address, and the node then [joins](Node::add_seed)
/// that member as usual. Each cluster keeps sending one request every four probe intervals, so
/// clusters that formed at the same time eventually merge.
///
/// A driver runs this state machine beside the node. It passes received broadcasts to
/// [`handle_datagram`](Self::handle_datagram), and sends the output of
/// [`poll_transmit`](Self::poll_transmit) to the broadcast address. Never pass a broadcast to the
/// [`Node`] itself.
///
/// An offered address is used as a seed for a few seconds, so discovery needs one free slot in the
/// node's seed list. Clusters that are larger than their member tables can take minutes to merge.
///
/// ```
/// use swim_protocol::storage::Fixed;
/// use swim_protocol::driver::Discovery;
/// use swim_protocol::{Config, Identity, Instant, Node, NodeId};
///
/// let now = Instant::ZERO;
/// let [mut a, mut b] = [1_u16, 2].map(|address| {
///     let identity = Identity::new(NodeId::new(address.into()), address);
///     Node::new(identity, Config::lan(), Fixed::<8, 0>::new(), address.into(), now).unwrap()
/// });
/// let (mut of_a, mut of_b) = (Discovery::new(&mut a, now), Discovery::new(&mut b, now));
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
/// Nothing is ever sent to the source address of a broadcast, so a spoofed request cannot be used
/// for reflection. Members delay their offers randomly and cancel them when they hear another
/// member's offer (as in multicast DNS, RFC 6762, section 7.4). A node accepts an offer only if it
/// echoes the unpredictable nonce of that node's request.
///
/// Discovery packets are not encrypted. Any host on the link can read them, and can redirect a node
/// to another address for a few seconds. If the cluster uses encryption, that join fails and the
/// node tries again. Give clusters with different keys different labels, or the larger cluster will
/// respond to most requests.
#[derive(Debug)]
pub struct Discovery<A> {
    /// When to decide whether to send the next request.
    request_at: Instant,
    /// The nonce of this node's last discovery request. It is cleared when an offer echoes it.
    pending_nonce: Option<u32>,
    /// The address from the last offer. Offers can be forged, so it is used as a seed only until
    /// the next discovery request.
    seed: Option<A>,
    /// When to send the pending offer, or [`Instant::MAX`] if there is none. Further requests are
    /// ignored while an offer is pending.
    offer_at: Instant,
    /// The nonce of the request that the pending offer responds to.
    offer_nonce: u32,
}

/// A discovery request or offer. See *Discovery* in `WIRE.md`.
struct DiscoveryPacket<A> {
    kind: u8,
    label: Label,
    /// A random value that is chosen for a request and echoed by the offer.
    nonce: u32,
    sender: NodeId,
    /// The address that the sender advertises.
    address: A,
}

impl<A: Address> Discovery<A> {
    /// Starts discovery. The first request is due immediately. As with a seed, a new `node` is not
    /// [synchronized](Node::is_synchronized) until it has found a peer or started alone.
    pub const fn new<S: Storage>(node: &mut Node<A, S>, now: Instant) -> Self {
        node.join.seeds_mut().start_discovery();
        Self {
            request_at: now,
            pending_nonce: None,
            seed: None,
            offer_at: Instant::MAX,
            offer_nonce: 0,
        }
    }

    /// Returns whether a datagram is a discovery packet rather than a packet for the node. This is
    /// for drivers that receive both on one socket.
    pub const fn is_discovery(datagram: &[u8]) -> bool {
        matches!(datagram.first(), Some(&(KIND_REQUEST | KIND_OFFER)))
    }

    /// Handles a received broadcast, ignoring anything but requests and offers that carry the label
    /// of `node`. After an accepted offer, `node` has a join request to send.
    pub fn handle_datagram<S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        datagram: &[u8],
        now: Instant,
    ) {
        let Some(packet) = DiscoveryPacket::<A>::read(datagram) else { return };
        if !node.core.config.accepts_label(packet.label) {
            return;
        }
        if packet.kind == KIND_OFFER && packet.nonce == self.offer_nonce {
            self.offer_at = Instant::MAX;
        }
        // A known ID at a different address means a move or an ID conflict. A join resolves both.
        let is_member = node
            .core
            .table
            .find_record(packet.sender)
            .is_some_and(|row| row.is_live() && row.address() == Some(packet.address));
        if is_member || !is_alive_and_awake(node) {
            return;
        }
        if packet.kind == KIND_REQUEST && self.offer_at == Instant::MAX {
            self.offer_nonce = packet.nonce;
            let max_delay = node.core.config.probe_interval.divided_by(OFFER_DELAY_DIVISOR);
            self.offer_at = now.saturating_add(node.core.rng.duration_below(max_delay));
        } else if packet.kind == KIND_OFFER && self.pending_nonce == Some(packet.nonce) {
            self.pending_nonce = None;
            self.schedule_request(node, now);
            self.join_offered_seed(node, packet.address, now);
        }
    }

    /// Writes the next broadcast into `buffer` and returns its length, which is 17 bytes plus the
    /// encoded address. When [`poll_timeout`](Self::poll_timeout) is due, call this until it
    /// returns `None`.
    #[must_use]
    pub fn poll_transmit<S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        now: Instant,
        buffer: &mut [u8],
    ) -> Option<usize> {
        if !is_alive_and_awake(node) {
            self.offer_at = Instant::MAX;
        }
        let (kind, nonce) = if self.offer_at <= now {
            self.offer_at = Instant::MAX;
            (KIND_OFFER, self.offer_nonce)
        } else if self.request_at <= now {
            (KIND_REQUEST, self.restart_discovery(node, now)?)
        } else {
            return None;
        };
        let packet = DiscoveryPacket {
            kind,
            label: node.core.config.label,
            nonce,
            sender: node.id(),
            address: node.address(),
        };
        packet.write(buffer)
    }

    /// Returns when to call [`poll_transmit`](Self::poll_transmit) next, or [`Instant::MAX`] if the
    /// node is asleep or has left.
    #[must_use]
    pub fn poll_timeout<S: Storage>(&self, node: &Node<A, S>) -> Instant {
        if is_alive_and_awake(node) { self.request_at.min(self.offer_at) } else { Instant::MAX }
    }

    /// Stops discovery, and cancels any join that discovery started and that is still in progress.
    /// Like [removing a seed](Node::remove_seed), this does not end the wait for the
    /// member list.
    pub fn stop<S: Storage>(mut self, node: &mut Node<A, S>) {
        node.join.seeds_mut().stop_discovery();
        self.remove_offered_seed(node);
    }

    /// Abandons the current attempt to discover a cluster. Returns the nonce for a new request if
    /// this node is randomly chosen to send one.
    fn restart_discovery<S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        now: Instant,
    ) -> Option<u32> {
        self.schedule_request(node, now);
        self.remove_offered_seed(node);
        // On average, one member per cluster sends a request. A partial view has too few members.
        let factor = if node.has_partial_view() { PARTIAL_VIEW_SIZE_FACTOR } else { 1 };
        let is_chosen =
            node.core.rng.below(node.core.table.live_count().saturating_mul(factor)) == 0;
        self.pending_nonce =
            (is_chosen && is_alive_and_awake(node)).then(|| node.core.random_seq());
        self.pending_nonce
    }

    /// Adds an offered address as a seed, unless that would interfere with the application's seeds.
    fn join_offered_seed<S: Storage>(&mut self, node: &mut Node<A, S>, address: A, now: Instant) {
        if node.join.seeds_mut().has_room_for_offer(address)
            && !node.core.is_own_address(address)
            && node.add_seed(address, now).is_ok()
            && node.join.seeds_mut().mark_discovered(address)
        {
            self.seed = Some(address);
        }
    }

    fn remove_offered_seed<S: Storage>(&mut self, node: &mut Node<A, S>) {
        if let Some(seed) = self.seed.take() {
            node.join.seeds_mut().remove_discovered(seed);
        }
    }

    fn schedule_request<S: Storage>(&mut self, node: &mut Node<A, S>, now: Instant) {
        let interval = node.core.config.probe_interval.saturating_mul(PROBE_INTERVALS_PER_REQUEST);
        self.request_at = now.saturating_add(node.core.rng.jittered(interval));
    }
}

impl<A: Address> DiscoveryPacket<A> {
    fn read(bytes: &[u8]) -> Option<Self> {
        let (&kind, rest) = bytes.split_first()?;
        let (&label, rest) = rest.split_first_chunk()?;
        let (&nonce, rest) = rest.split_first_chunk()?;
        let (&sender, rest) = rest.split_first_chunk()?;
        Some(Self {
            kind,
            label: Label(u32::from_le_bytes(label)),
            nonce: u32::from_le_bytes(nonce),
            sender: NodeId::new(u64::from_le_bytes(sender)),
            address: postcard::from_bytes(rest).ok()?,
        })
    }

    fn write(&self, buffer: &mut [u8]) -> Option<usize> {
        let (kind, rest) = buffer.split_first_mut()?;
        let (label, rest) = rest.split_first_chunk_mut()?;
        let (nonce, rest) = rest.split_first_chunk_mut()?;
        let (sender, rest) = rest.split_first_chunk_mut()?;
        *kind = self.kind;
        *label = self.label.0.to_le_bytes();
        *nonce = self.nonce.to_le_bytes();
        *sender = self.sender.number().to_le_bytes();
        postcard::to_slice(&self.address, rest).ok()?.len().checked_add(HEADER_LEN)
    }
}

fn is_alive_and_awake<A: Address, S: Storage>(node: &Node<A, S>) -> bool {
    node.core.is_alive() && !node.sleep.is_asleep()
}
