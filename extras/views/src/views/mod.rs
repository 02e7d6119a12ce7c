//! The [`Views`] state machine: its public commands, and the dispatch of frames and timers.
//!
//! A failover to a new leader takes these steps:
//!
//! 1. The node declares the leader dead, or a majority of the voters reports that its lease has
//!    expired (`views/grant_log.rs`). On each tick, a voter drafts a view change from the member
//!    table and the members' requests, and proposes it at once, because it replaces a leader
//!    (`views/view_change_planner.rs`).
//! 2. The voter runs Paxos among the voters (`views/paxos.rs`). A vote is sent only after the
//!    driver has saved it (`voter_persistence.rs`). A voter that has accepted the change grants no
//!    more leases on the old view.
//! 3. The proposer sends the chosen change to all members. A member that misses it learns the new
//!    view number with its next renewal (`views/lease_renewal.rs`), and fetches the change
//!    (`views/catch_up.rs`).
//! 4. The successor waits until the old leader's lease has expired. It then holds its own lease for
//!    as long as a majority confirms its view (`views/leases.rs`).

mod catch_up;
mod grant_log;
mod layer_impl;
mod lease_renewal;
mod leases;
mod paxos;
mod recent_reports;
mod status;
#[cfg(test)]
mod tests;
mod view_change_planner;

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use swim_protocol::encryption::{EncryptionMode, KeyId};
use swim_protocol::layer::Context;
use swim_protocol::storage::Storage;
use swim_protocol::unstable::NodeExt;
use swim_protocol::{Address, Instant, Label, Node, NodeId, Status};

use crate::CAPABILITY;
use crate::error::{BootstrapError, StartError};
use crate::frame::{AcceptorState, Frame, FrameBody, LeaseAge};
use crate::limits::MIN_DATAGRAM_LEN;
use crate::member_lookup::MemberLookup;
use crate::membership_view::{
    ALL_MEMBERS, DiskId, LEASE_MILLIS, MAX_SEATS, Seat, View, ViewChange, Voter,
};
use crate::voter_persistence::{
    DiskStatus, RestoreOutcome, SaveTracker, SavedStateIdentity, SavedVoterState,
};
use catch_up::{CONFIRMATION_TTL, CatchUpState};
use grant_log::GrantLog;
use lease_renewal::RenewalState;
use leases::LeaseTracker;
pub use leases::{Candidacy, Lease};
use paxos::PaxosRound;
use status::StatusCache;
use view_change_planner::ViewChangePlanner;

/// The outbox must have a slot for every member, because a chosen change is sent to all of them at
/// once.
const MAX_OUTBOX_LEN: usize = MAX_SEATS + 64;
const MAX_HELD_FRAMES: usize = 64;
/// The minimum number of ticks per lease duration. Each tick runs the timers and retransmits frames
/// that got no response.
const TICKS_PER_LEASE: u32 = 16;
/// A long lease must not slow down retries and handovers.
const MAX_TICK_INTERVAL: Duration = Duration::from_millis(250);
/// A forced bootstrap skips at least this many view numbers, because the lost voters may have
/// chosen views that the bootstrapping member has not heard of.
const MIN_BOOTSTRAP_GAP: u64 = 1_000_000;

/// The configuration of the views layer on one member.
///
/// Change individual fields as in `ViewsConfig::default().with_may_vote(false)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct ViewsConfig {
    /// Whether this member may become a voter, which requires a disk. To spread the voters across
    /// zones, allow only three or five members to vote. Default: `true`.
    pub may_vote: bool,
    /// How long a lease lasts, which is also about how long a failover takes. The
    /// bootstrapping member's value applies to the whole cluster. The value must be between 500 ms
    /// and one minute. It should be at least eight times the RTT to the voters, and eight times the
    /// duration of a save. Default: 8 s.
    pub lease_duration: Duration,
    /// How long the membership must be unchanged and free of suspects before a voter proposes a new
    /// view. A voter waits at most six times this long in total, and not at all to change a leader.
    /// Default: 1 s.
    pub quiet_period: Duration,
    /// How long a process that was removed from the view must reach the voters reliably before it
    /// rejoins the view. This keeps a flapping member from causing one view after another. It does
    /// not apply to a new process, to a candidate for a role, or to a member that is needed as a
    /// voter. Default: 30 s.
    pub probation: Duration,
}

