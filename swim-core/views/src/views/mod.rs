//! The state machine of the layer: its commands, and the dispatch of frames and timers.

mod catch_up;
mod layer;
mod leases;
mod paxos;
mod planner;
mod renewal;
#[cfg(test)]
mod tests;

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use swim_protocol::storage::Storage;
use swim_protocol::{Address, EncryptionMode, Instant, KeyId, Label, Node, NodeId};

use crate::CAPABILITY;
use crate::disk::{Disk, DiskStatus, Owner, Restored, Saved};
use crate::error::{BootstrapError, StartError};
use crate::frame::{Body, Frame, Vote};
use crate::table::Table;
use crate::view::{ALL_MEMBERS, Change, DiskId, LEASE_MILLIS, MAX_SEATS, Seat, View, Voter, mix};
use catch_up::CatchUp;
use leases::Leases;
pub use leases::{Candidacy, Lease, MAX_CANDIDACIES};
use paxos::Round;
use planner::Planner;
use renewal::Renewal;

/// The shortest `datagram_len_max` into which all frames fit.
pub(crate) const MIN_DATAGRAM_LEN: u16 = 1_200;
/// A chosen change goes to all members at once.
const MAX_OUTBOX_LEN: usize = MAX_SEATS + 64;
const MAX_HELD_LEN: usize = 64;
/// Timers run, and unanswered frames are repeated, this many times in a lease duration.
const TICKS_PER_LEASE: u32 = 16;
/// A forced bootstrap skips at least this many view numbers, because the lost voters may have
/// chosen views that the survivor has not heard of.
const MIN_BOOTSTRAP_GAP: u64 = 1_000_000;

/// The settings of one member. Write `Settings { may_vote: false, ..Settings::default() }`, because
/// later releases may add fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Settings {
    /// Whether this member may become a voter, for which it needs a disk. To spread the voters over
    /// zones, allow only three or five members to vote. Default: true.
    pub may_vote: bool,
    /// How long a lease lasts, and so how long the successor of a failed leader waits. The value of
    /// the member that bootstraps applies to all. From 500 ms to one hour, and at least eight times
    /// the round trip to the voters and the time of a save. Default: 4 s.
    pub lease_duration: Duration,
    /// A voter proposes a view once the membership has been unchanged and without suspects for this
    /// time, but waits at most six times as long. Default: 1 s.
    pub quiet_period: Duration,
    /// A process that was removed from the view returns after it has reached the voters reliably
    /// for this time. A new process joins at once. Default: 30 s.
    pub probation: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            may_vote: true,
            lease_duration: Duration::from_secs(4),
            quiet_period: Duration::from_secs(1),
            probation: Duration::from_secs(30),
        }
    }
}

/// The purpose of a [bootstrap](Views::bootstrap).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bootstrap {
    /// Creates the first view of a cluster. Refused if a view is known.
    First,
    /// Replaces the view after a majority of its voters has been permanently lost.
    ///
    /// If that majority is in fact still running, for example behind a partition, both sides grant
    /// leases until they meet. If the former view is known, its lease duration is kept as a
    /// minimum. If not, wait for that time first.
    Force,
}

/// Counters since the start of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Stats {
    /// Views that were installed by applying a change.
    pub changes_applied: u64,
    /// Views that were loaded as a whole.
    pub views_loaded: u64,
    /// Rounds of Paxos that this member has started.
    pub rounds_started: u64,
    /// Saves that failed.
    pub saves_failed: u64,
    /// Frames that were malformed, or arrived while encryption was not required.
    pub frames_rejected: u64,
    /// Frames that were dropped because a queue or a table was full.
    pub frames_dropped: u64,
}

/// Consistent views and leases for one member: see the [crate documentation](crate).
#[derive(Debug)]
// A copy of a voter could vote twice.
#[cfg_attr(test, derive(Clone))]
pub struct Views {
    settings: Settings,
    label: Label,
    primary_key: KeyId,
    id: NodeId,
    run: u32,
    disk_id: DiskId,
    restored: Restored,
    view: View,
    vote: Vote,
    disk: Disk,
    round: Option<Round>,
    planner: Planner,
    renewal: Renewal,
    leases: Leases,
    catch_up: CatchUp,
    outbox: VecDeque<(NodeId, Frame)>,
    /// Frames to this member itself, which is one of the voters that it asks.
    loopback: VecDeque<Frame>,
    /// Paxos frames, each with the version of the state that must be on disk before it leaves.
    held: VecDeque<(u64, NodeId, Frame)>,
    /// The time of the latest input.
    now: Instant,
    tick_at: Instant,
    rng: u64,
    stats: Stats,
}

