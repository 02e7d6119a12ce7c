//! The benchmark adapter for `swim-protocol`.

use std::hint::black_box;
use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::storage::Growable;
use swim_protocol::wire::{
    Ack, DigestComparison, Header, KnownTargetState, Message, Packet, PacketWriter, Ping, Update,
};
use swim_protocol::{
    Config, Identity, Incarnation, Instant, Label, Node, NodeId, NodeInfo, Status,
};

use super::{Datagram, LibraryAdapter, MAX_DATAGRAM_LEN, address, local_address};

/// The number of members added per `LOADING_INTERVAL`. Their updates must fit in one datagram.
const LOADING_BATCH_SIZE: usize = 50;
const LOADING_INTERVAL: Duration = Duration::from_millis(1);
const GOSSIP_INTERVAL: Duration = Config::lan().gossip_interval;

pub struct SwimAdapter {
    node: Node<SocketAddr, Growable>,
    now: Instant,
    received: [u8; MAX_DATAGRAM_LEN],
    buffer: [u8; MAX_DATAGRAM_LEN],
    /// The destination and length of the last packet.
    sent: Option<(SocketAddr, usize)>,
}

impl SwimAdapter {
    pub fn new(members: usize) -> Self {
        let identity = Identity::new(id(usize::MAX), local_address());
        let storage = Growable::new(members + 1, 0);
        let node = Node::new(identity, Config::lan(), storage, 1, Instant::ZERO).expect("a node");
        let buffer = [0; MAX_DATAGRAM_LEN];
        let mut swim = Self { node, now: Instant::ZERO, received: buffer, buffer, sent: None };
        let all: Vec<_> = (0..members).map(|member| (member, 0)).collect();
        for batch in all.chunks(LOADING_BATCH_SIZE) {
            swim.handle_datagram(&swim.build_ping_from(batch[0].0, batch));
            swim.now = swim.now.saturating_add(LOADING_INTERVAL);
        }
        assert_eq!(swim.node.live_count(), members + 1);
        swim.node.handle_timeout(swim.now);
        while let Some(transmit) = swim.node.poll_transmit(swim.now, &mut swim.buffer) {
            swim.sent = Some((transmit.to, transmit.len));
            // If loading the members took long enough for the first probe to start, ack that probe.
            if matches!(swim.last_sent_packet().1.message, Some(Message::Ping(_))) {
                swim.ack_probe();
            }
        }
        swim
    }

    fn drain_outputs(&mut self) {
        while let Some(transmit) = self.node.poll_transmit(self.now, &mut self.buffer) {
            self.sent = Some((transmit.to, transmit.len));
        }
        while let Some(event) = self.node.poll_event() {
            black_box(event);
        }
        black_box(self.node.poll_timeout());
    }

    fn fire_timeout(&mut self) {
        self.node.handle_timeout(self.now);
        self.drain_outputs();
    }

    fn last_sent_packet(&self) -> (SocketAddr, Packet<'_, SocketAddr>) {
        let (to, len) = self.sent.expect("something was sent");
        (to, Packet::parse(&self.buffer[..len]).expect("a packet"))
    }
}

impl LibraryAdapter for SwimAdapter {
    fn build_ping_from(&self, member: usize, updates: &[(usize, u16)]) -> Datagram {
        let incarnation = self.node.local().incarnation;
        let known_state = Some(KnownTargetState { incarnation, status: Status::Alive });
        let ping = Ping { seq: 7, target: self.node.id(), known_state, digest: None };
        encode_datagram((id(member), address(member)), &Message::Ping(ping), updates)
    }

    /// Pads the ping with updates that the node already knows, because a response to an unverified
    /// sender is never longer than the request.
    fn build_padded_ping_from(&self, member: usize) -> Datagram {
        self.build_ping_from(member, &[(member, 0); LOADING_BATCH_SIZE])
    }

    fn handle_datagram(&mut self, datagram: &Datagram) {
        let received = &mut self.received[..datagram.bytes.len()];
        received.copy_from_slice(&datagram.bytes);
        let result = self.node.handle_datagram(datagram.from, received, self.now);
        result.expect("a packet of this cluster");
        self.drain_outputs();
    }

    fn gossip_tick(&mut self) {
        self.now = self.now.saturating_add(GOSSIP_INTERVAL);
        self.fire_timeout();
    }

    fn advance_to_probe(&mut self) {
        self.now = self.node.poll_timeout().expect("a deadline");
    }

    fn probe_tick(&mut self) {
        self.fire_timeout();
    }

    fn ack_probe(&mut self) {
        let (to, packet) = self.last_sent_packet();
        let Some(Message::Ping(Ping { seq, target, .. })) = packet.message else {
            panic!("not a ping: {packet:?}");
        };
        let ack = Message::Ack(Ack { digest_result: DigestComparison::Equal, ..Ack::new(seq) });
        self.handle_datagram(&encode_datagram((target, to), &ack, &[]));
    }

    fn last_packet_had_updates(&self) -> bool {
        self.last_sent_packet().1.updates().next().is_some()
    }
}

/// Returns a 56-bit ID, like one that is derived from a name.
fn id(member: usize) -> NodeId {
    NodeId::from_random((member as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Returns an incarnation in epoch 0, because 50 updates with a Unix time exceed a datagram.
fn incarnation(number: u16) -> Incarnation {
    Incarnation::new(0, 0, number)
}

fn encode_datagram(
    (sender, from): (NodeId, SocketAddr),
    message: &Message<SocketAddr>,
    updates: &[(usize, u16)],
) -> Datagram {
    let mut bytes = vec![0; MAX_DATAGRAM_LEN];
    let header = Header { label: Label::default(), sender, incarnation: incarnation(0), period: 0 };
    let mut writer = PacketWriter::new(&mut bytes, &header).expect("the header fits");
    assert!(writer.write_message(message));
    for &(member, number) in updates {
        let info = NodeInfo::new(incarnation(number), address(member));
        assert!(writer.write_update(&Update::alive(id(member), info)), "too many updates");
    }
    let len = writer.finish();
    bytes.truncate(len);
    Datagram { from, bytes }
}