impl ViewsConfig {
    /// Returns the defaults.
    pub const fn new() -> Self {
        Self {
            may_vote: true,
            lease_duration: Duration::from_secs(8),
            quiet_period: Duration::from_secs(1),
            probation: Duration::from_secs(30),
        }
    }

    /// Sets [`may_vote`](#structfield.may_vote).
    #[must_use]
    pub const fn with_may_vote(mut self, may_vote: bool) -> Self {
        self.may_vote = may_vote;
        self
    }

    /// Sets [`lease_duration`](#structfield.lease_duration).
    #[must_use]
    pub const fn with_lease_duration(mut self, lease_duration: Duration) -> Self {
        self.lease_duration = lease_duration;
        self
    }

    /// Sets [`quiet_period`](#structfield.quiet_period).
    #[must_use]
    pub const fn with_quiet_period(mut self, quiet_period: Duration) -> Self {
        self.quiet_period = quiet_period;
        self
    }

    /// Sets [`probation`](#structfield.probation).
    #[must_use]
    pub const fn with_probation(mut self, probation: Duration) -> Self {
        self.probation = probation;
        self
    }
}

impl Default for ViewsConfig {
    fn default() -> Self {
        Self::new()
    }
}

/// Whether a [bootstrap](Views::bootstrap) creates the first view or replaces an existing one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootstrapMode {
    /// Creates the first view of a cluster. Fails if a view is already known.
    First,
    /// Replaces the view after a majority of its voters has been permanently lost.
    ///
    /// If that majority is in fact still running, for example on the other side of a partition,
    /// both sides grant leases until they reconnect. If the previous view is known, the first wait
    /// also covers its lease duration. Otherwise, wait for the previous view's lease duration
    /// before forcing a bootstrap.
    Force,
}

/// Counters since the start of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Stats {
    /// The number of membership views that were installed by applying an incremental change.
    pub changes_applied: u64,
    /// The number of membership views that were loaded in full rather than through an incremental
    /// change.
    pub views_loaded: u64,
    /// Paxos rounds that the local node has started.
    pub rounds_started: u64,
    /// Saves that failed.
    pub saves_failed: u64,
    /// The number of frames that were rejected because they were malformed, or because the node was
    /// not set to require encryption.
    pub frames_rejected: u64,
    /// Frames that were dropped because a queue or a table was full.
    pub frames_dropped: u64,
}

/// The state machine that provides consistent views and leases on one member. See the [crate
/// documentation](crate).
#[derive(Debug)]
// Only tests may clone this type, because a cloned voter could vote twice.
#[cfg_attr(test, derive(Clone))]
pub struct Views {
    settings: ViewsConfig,
    label: Label,
    primary_key: KeyId,
    id: NodeId,
    run: u32,
    /// Whether the node has lost its ID. The layer then sends nothing, not even to itself.
    has_lost_id: bool,
    disk_id: DiskId,
    restored: RestoreOutcome,
    view: View,
    vote: AcceptorState,
    disk: SaveTracker,
    round: Option<PaxosRound>,
    planner: ViewChangePlanner,
    renewal: RenewalState,
    leases: LeaseTracker,
    grant_log: GrantLog,
    status: StatusCache,
    /// When this process last received or restored a whole view.
    loaded_at: Instant,
    catch_up: CatchUpState,
    outbox: VecDeque<(NodeId, Frame)>,
    /// Frames addressed to the local node, which sends requests to itself when it is a voter.
    loopback: VecDeque<Frame>,
    /// Outgoing Paxos frames that are held back until the voter's state is on disk, each with the
    /// state version that must be saved first.
    held_frames: VecDeque<(u64, NodeId, Frame)>,
    /// The time of the latest input.
    now: Instant,
    tick_at: Instant,
    rng: u64,
    stats: Stats,
}

