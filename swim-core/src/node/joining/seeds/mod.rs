//! The seed policy: which seed is contacted when.
//!
//! A [`Seed`] is an address or a name. Its [`Schedule`] decides when to make an *attempt*, which
//! sends one join request each to some of its addresses. Some requests come from a new source port,
//! to escape a stale NAT flow. A seed that has admitted the node is still
//! *revisited*, because it may also lead to a separate cluster.
//!
//! All members usually have the same seeds. When a timer expires, a member therefore makes its
//! attempt only with a probability that keeps the rate of the whole cluster constant. Unlike a
//! longer interval, this follows the cluster size immediately.
//!
//! Rule in `PROTOCOL.md`: **Seed policy**.

#[cfg(feature = "alloc")]
pub(crate) mod names;

#[cfg(feature = "alloc")]
use alloc::boxed::Box;
#[cfg(feature = "alloc")]
use alloc::vec::Vec;
use core::{fmt, slice};

use crate::address::{Address, Reach};
use crate::config::{RECONNECT_INTERVAL_PER_MEMBER, ValidatedConfig};
use crate::error::{AddSeedError, UnknownSeed};
use crate::event::{Event, Warning};
use crate::member::NodeId;
use crate::node::Core;
use crate::node::joining::{Joiner, Joining};
use crate::storage::{EmbeddedLimits, Limits, List, MAX_SEEDS, Storage};
use crate::table::Row;
use crate::time::{CompactDuration, Instant};
use crate::wire::RejectReason;

/// How long an address may be silent before it counts as unresponsive.
const RESPONSE_TIMEOUT: CompactDuration = CompactDuration::from_millis(1_500);

/// Number of join retries at the minimum delay before the backoff starts. If a thousand nodes join
/// at once and a third of all packets are lost, the unluckiest node needs about this many retries.
/// No member table is complete until that node has joined.
const FAST_RETRIES: u8 = 8;

/// The mean time between two attempts of a whole cluster to reach a seed that it is missing.
const CLUSTER_RETRY_INTERVAL: CompactDuration = RECONNECT_INTERVAL_PER_MEMBER;

/// The mean time between two revisits of a seed by a whole cluster.
const CLUSTER_REVISIT_INTERVAL: CompactDuration = CompactDuration::from_millis(2_500);

/// The cluster interval at which a node skips no attempt.
const NO_CLUSTER_LIMIT: CompactDuration = CompactDuration::ZERO;

/// The state of a node's seeds, from [`seeds`](crate::unstable::NodeExt::seeds).
pub struct Seeds<'n, A: Address, S: Storage> {
    list: &'n SeedList<A, S::Limits>,
    core: &'n Core<A, S>,
}

/// A node's seeds.
pub(crate) struct SeedList<A, L: Limits> {
    addresses: L::List<Seed<A>, { EmbeddedLimits::MAX_SEEDS }, MAX_SEEDS>,
    #[cfg(feature = "alloc")]
    names: Vec<Seed<A>>,
    /// Whether the application will add seeds later, or discovers them.
    are_expected: bool,
    /// Whether the application has listed the local node's address as a seed.
    includes_self: bool,
    /// Whether the application has removed a seed or stopped discovery, and added no new seed
    /// since. The cluster behind it may still exist, so the node goes on as if it were silent.
    has_removed_seed: bool,
    /// Those seeds, which are no longer contacted but still [counted](Seeds::count).
    #[cfg(feature = "alloc")]
    removed: Vec<Seed<A>>,
    #[cfg(feature = "alloc")]
    needs_label_warning: Option<Warning<A>>,
}

/// The parts of a node that the seed policy depends on.
pub(crate) struct SeedContext<'n, A: Address, S: Storage> {
    pub core: &'n mut Core<A, S>,
    /// By how much a congestion backoff divides the rate of retries in the cluster.
    pub congestion_multiplier: u32,
}

