//! A received packet as its handlers see it, and what the table says about its sender.

use core::cell::Cell;

use crate::address::{Address, as_listed};
use crate::member::NodeId;
use crate::node::{Core, OutgoingPacket};
use crate::storage::Storage;
use crate::table::{Row, RowId};
use crate::wire::{Message, Packet, PacketNumber, Update};

/// A received packet, together with its source address and the other details needed to reply.
pub(crate) struct Inbound<'p, A> {
    pub packet: &'p Packet<'p, A>,
    /// The source address, to which replies are sent.
    pub from: A,
    /// The sender's row index at the time the packet arrived. See [`Core::sender_row`].
    pub row: Option<RowId>,
    /// The length of the datagram, plus the encryption overhead if only the reply will be
    /// encrypted.
    pub len: u16,
    /// The packet number, or `None` if the packet was cleartext.
    pub packet_number: Option<PacketNumber>,
    /// Whether a reply has been queued that counts toward the [limit](Core::max_reply_len).
    pub has_reply: Cell<bool>,
}

impl<A: Address, S: Storage> Core<A, S> {
    #[inline]
    pub(crate) fn inbound<'p>(
        &self,
        packet: &'p Packet<'p, A>,
        from: A,
        len: usize,
        packet_number: Option<PacketNumber>,
    ) -> Inbound<'p, A> {
        let overhead_len =
            if packet_number.is_some() { 0 } else { self.crypto.packets.overhead_len() };
        let len = u16::try_from(len.saturating_add(overhead_len)).unwrap_or(u16::MAX);
        Inbound {
            packet,
            from,
            row: self.table.find_row_index(packet.header.sender),
            len,
            packet_number,
            has_reply: Cell::new(false),
        }
    }

    /// Returns the table row of the packet's sender, if there is one.
    pub(crate) fn sender_row(&self, inbound: &Inbound<'_, A>) -> Option<Row<'_, A>> {
        let id = inbound.sender();
        let row = inbound.row.filter(|&row| self.table.contains(row));
        let row = row.and_then(|row| self.table.row(row)).filter(|row| row.id == id);
        // The packet's own updates may have added the sender to the table.
        row.or_else(|| self.table.find_row(id))
    }

    /// Returns the sender's row if the packet comes from a live member. A process that has
    /// restarted under that member's ID does not count until it has been admitted.
    pub(crate) fn live_sender(&self, inbound: &Inbound<'_, A>) -> Option<Row<'_, A>> {
        let generation = inbound.packet.header.incarnation.generation();
        self.sender_row(inbound).filter(|row| row.is_live() && row.generation() == generation)
    }

    /// Returns whether a packet comes from the address that the table has for its sender.
    pub(crate) fn is_from_listed_address(&self, inbound: &Inbound<'_, A>) -> bool {
        let listed = self.sender_row(inbound).and_then(|row| row.address());
        listed.is_some_and(|address| inbound.is_from(address))
    }

    /// Returns where to send the packets that an ack triggers: its sender's address in the table.
    /// The sequence number does not prove the ack's source address, which may be spoofed.
    pub(crate) fn follow_up_address(&self, inbound: &Inbound<'_, A>) -> Option<A> {
        self.sender_row(inbound)?.address()
    }
}

impl<'p, A: Address> Inbound<'p, A> {
    /// Returns the ID that the sender claims.
    pub(crate) const fn sender(&self) -> NodeId {
        self.packet.header.sender
    }

    /// Returns whether the packet was encrypted, which proves that its sender has the key.
    pub(crate) const fn is_encrypted(&self) -> bool {
        cfg!(feature = "crypto") && self.packet_number.is_some()
    }

    /// Returns whether the packet comes from an advertised address. The source may have a further,
    /// local part, such as the scope ID of an IPv6 address.
    pub(crate) fn is_from(&self, advertised: A) -> bool {
        self.from == advertised || as_listed(self.from) == advertised.canonical()
    }

    /// Returns whether the packet's updates are rows copied from the sender's table, rather than
    /// gossip.
    pub(crate) fn carries_table_rows(&self) -> bool {
        let Some(message) = &self.packet.message else { return false };
        matches!(
            message,
            Message::Page(_) | Message::Welcome(_) | Message::Sync(_) | Message::SyncReply(_)
        )
    }

    /// Returns the packet's updates, with their addresses in the form that this node compares.
    pub(crate) fn updates(&self) -> impl Iterator<Item = Update<'p, A>> + use<'p, A> {
        self.packet.updates().map(|mut update| {
            if let Some(info) = &mut update.info {
                info.address = info.address.canonical();
            }
            update
        })
    }

    /// Returns the packet's first update about the member `id`, unless that is a referral.
    pub(crate) fn find_update(&self, id: NodeId) -> Option<Update<'p, A>> {
        self.updates().find(|update| update.id == id).filter(|update| !update.is_referral)
    }

    /// Creates a packet to the source address.
    pub(crate) fn build_reply(&self, message: Message<A>) -> OutgoingPacket<A> {
        OutgoingPacket::new(self.from, message)
    }
}