impl Views {
    /// Creates the views layer for `node`. The member joins the cluster's view as soon as it finds
    /// one.
    ///
    /// `saved` is the last state that [`poll_save`](Self::poll_save) returned in the previous
    /// process, if any. **Never pass an older copy**, such as one from a backup, because a voter
    /// that has forgotten a vote breaks all guarantees. Pass `None` instead. `seed` must be random
    /// for each process.
    ///
    /// # Errors
    ///
    /// Returns a [`StartError`] if the node or the configuration is unsuitable, or if `saved` is
    /// from another member or cluster. Corrupt bytes are not an error; see
    /// [`restore_outcome`](Self::restore_outcome).
    pub fn new<A: Address, S: Storage>(
        node: &Node<A, S>,
        settings: ViewsConfig,
        saved: Option<&[u8]>,
        seed: u64,
        now: Instant,
    ) -> Result<Self, StartError> {
        let config = node.config();
        let Some((ring, EncryptionMode::Require)) = node.keys() else {
            return Err(StartError::EncryptionRequired);
        };
        if config.max_datagram_len < MIN_DATAGRAM_LEN {
            return Err(StartError::DatagramTooShort);
        }
        if !LEASE_MILLIS.contains(&lease_millis(&settings)) {
            return Err(StartError::InvalidLeaseDuration);
        }
        let owner = SavedStateIdentity {
            id: node.id(),
            label: config.label,
            also_accept_label: config.also_accept_label,
            primary_key: ring.primary_id(),
            keys: ring.ids().collect(),
        };
        Self::from_saved_state(&owner, settings, saved, seed, now)
    }

    /// Creates a view with the local node as its only member and voter, and returns the view's
    /// number. All other members then join that view.
    ///
    /// Call this only when an operator asks for it, never automatically at startup. Otherwise a
    /// member that starts with an empty disk during a partition would create a second cluster.
    ///
    /// A first bootstrap needs every listed member to confirm that it has no view. The first call
    /// therefore usually returns [`BootstrapError::Unconfirmed`]; retry a few times a second.
    ///
    /// `unix_time` is the time since the Unix epoch. Its value in microseconds becomes the view
    /// number, so fencing tokens keep increasing even if all disks were lost, provided that the
    /// clock is correct.
    ///
    /// # Errors
    ///
    /// Returns a [`BootstrapError`] if a bootstrap is not allowed now. No view is created in that
    /// case.
    pub fn bootstrap<A: Address, S: Storage>(
        &mut self,
        cx: &Context<'_, A, S>,
        purpose: BootstrapMode,
        unix_time: Duration,
    ) -> Result<u64, BootstrapError> {
        let has_missing_seeds = cx.seeds().count().missing > 0;
        self.bootstrap_with_seeds(cx, has_missing_seeds, purpose, unix_time)
    }

    /// Like [`bootstrap`](Self::bootstrap), but for a driver that manages the seeds itself, for
    /// example because they are host names. Set `has_missing_seeds` if any seed is not a live
    /// member.
    ///
    /// # Errors
    ///
    /// Returns a [`BootstrapError`] if a bootstrap is not allowed now. No view is created in that
    /// case.
    pub fn bootstrap_with_seeds<A: Address, S: Storage>(
        &mut self,
        cx: &Context<'_, A, S>,
        has_missing_seeds: bool,
        purpose: BootstrapMode,
        unix_time: Duration,
    ) -> Result<u64, BootstrapError> {
        self.advance_clock(cx.now());
        self.check_bootstrap_allowed(cx, purpose, has_missing_seeds)?;
        Ok(self.create_bootstrap_view(cx, unix_time))
    }

    /// Returns the latest view known to the local node, or `None` if it has not found one yet. The
    /// view can be outdated, and may not include the local node.
    pub fn view(&self) -> Option<&View> {
        Some(&self.view).filter(|view| view.number > 0)
    }

    /// Returns whether the local node is a voter in its current view. A member that has lost its
    /// saved state or its ID is not a voter, even while the view still lists the ID.
    pub fn is_voter(&self) -> bool {
        // A member that is no longer willing to vote remains a voter until it has been replaced.
        !self.has_lost_id && self.is_voter_in(&self.view)
    }

    /// Returns whether `view` lists this member, with its current saved state, as a voter.
    #[doc(hidden)]
    pub fn is_voter_in(&self, view: &View) -> bool {
        view.lists_voter(&self.local_voter())
    }

    /// Returns the result of restoring the saved state that was passed to [`new`](Self::new).
    pub fn restore_outcome(&self) -> RestoreOutcome {
        self.restored
    }

    /// Returns the state to save, if it has changed. Call this after each input.
    ///
    /// Replace the previous state atomically, sync it to disk, and then call
    /// [`handle_save_result`](Self::handle_save_result). Until then, this method returns `None` and
    /// votes that depend on the state are held back. A member that has never been allowed to vote
    /// saves nothing.
    pub fn poll_save(&mut self) -> Option<Vec<u8>> {
        if !self.disk.begin_save(self.now) {
            return None;
        }
        let saved = SavedVoterState {
            label: self.label,
            key: self.primary_key,
            voter: self.local_voter(),
            view: self.view.clone(),
            vote: self.vote.clone(),
            names: self.status.names.clone(),
        };
        saved.encode()
    }

