//! [`State`], which publishes the local node's entries and keeps copies of all other members'
//! entries.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use core::time::Duration;

use swim_messages::{Event, HeapMemory, LayerKind, Members, Messages, MessagesConfig, Stats};
use swim_protocol::layer::{Context, Layer};
use swim_protocol::storage::Storage;
use swim_protocol::unstable::SeedCount;
use swim_protocol::{AcceptedPacket, Address, Instant, NodeId, Transmit};

use crate::bootstrap::{BootstrapTimer, ClusterSyncStatus};
use crate::entry_map::{EntryMap, KeyChange};
use crate::local_entries::{LocalEntries, UpdateError};
use crate::record_codec::EntryUpdate;
use crate::remote_entries::{RemoteEntries, RemoteLogRecord};

/// See [`ReplicaConfig::linger`](crate::ReplicaConfig::linger).
pub(crate) const DEFAULT_LINGER: Duration = Duration::from_millis(500);
/// The interval between sweeps that remove the entries of members that are gone.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// During compaction, the local log can be up to this many times as long as the entries.
const MAX_LOG_GROWTH_FACTOR: usize = 5;
/// Extra capacity of the local log, in bytes, for the overhead of records with short entries.
const LOG_MARGIN: usize = 64 << 10;

/// The size limits for state entries, in bytes.
///
/// Change individual fields as in `Limits::default().with_max_local_len(max_local_len)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The maximum size of the local node's entries, counting each key, its value and 8 bytes of
    /// overhead. Default: 1 MiB.
    ///
    /// A remote member's entries are rejected if they exceed both this limit and the default, so
    /// raise the limit on all members.
    pub max_local_len: usize,
    /// The maximum memory for the entries of all remote members together, counting each key, its
    /// value and 136 bytes of overhead. Default: 64 MiB.
    ///
    /// The members' logs are up to twice as long as their keys and values, and have a separate
    /// memory budget of the same size. When the limit is reached, the states of members that have
    /// died or left are dropped, and then the largest state is rejected.
    pub max_remote_len: usize,
}

impl Limits {
    /// Returns the defaults.
    pub const fn new() -> Self {
        Self { max_local_len: 1 << 20, max_remote_len: 64 << 20 }
    }

    /// Sets [`max_local_len`](#structfield.max_local_len).
    #[must_use]
    pub const fn with_max_local_len(mut self, max_local_len: usize) -> Self {
        self.max_local_len = max_local_len;
        self
    }

    /// Sets [`max_remote_len`](#structfield.max_remote_len).
    #[must_use]
    pub const fn with_max_remote_len(mut self, max_remote_len: usize) -> Self {
        self.max_remote_len = max_remote_len;
        self
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self::new()
    }
}

/// A change to one of a member's state entries.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The member that owns the entry.
    pub member: NodeId,
    /// The entry's key.
    pub key: Arc<str>,
    /// The new value, or `None` if the entry or its member was removed.
    pub value: Option<Arc<[u8]>>,
}

impl Change {
    fn for_member(member: NodeId) -> impl Fn(KeyChange) -> Self {
        move |(key, value)| Self { member, key, value }
    }

    /// Returns the changes that remove all state entries of `member`.
    fn removals_for_member(member: NodeId, copy: &RemoteEntries) -> impl Iterator<Item = Self> {
        let keys = copy.entries().iter("").map(|(key, _)| (Arc::clone(key), None));
        keys.map(Self::for_member(member))
    }
}

/// The state entries of all members. A [`Replica`](crate::Replica) runs this as a layer of a node.
pub struct State {
    id: NodeId,
    messages: Messages<HeapMemory>,
    local: LocalEntries,
    remote: BTreeMap<NodeId, RemoteEntries>,
    /// The memory used by the remote members' entries, in bytes.
    memory_usage: usize,
    max_memory: usize,
    /// The maximum length of one remote member's entries, in bytes.
    max_member_len: usize,
    changes: VecDeque<Change>,
    /// The members whose log is too long for this node to store, with the length of the log in
    /// bytes.
    rejected_members: BTreeMap<NodeId, u64>,
    sweep_at: Instant,
    bootstrap: BootstrapTimer,
}

impl State {
    /// Creates a state without any entries.
    ///
    /// `run` is the node's ID and generation, as returned by
    /// [`Node::local`](swim_protocol::Node::local). `secret` must be 64 random bits, generated anew
    /// each time the process starts.
    pub fn new(limits: Limits, run: (NodeId, u16), secret: u64, now: Instant) -> Self {
        Self::with_linger(limits, DEFAULT_LINGER, run, secret, now)
    }