impl Views {
    /// Creates the layer for a node. The member joins the view as soon as it finds one.
    ///
    /// `saved` is what [`poll_save`](Self::poll_save) returned last in the previous run, if
    /// anything. **Never pass an older copy**, such as one from a backup: a voter that has
    /// forgotten a vote breaks all guarantees. Pass `None` instead. `seed` must be random for each
    /// process.
    ///
    /// # Errors
    ///
    /// The node or the settings are not suitable. Invalid `saved` bytes are not an error: see
    /// [`restored`](Self::restored).
    pub fn new<A: Address, S: Storage>(
        node: &Node<A, S>,
        settings: Settings,
        saved: Option<&[u8]>,
        seed: u64,
        now: Instant,
    ) -> Result<Self, StartError> {
        let config = node.config();
        let (Some(ring), Some(EncryptionMode::Require)) = (node.keys(), node.encryption_mode())
        else {
            return Err(StartError::EncryptionRequired);
        };
        if node.local().capabilities & CAPABILITY == 0 {
            return Err(StartError::MissingCapability);
        }
        if config.datagram_len_max < MIN_DATAGRAM_LEN {
            return Err(StartError::DatagramTooShort);
        }
        if !LEASE_MILLIS.contains(&lease_millis(&settings)) {
            return Err(StartError::InvalidLeaseDuration);
        }
        let owner = Owner {
            id: node.id(),
            label: config.label,
            primary_key: ring.primary(),
            keys: ring.ids().collect(),
        };
        Ok(Self::start(&owner, settings, saved, seed, now))
    }

    /// Creates a view with this member as its only member and voter, and returns its number. All
    /// other members then join it.
    ///
    /// Call this on the command of an operator, and never automatically at startup: a member that
    /// starts with an empty disk during a partition would create a second cluster.
    ///
    /// `unix_time` is the time since 1970. Its microseconds become the view number, so that tokens
    /// keep growing even if all disks were lost, provided that the clock is right.
    ///
    /// # Errors
    ///
    /// See [`BootstrapError`]. Nothing has changed.
    pub fn bootstrap<A: Address, S: Storage>(
        &mut self,
        node: &Node<A, S>,
        purpose: Bootstrap,
        unix_time: Duration,
        now: Instant,
    ) -> Result<u64, BootstrapError> {
        let has_missing_seeds = node.seed_count().missing > 0;
        self.bootstrap_with_seeds(node, has_missing_seeds, purpose, unix_time, now)
    }

    /// Like [`bootstrap`](Self::bootstrap), for a driver that manages the seeds itself, for example
    /// because they are host names. `has_missing_seeds` says whether any is not a live member.
    ///
    /// # Errors
    ///
    /// See [`BootstrapError`]. Nothing has changed.
    pub fn bootstrap_with_seeds<A: Address, S: Storage>(
        &mut self,
        node: &Node<A, S>,
        has_missing_seeds: bool,
        purpose: Bootstrap,
        unix_time: Duration,
        now: Instant,
    ) -> Result<u64, BootstrapError> {
        self.advance(now);
        self.check_bootstrap(node, purpose, has_missing_seeds)?;
        Ok(self.create_view(node, unix_time))
    }

    /// The latest view that this member knows, or `None` before it has found one. It can be
    /// outdated, and need not contain this member.
    pub fn view(&self) -> Option<&View> {
        Some(&self.view).filter(|view| view.number > 0)
    }

    /// Whether this member is one of the voters of its view. A member that has lost its saved state
    /// is not, even while the view still lists its id.
    pub fn is_voter(&self) -> bool {
        // A member that is no longer willing to vote serves until it has been replaced.
        self.view.voters.contains(&self.voter())
    }

    /// What became of the saved state.
    pub fn restored(&self) -> Restored {
        self.restored
    }

    /// Returns the state to save, if it has changed. Call this after each input.
    ///
    /// Replace the previous state atomically, sync it to disk, and then call
    /// [`handle_save_result`](Self::handle_save_result). Until then this returns `None`, and votes
    /// that depend on the state are not sent. A member that has never been allowed to vote saves
    /// nothing.
    pub fn poll_save(&mut self) -> Option<Vec<u8>> {
        if !self.disk.begin_save(self.now) {
            return None;
        }
        let saved = Saved {
            label: self.label,
            key: self.primary_key,
            voter: self.voter(),
            view: self.view.clone(),
            vote: self.vote.clone(),
        };
        saved.encode()
    }

