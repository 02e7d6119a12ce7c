//! The table pull, which downloads a peer's live rows page by page.
//!
//! A node pulls if it lacks so many rows that comparing would cost more, or if either side cannot
//! reconcile. It splits the sort keys into slices, and requests each slice from another member. The
//! responder keeps no state. Its rows are much longer than the request, so it sends them only to a
//! verified address and at a limited rate, in a reconciliation too.
//!
//! Rules in `PROTOCOL.md`: **Table pull**, **Sync without reconciliation**, **Table destination**.

use crate::address::Address;
use crate::member::NodeId;
use crate::node::Inbound;
use crate::node::anti_entropy::sync_schedule::{PageOutcome, SyncKind, SyncPeer, SyncSession};
use crate::node::anti_entropy::{SyncFindings, Syncer, at_least_min_datagram_len, to_sync_peer};
use crate::node::packets::outbox::{Body, OutgoingPacket};
use crate::storage::{Counter, MAX_SYNC_SESSIONS, Storage};
use crate::table::Candidates;
use crate::wire::{Page, Pull};

/// Typical length of an encoded row with an IPv4 address and no metadata, in bytes.
const TYPICAL_ROW_LEN: usize = 24;

/// The place of a request in its sync. Each Pull counts as a first step.
#[derive(Clone, Copy)]
pub(super) enum RequestStep {
    First,
    Later,
}

impl<A: Address, S: Storage> Syncer<'_, A, S> {
    /// Downloads the whole member table, requesting one part from `peer` and the other parts from
    /// random members.
    pub(super) fn start_table_pull(&mut self, peer: SyncPeer<A>, members: u32) {
        let page_len = usize::from(self.core.config.max_datagram_len) / TYPICAL_ROW_LEN;
        let pages = (members as usize).checked_div(page_len.saturating_mul(2)).unwrap_or(0);
        let slices = pages.clamp(1, self.state.sessions.max_sessions());
        let width = u64::MAX.checked_div(slices as u64).unwrap_or(u64::MAX);
        // If this node has already converged, the members that it knows lack the same rows as it
        // does, so pull only from `peer`.
        let wanted = if self.state.sessions.is_converged() { 0 } else { slices };
        let others = self.core.table.pick_random::<MAX_SYNC_SESSIONS>(
            wanted,
            Candidates::Live,
            &mut self.core.rng,
            |row| row.address() != Some(peer.address),
        );
        // Pick the slice at random, so that nodes joining through the same seed pull different
        // slices from it.
        let peer_slice = self.core.rng.below(slices);
        for slice in 0..slices {
            let from = width.wrapping_mul(slice as u64);
            let is_last = slice.saturating_add(1) == slices;
            let last =
                if is_last { u64::MAX } else { from.saturating_add(width).saturating_sub(1) };
            let other =
                others.get(slice).and_then(|&row| to_sync_peer(self.core.table.record(row)?));
            let source = match other {
                Some(other) if slice != peer_slice => other,
                _ => peer,
            };
            self.start_sync_session(source, SyncKind::Pull { from, last, pages: 0 });
        }
    }

    /// Handles a page of a peer's table and requests the next page. `learned` is the number of rows
    /// in the page that were new to this node.
    pub(super) fn handle_page(
        &mut self,
        page: Page,
        by: NodeId,
        learned: usize,
    ) -> SyncFindings<A> {
        self.core.stats.pages_received.inc();
        let outcome = self.state.sessions.record_page(page.seq, page.next);
        if outcome == PageOutcome::Stale {
            return SyncFindings::NONE;
        }
        self.state.sessions.record_transferred_rows(learned, 0);
        let session =
            self.state.sessions.record_response(page.seq, self.backoff().timeout, self.core.now);
        let Some(session) = session else { return SyncFindings::NONE };
        if outcome == PageOutcome::More && !self.core.has_partial_view() {
            self.send_sync_request(session);
            return SyncFindings::NONE;
        }
        let mut findings = self.close_sync_session(session.seq, by);
        // Pages omit dead members. If the pull yielded few new rows, reconcile with the same peer,
        // because it may be the only peer whose table differs.
        let may_differ =
            self.state.sessions.is_converged() && !self.state.sessions.may_pull_full_table();
        if may_differ && !self.core.has_partial_view() && self.state.supports_reconciliation() {
            findings.still_differs_from = Some(session.peer);
        }
        findings
    }

    /// Retries a pull with another random member, or with the same peer if no other is known.
    pub(super) fn retry_pull_with_other_peer(&mut self, session: SyncSession<A>) {
        let other = self.random_peer().filter(|peer| peer.address != session.peer.address);
        let moved = other.and_then(|peer| self.state.sessions.change_peer(session.seq, peer));
        self.send_sync_request(moved.unwrap_or(session));
    }

    /// Continues a session as a pull, because its peer, which lists `members`, cannot reconcile.
    pub(super) fn fall_back_to_pull(&mut self, seq: u32, members: u32) -> SyncFindings<A> {
        self.state.sessions.record_response(seq, self.backoff().timeout, self.core.now);
        // A new session would count as a pull by choice, and be followed by another reconciliation.
        let session = self.state.sessions.update_session(seq, |it| it.kind = SyncKind::WHOLE_TABLE);
        if let Some(session) = session {
            self.send_sync_request(session);
        }
        // Pages have only live rows, so a pull does not show which members have died or left. A
        // node that has not converged also syncs without any lasting difference.
        let may_list_departed =
            self.state.sessions.is_converged() && self.core.reported_live_count() > members;
        SyncFindings { may_list_departed, ..SyncFindings::NONE }
    }

    /// Responds to a pull request with a page of the table. The rows are read later, when
    /// `poll_transmit` encodes the packet.
    pub(super) fn handle_pull(&mut self, pull: Pull, inbound: &Inbound<'_, A>) {
        if !self.core.crypto.secret.is_valid_cookie(pull.cookie, inbound.from, self.core.now) {
            self.send_cookie_challenge(pull.seq, inbound);
            return;
        }
        let Some(to) = self.accept_table_request(RequestStep::First, inbound) else {
            self.send_busy(pull.seq, inbound);
            return;
        };
        self.core.stats.pages_sent.inc();
        let body = Body::TablePage(pull);
        let max_len = at_least_min_datagram_len(pull.max_len);
        let reply = OutgoingPacket::updates(to);
        self.core.enqueue(OutgoingPacket { body, max_len, ..reply });
    }

    /// Returns where to send the requested rows, or `None` to decline the request. The later steps
    /// of a reconciliation have a rate limit of their own.
    pub(super) fn accept_table_request(
        &mut self,
        step: RequestStep,
        inbound: &Inbound<'_, A>,
    ) -> Option<A> {
        if !self.core.is_alive() || self.core.has_partial_view() {
            return None;
        }
        // An outsider can get the cookie of any address into an encrypted request, by forwarding it
        // to the requester. It cannot change the requester's record.
        let to = if inbound.is_encrypted() && !self.core.is_from_listed_address(inbound) {
            self.core.sender_row(inbound)?.address()?
        } else {
            inbound.from
        };
        let limiter = match step {
            RequestStep::First => &mut self.state.page_limiter,
            RequestStep::Later => &mut self.state.step_limiter,
        };
        limiter.try_acquire(self.core.now).then_some(to)
    }
}
