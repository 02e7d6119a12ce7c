//! Anti-entropy. Digests in probes show that two tables differ. A node then either downloads the
//! peer's whole table (a pull), or exchanges only the differences (a reconciliation).

pub(crate) mod reconcile;
pub(crate) mod reconnect;
pub(crate) mod session;

use crate::address::Address;
use crate::config::{MIN_DATAGRAM_LEN, ValidatedConfig};
use crate::member::{NodeId, Status};
use crate::node::Node;
use crate::node::decisions::Decision;
use crate::node::joining::InitialSync;
use crate::node::packets::outbox::{Body, OutgoingPacket};
use crate::node::packets::receive::PacketContext;
use crate::rate_limit::RateLimiter;
use crate::storage::{Counter, List, MAX_SYNC_SESSIONS, Storage};
use crate::table::MemberRecord;
use crate::time::Instant;
use crate::wire::{
    Ack, Busy, Cookie, Digest, DigestComparison, HashHalf, Message, Packet, Page, Pull, Receiver,
    Sync, SyncReply, Update,
};

use reconcile::{ReplyBuilder, TYPICAL_ROW_LEN};
use session::{
    CombinedSyncOutcome, DigestDifference, MAX_STEPS, PageOutcome, SyncAction, SyncBackoff,
    SyncKind, SyncPeer, SyncScheduler, SyncSession,
};

/// Burst size of the rate limit on responses to pull requests and reconciliations.
const MAX_PAGES_BURST: u16 = 50;

/// Maximum number of requests that a node answers in one member table reconciliation. This is half
/// of the limit on packets in both directions.
const MAX_RESPONDER_STEPS: u16 = MAX_STEPS as u16 / 2;

/// The state of anti-entropy.
pub(crate) struct AntiEntropy<A: Address, S: Storage> {
    pub sessions: SyncScheduler<A, S::Limits>,
    pub reply: ReplyBuilder<S>,
    /// Rate-limits responses to pull requests and to the first step of each reconciliation.
    page_limiter: RateLimiter,
    /// Rate-limits responses to the later steps of reconciliations.
    step_limiter: RateLimiter,
}

impl<A: Address, S: Storage> AntiEntropy<A, S> {
    pub(crate) fn new(config: &ValidatedConfig, storage: &S, now: Instant) -> Self {
        Self {
            sessions: SyncScheduler::new(now, config.min_sync_delay, &storage.limits()),
            reply: ReplyBuilder::new(storage),
            page_limiter: RateLimiter::new(config.max_pages_per_second, MAX_PAGES_BURST),
            step_limiter: RateLimiter::new(
                config.max_pages_per_second.saturating_mul(MAX_RESPONDER_STEPS),
                MAX_PAGES_BURST.saturating_mul(MAX_RESPONDER_STEPS),
            ),
        }
    }
}

/// How long a recent departure is gossiped again to peers whose digest differs, in probe intervals.
/// This applies to a member that has left, or whose port several members found unreachable.
/// Anti-entropy alone is not enough to spread the departure, because it starts later and embedded
/// nodes compare only live members.
const TOMBSTONE_REGOSSIP_INTERVALS: u32 = 10;

impl<A: Address, S: Storage> Node<A, S> {
    /// Returns the digest of the local table for the message with sequence number `seq`. Returns
    /// `None` if this node stores only part of the cluster, because its table is then expected to
    /// differ from all others.
    pub(in crate::node) fn digest(&self, seq: u32) -> Option<Digest> {
        if !self.config.anti_entropy || !self.is_alive() || self.has_partial_view() {
            return None;
        }
        let all = self.table.live_members_digest();
        let fingerprint = HashHalf::for_seq(seq).select_bits(all.hash_sum);
        Some(Digest { members: all.count as u32, fingerprint })
    }

    /// Returns the number of live members, as reported to other nodes.
    pub(in crate::node) fn reported_live_count(&self) -> u32 {
        self.table.live_members_digest().count as u32
    }

