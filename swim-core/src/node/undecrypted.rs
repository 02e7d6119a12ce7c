//! Packets that cannot be decrypted, and hints: empty packets that tell the sender why.

use crate::address::Address;
use crate::crypto::DecryptionError;
use crate::crypto::key_mismatch::Sender;
use crate::error::Rejected;
use crate::node::outbox::Intent;
use crate::storage::{Counter, Storage};
use crate::wire::{HINT_FRAME_LEN, Header, KeyId, Message, Packet};

use super::receive::PacketContext;
use super::{Lifecycle, Node};

/// A packet that was not decrypted.
pub(super) struct UndecryptedPacket<A> {
    pub from: A,
    pub len: usize,
    /// Whether it is a join in cleartext.
    pub is_join: bool,
    pub is_bound: bool,
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Counts a packet that was not decrypted. Sends the sender a hint, if the packet may be that
    /// of a member: the hint shows the key in use and the current time.
    #[cfg_attr(target_pointer_width = "32", inline(never))]
    pub(super) fn reject_undecrypted(
        &mut self,
        why: DecryptionError,
        mut packet: UndecryptedPacket<A>,
    ) -> Rejected {
        match why {
            DecryptionError::Malformed(error) => self.reject_malformed(error),
            DecryptionError::Forged => {
                self.stats.rejected_forged.inc();
                Rejected::Forged
            }
            DecryptionError::Cleartext(header)
            | DecryptionError::UnknownKey(_, header)
            | DecryptionError::Stale(_, header)
                if header.label != self.config.label && !packet.is_bound =>
            {
                self.stats.rejected_label.inc();
                Rejected::OtherCluster
            }
            DecryptionError::Cleartext(header) => {
                self.stats.rejected_cleartext.inc();
                if !self.is_minimal()
                    && (packet.is_join || self.table.find(header.sender).is_some())
                {
                    self.crypto.mismatch.cleartext_rejected.note(packet.from, self.now);
                }
                let sender = self.sender_kind(&header, packet.from);
                // Add the encryption overhead to the length of a cleartext packet from a known
                // member. Otherwise most are too short to be answered.
                if sender == Sender::Known {
                    packet.len = packet.len.saturating_add(self.crypto.packets.overhead_len());
                }
                self.send_hint(sender, self.crypto.packets.primary(), &packet);
                Rejected::Cleartext
            }
            DecryptionError::UnknownKey(key, header) => {
                self.stats.rejected_unknown_key.inc();
                let sender = self.sender_kind(&header, packet.from);
                if !self.is_minimal() {
                    self.crypto.mismatch.note_key(key, packet.from, sender, self.now);
                }
                self.send_hint(sender, self.crypto.packets.primary(), &packet);
                Rejected::UnknownKey(key)
            }
            DecryptionError::Stale(key, header) => {
                self.stats.rejected_stale.inc();
                let sender = match self.sender_kind(&header, packet.from) {
                    Sender::Known => Sender::Known,
                    _ => Sender::Keyholder,
                };
                // With the key of the packet: each key has a time of its own.
                self.send_hint(sender, Some(key), &packet);
                Rejected::Stale
            }
        }
    }

    fn sender_kind(&self, header: &Header, from: A) -> Sender {
        let row = self.table.find_record(header.sender);
        let is_there = row.is_some_and(|row| row.address() == Some(from));
        match is_there || self.contacts.seeds.is_pending_at(from) {
            true => Sender::Known,
            false => Sender::Unknown,
        }
    }

    /// Sends a hint that is encrypted with `key`, if the packet is longer than the hint: so two
    /// hints never answer each other, and a forged source address gains no amplification.
    fn send_hint(&mut self, sender: Sender, key: Option<KeyId>, packet: &UndecryptedPacket<A>) {
        let overhead_len = self.crypto.packets.overhead_len();
        let is_allowed = sender != Sender::Unknown || self.config.hints_to_unknown_nodes;
        let takes_part = overhead_len > 0 && self.local.lifecycle == Lifecycle::Alive;
        let Some(key) = key.filter(|_| is_allowed && takes_part) else { return };
        let hint = Intent::hint(packet.from, key);
        let header_len = self.header(&hint).encoded_len();
        let hint_len = header_len.saturating_add(HINT_FRAME_LEN).saturating_add(overhead_len);
        let share = self.crypto.secret.share_of(packet.from);
        if packet.len > hint_len && self.crypto.mismatch.take_hint(sender, share, self.now) {
            self.stats.hints_sent.inc();
            self.post(hint);
        }
    }

    /// Handles a hint: another node could not decrypt a packet of this node. Tells the application
    /// if the other node uses another key.
    pub(super) fn handle_hint(&mut self, context: &PacketContext<'_, A>) {
        let key = context.number.map(|number| number.key);
        if let Some(key) = key.filter(|_| key != self.crypto.packets.primary()) {
            self.crypto.mismatch.packets_rejected.note((key, context.from), self.now);
        }
    }
}

/// Whether a packet in cleartext is a join.
pub(super) fn is_join<A: Address>(bytes: &[u8]) -> bool {
    let is_join = |packet: Packet<'_, A>| matches!(packet.message, Some(Message::Join(_)));
    Packet::parse(bytes).is_ok_and(is_join)
}