    /// Reports whether the state from [`poll_save`](Self::poll_save) is now durable. After a
    /// failure the member stops voting, asks to be replaced, and retries every second.
    pub fn handle_save_result<A: Address, S: Storage>(
        &mut self,
        node: &Node<A, S>,
        is_durable: bool,
        now: Instant,
    ) {
        self.end_save(node, is_durable, now);
    }

    /// Whether this member can save its votes.
    pub fn disk_status(&self, now: Instant) -> DiskStatus {
        if self.uses_disk() { self.disk.status(now) } else { DiskStatus::Unused }
    }

    /// Whether all state has been saved, such as the view of a bootstrap.
    pub fn is_saved(&self) -> bool {
        self.disk.has_saved(self.disk.version())
    }

    /// The counters.
    pub fn stats(&self) -> Stats {
        self.stats
    }

    fn start(
        owner: &Owner,
        settings: Settings,
        saved: Option<&[u8]>,
        seed: u64,
        now: Instant,
    ) -> Self {
        let mut views = Self {
            settings,
            label: owner.label,
            primary_key: owner.primary_key,
            id: owner.id,
            run: 0,
            disk_id: 0,
            restored: Restored::Intact,
            view: View::none(lease_millis(&settings)),
            vote: Vote::default(),
            disk: Disk::default(),
            round: None,
            planner: Planner::default(),
            renewal: Renewal::default(),
            leases: Leases::default(),
            catch_up: CatchUp::default(),
            outbox: VecDeque::new(),
            loopback: VecDeque::new(),
            held: VecDeque::new(),
            now,
            tick_at: now,
            rng: seed,
            stats: Stats::default(),
        };
        views.run = views.draw() as u32;
        match Saved::decode(saved, owner) {
            Ok(saved) => {
                views.primary_key = saved.key;
                views.disk_id = saved.voter.disk;
                views.vote = saved.vote;
                if saved.view.number > 0 {
                    views.view = saved.view;
                }
            }
            Err(reason) => {
                views.restored = reason;
                views.disk_id = views.draw() as u32;
                if settings.may_vote {
                    views.disk.note_new_id();
                }
            }
        }
        views
    }

    fn check_bootstrap(
        &self,
        table: &dyn Table,
        purpose: Bootstrap,
        has_missing_seeds: bool,
    ) -> Result<(), BootstrapError> {
        if !self.settings.may_vote {
            return Err(BootstrapError::NotAVoter);
        }
        if self.is_leaving() {
            return Err(BootstrapError::Leaving);
        }
        if purpose == Bootstrap::First {
            let number = self.greatest_known_number();
            if number > 0 {
                return Err(BootstrapError::ViewExists { number });
            }
            let has_peers = table.next_after(self.id).is_some();
            if has_missing_seeds || (has_peers && !self.catch_up.has_heard_peers()) {
                return Err(BootstrapError::PeersUnknown);
            }
        }
        if !self.disk.is_usable(self.now) {
            return Err(BootstrapError::DiskUnavailable);
        }
        Ok(())
    }

    fn create_view(&mut self, table: &dyn Table, unix_time: Duration) -> u64 {
        let micros = u64::try_from(unix_time.as_micros()).unwrap_or(u64::MAX);
        let number = micros.max(self.greatest_known_number().saturating_add(MIN_BOOTSTRAP_GAP));
        let lineage = self.draw() as u32 | 1;
        // Leases on the former view may still be running, and the waits must cover them.
        let lease_millis = lease_millis(&self.settings).max(self.view.lease_millis);
        let disk = Some(self.disk_id);
        let seat = Seat { id: self.id, run: self.run, ticket: 0, role: ALL_MEMBERS.into(), disk };
        self.replace_view(View {
            lineage,
            number,
            lease_millis,
            voters: [self.voter()].into(),
            seats: [seat].into(),
        });
        self.tick_at = self.now;

        // If two members bootstrap at once, they must meet before either uses a lease.
        let first = table.next_after(self.id);
        let following = |&id: &NodeId| table.next_after(id).filter(|&next| Some(next) != first);
        for peer in core::iter::successors(first, following).take(MAX_SEATS) {
            self.send_hint(peer);
        }
        number
    }

    fn greatest_known_number(&self) -> u64 {
        self.view.number.max(self.catch_up.greatest_number())
    }