    /// Handles the result of the digest comparison that a peer returned in its ack.
    pub(in crate::node) fn handle_digest_result(
        &mut self,
        ack: &Ack,
        context: &PacketContext<'_, A>,
    ) {
        match ack.digest_result {
            DigestComparison::NotCompared => {}
            DigestComparison::Equal => self.handle_digest_match(),
            DigestComparison::Differs { digest, cookie } => {
                let Some(address) = self.follow_up_address(context) else { return };
                self.compare_digest(
                    digest,
                    ack.seq,
                    Some(SyncPeer { address, ..context.sync_peer(cookie) }),
                );
                self.regossip_tombstones(address, context.packet.header.sender);
            }
        }
    }

    /// Handles the finding that a peer's table equals the local one.
    pub(in crate::node) fn handle_digest_match(&mut self) {
        // Before a seed has responded, the peer may be just as new, so check with others too.
        if self.initial_sync == InitialSync::NotStarted
            && !self.is_synchronized()
            && !self.sync.sessions.is_converged
        {
            self.sync.sessions.schedule_session(self.now);
        }
        self.sync.sessions.record_digest_match(self.config.min_sync_delay);
        self.record_table_synced();
    }

    /// Gossips recent tombstones again to a peer whose digest differs. The peer may have missed a
    /// death or departure that is no longer being gossiped.
    fn regossip_tombstones(&mut self, to: A, peer: NodeId) {
        let (now, window) =
            (self.now, self.config.probe_interval.saturating_mul(TOMBSTONE_REGOSSIP_INTERVALS));
        // Embedded nodes learn of deaths and departures only from gossip and their own probes.
        let can_reconcile = self.sync.reply.supports_reconciliation();
        let is_requeued = self.table.regossip_recent_tombstones(|row| {
            let is_confirmed = row.status() == Status::Left || row.state().is_exit();
            (is_confirmed || !can_reconcile)
                && !row.is_presumed_dead()
                && !row.is_stale()
                && now.duration_since(row.since) < window
        });
        if is_requeued {
            self.enqueue(OutgoingPacket::gossip(to, peer));
        }
    }

    /// Compares a peer's digest with the local one, after the updates in the same packet have been
    /// applied. Starts a sync unless gossip that is still in flight explains the difference.
    ///
    /// The node syncs with `peer`, or with a random member if `peer` is `None` because the sender
    /// is not a live member.
    pub(in crate::node) fn compare_digest(
        &mut self,
        theirs: Digest,
        seq: u32,
        peer: Option<SyncPeer<A>>,
    ) {
        let Some(ours) = self.digest(seq) else { return };
        if ours == theirs {
            return self.handle_digest_match();
        }
        self.stats.digest_mismatches.inc();
        if theirs.members > ours.members && !self.is_alone() {
            self.expect_peer_table();
        }
        let difference = DigestDifference::between(ours, theirs, HashHalf::for_seq(seq));
        let is_persistent = self.sync.sessions.record_digest_mismatch(
            difference,
            self.config.mismatch_duration_before_sync(),
            self.now,
        );
        // If one table is much smaller, the node with the smaller table starts the sync immediately
        // and the other node waits.
        let is_urgent = match self.sync.sessions.is_converged {
            true => {
                is_table_much_smaller(ours.members, theirs.members)
                    && self.sync.sessions.may_pull_full_table()
            }
            false => !is_table_much_smaller(theirs.members, ours.members),
        };
        if !is_persistent && !is_urgent {
            return;
        }
        // Whether the peer can reconcile shows only in its reply: see `fall_back_to_pull`.
        if is_persistent
            && peer.is_some()
            && !self.sync.reply.supports_reconciliation()
            && self.sync.sessions.may_start_session(self.now)
        {
            self.sweep_for_missed_departures(theirs.members);
        }
        if let Some(peer) = peer.or_else(|| self.random_sync_peer()) {
            self.maybe_start_sync(peer, theirs.members);
        }
    }

    /// Schedules a sync, because this node has missed gossip.
    pub(in crate::node) fn sync_soon(&mut self) {
        let backoff = self.sync_backoff();
        self.sync.sessions.record_rows_from_inbound_sync(
            usize::MAX,
            backoff,
            &mut self.rng,
            self.now,
        );
    }