/// The outcome of a join request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinResponse {
    Admitted {
        by: NodeId,
    },
    Rejected(RejectReason),
    /// A load balancer has routed the request back to the local node.
    Hairpin,
}

/// One seed, and the progress of joining through it.
struct Seed<A> {
    target: Target<A>,
    schedule: Schedule,
    /// The address whose response has not been reported to the application yet.
    unreported: Option<A>,
    /// An address that has admitted the local node, and whose table has not been synced yet.
    deferred_sync: Option<A>,
    silence_warning: SilenceWarning,
    /// Whether the seed came from an offer, which any host on the link can send.
    is_discovered: bool,
    /// Whether the seed has turned out to be another address of the local node's socket.
    is_local: bool,
}

enum Target<A> {
    Address(SeedAddress<A>),
    #[cfg(feature = "alloc")]
    Name(Box<names::SeedName<A>>),
}

/// The progress of a seed's only [`Warning::SeedUnresponsive`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum SilenceWarning {
    NotDue,
    Due,
    Reported,
}

/// Decides when a seed is contacted.
#[derive(Debug)]
struct Schedule {
    state: SeedState,
    deadline: Instant,
    /// How often the timer has expired in this state.
    timeouts: u8,
    /// Whether a request has reached a member in this state.
    has_reached_member: bool,
}

/// How far joining through a seed has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SeedState {
    /// The seed has not admitted the local node yet.
    New,
    /// This member has admitted the local node.
    Admitted(NodeId),
    /// This member had admitted the local node, but has since died or left.
    Lost(NodeId),
}

/// One address of a seed.
#[derive(Clone, Copy, Debug)]
struct SeedAddress<A> {
    address: A,
    /// The sequence number of the join requests, which responses echo.
    seq: u32,
    /// Whether the current attempt has yet to send a request to this address.
    is_due: bool,
    /// The last request, until it is admitted. Without one, responses are ignored.
    request: Option<RequestKind>,
    /// Whether the last request comes from a new source port.
    uses_new_port: bool,
    response: Option<JoinResponse>,
    /// When the oldest unanswered request was sent, or [`Instant::MAX`] if there is none.
    silent_since: Instant,
}

/// The purpose of a join request. Both kinds are the same on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    /// The local node needs to be admitted through the seed.
    Join,
    /// The seed has admitted the local node, but may also lead to a separate cluster.
    Revisit,
}

impl<'n, A: Address, S: Storage> Seeds<'n, A, S> {
    pub(crate) const fn new(join: &'n Joining<A, S>, core: &'n Core<A, S>) -> Self {
        Self { list: &join.seeds, core }
    }

    /// Returns the addresses that have not responded to a join request for 1.5 s, and that the node
    /// keeps trying.
    pub fn unresponsive(&self) -> impl Iterator<Item = A> + use<'n, A, S> {
        // A node that has left or lost its ID sends no join requests.
        self.core.is_alive().then(|| self.list.unresponsive(self.core.now)).into_iter().flatten()
    }

    /// Returns whether a seed has been [removed](crate::Node::remove_seed), and no new one added
    /// since. A cluster may exist behind it, so the node still counts it among its seeds.
    pub const fn has_removed(&self) -> bool {
        self.list.has_removed_seed
    }
}

impl<A: Address, S: Storage> fmt::Debug for Seeds<'_, A, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.list.all_addresses()).finish()
    }
}

