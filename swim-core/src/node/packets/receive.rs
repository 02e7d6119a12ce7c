//! The receive path: filters, decrypts and parses a packet, checks its cluster label, merges its
//! updates, and replies.

use crate::address::Address;
use crate::amplification::AmplificationBudget;
use crate::config::Label;
use crate::contacts::seeds::JoinResponse;
use crate::crypto::DecryptedPacket;
use crate::error::PacketError;
use crate::member::{NodeId, Status};
use crate::members::{Row, RowId};
use crate::merge::MemberState;
use crate::node::hardening::decryption_failure::{UndecryptedPacket, is_cleartext_join};
use crate::node::joining::id_conflict::is_id_claim;
use crate::node::layer_queries::Members;
use crate::node::monitor_ping::AckId;
use crate::node::packets::outbox::OutgoingPacket;
use crate::node::{Lifecycle, Node};
use crate::storage::{Counter, Storage};
use crate::sync::session::SyncPeer;
use crate::time::Instant;
use crate::wire::{
    Frame, MIN_LAYER_KIND, Message, Packet, PacketNumber, ParseError, Preamble, ReceiverBinding,
    ReceiverBindingScope, RejectReason, Update, split_frames,
};

/// An accepted packet, with its sender and the frames that it carries for layers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptedPacket<'b> {
    /// The member that claims to have sent the packet. Without encryption, this ID can be forged.
    pub sender: NodeId,
    /// The packet number, if the packet was encrypted. A layer that needs replay protection should
    /// remember each sender's most recent numbers.
    pub packet_number: Option<PacketNumber>,
    /// The sequence number of the ack in the packet, if any.
    ack: Option<u32>,
    frames: &'b [u8],
}

impl<'b> AcceptedPacket<'b> {
    /// Returns the frames whose kind is [`MIN_LAYER_KIND`] or above, in order. The iterator is
    /// empty unless the packet was addressed to the current run (generation) of this node's
    /// process.
    pub fn frames(&self) -> impl Iterator<Item = Frame<'b>> + use<'b> {
        split_frames(self.frames).filter(|frame| frame.kind >= MIN_LAYER_KIND)
    }

    /// Returns the ack in the packet, if any. Compare it with the result of [`Node::ping`].
    pub fn ack_id(&self) -> Option<AckId> {
        self.ack.map(|seq| AckId { sender: self.sender, seq })
    }
}

/// A received packet, together with its source address and the other details needed to reply.
pub(in crate::node) struct PacketContext<'p, A> {
    pub packet: &'p Packet<'p, A>,
    /// The source address, to which replies are sent.
    pub from: A,
    /// The sender's row index at the time the packet arrived. See [`Node::sender_row`].
    pub row: Option<RowId>,
    /// The maximum length of a packet that this one triggers, in bytes: its own length, plus the
    /// encryption overhead if only the reply will be encrypted.
    pub max_reply_len: u16,
    /// What the packet may still trigger.
    pub budget: AmplificationBudget,
    /// The packet number, or `None` if the packet was cleartext.
    pub packet_number: Option<PacketNumber>,
}

impl<'p, A: Address> PacketContext<'p, A> {
    /// Returns whether the packet was encrypted, which proves that its sender has the key.
    pub(in crate::node) const fn is_encrypted(&self) -> bool {
        cfg!(feature = "crypto") && self.packet_number.is_some()
    }

    /// Returns whether the packet's updates about this node come from the sender's own table.
    /// Otherwise they may be gossip that the sender merely forwards.
    pub(in crate::node) fn is_from_sender_table(&self) -> bool {
        matches!(self.packet.message, Some(Message::Ack(_) | Message::Welcome(_)))
    }

    /// Returns whether the packet's updates are rows copied from the sender's table, rather than
    /// gossip.
    pub(in crate::node) fn carries_table_rows(&self) -> bool {
        let Some(message) = &self.packet.message else { return false };
        matches!(
            message,
            Message::Page(_)
                | Message::Welcome(_)
                | Message::Sync(_)
                | Message::SyncReply(_)
                | Message::Busy(_)
        )
    }