    /// Reports whether the state from [`poll_save`](Self::poll_save) is now durable. After a
    /// failure the member stops voting, asks to be replaced, and retries every second.
    pub fn handle_save_result<A: Address, S: Storage>(
        &mut self,
        cx: &Context<'_, A, S>,
        is_durable: bool,
    ) {
        self.finish_save(cx, is_durable, cx.now());
    }

    /// Returns whether the local node is able to save its votes.
    pub fn disk_status(&self, now: Instant) -> DiskStatus {
        if self.uses_disk() { self.disk.status(now) } else { DiskStatus::Unused }
    }

    /// Returns whether all state has been saved, including the view created by a bootstrap.
    pub fn is_saved(&self) -> bool {
        self.disk.has_saved(self.disk.version())
    }

    /// Returns the layer's counters.
    pub fn stats(&self) -> Stats {
        self.stats
    }

    fn from_saved_state(
        owner: &SavedStateIdentity,
        settings: ViewsConfig,
        saved: Option<&[u8]>,
        seed: u64,
        now: Instant,
    ) -> Result<Self, StartError> {
        let mut views = Self {
            settings,
            label: owner.label,
            primary_key: owner.primary_key,
            id: owner.id,
            run: 0,
            has_lost_id: false,
            disk_id: 0,
            restored: RestoreOutcome::Intact,
            view: View::empty(lease_millis(&settings)),
            vote: AcceptorState::default(),
            disk: SaveTracker::default(),
            round: None,
            planner: ViewChangePlanner::default(),
            renewal: RenewalState::default(),
            leases: LeaseTracker::default(),
            grant_log: GrantLog::default(),
            status: StatusCache::default(),
            loaded_at: now,
            catch_up: CatchUpState::default(),
            outbox: VecDeque::new(),
            loopback: VecDeque::new(),
            held_frames: VecDeque::new(),
            now,
            tick_at: now,
            rng: seed,
            stats: Stats::default(),
        };
        views.run = views.next_random() as u32;
        if let Some(version) = saved.and_then(SavedVoterState::later_version) {
            return Err(StartError::LaterVersion { version });
        }
        match SavedVoterState::decode(saved) {
            Ok(saved) if !saved.belongs_to(owner) => return Err(StartError::ForeignVotes),
            Ok(saved) => {
                // The next start may no longer accept the old label.
                if saved.label != owner.label {
                    views.disk.mark_dirty();
                }
                views.primary_key = saved.key;
                views.disk_id = saved.voter.disk;
                views.vote = saved.vote;
                if saved.view.number > 0 {
                    views.view = saved.view;
                }
                views.status.names = saved.names;
                views.track_grants();
            }
            Err(reason) => {
                views.restored = reason;
                views.disk_id = views.next_random() as u32;
                if settings.may_vote {
                    views.disk.note_new_disk_id();
                }
            }
        }
        Ok(views)
    }

    fn check_bootstrap_allowed<A: Address, S: Storage>(
        &mut self,
        node: &Node<A, S>,
        purpose: BootstrapMode,
        has_missing_seeds: bool,
    ) -> Result<(), BootstrapError> {
        if !self.settings.may_vote {
            return Err(BootstrapError::NotAVoter);
        }
        if self.is_leaving() {
            return Err(BootstrapError::Leaving);
        }
        if purpose == BootstrapMode::First {
            let number = self.highest_known_view_number();
            if number > 0 {
                return Err(BootstrapError::ViewExists { number });
            }
            let lacks_members = !node.is_synchronized() || node.is_syncing();
            if has_missing_seeds || (node.live_count() > 1 && lacks_members) {
                return Err(BootstrapError::PeersUnknown);
            }
            // A dead member counts too, because it may be running behind a partition.
            let peers = node.members().filter(|it| {
                it.id != node.id()
                    && it.capabilities.contains(CAPABILITY)
                    && it.status != Status::Left
            });
            let mut unconfirmed = None;
            for id in peers.map(|it| it.id) {
                // Ask early, or some confirmation would have expired at every attempt.
                if !self.catch_up.has_no_view(id, self.now.saturating_add(CONFIRMATION_TTL / 2)) {
                    self.send(id, FrameBody::Probe);
                }
                if !self.catch_up.has_no_view(id, self.now) {
                    unconfirmed.get_or_insert(id);
                }
            }
            if let Some(id) = unconfirmed {
                return Err(BootstrapError::Unconfirmed { id });
            }
        }
        if !self.disk.can_become_voter(self.now) {
            return Err(BootstrapError::DiskUnavailable);
        }
        Ok(())
    }