impl<A: Address, S: Storage> Joiner<'_, A, S> {
    pub(crate) fn add_seed(&mut self, seed: A) -> Result<(), AddSeedError> {
        if !self.core.is_alive() {
            return Err(AddSeedError::NotAlive);
        }
        if self.core.is_own_address(seed) {
            self.state.seeds.includes_self = true;
            return Ok(());
        }
        if !self.core.is_address_allowed(&seed) {
            return Err(AddSeedError::Forbidden);
        }
        let seq = self.core.random_seq();
        let is_added = self.state.seeds.add_address(seed, seq, self.core.now);
        is_added.ok_or(AddSeedError::TooManySeeds)
    }

    pub(crate) fn remove_seed(&mut self, seed: A) -> Result<(), UnknownSeed> {
        if self.core.is_own_address(seed) && self.state.seeds.includes_self {
            self.state.seeds.includes_self = false;
            return Ok(());
        }
        let removed = self.state.seeds.remove_address(seed).ok_or(UnknownSeed)?;
        self.state.seeds.record_removal(removed);
        Ok(())
    }
}

impl<A: Address, L: Limits> SeedList<A, L> {
    pub(super) fn new(limits: &L) -> Self {
        Self {
            addresses: limits.new_short_list(),
            #[cfg(feature = "alloc")]
            names: Vec::new(),
            are_expected: false,
            includes_self: false,
            has_removed_seed: false,
            #[cfg(feature = "alloc")]
            removed: Vec::new(),
            #[cfg(feature = "alloc")]
            needs_label_warning: None,
        }
    }

    /// Adds `address`, or starts over if it is a seed already. In a full list, it replaces a
    /// discovered seed. Returns `false` if there is none.
    pub(super) fn add_address(&mut self, address: A, seq: u32, now: Instant) -> bool {
        if self.remove_address(address).is_none() {
            if self.addresses.is_full()
                && self.addresses.remove_first_matching(|seed| seed.is_discovered).is_none()
            {
                return false;
            }
            self.forget_removed();
        }
        self.addresses.push(Seed::new(Target::Address(SeedAddress::new(address, seq)), now)).is_ok()
    }

    fn remove_address(&mut self, address: A) -> Option<Seed<A>> {
        self.addresses.remove_first_matching(|seed| seed.find_address(address).is_some())
    }

    /// Keeps the removal of a seed from ending the wait for its cluster.
    fn record_removal(&mut self, seed: Seed<A>) {
        if !seed.is_local {
            self.has_removed_seed = true;
            #[cfg(feature = "alloc")]
            self.removed.push(seed);
        }
    }

    /// Lets a new seed take the place of the removed ones, which also bounds their number.
    fn forget_removed(&mut self) {
        self.has_removed_seed = false;
        #[cfg(feature = "alloc")]
        self.removed.clear();
    }

    /// Returns when the next timer of a seed expires, or [`Instant::MAX`] if none is running.
    pub(crate) fn deadline(&self) -> Instant {
        self.iter().map(|seed| seed.schedule.deadline).fold(Instant::MAX, Instant::min)
    }

    /// Handles one expired timer. Returns `false` if there was none.
    pub(super) fn run_next_timer<S: Storage>(
        &mut self,
        context: &mut SeedContext<'_, A, S>,
    ) -> bool {
        let due = self.iter_mut().find(|seed| seed.schedule.deadline <= context.core.now);
        let Some(seed) = due else { return false };
        seed.handle_timeout(context);
        true
    }

    /// Returns the address and sequence number of the next join request to send.
    pub(super) fn pop_request(&mut self, now: Instant) -> Option<(A, u32)> {
        self.iter_mut().find_map(|seed| {
            let kind = seed.schedule.request_kind();
            let due = seed.addresses_mut().iter_mut().find(|entry| entry.is_due)?;
            due.record_request(kind, now);
            Some((due.address, due.seq))
        })
    }

    /// Records that the request with sequence number `seq` has reached a member, so that a delay
    /// is caused by the local node's address or ID.
    pub(super) fn record_progress(&mut self, seq: u32, retry_at: Instant) {
        for seed in self.iter_mut() {
            if let Some(address) = seed.addresses_mut().iter_mut().find(|to| to.seq == seq) {
                // A response at a new port does not show that the usual one works.
                if !address.uses_new_port {
                    address.silent_since = Instant::MAX;
                }
                seed.schedule.record_progress(retry_at);
            }
        }
    }