    fn sync_backoff(&self) -> SyncBackoff {
        let range = self.config.sync_timeout_range();
        SyncBackoff {
            timeout: self.detector.rtt_estimator.ack_timeout(None, range).timeout,
            min_delay: self.config.min_sync_delay,
            max_delay: self.config.max_sync_delay,
        }
    }
}

/// Returns whether the local table has less than four fifths of the peer's members. Below that
/// ratio, fetching the whole table is cheaper than finding the differences.
const fn is_table_much_smaller(ours: u32, theirs: u32) -> bool {
    (ours as u64).saturating_mul(5) < (theirs as u64).saturating_mul(4)
}

/// How many times a pull request is sent to the same peer before trying another peer.
const MAX_PULL_ATTEMPTS_PER_PEER: u8 = 2;

impl<A: Address, S: Storage> Node<A, S> {
    /// Starts a sync with a peer whose table has `members` members, unless a sync is running or has
    /// just finished.
    pub(in crate::node) fn maybe_start_sync(&mut self, peer: SyncPeer<A>, members: u32) {
        let can_start = self.is_alive() && self.sync.sessions.may_start_session(self.now);
        // A node with a partial view never syncs. Its table always
        // differs from a peer's, and has no space for the missing members.
        if !can_start || self.has_partial_view() {
            return;
        }
        // A node whose table has already converged does not trust the peer's member count, so it
        // reconciles instead of pulling the whole table.
        let pulls = self.sync.sessions.may_pull_full_table() && !self.sync.sessions.is_converged;
        match pulls && is_table_much_smaller(self.reported_live_count(), members) {
            true => self.start_table_pull(peer, members),
            false => self.reconcile_with(peer),
        }
    }

    /// Downloads the whole member table, requesting one part from `peer` and the other parts from
    /// random members.
    fn start_table_pull(&mut self, peer: SyncPeer<A>, members: u32) {
        let page_len = usize::from(self.config.max_datagram_len) / TYPICAL_ROW_LEN;
        let pages = (members as usize).checked_div(page_len.saturating_mul(2)).unwrap_or(0);
        let slices = pages.clamp(1, self.sync.sessions.max_sessions());
        let width = u64::MAX.checked_div(slices as u64).unwrap_or(u64::MAX);
        // If this node has already converged, the members that it knows lack the same rows as it
        // does, so pull only from `peer`.
        let wanted = if self.sync.sessions.is_converged { 0 } else { slices };
        let others =
            self.table.pick_random::<MAX_SYNC_SESSIONS>(wanted, false, &mut self.rng, |row| {
                row.address() != Some(peer.address)
            });
        // Pick the slice at random, so that nodes joining through the same seed pull different
        // slices from it.
        let peer_slice = self.rng.below(slices);
        for slice in 0..slices {
            let from = width.wrapping_mul(slice as u64);
            let is_last = slice.saturating_add(1) == slices;
            let last =
                if is_last { u64::MAX } else { from.saturating_add(width).saturating_sub(1) };
            let other = others.get(slice).and_then(|&row| to_sync_peer(self.table.record(row)?));
            let source = match other {
                Some(other) if slice != peer_slice => other,
                _ => peer,
            };
            self.start_sync_session(source, SyncKind::Pull { from, last, pages: 0 });
        }
    }

    /// Starts reconciling with the table of `peer`, or pulls that whole table if this node does not
    /// support reconciliation.
    fn reconcile_with(&mut self, peer: SyncPeer<A>) {
        let kind = match self.sync.reply.supports_reconciliation() {
            true => SyncKind::Reconcile { step: 0 },
            false => SyncKind::WHOLE_TABLE,
        };
        self.start_sync_session(peer, kind);
    }