    fn create_bootstrap_view(&mut self, table: &dyn MemberLookup, unix_time: Duration) -> u64 {
        let micros = u64::try_from(unix_time.as_micros()).unwrap_or(u64::MAX);
        let number = micros.max(self.highest_known_view_number().saturating_add(MIN_BOOTSTRAP_GAP));
        let lineage = self.next_random() as u32 | 1;
        let disk = Some(self.disk_id);
        let seat = Seat { id: self.id, run: self.run, ticket: 0, role: ALL_MEMBERS.into(), disk };
        self.replace_view(View {
            lineage,
            number,
            lease_millis: lease_millis(&self.settings),
            former_lease_millis: self.view().map(View::longest_lease_millis),
            voters: [self.local_voter()].into(),
            seats: [seat].into(),
        });
        self.tick_at = self.now;

        // Notify all peers, so that two members that bootstrap at the same time discover each other
        // before either uses a lease.
        let first = table.next_live_member_after(self.id);
        let following =
            |&id: &NodeId| table.next_live_member_after(id).filter(|&next| Some(next) != first);
        for peer in core::iter::successors(first, following).take(MAX_SEATS) {
            self.send_view_hint(peer);
        }
        number
    }

    fn highest_known_view_number(&self) -> u64 {
        self.view.number.max(self.catch_up.highest_peer_view_number())
    }

    /// Dispatches a received frame. `is_cookie_valid` applies only to `Fetch` frames.
    fn handle_frame(
        &mut self,
        table: &dyn MemberLookup,
        from: NodeId,
        frame: Frame,
        is_cookie_valid: bool,
    ) {
        let Frame { lineage, number, body } = frame;
        let is_same_lineage = lineage == self.view.lineage;
        let is_current = is_same_lineage && number == self.view.number;
        if from != self.id {
            self.note_peer_view_number(from, number);
        }
        match body {
            FrameBody::Renew { timestamp, run, generation, intent } => {
                if table.generation_of(from) == Some(generation) {
                    self.record_member_intent(table, from, run, intent);
                }
                self.handle_renew(from, run, timestamp, is_current);
            }
            FrameBody::Grant { timestamp, is_saved } if is_current => {
                self.handle_grant(from, timestamp, is_saved)
            }
            FrameBody::Hint { cookie } => self.catch_up.store_fetch_cookie(from, cookie, self.now),
            FrameBody::Fetch { loading, .. } if is_cookie_valid => {
                self.handle_fetch(from, is_same_lineage.then_some(number), loading);
            }
            // The response is much longer than the request, so without a valid cookie it could be
            // used to flood a spoofed address.
            FrameBody::Fetch { .. } => self.send_view_hint(from),
            FrameBody::Chosen { parent, change, lease_age }
                if is_same_lineage && parent == self.view.number =>
            {
                self.apply_change(change, lease_age);
            }
            FrameBody::Page(page) if self.is_older_than(page.part.number, page.part.lineage) => {
                self.handle_page(page);
            }
            FrameBody::Paxos(message) if is_current => self.handle_paxos(table, from, message),
            FrameBody::Paxos(_) => self.send_view_hint(from),
            FrameBody::Expired(bits) if is_current => self.handle_expiry_report(from, bits),
            FrameBody::Probe => self.send(from, FrameBody::Leading(self.leading_tickets())),
            FrameBody::Leading(tickets) => self.handle_leading(from, tickets),
            FrameBody::Expired(_)
            | FrameBody::Grant { .. }
            | FrameBody::Chosen { .. }
            | FrameBody::Page(_) => {}
        }
        if self.is_older_than(number, lineage) {
            self.send_fetch(from);
        }
    }

    fn tick(&mut self, table: &dyn MemberLookup) {
        self.tick_at = self.now.saturating_add(self.tick_interval());
        if self.has_lost_id {
            return;
        }
        self.send_renewals(table);
        if self.is_voter() {
            self.report_expired_leases();
        }
        self.drain_loopback(table);
        self.drive_paxos(table);
        self.drain_loopback(table);
    }