    /// Handles the response to a join request. `is_from_same_cluster` says whether its sender was
    /// a member already. Returns whether the node has to act on the response.
    pub(super) fn accept_response(
        &mut self,
        seq: u32,
        response: JoinResponse,
        is_from_same_cluster: bool,
        revisit_at: Instant,
    ) -> bool {
        self.iter_mut()
            .any(|seed| seed.accept_response(seq, response, is_from_same_cluster, revisit_at))
    }

    /// Handles a request of the local node that has come back from `from`. If that is also where it
    /// was sent, the node stops waiting for the seed. It keeps contacting it, because a load
    /// balancer with source NAT can look the same.
    pub(super) fn detect_own_address(&mut self, seq: u32, from: A) {
        for seed in self.addresses.as_mut_slice() {
            let [to] = seed.addresses() else { continue };
            // An IPv4 address may be mapped into IPv6.
            let canonical = to.address.with_host_of(to.address);
            let is_same_port = from.with_host_of(canonical) == canonical;
            // Packets to any loopback address come from 127.0.0.1.
            let is_same_host =
                canonical.with_host_of(from) == canonical || canonical.reach() == Reach::Host;
            seed.is_local |= to.seq == seq && is_same_port && is_same_host;
        }
    }

    /// Resumes joining through the seeds that led to a member that has died or left.
    pub(crate) fn handle_departure(&mut self, id: NodeId, at: Instant) {
        for seed in self.iter_mut() {
            if seed.schedule.state.member() == Some(id) {
                seed.restart(SeedState::Lost(id), at);
            }
        }
    }

    /// Resumes joining through all seeds, because the local node has lost its last peer.
    pub(crate) fn retry_all(&mut self, at: Instant) {
        for seed in self.iter_mut() {
            let state = seed.schedule.state.member().map_or(SeedState::New, SeedState::Lost);
            seed.restart(state, at);
        }
    }

    /// Joins through all seeds as at startup, whatever the member table says about them.
    pub(super) fn start_over(&mut self, at: Instant) {
        self.iter_mut().for_each(|seed| seed.restart(SeedState::New, at));
    }

    /// Defers the table sync with the address whose requests have sequence number `seq`. The sync
    /// must not be dropped, because the seed may be the only known member of another cluster.
    pub(crate) fn defer_sync(&mut self, seq: u32) {
        for seed in self.iter_mut() {
            if let Some(found) = seed.addresses().iter().find(|entry| entry.seq == seq) {
                seed.deferred_sync = Some(found.address);
            }
        }
    }

    pub(super) fn has_deferred_sync(&self) -> bool {
        self.iter().any(|seed| seed.deferred_sync.is_some())
    }

    pub(crate) fn pop_deferred_sync(&mut self) -> Option<A> {
        self.iter_mut().find_map(|seed| seed.deferred_sync.take())
    }

    pub(super) fn has_event(&self) -> bool {
        #[cfg(feature = "alloc")]
        if self.needs_label_warning.is_some() {
            return true;
        }
        self.iter()
            .any(|seed| seed.unreported.is_some() || seed.silence_warning == SilenceWarning::Due)
    }

    pub(super) fn pop_event(&mut self) -> Option<Event<A>> {
        #[cfg(feature = "alloc")]
        if let Some(warning) = self.needs_label_warning.take() {
            return Some(Event::Warning(warning));
        }
        self.iter_mut().find_map(Seed::pop_event)
    }

    /// Returns whether the node has or had seeds, or the application will add some.
    pub(super) fn has_or_expects_seeds(&self) -> bool {
        self.are_expected || self.has_removed_seed || self.iter().any(|seed| !seed.is_local)
    }