    fn start_sync_session(&mut self, peer: SyncPeer<A>, kind: SyncKind) {
        let seq = self.random_seq();
        let timeout = self.sync_backoff().timeout;
        let session = self.sync.sessions.start_session((seq, peer), kind, timeout, self.now);
        if let Some(session) = session {
            self.stats.syncs.inc();
            self.log_decision(|_| Decision::SyncStarted { with: peer.address });
            self.send_sync_request(session);
        }
    }

    /// Sends the next request of an anti-entropy session. It either asks for the next page of the
    /// peer's member table, or continues comparing the two tables. The first step of a
    /// reconciliation covers the whole table.
    fn send_sync_request(&mut self, session: SyncSession<A>) {
        let SyncSession { seq, peer, .. } = session;
        match session.kind {
            SyncKind::Pull { from, last, .. } => {
                let max_len = self.max_response_len(&session);
                let pull = Message::Pull(Pull { seq, cookie: peer.cookie, from, last, max_len });
                let outgoing = OutgoingPacket::new(peer.address, pull);
                self.enqueue(OutgoingPacket { receiver: peer.receiver, ..outgoing });
            }
            // This arm is never taken, but it lets the compiler remove reconciliation on embedded
            // targets.
            SyncKind::Reconcile { .. } if !self.sync.reply.supports_reconciliation() => {}
            SyncKind::Reconcile { step } => {
                self.sync.reply.start_reconciliation(seq);
                self.send_reconciliation_packet(session, step);
            }
        }
    }

    /// Sends the next packet of a member table reconciliation, which the reply builder has already
    /// prepared.
    fn send_reconciliation_packet(&mut self, session: SyncSession<A>, step: u8) {
        let SyncSession { seq, peer, .. } = session;
        let sync =
            Sync { seq, cookie: peer.cookie, step, max_len: self.max_response_len(&session) };
        let outgoing = OutgoingPacket::new(peer.address, Message::Sync(sync));
        let outgoing =
            OutgoingPacket { receiver: peer.receiver, max_len: session.max_len, ..outgoing };
        self.enqueue(outgoing);
    }

    /// Returns the maximum length of a response in this session, in bytes.
    fn max_response_len(&self, session: &SyncSession<A>) -> u16 {
        self.config.max_datagram_len.min(session.max_len)
    }

    /// Responds to a pull request with a page of the table. The rows are read later, when
    /// `poll_transmit` encodes the packet.
    pub(in crate::node) fn handle_pull(&mut self, pull: Pull, context: &PacketContext<'_, A>) {
        if !self.crypto.secret.is_valid_cookie(pull.cookie, context.from, self.now) {
            return self.send_cookie_challenge(pull.seq, context);
        }
        let Some(to) = self.accept_table_request(true, context) else {
            return self.send_busy(pull.seq, context);
        };
        self.stats.pages_sent.inc();
        let (body, max_len) = (Body::TablePage(pull), at_least_min_datagram_len(pull.max_len));
        let reply = OutgoingPacket::updates(to);
        self.enqueue(OutgoingPacket { body, max_len, ..reply });
    }

    /// Returns where to send the requested rows, or `None` to decline the request. The later steps
    /// of a reconciliation have a rate limit of their own.
    fn accept_table_request(
        &mut self,
        is_first_step: bool,
        context: &PacketContext<'_, A>,
    ) -> Option<A> {
        if !self.is_alive() || self.has_partial_view() {
            return None;
        }
        // An outsider can get the cookie of any address into an encrypted request, by forwarding it
        // to the requester. It cannot change the requester's record (decision 9).
        let to = if context.is_encrypted() && !self.is_from_listed_address(context) {
            self.sender_row(context)?.address()?
        } else {
            context.from
        };
        let limiter =
            if is_first_step { &mut self.sync.page_limiter } else { &mut self.sync.step_limiter };
        limiter.try_acquire(self.now).then_some(to)
    }

    /// Asks the requester to repeat its request with a cookie, which verifies its address.
    fn send_cookie_challenge(&mut self, seq: u32, context: &PacketContext<'_, A>) {
        let cookie = self.crypto.secret.address_cookie(context.from, self.now);
        let reply = context.build_reply(Message::Cookie(Cookie { seq, cookie }));
        self.enqueue_reply(reply, context);
    }

