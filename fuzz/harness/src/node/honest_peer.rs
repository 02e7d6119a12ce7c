//! A second, correct node, which lets the fuzzer reach states that require a multi-step exchange.

use std::collections::VecDeque;

use super::setup::Addr;
use swim_protocol::encryption::EncryptionMode;
use swim_protocol::storage::Growable;
use swim_protocol::unstable::NodeExt;
use swim_protocol::{Config, Identity, Instant, Node};

use crate::key_fixtures::enable_encryption;

/// The size of a send buffer, which exceeds the datagram limit of every preset.
pub(super) const BUFFER_LEN: usize = 2_048;
/// Maximum number of packets in flight from the peer. Any further packets are dropped.
const MAX_PACKETS: usize = 32;
/// The capacity of the peer's member table, large enough to trigger range-based reconciliation.
const MAX_MEMBERS: usize = 300;

/// A correct node that talks to the node under test. Its address and its ID are the same number.
pub(super) struct HonestPeer {
    node: Node<Addr, Growable>,
    packets: VecDeque<Vec<u8>>,
    buffer: Vec<u8>,
}

impl HonestPeer {
    /// The peer's address, which is also its ID.
    pub const ADDRESS: Addr = Addr(2);

    /// Creates a peer with the same configuration and encryption mode as the node under test.
    pub fn new(config: Config, encryption_mode: Option<EncryptionMode>, now: Instant) -> Self {
        let identity = Identity::new(Self::ADDRESS.id(), Self::ADDRESS);
        let node = Node::new(identity, config, Growable::new(MAX_MEMBERS, 16), 1, now);
        let mut node = node.expect("the generated config is valid");
        if let Some(encryption_mode) = encryption_mode {
            enable_encryption(&mut node, encryption_mode, now);
        }
        Self { node, packets: VecDeque::new(), buffer: vec![0; BUFFER_LEN] }
    }

    /// Handles a packet from `other`.
    pub fn receive(&mut self, other: Addr, packet: &[u8], now: Instant) {
        // Ignore the error, which occurs if the packet was tampered with.
        let _ = self.node.handle_datagram(other, &mut packet.to_vec(), now);
        self.collect_packets_for(other, now);
    }

    /// Fires the peer's timers, and joins through `other` if the peer knows no other member.
    pub fn fire_timers_and_join(&mut self, other: Addr, now: Instant) {
        if self.node.is_alone() {
            // Joining cannot fail, because there is only one seed.
            let _ = self.node.add_seed(other, now);
        }
        self.node.handle_timeout(now);
        self.collect_packets_for(other, now);
    }

    /// Adds the members announced in a cleartext packet to the peer's table.
    pub fn preload_members(&mut self, packet: &[u8], now: Instant) {
        self.node.preload_members(packet, now);
    }

    /// Removes and returns the next packet in flight from the peer.
    pub fn next_packet(&mut self) -> Option<Vec<u8>> {
        self.packets.pop_front()
    }

    fn collect_packets_for(&mut self, other: Addr, now: Instant) {
        while let Some(transmit) = self.node.poll_transmit(now, &mut self.buffer) {
            if transmit.to == other && self.packets.len() < MAX_PACKETS {
                self.packets.push_back(self.buffer[..transmit.len].to_vec());
            }
        }
        while self.node.poll_event().is_some() {}
    }
}