    /// Returns whether any seed is not known to be only the local node.
    pub(super) fn may_lead_to_peers(&self) -> bool {
        if self.has_removed_seed {
            return true;
        }
        self.iter().any(|seed| match &seed.target {
            Target::Address(_) => !seed.is_local,
            #[cfg(feature = "alloc")]
            Target::Name(name) => !name.is_only_self(),
        })
    }

    /// Returns whether the local node is among its own seeds, or has no others.
    pub(super) fn may_found(&self) -> bool {
        let is_local = |seed: &Seed<A>| match &seed.target {
            Target::Address(_) => seed.is_local,
            #[cfg(feature = "alloc")]
            Target::Name(name) => name.includes_self,
        };
        self.includes_self || self.iter().any(is_local) || !self.may_lead_to_peers()
    }

    /// Lets discovery count as a seed, so that a lone node does not join any cluster that pings it.
    pub(crate) const fn start_discovery(&mut self) {
        self.are_expected = true;
    }

    pub(crate) fn stop_discovery(&mut self) {
        self.has_removed_seed |= core::mem::take(&mut self.are_expected);
    }

    /// Returns whether an offered address can be added without affecting the application's seeds.
    pub(crate) fn has_room_for_offer(&mut self, address: A) -> bool {
        !self.addresses.is_full() && self.find_by_address(address).is_none()
    }

    /// Marks a seed as offered. Returns whether `address` is one.
    pub(crate) fn mark_discovered(&mut self, address: A) -> bool {
        let Some(seed) = self.find_by_address(address) else { return false };
        seed.is_discovered = true;
        true
    }

    /// Removes an offered seed, unless the application has since added the same address.
    pub(crate) fn remove_discovered(&mut self, address: A) {
        if self.find_by_address(address).is_some_and(|seed| seed.is_discovered) {
            self.remove_address(address);
        }
    }

    /// Returns the seed that was added as `address`.
    fn find_by_address(&mut self, address: A) -> Option<&mut Seed<A>> {
        self.addresses.as_mut_slice().iter_mut().find(|seed| seed.find_address(address).is_some())
    }

    /// Returns whether the member `id` at `address` is a seed, or has responded on behalf of one.
    pub(crate) fn leads_to(&self, id: NodeId, address: A) -> bool {
        self.iter().any(|seed| {
            seed.schedule.state.member() == Some(id)
                || matches!(seed.addresses(), [only] if only.address == address)
        })
    }

    /// Returns whether the pending request with this sequence number comes from a new source port.
    pub(super) fn uses_new_port(&self, seq: u32) -> bool {
        self.find_pending(&|entry| entry.seq == seq).is_some_and(|entry| entry.uses_new_port)
    }

    /// Returns the addresses of all seeds. For a name, these are the result of its last lookup.
    pub(crate) fn all_addresses(&self) -> impl Iterator<Item = A> {
        self.iter().flat_map(Seed::addresses).map(|entry| entry.address)
    }

    /// Returns the addresses that are silent although the local node needs their admission.
    pub(crate) fn unresponsive(&self, now: Instant) -> impl Iterator<Item = A> {
        let joining = self.iter().filter(|seed| seed.schedule.request_kind() == RequestKind::Join);
        let silent =
            joining.flat_map(Seed::addresses).filter(move |entry| entry.is_unresponsive(now));
        silent.map(|entry| entry.address)
    }

    /// Returns whether a join request to `address` may still get a response.
    pub(crate) fn awaits_reply_from(&self, address: A) -> bool {
        self.find_pending(&|entry| entry.address == address).is_some()
    }

    /// Returns whether a seed that has not admitted the local node has yet to respond.
    pub(crate) fn is_awaiting_response(&self) -> bool {
        self.find_pending(&SeedAddress::is_awaiting_response).is_some()
    }

    fn find_pending(&self, matches: &dyn Fn(&SeedAddress<A>) -> bool) -> Option<&SeedAddress<A>> {
        self.iter().find_map(|seed| {
            seed.addresses().iter().find(|entry| entry.request.is_some() && matches(entry))
        })
    }