    pub(crate) fn with_linger(
        limits: Limits,
        linger: Duration,
        run: (NodeId, u16),
        secret: u64,
        now: Instant,
    ) -> Self {
        let config = MessagesConfig::lan().with_layer(LayerKind::State).with_linger(linger);
        // A node with a low limit for its local entries must still accept default-sized states from
        // its peers.
        let max_member_len = limits.max_local_len.max(Limits::default().max_local_len);
        let max_log_len =
            max_member_len.saturating_mul(MAX_LOG_GROWTH_FACTOR).saturating_add(LOG_MARGIN);
        let memory = HeapMemory::default()
            .with_max_log_len(max_log_len)
            .with_max_store(limits.max_remote_len);
        Self {
            id: run.0,
            messages: Messages::new(config, memory, run, secret, now),
            local: LocalEntries::new(limits.max_local_len, now),
            remote: BTreeMap::new(),
            memory_usage: 0,
            max_memory: limits.max_remote_len,
            max_member_len,
            changes: VecDeque::new(),
            rejected_members: BTreeMap::new(),
            sweep_at: now.saturating_add(SWEEP_INTERVAL),
            bootstrap: BootstrapTimer::new(now),
        }
    }

    /// Sets and removes entries of the local node. Peers see either all of these changes or none.
    /// If a key changes several times in quick succession, peers may see only its latest value.
    ///
    /// # Errors
    ///
    /// Returns an [`UpdateError`] if a key is empty or too long, or if the entries would exceed
    /// their size limit. The entries are then unchanged.
    pub fn update(&mut self, changes: &[EntryUpdate<'_>], now: Instant) -> Result<(), UpdateError> {
        self.changes
            .extend(self.local.update(changes, now)?.into_iter().map(Change::for_member(self.id)));
        Ok(())
    }

    /// Checks whether [`update`](Self::update) would accept these changes, without applying them.
    ///
    /// # Errors
    ///
    /// Returns the error that `update` would return.
    pub fn validate_update(&self, changes: &[EntryUpdate<'_>]) -> Result<(), UpdateError> {
        self.local.validate(changes).map(drop)
    }

    /// Handles the frames of a packet that the node has accepted.
    pub fn handle_frames(
        &mut self,
        members: &mut dyn Members,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
        self.messages.set_unpublished(self.local.awaits_first_publish());
        self.messages.handle_frames(members, received, now);
        self.apply_received_records(members, now);
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let sweep_at = (!self.remote.is_empty()).then_some(self.sweep_at);
        let deadlines = [self.messages.poll_timeout(), self.local.deadline(), sweep_at];
        deadlines.into_iter().flatten().min()
    }

    /// Runs the timers that are due. This includes dropping the entries of members that are no
    /// longer in the member table.
    pub fn handle_timeout(&mut self, members: &dyn Members, now: Instant) {
        self.local.publish_if_due(&mut self.messages, now);
        self.messages.handle_timeout(members, now);
        self.apply_received_records(members, now);
        if self.sweep_at <= now {
            self.remove_departed_member_entries(members, now);
            let expiries = self.remote.values().filter_map(RemoteEntries::expires_at);
            self.sweep_at = expiries.fold(now.saturating_add(SWEEP_INTERVAL), Instant::min);
        }
    }

    /// Writes the next outgoing packet, like
    /// [`Messages::poll_transmit`](swim_messages::Messages::poll_transmit). Send the packets of the
    /// node and of the messages layer first.
    #[must_use]
    pub fn poll_transmit<A: Address, S: Storage>(
        &mut self,
        cx: &mut Context<'_, A, S>,
        buffer: &mut [u8],
    ) -> Option<Transmit<A>> {
        self.messages.poll_transmit(cx, buffer)
    }

    /// Handles a membership event, to pass on the last entries of a member that has left.
    pub fn handle_event<A: Address, S: Storage>(
        &mut self,
        cx: &mut Context<'_, A, S>,
        event: &swim_protocol::Event<A>,
    ) {
        self.messages.handle_event(cx, event);
    }

    /// Publishes the last changes ahead of a leave or a sleep. See [`Layer::flush`], and
    /// [`linger`](crate::ReplicaConfig::linger) for the time limit.
    pub fn flush<A: Address, S: Storage>(
        &mut self,
        cx: &mut Context<'_, A, S>,
        requested_at: Instant,
    ) -> Option<Instant> {
        self.local.publish_now(&mut self.messages, cx.now());
        self.messages.flush(cx, requested_at)
    }

    /// Returns the next change to any member's entries. After every input, call this until it
    /// returns `None`.
    #[must_use]
    pub fn poll_change(&mut self) -> Option<Change> {
        self.changes.pop_front()
    }

    /// Returns the members whose state was rejected for exceeding the [`Limits`], each with the
    /// known length of its state in bytes.
    pub fn rejected_members(&self) -> impl Iterator<Item = (NodeId, u64)> {
        let logs = self.rejected_members.iter().map(|(member, len)| (*member, *len));
        let copies = self.remote.iter();
        logs.chain(copies.filter_map(|(member, copy)| Some((*member, copy.rejected_len()? as u64))))
    }

    /// Returns the value of `key` in the entries of `member`, which may be the local node.
    pub fn get(&self, member: NodeId, key: &str) -> Option<&Arc<[u8]>> {
        self.entries_of(member)?.get(key)
    }

    /// Returns the entries of `member` whose keys start with `prefix`, in key order.
    pub fn entries<'s>(
        &'s self,
        member: NodeId,
        prefix: &'s str,
    ) -> impl Iterator<Item = (&'s Arc<str>, &'s Arc<[u8]>)> {
        self.entries_of(member).into_iter().flat_map(move |entries| entries.iter(prefix))
    }

    /// Returns the number of entries of `member`, and the total length of their keys and values in
    /// bytes. This takes constant time.
    pub fn entry_totals(&self, member: NodeId) -> (usize, usize) {
        self.entries_of(member).map_or((0, 0), EntryMap::totals)
    }

    fn entries_of(&self, member: NodeId) -> Option<&EntryMap> {
        match member == self.id {
            true => Some(self.local.entries()),
            false => self.remote.get(&member).map(RemoteEntries::entries),
        }
    }

    /// Returns whether the stored entries of a remote member were written by the process with this
    /// `generation`. Also returns `true` if no entries are stored for the member.
    ///
    /// After a member restarts, the entries of its previous process are kept until the new ones
    /// arrive.
    pub fn is_current(&self, member: NodeId, generation: u16) -> bool {
        self.remote.get(&member).is_none_or(|copy| copy.is_from_generation(generation))
    }

    /// Returns the members that have state entries, including the local node.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        let local = (!self.local.entries().is_empty()).then_some(self.id);
        local.into_iter().chain(self.remote.keys().copied())
    }

