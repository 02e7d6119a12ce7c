//! The node's most recent packets, kept so that the fuzzer can respond to them.

use std::collections::VecDeque;

use swim_protocol::Transmit;
use swim_protocol::wire::{
    IdQuery, Join, Message, Packet, Ping, PingRequest, Pull, SortKeyRange, Sync, SyncRangeEntry,
};

use super::replies::reply_cookie;

/// Maximum number of stored items of each kind. The oldest items are dropped first.
const MAX_KEPT: usize = 16;

/// A packet that the node has sent.
#[derive(Clone, Debug)]
pub(super) struct SentPacket {
    pub transmit: Transmit<u16>,
    pub message: Option<Message<u16>>,
    /// The bytes as sent on the wire, which may be encrypted.
    pub bytes: Vec<u8>,
}

/// The node's most recent packets, and the sequence numbers, ID ranges and cookie in them.
#[derive(Debug, Default)]
pub(super) struct RecentPackets {
    packets: VecDeque<SentPacket>,
    seqs: VecDeque<u32>,
    ranges: VecDeque<SortKeyRange>,
    /// The member table hashes that the node most recently sent during anti-entropy sync.
    pub values: Vec<[u8; 4]>,
    /// The most recent cookie.
    pub cookie: u32,
    /// The nonce of the most recent join request.
    pub nonce: u32,
}

impl RecentPackets {
    /// Records a packet that the node has sent. `bytes` is the wire form, and `packet` is the
    /// decrypted form.
    pub fn record(&mut self, transmit: Transmit<u16>, bytes: &[u8], packet: &Packet<'_, u16>) {
        let (message, bytes) = (packet.message, bytes.to_vec());
        push_recent(&mut self.packets, SentPacket { transmit, message, bytes });
        if let Some(Message::Join(join)) = message {
            self.nonce = join.nonce;
        }
        match message {
            Some(
                Message::Ping(Ping { seq, .. })
                | Message::IdQuery(IdQuery { seq })
                | Message::PingRequest(PingRequest { seq, .. })
                | Message::Join(Join { seq, .. })
                | Message::Pull(Pull { seq, .. })
                | Message::Sync(Sync { seq, .. }),
            ) => push_recent(&mut self.seqs, seq),
            Some(reply) => self.cookie = reply_cookie(&reply).unwrap_or(self.cookie),
            None => {}
        }
        for entry in packet.sync_entries() {
            self.record_sync_entry(entry);
        }
    }

    /// Returns the recent packet that `choice` selects.
    pub fn pick_packet(&self, choice: usize) -> Option<&SentPacket> {
        pick_recent(&self.packets, choice)
    }

    /// Returns the sequence number of the recent request that `choice` selects.
    pub fn pick_seq(&self, choice: usize) -> Option<u32> {
        pick_recent(&self.seqs, choice).copied()
    }

    /// Returns the recent ID range that `choice` selects.
    pub fn pick_sync_range(&self, choice: usize) -> Option<SortKeyRange> {
        pick_recent(&self.ranges, choice).copied()
    }

    fn record_sync_entry(&mut self, entry: SyncRangeEntry<'_>) {
        match entry {
            SyncRangeEntry::Fingerprints(range, values)
            | SyncRangeEntry::Hashes(range, values)
            | SyncRangeEntry::Wanted(range, values) => {
                push_recent(&mut self.ranges, range);
                self.values = values.iter().map(u32::to_le_bytes).collect();
            }
            SyncRangeEntry::Differing(_) => {}
        }
    }
}

fn push_recent<T>(kept: &mut VecDeque<T>, item: T) {
    kept.truncate(MAX_KEPT - 1);
    kept.push_front(item);
}

/// Returns the item that `choice` selects, or `None` if there are not enough items.
fn pick_recent<T>(kept: &VecDeque<T>, choice: usize) -> Option<&T> {
    kept.get(choice % MAX_KEPT)
}