    fn iter(&self) -> impl Iterator<Item = &Seed<A>> {
        let seeds = self.addresses.as_slice().iter();
        #[cfg(feature = "alloc")]
        let seeds = seeds.chain(&self.names);
        seeds
    }

    fn iter_mut(&mut self) -> impl Iterator<Item = &mut Seed<A>> {
        let seeds = self.addresses.as_mut_slice().iter_mut();
        #[cfg(feature = "alloc")]
        let seeds = seeds.chain(&mut self.names);
        seeds
    }
}

impl<A: Address> Seed<A> {
    const fn new(target: Target<A>, now: Instant) -> Self {
        let schedule = Schedule::new(SeedState::New, now);
        Self {
            target,
            schedule,
            unreported: None,
            deferred_sync: None,
            silence_warning: SilenceWarning::NotDue,
            is_discovered: false,
            is_local: false,
        }
    }

    fn handle_timeout<S: Storage>(&mut self, context: &mut SeedContext<'_, A, S>) {
        // A node that has lost its ID sends no join requests, so it expects no response.
        if context.core.table.local_record().is_live() {
            self.detect_silence(context.core.now);
        }
        if !self.schedule.poll_attempt(context) {
            return;
        }
        #[cfg(feature = "alloc")]
        if let Target::Name(name) = &mut self.target
            && name.defer_attempt_for_lookup(self.schedule.state, context)
        {
            return;
        }
        self.start_attempt(context);
    }

    fn detect_silence(&mut self, now: Instant) {
        // Any host on the link can offer addresses, and could flood the log with them.
        if self.is_discovered || self.schedule.state != SeedState::New {
            return;
        }
        let is_silent = self.addresses().iter().any(|entry| entry.is_unresponsive(now));
        if is_silent && self.silence_warning == SilenceWarning::NotDue {
            self.silence_warning = SilenceWarning::Due;
        }
    }

    /// Selects the addresses that get a join request.
    fn start_attempt<S: Storage>(&mut self, context: &SeedContext<'_, A, S>) {
        let is_revisit = self.schedule.request_kind() == RequestKind::Revisit;
        let addresses = self.addresses_mut();
        addresses.iter_mut().for_each(|entry| entry.is_due = true);
        if is_revisit {
            // A server that is away for a restart may return knowing nobody, and is not probed.
            let is_away = |row: &Row<'_, A>| row.is_asleep() && !row.is_device();
            for member in context.core.table.iter().filter(|row| row.is_live() && !is_away(row)) {
                let found =
                    addresses.binary_search_by_key(&member.address(), |entry| Some(entry.address));
                if let Some(found) = found.ok().and_then(|index| addresses.get_mut(index)) {
                    found.skip();
                }
            }
        }
        #[cfg(feature = "alloc")]
        if let Target::Name(name) = &mut self.target {
            name.limit_due_addresses(context.core.table.live_count());
        }
    }

    fn accept_response(
        &mut self,
        seq: u32,
        response: JoinResponse,
        is_from_same_cluster: bool,
        revisit_at: Instant,
    ) -> bool {
        let Some(sender) = self.addresses_mut().iter_mut().find(|entry| entry.seq == seq) else {
            return false;
        };
        let Some(kind) = sender.request else { return false };
        // A seed that rejects the node also rejects every retry, so report only changes.
        let is_changed = sender.record_response(response);
        let address = sender.address;
        let is_admission = matches!(response, JoinResponse::Admitted { .. });
        let is_relevant = match kind {
            // Another address of the name may have been faster.
            RequestKind::Join => self.schedule.request_kind() == RequestKind::Join,
            RequestKind::Revisit => !(is_admission && is_from_same_cluster),
        };
        if let JoinResponse::Admitted { by } = response
            && (is_relevant || kind == RequestKind::Revisit)
        {
            self.is_local = false;
            self.schedule.record_admission(by, revisit_at);
        }
        if is_relevant && is_changed {
            self.unreported = Some(address);
        }
        is_relevant
    }