    /// Returns the packet's first update about the member `id`.
    pub(in crate::node) fn find_update(&self, id: NodeId) -> Option<Update<'p, A>> {
        self.packet.updates().find(|update| update.id == id)
    }

    /// Creates a packet to the source address.
    pub(in crate::node) fn build_reply(&self, message: Message<A>) -> OutgoingPacket<A> {
        OutgoingPacket::new(self.from, message)
    }

    /// Returns the sender as a sync peer. `cookie` is the cookie that the sender provided, or 0.
    pub(in crate::node) fn sync_peer(&self, cookie: u32) -> SyncPeer<A> {
        let receiver = ReceiverBinding::for_any_generation(self.packet.header.sender);
        SyncPeer { address: self.from, receiver, cookie }
    }

    /// Returns the sender's ID if the reply should include this node's record of the sender. The
    /// record is needed if the sender must refute the `known` state (SWIM section 4.2), or if it
    /// supersedes the record that the sender has announced.
    pub(in crate::node) fn sender_id_if_needs_correction(
        &self,
        known: Option<MemberState>,
        is_superseded: bool,
    ) -> Option<NodeId> {
        let known = known?;
        let claimed = MemberState::new(self.packet.header.incarnation, Status::Alive);
        // This differs from `is_gt` with swapped operands, because two incarnations that are half
        // the number range apart each compare as less than the other.
        let is_outdated = claimed.cmp_precedence(&known).is_lt();
        (is_outdated || is_superseded).then_some(self.packet.header.sender)
    }
}