    /// Returns whether the node is synchronized, which means that it has received the whole state
    /// from a synchronized member or has bootstrapped the cluster. In a new cluster, one member
    /// must call [`try_bootstrap`](Self::try_bootstrap) or [`bootstrap`](Self::bootstrap).
    pub fn is_synchronized(&self) -> bool {
        self.messages.is_synchronized()
    }

    /// Bootstraps the cluster if there is no synchronized member to wait for. Returns
    /// [`is_synchronized`](Self::is_synchronized). Call this every 10 to 100 ms until it returns
    /// `true`.
    ///
    /// All live members must have reported that they are unsynchronized, and one of these
    /// conditions must hold:
    ///
    /// - All seeds are among those members, and a majority has been for 0.6 s.
    /// - A majority of the seeds has been among those members for 20 s.
    /// - A majority of the [saved members](Self::set_saved_members), counting this node, has been
    ///   among those members for 20 s.
    /// - The node has no seeds other than itself, and has been running for `seedless_delay`, which
    ///   is usually [`BOOTSTRAP_DELAY`](crate::BOOTSTRAP_DELAY).
    pub fn try_bootstrap(
        &mut self,
        members: &dyn Members,
        seeds: SeedCount,
        seedless_delay: Duration,
        now: Instant,
    ) -> bool {
        if self.is_synchronized() {
            return true;
        }
        // A synchronized member may be in the part of the member list that has not arrived yet.
        let awaits_members = seeds.joined > 0 && !members.is_synchronized();
        let peers = if !self.are_peers_unsynchronized(members, now) || awaits_members {
            ClusterSyncStatus::MaybeSynchronized
        } else if members.next_after(self.id, LayerKind::State.capability()).is_some() {
            ClusterSyncStatus::Unsynchronized
        } else {
            ClusterSyncStatus::None
        };
        let has_recovered = self.bootstrap.update_saved_majority(members, now)
            && peers == ClusterSyncStatus::Unsynchronized
            && members.is_synchronized();
        if self.bootstrap.is_due(seeds, peers, seedless_delay, now) || has_recovered {
            self.bootstrap();
        }
        self.is_synchronized()
    }

    /// Sets the members that the node knew in its previous run, so that the cluster recovers from
    /// an outage even if its seeds are gone.
    pub fn set_saved_members(&mut self, members: impl IntoIterator<Item = NodeId>) {
        self.bootstrap.saved_members = members.into_iter().filter(|id| *id != self.id).collect();
    }

    /// Returns whether all live peers are unsynchronized and all their entries have been received.
    /// Also returns `true` if the node has no peers.
    pub fn are_peers_unsynchronized(&mut self, members: &dyn Members, now: Instant) -> bool {
        self.messages.are_peers_unsynchronized(members, now)
    }