    fn restart(&mut self, state: SeedState, at: Instant) {
        self.schedule = Schedule::new(state, at.min(self.schedule.deadline));
        self.addresses_mut().iter_mut().for_each(SeedAddress::restart);
        #[cfg(feature = "alloc")]
        if let Target::Name(name) = &mut self.target {
            name.restart();
        }
    }

    fn pop_event(&mut self) -> Option<Event<A>> {
        if self.silence_warning == SilenceWarning::Due {
            self.silence_warning = SilenceWarning::Reported;
            if let Some(silent) = self.addresses().iter().min_by_key(|entry| entry.silent_since) {
                return Some(Event::Warning(Warning::SeedUnresponsive { seed: silent.address }));
            }
        }
        let seed = self.unreported.take()?;
        match self.find_address(seed)?.response? {
            JoinResponse::Admitted { by } => Some(Event::JoinAccepted { seed, by }),
            JoinResponse::Rejected(reason) => Some(Event::JoinRejected { seed, reason }),
            JoinResponse::Hairpin => None,
        }
    }

    fn find_address(&self, address: A) -> Option<&SeedAddress<A>> {
        self.addresses().iter().find(|entry| entry.address == address)
    }

    /// Returns the addresses in ascending order.
    fn addresses(&self) -> &[SeedAddress<A>] {
        match &self.target {
            Target::Address(address) => slice::from_ref(address),
            #[cfg(feature = "alloc")]
            Target::Name(name) => &name.addresses,
        }
    }

    fn addresses_mut(&mut self) -> &mut [SeedAddress<A>] {
        match &mut self.target {
            Target::Address(address) => slice::from_mut(address),
            #[cfg(feature = "alloc")]
            Target::Name(name) => &mut name.addresses,
        }
    }
}

impl Schedule {
    const fn new(state: SeedState, deadline: Instant) -> Self {
        Self { state, deadline, timeouts: 0, has_reached_member: false }
    }

    /// Restarts the expired timer, and returns whether to make an attempt now.
    fn poll_attempt<A: Address, S: Storage>(
        &mut self,
        context: &mut SeedContext<'_, A, S>,
    ) -> bool {
        let live = self.state.member().filter(|&id| context.core.table.is_live(id));
        if let Some(id) = live {
            // A lost member may have returned by itself.
            self.state = SeedState::Admitted(id);
        }
        let (interval, cluster_interval) = self.intervals(live.is_some(), context);
        if interval.is_zero() {
            // Reconnecting is disabled.
            self.deadline = Instant::MAX;
            return false;
        }
        self.timeouts = self.timeouts.saturating_add(1);
        let delay = context.core.rng.jittered(interval);
        self.deadline = context.core.after(delay);
        // The probability is `interval / (cluster_interval * members)`.
        let rank = context.core.rng.below(context.core.table.live_count()) as u32;
        cluster_interval.saturating_mul(rank) < interval
    }

    /// Returns the mean time between two attempts by this node, and by the whole cluster.
    fn intervals<A: Address, S: Storage>(
        &self,
        is_member_live: bool,
        context: &SeedContext<'_, A, S>,
    ) -> (CompactDuration, CompactDuration) {
        let config = &context.core.config;
        let retry =
            backoff(self.timeouts.saturating_sub(FAST_RETRIES), config).min(config.max_join_retry);
        let early_revisit = backoff(self.timeouts, config);
        let interval = match self.state {
            // The application is waiting for the result, and may be the only one with this seed.
            SeedState::New if self.timeouts < FAST_RETRIES => return (retry, NO_CLUSTER_LIMIT),
            SeedState::New => retry,
            SeedState::Lost(_) if context.core.is_alone() => retry.min(config.lost_seed_retry),
            // With a partial view, the node cannot tell how many members share the work.
            SeedState::Lost(_) if context.core.has_partial_view() => config.reconnect_interval,
            SeedState::Lost(_) => config.lost_seed_retry,
            // The member is not in the table, so its death would go unnoticed.
            SeedState::Admitted(_) if !is_member_live => config.reconnect_interval,
            // Groups that start at the same time are the most likely to have missed each other.
            SeedState::Admitted(_) if early_revisit < config.reconnect_interval => early_revisit,
            SeedState::Admitted(_) => return (config.reconnect_interval, CLUSTER_REVISIT_INTERVAL),
        };
        (interval, CLUSTER_RETRY_INTERVAL.saturating_mul(context.congestion_multiplier))
    }