    /// `is_cookie_valid` is about the cookie of a `Fetch`.
    fn handle_frame(
        &mut self,
        table: &dyn Table,
        from: NodeId,
        frame: Frame,
        is_cookie_valid: bool,
    ) {
        let Frame { lineage, number, body } = frame;
        let is_same_lineage = lineage == self.view.lineage;
        let is_current = is_same_lineage && number == self.view.number;
        if from != self.id {
            self.catch_up.note_peer(number);
        }
        match body {
            Body::Renew { stamp, run, generation, intent } => {
                if table.generation(from) == Some(generation) {
                    self.note_intent(table, from, run, intent);
                }
                self.handle_renew(from, stamp, is_current);
            }
            Body::Grant { stamp, is_saved } if is_current => {
                self.handle_grant(from, stamp, is_saved)
            }
            Body::Hint { cookie } => self.catch_up.note_cookie(from, cookie, self.now),
            Body::Fetch { loading, .. } if is_cookie_valid => {
                self.handle_fetch(from, is_same_lineage.then_some(number), loading);
            }
            // The answer is much longer than the request, and could flood a spoofed address.
            Body::Fetch { .. } => self.send_hint(from),
            Body::Chosen { parent, change } if is_same_lineage && parent == self.view.number => {
                self.apply_change(change);
            }
            Body::Page(page) if self.is_older_than(page.part.number, page.part.lineage) => {
                self.handle_page(page);
            }
            Body::Paxos(message) if is_current => self.handle_paxos(table, from, message),
            Body::Paxos(_) => self.send_hint(from),
            Body::Grant { .. } | Body::Chosen { .. } | Body::Page(_) => {}
        }
        if self.is_older_than(number, lineage) {
            self.fetch(from);
        }
    }

    fn tick(&mut self, table: &dyn Table) {
        self.tick_at = self.now.after(self.tick_interval());
        self.renew(table);
        self.drive_paxos(table);
        self.drain_loopback(table);
    }

    fn end_save(&mut self, table: &dyn Table, is_durable: bool, now: Instant) {
        self.advance(now);
        self.disk.end_save(is_durable, self.now);
        self.stats.saves_failed += u64::from(!is_durable);
        while self.held.front().is_some_and(|(version, ..)| self.disk.has_saved(*version)) {
            if let Some((_, to, frame)) = self.held.pop_front() {
                self.enqueue(to, frame);
            }
        }
        self.drain_loopback(table);
    }

    /// Terminates, because each frame to this member leads at most to the next step of one round.
    fn drain_loopback(&mut self, table: &dyn Table) {
        while let Some(frame) = self.loopback.pop_front() {
            self.handle_frame(table, self.id, frame, false);
        }
    }

    fn send(&mut self, to: NodeId, body: Body) {
        let View { lineage, number, .. } = self.view;
        let frame = Frame { lineage, number, body };
        if !matches!(frame.body, Body::Paxos(_)) || self.is_saved() {
            self.enqueue(to, frame);
        } else if self.held.len() < MAX_HELD_LEN {
            self.held.push_back((self.disk.version(), to, frame));
        } else {
            self.stats.frames_dropped += 1;
        }
    }

    fn send_hint(&mut self, to: NodeId) {
        // The cookie is known only when the packet is written.
        self.send(to, Body::Hint { cookie: 0 });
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

    /// Moves to the next view.
    fn apply_change(&mut self, change: Change) {
        let Some(next) = self.view.apply(&change) else {
            self.stats.frames_rejected += 1;
            return;
        };
        self.stats.changes_applied += 1;
        self.note_removals(&change);
        self.catch_up.remember(change);
        self.install(next);
    }

    /// Moves to a view without knowing those in between.
    fn replace_view(&mut self, view: View) {
        self.catch_up.forget_changes();
        self.leases.restart_waits();
        self.renewal.forget_quorum();
        self.install(view);
    }

    fn install(&mut self, view: View) {
        let was_voter = self.is_voter();
        self.view = view;
        self.vote = Vote::default();
        self.round = None;
        if was_voter || self.is_voter() {
            self.disk.note_change();
        }
        self.planner.restart();
        self.catch_up.resume();
        self.renewal.forget_grants();
        self.update_own_seats();
    }

    /// The saved state must follow a key rotation, or it would look foreign after a restart.
    fn set_primary_key(&mut self, key: KeyId) {
        if self.primary_key != key && self.uses_disk() {
            self.disk.note_change();
        }
        self.primary_key = key;
    }

    fn uses_disk(&self) -> bool {
        self.settings.may_vote || self.is_voter()
    }

    fn voter(&self) -> Voter {
        Voter { id: self.id, disk: self.disk_id }
    }

    fn advance(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }

    fn tick_interval(&self) -> Duration {
        self.view.lease_duration() / TICKS_PER_LEASE
    }

    /// SplitMix64.
    fn draw(&mut self) -> u64 {
        self.rng = self.rng.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.rng)
    }
}

fn lease_millis(settings: &Settings) -> u32 {
    u32::try_from(settings.lease_duration.as_millis()).unwrap_or(u32::MAX)
}