    /// Marks the node as synchronized even if it is missing data. Other members can then
    /// synchronize from this node.
    pub fn bootstrap(&mut self) {
        self.messages.bootstrap();
    }

    /// Returns the counters of the underlying log replication.
    pub fn stats(&self) -> &Stats {
        self.messages.stats()
    }

    fn apply_received_records(&mut self, members: &dyn Members, now: Instant) {
        if self.remote.is_empty() {
            self.sweep_at = now.saturating_add(SWEEP_INTERVAL);
        }
        while let Some(event) = self.messages.poll_event() {
            match event {
                Event::Record {
                    from,
                    generation,
                    instance,
                    first,
                    start,
                    end,
                    is_latest,
                    bytes,
                } => {
                    self.rejected_members.remove(&from);
                    let record = RemoteLogRecord {
                        generation,
                        instance,
                        first,
                        start,
                        end,
                        is_latest,
                        bytes,
                    };
                    let on_change =
                        |changed| self.changes.push_back(Change::for_member(from)(changed));
                    let copy = self.remote.entry(from).or_default();
                    self.memory_usage = self.memory_usage.saturating_sub(copy.memory_usage());
                    copy.apply(&record, self.max_member_len, on_change);
                    self.memory_usage = self.memory_usage.saturating_add(copy.memory_usage());
                    self.evict_member_states(members);
                }
                Event::Missed { from, bytes: Some(len) } => {
                    self.rejected_members.insert(from, len);
                    self.remove_entries_of(from);
                }
                _ => {}
            }
        }
    }

    fn remove_entries_of(&mut self, member: NodeId) {
        let copy = self.remote.remove(&member).unwrap_or_default();
        self.memory_usage = self.memory_usage.saturating_sub(copy.memory_usage());
        self.changes.extend(Change::removals_for_member(member, &copy));
    }

    /// Drops entries until the memory limit is met: first those of departed members, and then those
    /// of the members that use the most memory, so that one cannot crowd out all the others.
    fn evict_member_states(&mut self, members: &dyn Members) {
        while self.memory_usage > self.max_memory {
            if let Some(&departed) = self.remote.keys().find(|id| has_departed(members, **id)) {
                self.remove_entries_of(departed);
                self.messages.forget_state(departed);
                continue;
            }
            let largest = self.remote.iter_mut().max_by_key(|(_, copy)| copy.memory_usage());
            let Some((&member, copy)) = largest.filter(|(_, copy)| copy.memory_usage() > 0) else {
                return;
            };
            self.memory_usage = self.memory_usage.saturating_sub(copy.memory_usage());
            copy.evict(|changed| self.changes.push_back(Change::for_member(member)(changed)));
        }
    }

    /// Drops the entries of members that are no longer in the member table, and entries from
    /// previous processes. If a member's entries were rejected as too large but may fit now, clears
    /// the rejection so that they are fetched again.
    fn remove_departed_member_entries(&mut self, members: &dyn Members, now: Instant) {
        self.rejected_members.retain(|member, _| members.peer(*member).is_some());
        // The entries of departed members do not count, because they are evicted on demand.
        let live = self.remote.iter().filter(|(member, _)| !has_departed(members, **member));
        let mut free =
            live.map(|(_, copy)| copy.memory_usage()).fold(self.max_memory, usize::saturating_sub);
        let Self { changes, messages, .. } = self;
        self.remote.retain(|&member, copy| {
            let on_change = |changed| changes.push_back(Change::for_member(member)(changed));
            let mut is_valid = members
                .peer(member)
                .is_some_and(|peer| copy.drop_if_outdated(peer.generation, now, on_change));
            if let Some(rest) =
                copy.memory_needed_to_reload().and_then(|needed| free.checked_sub(needed))
            {
                free = rest;
                is_valid = false;
            }
            if !is_valid {
                changes.extend(Change::removals_for_member(member, copy));
                messages.forget_state(member);
            }
            is_valid
        });
        self.memory_usage =
            self.remote.values().map(RemoteEntries::memory_usage).fold(0, usize::saturating_add);
    }

    /// Makes the node unsynchronized, like a process that has just started.
    pub(crate) fn restart_initial_sync(&mut self, now: Instant) {
        self.messages.restart_initial_sync(now);
        self.bootstrap.restart(now);
    }

    /// Makes the next timeout look for the entries of processes that are gone.
    pub(crate) const fn schedule_sweep(&mut self) {
        self.sweep_at = Instant::ZERO;
    }
}

/// Returns `true` if the application no longer lists `member` as live.
fn has_departed(members: &dyn Members, member: NodeId) -> bool {
    members.peer(member).is_none_or(|peer| !peer.is_live && !peer.is_withheld)
}