    /// Declines a sync request. This reply is not rate-limited, so it is never longer than the
    /// request.
    fn send_busy(&mut self, seq: u32, context: &PacketContext<'_, A>) {
        self.stats.busy_sent.inc();
        let busy = context.build_reply(Message::Busy(Busy { seq })).without_gossip();
        self.enqueue(OutgoingPacket { max_len: context.len, ..busy });
    }

    /// Handles a page of a peer's table and requests the next page. `learned` is the number of rows
    /// in the page that were new to this node.
    pub(in crate::node) fn handle_pull_response(&mut self, page: Page, learned: usize) {
        self.stats.pages_received.inc();
        let step = self.sync.sessions.record_page(page.seq, page.next);
        if step == PageOutcome::Stale {
            return;
        }
        self.sync.sessions.record_transferred_rows(learned, 0);
        let session =
            self.sync.sessions.record_response(page.seq, self.sync_backoff().timeout, self.now);
        let Some(session) = session else { return };
        if step == PageOutcome::More && !self.has_partial_view() {
            return self.send_sync_request(session);
        }
        self.close_sync_session(session.seq);
        // Pages omit dead members. If the pull yielded few new rows, reconcile with the same peer,
        // because it may be the only peer whose table differs.
        let may_differ =
            self.sync.sessions.is_converged && !self.sync.sessions.may_pull_full_table();
        if may_differ && !self.has_partial_view() && self.sync.reply.supports_reconciliation() {
            self.reconcile_with(session.peer);
        }
    }

    /// Responds to one step of a reconciliation that another node started. The responder keeps no
    /// session state.
    pub(in crate::node) fn handle_sync_request(
        &mut self,
        sync: Sync,
        context: &PacketContext<'_, A>,
        learned: usize,
    ) {
        let Sync { seq, cookie, step, max_len } = sync;
        // The response is longer than the request, so the address must be verified first.
        let is_first = step == 0;
        if !self.crypto.secret.is_valid_cookie(cookie, context.from, self.now) {
            return if is_first {
                self.send_cookie_challenge(seq, context)
            };
        }
        let Some(to) = self.accept_table_request(is_first, context) else {
            return self.send_busy(seq, context);
        };
        self.stats.syncs_served.inc();
        self.sync.sessions.record_rows_from_inbound_sync(
            learned,
            self.sync_backoff(),
            &mut self.rng,
            self.now,
        );
        self.apply_sync_entries(seq, context.packet);
        let reply = SyncReply {
            seq,
            step: step.saturating_add(1),
            members: self.reported_live_count(),
            max_len: self.config.max_datagram_len,
        };
        let reply = OutgoingPacket::new(to, Message::SyncReply(reply));
        let max_len = at_least_min_datagram_len(max_len);
        self.enqueue(OutgoingPacket { max_len, ..reply });
    }

    fn apply_sync_entries(&mut self, seq: u32, packet: &Packet<'_, A>) {
        if self.sync.reply.supports_reconciliation()
            && !self.sync.reply.handle_packet(seq, &self.table, packet)
        {
            self.stats.sync_parts_dropped.inc();
        }
    }