/// Which process sent a packet whose sender ID is this node's own ID.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OwnIdSender {
    ThisNode,
    ConflictingNode,
    /// The packet has no record of its sender.
    Unknown,
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Handles a datagram received from `from`. Replies are addressed to `from`.
    ///
    /// Poll the replies before passing in the next datagram. Otherwise, if several sync requests
    /// arrive in a row, only the last one is answered. Pass in all queued datagrams before calling
    /// [`handle_timeout`](Self::handle_timeout).
    ///
    /// # Errors
    ///
    /// Returns a [`PacketError`] if the datagram is not a valid packet of this cluster. A rejected
    /// datagram is counted and does not change the member table. However, if it comes from the
    /// address of a member that is being probed, it can count as evidence that the member is gone
    /// rather than paused.
    pub fn handle_datagram<'b>(
        &mut self,
        from: A,
        datagram: &'b mut [u8],
        now: Instant,
    ) -> Result<AcceptedPacket<'b>, PacketError> {
        self.advance_clock(now);
        self.process_datagram(from, datagram)
            .inspect_err(|&error| self.detect_address_reuse(from, error))
    }

    fn process_datagram<'b>(
        &mut self,
        from: A,
        datagram: &'b mut [u8],
    ) -> Result<AcceptedPacket<'b>, PacketError> {
        let len = datagram.len();
        let DecryptedPacket { packet, number: packet_number, .. } = self.decrypt(from, datagram)?;
        let packet = Packet::parse(packet).map_err(|error| self.reject_malformed(error))?;
        let sender = packet.header.sender;
        let context = self.packet_context(&packet, from, len, packet_number);
        // Handle join rejections before checking the label, because most come from another cluster.
        if let Some(Message::JoinReject(reject)) = packet.message
            && self.handle_join_reject(reject, &context)
        {
            return Ok(AcceptedPacket { sender, packet_number, ack: None, frames: &[] });
        }
        self.check_sender(&context)?;
        self.record_received_packet(&context, len);
        self.record_return_path(&context);
        let outcome = self.apply_updates(&context);
        self.dispatch_message(&context, outcome);
        let ack = match packet.message {
            Some(Message::Ack(ack)) => Some(ack.seq),
            _ => None,
        };
        Ok(AcceptedPacket { sender, packet_number, ack, frames: packet.generation_bound_frames() })
    }

    fn packet_context<'p>(
        &self,
        packet: &'p Packet<'p, A>,
        from: A,
        len: usize,
        packet_number: Option<PacketNumber>,
    ) -> PacketContext<'p, A> {
        let overhead_len =
            if packet_number.is_some() { 0 } else { self.crypto.packets.overhead_len() };
        let max_reply_len = u16::try_from(len.saturating_add(overhead_len)).unwrap_or(u16::MAX);
        PacketContext {
            packet,
            from,
            row: self.table.find_row_index(packet.header.sender),
            max_reply_len,
            budget: AmplificationBudget::new(max_reply_len, packet_number.is_some()),
            packet_number,
        }
    }

    /// Returns the table row of the packet's sender, if there is one.
    pub(in crate::node) fn sender_row(&self, context: &PacketContext<'_, A>) -> Option<Row<'_, A>> {
        let id = context.packet.header.sender;
        let row = context.row.filter(|&row| self.table.contains(row));
        let row = row.and_then(|row| self.table.row(row)).filter(|row| row.id == id);
        // The packet's own updates may have added the sender to the table.
        row.or_else(|| self.table.find_row(id))
    }

    /// Counts an accepted packet of `len` bytes and follows its sender's protocol period.
    fn record_received_packet(&mut self, context: &PacketContext<'_, A>, len: usize) {
        self.stats.packets_received.inc();
        self.stats.bytes_received.inc_by(len);
        let member = self.live_sender(context);
        if !self.detector.prober.period_sync.observe(context.packet.header.period, member) {
            self.stats.period_jumps.inc();
        }
    }

    /// Lets the layers respond to a member that may not fit in the table.
    fn record_return_path(&mut self, context: &PacketContext<'_, A>) {
        if let Some(generation) = context.packet.sender_generation()
            && context.row.is_none()
            && !self.is_complete()
        {
            // A layer's packet has no message, so the node itself needs no reply.
            let allowance = context.budget.take_reply();
            let id = context.packet.header.sender;
            self.contacts.return_paths.record(id, generation, context.from, allowance);
        }
    }

    /// Returns the sender's ID if the packet comes from a live member. A process that has restarted
    /// elsewhere under that member's ID does not count until it has been admitted.
    pub(in crate::node) fn live_sender(&self, context: &PacketContext<'_, A>) -> Option<NodeId> {
        let row = self.sender_row(context)?;
        // The source address alone does not reveal a different process, because a member may have
        // several addresses or be behind a NAT.
        let is_other_process = row.address() != Some(context.from)
            && (row.incarnation != context.packet.header.incarnation
                || self.contacts.validations.is_pending_or_failed(row.id, context.from));
        (row.is_live() && !is_other_process).then_some(row.id)
    }

    /// Filters a packet by source address and decrypts it. The only side effects are on counters
    /// and on key mismatch reports.
    fn decrypt<'b>(
        &mut self,
        from: A,
        bytes: &'b mut [u8],
    ) -> Result<DecryptedPacket<'b>, PacketError> {
        if !self.contacts.allowed.allows(&from) {
            self.stats.rejected_forbidden.inc();
            return Err(PacketError::Forbidden);
        }
        let preamble = Preamble::split_first(bytes).map(|(preamble, _)| preamble);
        let preamble = preamble.map_err(|error| self.reject_malformed(error))?;
        if let Some(bound_to) = preamble.bound_to {
            self.check_receiver(preamble.label, bound_to)?;
        }
        if !preamble.is_encrypted && !self.crypto.packets.requires_encryption() {
            return Ok(DecryptedPacket { packet: bytes, number: None, clock_jump: None });
        }
        let len = bytes.len();
        // Only a cleartext join request parses here, so an encrypted packet yields `false`. The
        // result is needed only for rejected packets, but must be computed now because `decrypt`
        // borrows the bytes and may modify them.
        let is_cleartext_join = cfg!(feature = "crypto") && is_cleartext_join::<A>(bytes);
        let is_bound = preamble.bound_to.is_some();
        let decrypted = self.crypto.packets.decrypt(bytes, self.now);
        let decrypted = decrypted.map_err(|why| {
            self.reject_undecrypted(
                why,
                UndecryptedPacket { from, len, is_cleartext_join, is_bound },
            )
        })?;
        if decrypted.clock_jump.is_some() {
            self.crypto.mismatch.pending_clock_behind = decrypted.clock_jump;
        }
        Ok(decrypted)
    }

    /// Rejects a packet that is addressed to another node, or to a different run (generation) of
    /// this node's process.
    fn check_receiver(
        &mut self,
        label: Label,
        bound_to: ReceiverBindingScope,
    ) -> Result<(), PacketError> {
        let binding = match bound_to {
            ReceiverBindingScope::Generation => {
                ReceiverBinding::new(self.id(), self.table.local_record().generation)
            }
            ReceiverBindingScope::Member => ReceiverBinding::for_any_generation(self.id()),
        };
        if binding.xor_into_label(label) != self.config.label {
            self.stats.rejected_receiver.inc();
            return Err(PacketError::WrongReceiver);
        }
        Ok(())
    }

    /// Rejects packets from other clusters and packets sent under the local ID. The claims of a
    /// conflicting node are accepted, because they decide which node keeps the ID.
    fn check_sender(&mut self, context: &PacketContext<'_, A>) -> Result<(), PacketError> {
        let packet = context.packet;
        // If the packet is bound to a specific receiver, its label has already been checked
        // together with that binding.
        let is_other_cluster =
            packet.header.label != self.config.label && packet.bound_to.is_none();
        let (error, reason) = if is_other_cluster {
            self.stats.rejected_label.inc();
            (PacketError::OtherCluster, Some(RejectReason::OtherCluster))
        } else if packet.header.sender != self.id() {
            return Ok(());
        } else {
            let origin = self.classify_own_id_sender(packet);
            if origin == OwnIdSender::ConflictingNode && is_id_claim(packet.message) {
                return Ok(());
            }
            self.stats.rejected_local_id.inc();
            // This node may receive its own ping back if an echo service has taken over the address
            // of the probe's target.
            if let Some(Message::Ping(ping)) = packet.message {
                self.handle_reply_from_reused_address(ping.seq, self.id(), context.from);
                // A conflicting node may know this address only as that of a lost peer.
                if origin == OwnIdSender::ConflictingNode
                    && self.local.lifecycle == Lifecycle::Alive
                {
                    self.check_duplicate_in_packet(context);
                }
            }
            match origin {
                OwnIdSender::ThisNode => (PacketError::SentBySelf, None),
                OwnIdSender::ConflictingNode => (PacketError::LocalId, Some(RejectReason::IdInUse)),
                OwnIdSender::Unknown => (PacketError::LocalId, None),
            }
        };
        if let Some(Message::Join(join)) = packet.message {
            match reason {
                Some(reason) => self.reject_join(join, context, reason),
                None => _ = self.handle_join_response(join.seq, JoinResponse::Hairpin, context),
            }
        }
        Err(error)
    }

    /// Determines which process sent a packet under the local ID, from the records in the packet.
    fn classify_own_id_sender(&self, packet: &Packet<'_, A>) -> OwnIdSender {
        // This node's own probes and joins can be echoed back after its address has changed. In
        // those packets, only a different generation reveals another process.
        let compares_address = is_id_claim(packet.message);
        let mut origin = OwnIdSender::Unknown;
        for update in packet.updates() {
            if update.id != self.id() {
                continue;
            }
            let Some(info) = update.info else { continue };
            let is_conflicting = if compares_address {
                self.may_describe_conflicting_node(&info)
            } else {
                info.generation != self.table.local_record().generation
            };
            if is_conflicting {
                return OwnIdSender::ConflictingNode;
            }
            origin = OwnIdSender::ThisNode;
        }
        origin
    }

    pub(in crate::node) fn reject_malformed(&mut self, error: ParseError) -> PacketError {
        match error {
            ParseError::UnsupportedVersion(_) => &mut self.stats.rejected_version,
            _ => &mut self.stats.rejected_malformed,
        }
        .inc();
        PacketError::Malformed(error)
    }
}
