//! The latest packets of a node, so that a program can answer them.

use std::collections::VecDeque;

use swim_protocol::Transmit;
use swim_protocol::wire::{
    IdRange, Join, Message, Packet, Ping, PingRequest, Pull, Sync, SyncEntry,
};

use super::exchanges::cookie;

/// Maximum number of stored items of each kind. The oldest are dropped.
const KEPT_MAX: usize = 16;

/// A packet of the node.
#[derive(Clone, Debug)]
pub(super) struct Sent {
    pub transmit: Transmit<u16>,
    pub message: Option<Message<u16>>,
    /// The sent bytes, encrypted or not.
    pub bytes: Vec<u8>,
}

/// The latest packets and their contents.
#[derive(Debug, Default)]
pub(super) struct Memory {
    packets: VecDeque<Sent>,
    numbers: VecDeque<u32>,
    ranges: VecDeque<IdRange>,
    /// The values of the last entry that had any.
    pub values: Vec<[u8; 4]>,
    /// The latest cookie.
    pub cookie: u32,
}

impl Memory {
    /// Stores a packet of the node: `bytes` as sent, and `packet` decrypted.
    pub fn note(&mut self, transmit: Transmit<u16>, bytes: &[u8], packet: &Packet<'_, u16>) {
        let (message, bytes) = (packet.message, bytes.to_vec());
        keep(&mut self.packets, Sent { transmit, message, bytes });
        match message {
            Some(
                Message::Ping(Ping { number, .. })
                | Message::PingRequest(PingRequest { number, .. })
                | Message::Join(Join { number })
                | Message::Pull(Pull { number, .. })
                | Message::Sync(Sync { number, .. }),
            ) => keep(&mut self.numbers, number),
            Some(reply) => self.cookie = cookie(&reply).unwrap_or(self.cookie),
            None => {}
        }
        for entry in packet.entries() {
            self.note_entry(entry);
        }
    }

    /// One of the latest packets.
    pub fn packet(&self, choice: usize) -> Option<&Sent> {
        chosen(&self.packets, choice)
    }

    /// The number of one of the latest requests.
    pub fn number(&self, choice: usize) -> Option<u32> {
        chosen(&self.numbers, choice).copied()
    }

    /// One of the latest ranges.
    pub fn range(&self, choice: usize) -> Option<IdRange> {
        chosen(&self.ranges, choice).copied()
    }

    fn note_entry(&mut self, entry: SyncEntry<'_>) {
        match entry {
            SyncEntry::Fingerprints(range, values)
            | SyncEntry::Hashes(range, values)
            | SyncEntry::Wanted(range, values) => {
                keep(&mut self.ranges, range);
                self.values = values.iter().map(u32::to_le_bytes).collect();
            }
            SyncEntry::Differing(_) => {}
        }
    }
}

fn keep<T>(kept: &mut VecDeque<T>, item: T) {
    kept.truncate(KEPT_MAX - 1);
    kept.push_front(item);
}

/// `None` if there are not enough items.
fn chosen<T>(kept: &VecDeque<T>, choice: usize) -> Option<&T> {
    kept.get(choice % KEPT_MAX)
}
