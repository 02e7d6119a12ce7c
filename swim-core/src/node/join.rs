//! Both sides of the join handshake. A node can join through any member (SWIM section 3.2).

use crate::address::Address;
use crate::contacts::seeds::JoinResponse;
use crate::node::decision::Decision;
use crate::node::outbox::OutgoingPacket;
use crate::storage::{Counter, Storage};
use crate::wire::{Join, JoinReject, Message, RejectReason, Welcome};

use super::receive::PacketContext;
use super::{Lifecycle, Node};

impl<A: Address, S: Storage> Node<A, S> {
    /// Handles a join request by sending a welcome or a rejection.
    ///
    /// The joining node's record has already been applied, unless the table was full. A node with a
    /// full table still sends a welcome, so that the members listed in the welcome can admit the
    /// joining node. If the joining node's address is unverified, the welcome is sent without
    /// waiting for the ack to the verification ping. That ping is sent first, so the ack arrives
    /// before the joining node requests the table.
    pub(super) fn handle_join(
        &mut self,
        join: Join,
        context: &PacketContext<'_, A>,
        is_superseded: bool,
    ) {
        if self.local.lifecycle != Lifecycle::Alive {
            return self.reject_join(join, context, RejectReason::Leaving);
        }
        if !self.check_join_admission(join, context) {
            return;
        }
        let known = self.sender_row(context).map(|row| row.state());
        if known.is_none() && self.is_alone() {
            return self.reject_join(join, context, RejectReason::TableFull);
        }
        self.stats.welcomes_sent.inc();
        let is_listed = known.is_some_and(|it| it.status.is_live());
        let members = self.reported_live_count().saturating_add((!is_listed).into());
        let cookie = self.crypto.secret.address_cookie(context.from, self.now);
        let welcome = Welcome { seq: join.seq, members, cookie, table: self.table_coverage() };
        let subject = context.sender_id_if_needs_correction(known, is_superseded);
        self.enqueue(OutgoingPacket {
            subject,
            ..context.build_reply(Some(Message::Welcome(welcome)))
        });
    }

    pub(super) fn reject_join(
        &mut self,
        join: Join,
        context: &PacketContext<'_, A>,
        reason: RejectReason,
    ) {
        self.stats.join_rejects_sent.inc();
        let (joiner, from) = (context.packet.header.sender, context.from);
        self.log_decision(|_| Decision::JoinRejected { joiner, from, reason });
        let reject = Message::JoinReject(JoinReject { seq: join.seq, reason });
        let subject = (reason == RejectReason::IdInUse).then_some(self.id());
        self.enqueue(OutgoingPacket { subject, ..context.build_reply(Some(reject)) });
    }

    /// Handles a seed's welcome by fetching the seed's member table.
    pub(super) fn handle_welcome(&mut self, welcome: Welcome, context: &PacketContext<'_, A>) {
        let Welcome { seq, members, cookie, .. } = welcome;
        let by = context.packet.header.sender;
        if self.local.lifecycle != Lifecycle::Alive
            || !self.contacts.seeds.handle_response(seq, JoinResponse::Admitted { by }, self.now)
        {
            return;
        }
        self.record_contact(context);
        self.expect_seed_table(welcome, context.row.is_none());
        if self.sync.sessions.may_start_session(self.now) {
            self.maybe_start_sync(context.sync_peer(cookie), members);
        } else {
            self.contacts.seeds.defer_sync(seq);
            self.sync.sessions.schedule_session(self.now);
        }
    }

    /// Handles a seed's rejection. Returns `false` if it matches no pending join request.
    pub(super) fn handle_join_reject(
        &mut self,
        JoinReject { seq, reason }: JoinReject,
        context: &PacketContext<'_, A>,
    ) -> bool {
        if !self.contacts.seeds.handle_response(seq, JoinResponse::Rejected(reason), self.now) {
            return false;
        }
        self.stats.join_rejects_received.inc();
        if reason == RejectReason::IdInUse
            && let Some(info) = context.find_update(self.id()).and_then(|update| update.info)
        {
            self.ping_reported_duplicate((info.generation, info.address), context.max_len);
        }
        true
    }
}
