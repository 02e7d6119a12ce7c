//! The benchmark adapter for kinship 0.5, with seven-character names, no encryption and no streams.

use std::hint::black_box;
use std::net::SocketAddr;
use std::time::Duration;

use kinship_core::{Config, Identity, Instant, Limits, Node, Security, Transmit, WIRE_VERSION};
use kinship_proto::{Alive, Codec, Message, NodeId, PacketKind, Ping};

use super::{Datagram, LibraryAdapter, address, local_address};

const CLUSTER: &str = "bench";
const NEVER: Duration = Duration::from_secs(1_000 * 24 * 60 * 60);

pub struct KinshipAdapter {
    node: Node,
    now: Instant,
    sent_to: Option<SocketAddr>,
    sent: Vec<u8>,
    codec: Codec,
}

impl KinshipAdapter {
    pub fn new(members: usize) -> Self {
        let config = Config {
            cluster: CLUSTER.to_owned(),
            max_members: members + 1,
            // Push-pull syncs use streams, which are not measured.
            push_pull_interval: NEVER,
            reconnect_interval: NEVER,
            rejoin_interval: NEVER,
            ..Config::lan(Security::InsecurePlaintext)
        };
        let identity = Identity::new("itself", local_address()).expect("an identity");
        let mut node = Node::new(config, identity, Instant::ZERO, 1, &[0; 32]).expect("a node");
        for member in 0..members {
            node.add_member(Instant::ZERO, &name(member), address(member))
                .expect("below max_members");
            while node.poll_event().is_some() {}
        }
        assert_eq!(node.members().count(), members + 1);
        let codec = Codec::insecure_plaintext(CLUSTER.as_bytes(), Limits::default());
        let codec = codec.expect("a codec");
        Self { node, now: Instant::ZERO, sent_to: None, sent: Vec::new(), codec }
    }

    fn drain_outputs(&mut self) {
        while let Some(transmit) = self.node.poll_transmit() {
            match transmit {
                Transmit::Datagram { to, payload } => {
                    (self.sent_to, self.sent) = (Some(to), payload);
                }
                transmit => panic!("streams are not measured: {transmit:?}"),
            }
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

    fn encode_datagram(&self, from: SocketAddr, messages: &[Message<'_>]) -> Datagram {
        let mut bytes = Vec::new();
        let encrypted = self.codec.seal(PacketKind::Datagram, messages, &[0; 24], &mut bytes);
        encrypted.expect("not too many updates");
        Datagram { from, bytes }
    }

    /// Returns the sequence number of the ping in the last packet sent, if it had one, and the
    /// number of messages in that packet.
    fn last_sent_ping(&self) -> (Option<u32>, usize) {
        let mut bytes = self.sent.clone();
        let payload = self.codec.open(PacketKind::Datagram, &mut bytes).expect("a packet");
        let ping = payload.iter().find_map(|message| match message {
            Message::Ping(ping) => Some(ping.seq),
            _ => None,
        });
        (ping, payload.count())
    }
}

impl LibraryAdapter for KinshipAdapter {
    fn build_ping_from(&self, member: usize, updates: &[(usize, u16)]) -> Datagram {
        let (source, source_addr) = (name(member), address(member));
        let names: Vec<_> = updates.iter().map(|&(member, _)| name(member)).collect();
        let ping =
            Ping { seq: 7, target: node_id("itself"), source: node_id(&source), source_addr };
        // kinship handles messages in order. Put the ping last, so that the ack piggybacks the new
        // updates, as it does in the other libraries.
        let alives = updates.iter().zip(&names).map(|(&(member, incarnation), name)| Alive {
            inc: incarnation.into(),
            node: node_id(name),
            addr: address(member),
            meta: &[],
            vmin: 1,
            vmax: WIRE_VERSION,
            epoch: 0,
            features: 0,
        });
        let messages: Vec<_> = alives.map(Message::Alive).chain([Message::Ping(ping)]).collect();
        self.encode_datagram(source_addr, &messages)
    }

    fn handle_datagram(&mut self, datagram: &Datagram) {
        self.node.handle_datagram(self.now, datagram.from, &datagram.bytes);
        self.drain_outputs();
    }

    fn gossip_tick(&mut self) {
        self.now = self.now + self.node.config().gossip_interval;
        self.fire_timeout();
    }

    fn advance_to_probe(&mut self) {
        self.now = self.node.poll_timeout().expect("a deadline");
    }

    fn probe_tick(&mut self) {
        self.fire_timeout();
    }

    fn ack_probe(&mut self) {
        let seq = self.last_sent_ping().0.expect("a ping");
        let to = self.sent_to.expect("a probe");
        let ack = self.encode_datagram(to, &[Message::Ack { seq }]);
        self.handle_datagram(&ack);
    }

    fn last_packet_had_updates(&self) -> bool {
        self.last_sent_ping().1 > 1
    }
}

fn name(member: usize) -> String {
    format!("n{member:06}")
}

fn node_id(name: &str) -> NodeId<'_> {
    NodeId::new(name).expect("a short name")
}
