//! The node's most recent packets, kept so that operations can respond to them.

use std::collections::VecDeque;

use swim_protocol::Transmit;
use swim_protocol::wire::{Message, Packet, SortKeyRange, SyncRangeEntry};

use super::replies::reply_cookie;
use super::setup::Addr;

/// Maximum number of stored items of each kind. The oldest items are dropped first.
const MAX_KEPT: usize = 32;

/// A packet that the node has sent.
#[derive(Clone, Debug)]
pub(super) struct SentPacket {
    pub transmit: Transmit<Addr>,
    pub message: Option<Message<Addr>>,
    pub period: u16,
    /// The bytes as sent on the wire, which may be encrypted.
    pub bytes: Vec<u8>,
}

/// The node's most recent packets, and the ID ranges and cookie in them.
#[derive(Debug, Default)]
pub(super) struct RecentPackets {
    /// The latest packet comes first.
    pub packets: VecDeque<SentPacket>,
    ranges: VecDeque<SortKeyRange>,
    /// The member table hashes that the node most recently sent during anti-entropy sync.
    pub values: Vec<[u8; 4]>,
    /// The most recent cookie.
    pub cookie: u32,
    /// The nonce of the most recent join request.
    pub nonce: u32,
}

impl RecentPackets {
    /// Records a packet that the node has sent. `packet` is its decrypted form.
    pub fn record(&mut self, sent: SentPacket, packet: &Packet<'_, Addr>) {
        push_recent(&mut self.packets, sent);
        match packet.message {
            Some(Message::Join(join)) => self.nonce = join.nonce,
            Some(reply) => self.cookie = reply_cookie(&reply).unwrap_or(self.cookie),
            None => {}
        }
        for entry in packet.sync_entries() {
            if let SyncRangeEntry::Fingerprints(range, values)
            | SyncRangeEntry::Hashes(range, values)
            | SyncRangeEntry::Wanted(range, values) = entry
            {
                push_recent(&mut self.ranges, range);
                self.values = values.iter().map(u32::to_le_bytes).collect();
            }
        }
    }

    pub fn sync_range(&self, age: u8) -> Option<SortKeyRange> {
        self.ranges.get(usize::from(age) % self.ranges.len().max(1)).copied()
    }
}

fn push_recent<T>(kept: &mut VecDeque<T>, item: T) {
    kept.truncate(MAX_KEPT - 1);
    kept.push_front(item);
}