    /// Handles the peer's response to a reconciliation step, and sends the next step if differences
    /// remain.
    pub(in crate::node) fn handle_sync_reply(
        &mut self,
        reply: SyncReply,
        context: &PacketContext<'_, A>,
        learned: usize,
    ) {
        let SyncReply { seq, step, members, max_len } = reply;
        let packet = context.packet;
        // Requests are retransmitted, so a response can arrive twice. Only the response to the
        // latest step counts.
        let last = SyncKind::Reconcile { step: step.saturating_sub(1) };
        let session = self.sync.sessions.find_by_seq(seq).filter(|session| session.kind == last);
        let Some(session) = session.filter(|_| self.sync.reply.supports_reconciliation()) else {
            return;
        };
        self.sync.sessions.record_transferred_rows(learned, 0);
        let has_no_ranges = step == 1 && packet.sync_entries().next().is_none();
        let is_left = |update: Update<'_, A>| update.state.status == Status::Left;
        // If the first response names no differing range, the tables are equal. Records of members
        // that have left are ignored in this check, because digests do not cover them.
        if has_no_ranges && packet.updates().all(is_left) {
            self.sync.sessions.record_digest_match(self.config.min_sync_delay);
            return self.close_sync_session(seq);
        }
        if step == 1
            && is_table_much_smaller(self.reported_live_count(), members)
            && self.sync.sessions.may_pull_full_table()
        {
            // Most rows are missing locally, so pull whole pages instead of searching for
            // differences.
            self.sync.sessions.remove(seq);
            return self.start_table_pull(session.peer, members);
        }
        self.apply_sync_entries(seq, packet);
        // Rows without ranges are the sample of a peer that cannot reconcile. If some of them are
        // outdated, that peer is behind, and correcting them makes it pull.
        if has_no_ranges && self.sync.reply.is_empty() {
            return self.fall_back_to_pull(seq, members);
        }
        if self.sync.reply.is_empty() || step >= MAX_STEPS {
            return self.close_sync_session(seq);
        }
        let step = step.saturating_add(1);
        self.sync.sessions.record_response(seq, self.sync_backoff().timeout, self.now);
        let session = self.sync.sessions.update_session(seq, |session| {
            session.kind = SyncKind::Reconcile { step };
            session.max_len = session.max_len.min(at_least_min_datagram_len(max_len));
        });
        if let Some(session) = session {
            self.send_reconciliation_packet(session, step);
        }
    }

    /// Continues a session as a pull, because its peer, which lists `members`, cannot reconcile.
    fn fall_back_to_pull(&mut self, seq: u32, members: u32) {
        // A node that has not converged also syncs without any lasting difference.
        if self.sync.sessions.is_converged {
            self.sweep_for_missed_departures(members);
        }
        self.sync.sessions.record_response(seq, self.sync_backoff().timeout, self.now);
        // A new session would count as a pull by choice, and be followed by another reconciliation.
        let session =
            self.sync.sessions.update_session(seq, |session| session.kind = SyncKind::WHOLE_TABLE);
        if let Some(session) = session {
            self.send_sync_request(session);
        }
    }

    /// Starts a sweep if this node lists more members than a peer with which it cannot reconcile.
    /// Pages have only live rows, so a pull does not show which members have died or left.
    pub(in crate::node) fn sweep_for_missed_departures(&mut self, peer_members: u32) {
        if self.reported_live_count() > peer_members {
            self.start_sweep();
        }
    }

    /// Repeats a request with the peer's cookie, unless the request already carried that cookie.
    pub(in crate::node) fn retry_sync_with_cookie(&mut self, received: Cookie) {
        let Cookie { seq, cookie } = received;
        let session = self.sync.sessions.find_by_seq(seq);
        if session.is_none_or(|session| session.peer.cookie == cookie) {
            return;
        }
        let session =
            self.sync.sessions.update_session(seq, |session| session.peer.cookie = cookie);
        if let Some(session) = session {
            self.send_sync_request(session);
        }
    }

    /// Handles a busy response from a sync peer. A pull continues with another member.
    pub(in crate::node) fn handle_sync_peer_busy(&mut self, busy: Busy) {
        if self.sync.sessions.find_by_seq(busy.seq).is_none() {
            return;
        }
        match self.sync.sessions.record_declined_request(busy.seq) {
            Some(session) if matches!(session.kind, SyncKind::Pull { .. }) => {
                self.retry_pull_with_other_peer(session);
            }
            _ => {
                self.sync.sessions.record_failure();
                self.close_sync_session(busy.seq);
            }
        }
    }

    /// Retries a pull with another random member, or with the same peer if no other is known.
    fn retry_pull_with_other_peer(&mut self, session: SyncSession<A>) {
        let other = self.random_sync_peer().filter(|peer| peer.address != session.peer.address);
        let session = self.sync.sessions.update_session(session.seq, |session| {
            if let Some(peer) = other {
                session.peer = peer;
            }
        });
        if let Some(session) = session {
            self.send_sync_request(session);
        }
    }