    fn finish_save(&mut self, table: &dyn MemberLookup, is_durable: bool, now: Instant) {
        self.advance_clock(now);
        self.disk.finish_save(is_durable, self.now);
        self.stats.saves_failed += u64::from(!is_durable);
        while self.held_frames.front().is_some_and(|(version, ..)| self.disk.has_saved(*version)) {
            if let Some((_, to, frame)) = self.held_frames.pop_front() {
                self.enqueue(to, frame);
            }
        }
        self.drain_loopback(table);
    }

    /// Handles the frames that the local node has sent to itself. The loop terminates because each
    /// such frame leads at most to the next step of one Paxos round.
    fn drain_loopback(&mut self, table: &dyn MemberLookup) {
        while let Some(frame) = self.loopback.pop_front() {
            self.handle_frame(table, self.id, frame, false);
        }
        self.refresh_status_cache(table);
    }

    fn send(&mut self, to: NodeId, body: FrameBody) {
        let View { lineage, number, .. } = self.view;
        let frame = Frame { lineage, number, body };
        if !matches!(frame.body, FrameBody::Paxos(_)) || self.is_saved() {
            self.enqueue(to, frame);
        } else if self.held_frames.len() < MAX_HELD_FRAMES {
            self.held_frames.push_back((self.disk.version(), to, frame));
        } else {
            self.stats.frames_dropped += 1;
        }
    }

    fn send_view_hint(&mut self, to: NodeId) {
        // The real cookie is filled in when the packet is written.
        self.send(to, FrameBody::Hint { cookie: 0 });
    }

    fn enqueue(&mut self, to: NodeId, frame: Frame) {
        if to == self.id {
            self.loopback.push_back(frame);
        } else if self.outbox.len() < MAX_OUTBOX_LEN {
            self.outbox.push_back((to, frame));
        } else {
            self.stats.frames_dropped += 1;
        }
    }

    /// Applies a chosen change and installs the resulting view.
    fn apply_change(&mut self, change: ViewChange, lease_age: LeaseAge) {
        let Some(next) = self.view.apply(&change) else {
            self.stats.frames_rejected += 1;
            return;
        };
        self.stats.changes_applied += 1;
        self.record_removed_holders(&change, lease_age);
        self.catch_up.record_change(change, lease_age);
        // A majority of the old voters need not intersect with a majority of the new ones.
        if !next.has_same_voters(&self.view.voters) {
            self.grant_log = GrantLog::default();
        }
        self.install_view(next);
    }

    /// Replaces the current membership view with a complete new one, instead of applying
    /// incremental changes.
    fn replace_view(&mut self, view: View) {
        self.loaded_at = self.now;
        self.grant_log = GrantLog::default();
        self.catch_up.clear_change_log();
        self.leases.restart_lease_waits();
        self.renewal.forget_quorum();
        self.install_view(view);
    }

    fn install_view(&mut self, view: View) {
        let was_voter = self.is_voter();
        self.view = view;
        self.vote = AcceptorState::default();
        self.round = None;
        if was_voter || self.is_voter() {
            self.disk.mark_dirty();
        }
        self.planner.reset();
        self.catch_up.allow_next_fetch();
        self.renewal.forget_grants();
        self.track_grants();
        self.start_lease_waits_for_new_seats();
    }

    fn track_grants(&mut self) {
        if self.is_voter() {
            self.grant_log.track_members(&self.view, self.now);
        }
    }

    /// Records a key rotation. The voter state must be saved again with the new key, or after a
    /// restart it would appear to belong to another cluster.
    fn record_key_rotation(&mut self, key: KeyId) {
        // A former voter still has a file.
        let has_file = self.uses_disk() || self.restored == RestoreOutcome::Intact;
        if self.primary_key != key && has_file {
            self.disk.mark_dirty();
        }
        self.primary_key = key;
    }

    fn uses_disk(&self) -> bool {
        self.settings.may_vote || self.is_voter()
    }

    fn local_voter(&self) -> Voter {
        Voter { id: self.id, disk: self.disk_id, has_left: false }
    }

    fn advance_clock(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }

    fn tick_interval(&self) -> Duration {
        (self.view.lease_duration() / TICKS_PER_LEASE).min(MAX_TICK_INTERVAL)
    }

    /// Returns the next number from a SplitMix64 generator.
    fn next_random(&mut self) -> u64 {
        self.rng = self.rng.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.rng;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

fn lease_millis(settings: &ViewsConfig) -> u32 {
    u32::try_from(settings.lease_duration.as_millis()).unwrap_or(u32::MAX)
}