    /// Restarts the backoff, because an address check takes several requests. This happens only
    /// once, so that a node that stays unreachable still backs off.
    fn record_progress(&mut self, retry_at: Instant) {
        if !self.has_reached_member && self.request_kind() == RequestKind::Join {
            self.has_reached_member = true;
            self.timeouts = 0;
            self.deadline = self.deadline.min(retry_at);
        }
    }

    /// Records an admission. After a join, the first revisit is due at `revisit_at`.
    fn record_admission(&mut self, by: NodeId, revisit_at: Instant) {
        match self.request_kind() {
            RequestKind::Join => *self = Self::new(SeedState::Admitted(by), revisit_at),
            RequestKind::Revisit => self.state = SeedState::Admitted(by),
        }
    }

    const fn request_kind(&self) -> RequestKind {
        match self.state {
            SeedState::New | SeedState::Lost(_) => RequestKind::Join,
            SeedState::Admitted(_) => RequestKind::Revisit,
        }
    }
}

impl SeedState {
    /// Returns the member that last admitted the local node.
    const fn member(self) -> Option<NodeId> {
        match self {
            Self::New => None,
            Self::Admitted(id) | Self::Lost(id) => Some(id),
        }
    }
}

impl<A> SeedAddress<A> {
    const fn new(address: A, seq: u32) -> Self {
        Self {
            address,
            seq,
            is_due: false,
            request: None,
            uses_new_port: false,
            response: None,
            silent_since: Instant::MAX,
        }
    }

    fn record_request(&mut self, kind: RequestKind, now: Instant) {
        // Once it is known where the usual flow leads, only a new flow can reach another node. The
        // ports alternate, because a firewall may accept only the usual one.
        let is_flow_known = self.response.is_some() || self.is_unresponsive(now);
        self.uses_new_port = is_flow_known && !self.uses_new_port;
        self.is_due = false;
        self.request = Some(kind);
        self.silent_since = self.silent_since.min(now);
    }

    /// Returns whether the response differs from the previous one.
    fn record_response(&mut self, response: JoinResponse) -> bool {
        if matches!(response, JoinResponse::Admitted { .. }) {
            self.request = None;
        }
        self.silent_since = Instant::MAX;
        self.response.replace(response) != Some(response)
    }

    /// Leaves this address out of the current attempt, because a live member has it.
    const fn skip(&mut self) {
        self.is_due = false;
        self.silent_since = Instant::MAX;
    }

    /// Forgets any silence, and any admission so that the next one is reported.
    fn restart(&mut self) {
        self.silent_since = Instant::MAX;
        self.response.take_if(|response| matches!(response, JoinResponse::Admitted { .. }));
    }

    fn is_awaiting_response(&self) -> bool {
        self.request == Some(RequestKind::Join) && self.response.is_none()
    }

    fn is_unresponsive(&self, now: Instant) -> bool {
        now.compact_since(self.silent_since) >= RESPONSE_TIMEOUT
    }
}

fn backoff(doublings: u8, config: &ValidatedConfig) -> CompactDuration {
    config.min_join_retry.saturating_mul(1_u32.checked_shl(doublings.into()).unwrap_or(u32::MAX))
}
