//! A second, correct node, so that programs reach states that need several steps.

use std::collections::VecDeque;

use swim_protocol::storage::Growable;
use swim_protocol::{Config, DATAGRAM_LEN_MAX, EncryptionMode, Identity, Instant, Node, NodeId};
use swim_test_node::TestNode;

use super::envelope::equip;

/// Maximum number of packets in flight from the peer. Further ones are dropped.
const PACKETS_MAX: usize = 32;
/// Enough that tables are reconciled by ranges.
const MEMBERS_MAX: usize = 300;

/// A correct node. Its address and its id have the same number.
pub(super) struct Peer {
    node: TestNode,
    packets: VecDeque<Vec<u8>>,
    buffer: Vec<u8>,
}

impl Peer {
    /// The id and the address of every peer.
    pub const NUMBER: u16 = 2;

    /// A peer with the same encryption as the node.
    pub fn new(config: Config, encryption_mode: Option<EncryptionMode>, now: Instant) -> Self {
        let identity = Identity::new(NodeId::new(Self::NUMBER.into()), Self::NUMBER);
        let node = Node::new(identity, config, Growable::new(MEMBERS_MAX, 16), 1, now);
        let mut node = node.expect("settings of a program are valid");
        if let Some(encryption_mode) = encryption_mode {
            equip(&mut node, encryption_mode, now);
        }
        Self { node, packets: VecDeque::new(), buffer: vec![0; DATAGRAM_LEN_MAX] }
    }

    /// Handles a packet from `other`.
    pub fn receive(&mut self, other: u16, packet: &[u8], now: Instant) {
        // Fails if the packet was modified.
        let _ = self.node.handle_datagram(other, &mut packet.to_vec(), now);
        self.send_to(other, now);
    }

    /// Handles deadlines, and joins through `other` if it is alone.
    pub fn run(&mut self, other: u16, now: Instant) {
        if self.node.is_alone() {
            // Cannot fail with a single seed.
            let _ = self.node.join(other, now);
        }
        self.node.handle_timeout(now);
        self.send_to(other, now);
    }

    /// Adds the members in a cleartext packet to its table.
    pub fn fill(&mut self, packet: &[u8], now: Instant) {
        self.node.fill(packet, now);
    }

    /// The next packet in flight.
    pub fn next_packet(&mut self) -> Option<Vec<u8>> {
        self.packets.pop_front()
    }

    fn send_to(&mut self, other: u16, now: Instant) {
        while let Some(transmit) = self.node.poll_transmit(now, &mut self.buffer) {
            if transmit.to == other && self.packets.len() < PACKETS_MAX {
                self.packets.push_back(self.buffer[..transmit.len].to_vec());
            }
        }
        while self.node.poll_event().is_some() {}
    }
}