    fn close_sync_session(&mut self, seq: u32) {
        let covers_whole_table = self.sync.sessions.covers_whole_table();
        let ended =
            self.sync.sessions.finish_session(seq, self.sync_backoff(), &mut self.rng, self.now);
        if covers_whole_table {
            self.record_table_synced();
        }
        match ended {
            CombinedSyncOutcome::Empty => self.stats.syncs_empty.inc(),
            CombinedSyncOutcome::Failed => self.stats.syncs_timed_out.inc(),
            CombinedSyncOutcome::RowsTransferred | CombinedSyncOutcome::StillRunning => {}
        }
    }

    pub(in crate::node) fn run_sync_timers(&mut self) {
        // Step each session once, plus once more to start a new session.
        for _ in 0..=self.sync.sessions.max_sessions() {
            if !self.outbox.can_fit(1) {
                return;
            }
            match self.sync.sessions.poll_action(self.sync_backoff(), &mut self.rng, self.now) {
                None => return,
                Some(SyncAction::TimedOut) => self.stats.syncs_timed_out.inc(),
                Some(SyncAction::Retransmit(session)) => self.retransmit_sync_request(session),
                Some(SyncAction::Start) => self.reconcile_with_next_peer(),
            }
        }
    }

    /// Retransmits a request that timed out. A reconciliation resends its last packet, or starts
    /// over if another sync session has since overwritten that packet's contents.
    fn retransmit_sync_request(&mut self, session: SyncSession<A>) {
        match session.kind {
            SyncKind::Pull { .. } if session.attempts <= MAX_PULL_ATTEMPTS_PER_PEER => {
                self.send_sync_request(session)
            }
            SyncKind::Pull { .. } => self.retry_pull_with_other_peer(session),
            // This arm is never taken; see `send_sync_request`.
            SyncKind::Reconcile { .. } if !self.sync.reply.supports_reconciliation() => {}
            SyncKind::Reconcile { step } if self.sync.reply.has_reply_for(session.seq) => {
                self.send_reconciliation_packet(session, step);
            }
            SyncKind::Reconcile { .. } => {
                let restarted = self.sync.sessions.update_session(session.seq, |session| {
                    session.kind = SyncKind::Reconcile { step: 0 };
                });
                if let Some(session) = restarted {
                    self.send_sync_request(session);
                }
            }
        }
    }

    /// Reconciles with a seed whose table has not been fetched yet, or else with a random member.
    fn reconcile_with_next_peer(&mut self) {
        if self.has_partial_view() {
            return;
        }
        if let Some(seed) = self.seeds.pop_deferred_sync() {
            // More seeds may be waiting.
            self.sync.sessions.schedule_session(self.now);
            let receiver = Receiver::Any;
            return self.reconcile_with(SyncPeer { address: seed, receiver, cookie: 0 });
        }
        if self.config.anti_entropy
            && let Some(peer) = self.random_sync_peer()
        {
            self.reconcile_with(peer);
        }
    }

    /// Returns a random live member as a sync peer.
    fn random_sync_peer(&mut self) -> Option<SyncPeer<A>> {
        let live = self.table.pick_random::<1>(1, false, &mut self.rng, |_| true);
        to_sync_peer(self.table.record(*live.first()?)?)
    }
}

/// Returns the member that `row` describes as a peer to sync the member table with, or `None` if
/// its address is unknown.
fn to_sync_peer<A: Address>(row: &MemberRecord<A>) -> Option<SyncPeer<A>> {
    Some(SyncPeer { address: row.address()?, receiver: Receiver::Member(row.id), cookie: 0 })
}

/// Raises the packet length that a peer accepts to at least [`MIN_DATAGRAM_LEN`]. With shorter
/// packets, a reconciliation would make no progress.
const fn at_least_min_datagram_len(max_len: u16) -> u16 {
    let min = MIN_DATAGRAM_LEN as u16;
    if max_len < min { min } else { max_len }
}

#[cfg(test)]
mod tests;
