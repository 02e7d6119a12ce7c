//! [`State`], which publishes the local node's entries and keeps copies of all other members'
//! entries.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use core::time::Duration;

use swim_messages::{Event, HeapMemory, LayerKind, Members, Messages, MessagesConfig, Stats};
use swim_protocol::driver::SeedCount;
use swim_protocol::layer::PacketWriter;
use swim_protocol::{AcceptedPacket, Instant, NodeId};

use crate::bootstrap::{BootstrapTimer, ClusterSyncStatus};
use crate::entry_map::{EntryMap, KeyChange, MAX_REPLICA_ENTRIES_LEN};
use crate::local_entries::{LocalEntries, UpdateError};
use crate::record_codec::{EntryUpdate, REPLICA_PREFIX};
use crate::remote_entries::{RemoteEntries, RemoteLogRecord};
use crate::write_acks::{AckTracker, WriteId};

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
    /// raise the limit on all members. The [`KvStore`](crate::KvStore) has a separate limit.
    pub max_local_len: usize,
    /// The maximum memory for the entries of all remote members together, counting each key, its
    /// value and 136 bytes of overhead. Default: 64 MiB.
    ///
    /// The members' logs are up to twice as long as their keys and values, and have a separate
    /// memory budget of the same size. When the limit is reached, the largest member's state is
    /// rejected.
    ///
    /// The replica entries of the [`KvStore`](crate::KvStore), two for each value, also count
    /// against this limit.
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
    /// The entry's key. If the key starts with `=`, the change is meant for the
    /// [`KvStore`](crate::KvStore).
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

/// The state entries of all members. A [`Replica`](crate::Replica) drives this together with the KV
/// store.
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
    /// Whether the local node may have a value that no live member replicates. While this is set,
    /// the node does not tell peers that they are synchronized.
    has_unreplicated: bool,
    /// Whether the local node has started replicating a KV value that had no replica, but has not
    /// published the value yet.
    is_taking_over: bool,
    bootstrap: BootstrapTimer,
    is_bootstrap_withheld: bool,
    acks: AckTracker,
    /// The members that have requested a write acknowledgment and whose writes have all been
    /// applied locally. The [`KvStore`](crate::KvStore) decides whether to send the acks.
    ackable: BTreeSet<NodeId>,
}

impl State {
    /// Creates a state without any entries.
    ///
    /// `run` is the node's ID and generation, as returned by
    /// [`Node::local`](swim_protocol::Node::local). `secret` must be 64 random bits, generated anew
    /// each time the process starts.
    pub fn new(limits: Limits, run: (NodeId, u16), secret: u64, now: Instant) -> Self {
        let config = MessagesConfig::lan().with_layer(LayerKind::State);
        // A node with a low limit for its local entries must still accept default-sized states from
        // its peers.
        let max_member_len = limits.max_local_len.max(Limits::default().max_local_len);
        let max_entries_len = max_member_len.saturating_add(MAX_REPLICA_ENTRIES_LEN);
        let max_log_len =
            max_entries_len.saturating_mul(MAX_LOG_GROWTH_FACTOR).saturating_add(LOG_MARGIN);
        let memory = HeapMemory::default()
            .with_max_log_len(max_log_len)
            .with_max_store(limits.max_remote_len);
        let messages = Messages::new(config, memory, run, secret, now);
        Self {
            id: run.0,
            acks: AckTracker::new(run.1, messages.instance()),
            messages,
            local: LocalEntries::new(limits.max_local_len, now),
            remote: BTreeMap::new(),
            memory_usage: 0,
            max_memory: limits.max_remote_len,
            max_member_len,
            changes: VecDeque::new(),
            rejected_members: BTreeMap::new(),
            sweep_at: now.saturating_add(SWEEP_INTERVAL),
            has_unreplicated: false,
            is_taking_over: false,
            bootstrap: BootstrapTimer::new(now),
            is_bootstrap_withheld: false,
            ackable: BTreeSet::new(),
        }
    }

    /// Sets and removes entries of the local node. Peers see either all of these changes or none.
    /// If a key changes several times in quick succession, peers may see only its latest value.
    ///
    /// # Errors
    ///
    /// Returns an [`UpdateError`] if a key starts with `=`, a key is empty or too long, or the
    /// entries would exceed their size limit. The entries are then unchanged.
    pub fn update(&mut self, changes: &[EntryUpdate<'_>], now: Instant) -> Result<(), UpdateError> {
        if changes.iter().any(|change| change.key.starts_with(REPLICA_PREFIX)) {
            return Err(UpdateError::ReservedKey);
        }
        self.changes
            .extend(self.local.update(changes, now)?.into_iter().map(Change::for_member(self.id)));
        Ok(())
    }

    /// Returns when the pending local changes will be published, or `None` if there are none.
    pub fn publish_at(&self) -> Option<Instant> {
        self.local.deadline()
    }

    /// Handles the frames of a packet that the node has accepted.
    pub fn handle_frames(
        &mut self,
        members: &mut dyn Members,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
        let lacks_replica = self.has_unreplicated || self.is_taking_over;
        self.messages.set_unpublished(
            self.local.awaits_first_publish() || lacks_replica || self.is_bootstrap_withheld,
        );
        self.messages.handle_frames(members, received, now);
        self.apply_received_records(now);
        self.acks.set_instance(self.messages.instance());
        self.acks.handle_packet(members, received);
        self.mark_ackable_if_applied(received.sender);
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let sweep_at = (!self.remote.is_empty()).then_some(self.sweep_at);
        let deadlines =
            [self.messages.poll_timeout(), self.local.deadline(), self.acks.deadline(), sweep_at];
        deadlines.into_iter().flatten().min()
    }

    /// Runs the timers that are due. This includes dropping the entries of members that are no
    /// longer in the member table.
    pub fn handle_timeout(&mut self, members: &dyn Members, now: Instant) {
        self.local.publish_if_due(&mut self.messages, now);
        self.is_taking_over &= self.local.deadline().is_some();
        self.messages.handle_timeout(members, now);
        for member in self.acks.retry_if_due(members, now) {
            // Announce only the end of the log, without data. The member then fetches whatever it
            // lacks.
            self.messages.announce_state_to(member, self.local.log_end());
        }
        self.apply_received_records(now);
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
    pub fn poll_transmit<T>(
        &mut self,
        now: Instant,
        mut write_packet: impl FnMut(NodeId, &mut dyn FnMut(&mut PacketWriter<'_>)) -> Option<T>,
    ) -> Option<T> {
        // Send log data first, so that an ack request follows the bytes that it refers to.
        let transmit = self.messages.poll_transmit(now, &mut write_packet);
        transmit.or_else(|| self.acks.poll_transmit(write_packet))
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
        if key.starts_with(REPLICA_PREFIX) {
            return None;
        }
        self.entries_of(member)?.get(key)
    }

    /// Returns the entries of `member` whose keys start with `prefix`, in key order.
    pub fn entries<'s>(
        &'s self,
        member: NodeId,
        prefix: &'s str,
    ) -> impl Iterator<Item = (&'s Arc<str>, &'s Arc<[u8]>)> {
        self.entries_of(member)
            .into_iter()
            .flat_map(move |entries| entries.iter_non_replica(prefix))
    }

    /// Returns the number of entries of `member`, and the total length of their keys and values in
    /// bytes. This takes constant time.
    pub fn entry_totals(&self, member: NodeId) -> (usize, usize) {
        self.entries_of(member).map_or((0, 0), EntryMap::regular_totals)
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

    /// Returns the members that have state entries or replicate KV values, including the local
    /// node.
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
        let is_due = self.bootstrap.is_due(seeds, peers, seedless_delay, now) || has_recovered;
        if is_due && !self.is_bootstrap_withheld {
            self.bootstrap();
        }
        self.is_synchronized()
    }

    /// Sets the members that the node knew in its previous run, so that the cluster recovers from
    /// an outage even if its seeds are gone. Call this only if that run's values are restored too.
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

    /// Prevents or allows a bootstrap of the cluster. While `is_withheld` is `true`, the node does
    /// not respond when peers compare their state with it, so they cannot conclude that the cluster
    /// is new.
    ///
    /// This is for a node with a KV snapshot that may only be restored into a new cluster. See
    /// [`is_cluster_new`](Self::is_cluster_new).
    pub fn withhold_bootstrap(&mut self, is_withheld: bool) {
        self.is_bootstrap_withheld = is_withheld;
    }

    /// Returns whether the cluster appears to be new: enough seeds are reachable for a bootstrap,
    /// and no synchronized member has responded for 5 s.
    ///
    /// Unlike [`try_bootstrap`](Self::try_bootstrap), this method does not require responses from
    /// peers, because the peers may be withholding their responses too. Call this method every 10
    /// to 100 ms.
    pub fn is_cluster_new(&mut self, seeds: SeedCount, now: Instant) -> bool {
        let may_exist = self.is_synchronized() || self.messages.is_synchronizing(now);
        let peers = if may_exist {
            ClusterSyncStatus::MaybeSynchronized
        } else {
            ClusterSyncStatus::NotAllResponded
        };
        self.bootstrap.is_due(seeds, peers, Duration::ZERO, now)
    }

    /// Returns the ID of the latest local write that another member has acknowledged. The ack also
    /// covers all earlier writes. See [`KvStore::request_ack`](crate::KvStore::request_ack).
    pub const fn last_acked_write(&self) -> WriteId {
        self.acks.last_acked_write()
    }

    /// Returns the number of acks and ack requests that were dropped because too many were queued.
    /// Writers retry their requests.
    pub const fn acks_dropped(&self) -> u64 {
        self.acks.dropped_count()
    }

    /// Returns the counters of the underlying log replication.
    pub fn stats(&self) -> &Stats {
        self.messages.stats()
    }

    fn apply_received_records(&mut self, now: Instant) {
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
                    self.evict_largest_member_states();
                    self.mark_ackable_if_applied(from);
                }
                Event::Missed { from, bytes: Some(len) } => {
                    self.rejected_members.insert(from, len);
                    let copy = self.remote.remove(&from).unwrap_or_default();
                    self.memory_usage = self.memory_usage.saturating_sub(copy.memory_usage());
                    self.changes.extend(Change::removals_for_member(from, &copy));
                }
                _ => {}
            }
        }
    }

    fn mark_ackable_if_applied(&mut self, writer: NodeId) {
        if self.position_to_ack(writer).is_some() {
            self.ackable.insert(writer);
        }
    }

    /// Returns the log position in the pending ack request from `writer`, if all its writes up to
    /// that position have been applied locally.
    fn position_to_ack(&self, writer: NodeId) -> Option<u64> {
        let request = self.acks.pending_request(writer)?;
        self.remote.get(&writer)?.has_applied(request).then_some(request.end)
    }

    /// Drops the entries of the members that use the most memory until the memory limit is met, so
    /// that one member cannot crowd out all the others.
    fn evict_largest_member_states(&mut self) {
        while self.memory_usage > self.max_memory {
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
        self.ackable.retain(|writer| self.remote.contains_key(writer));
        self.rejected_members.retain(|member, _| members.peer(*member).is_some());
        let mut free = self.max_memory.saturating_sub(self.memory_usage);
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
}

/// The internal interface used by [`KvStore`](crate::KvStore).
impl State {
    pub(crate) const fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the value of one of a member's replica entries. `name` is the entry's key, including
    /// the prefix.
    pub(crate) fn kv_replication_entry(&self, member: NodeId, name: &str) -> Option<&[u8]> {
        self.complete_entries_of(member)?.get(name).map(|bytes| &**bytes)
    }

    /// Returns a member's replica entries as pairs of KV key and encoded version.
    pub(crate) fn replica_entries(&self, member: NodeId) -> impl Iterator<Item = (&str, &[u8])> {
        let entries = self.complete_entries_of(member);
        let replica_entries = entries.into_iter().flat_map(|it| it.iter(REPLICA_PREFIX));
        replica_entries
            .filter_map(|(name, bytes)| Some((name.strip_prefix(REPLICA_PREFIX)?, &**bytes)))
    }

    /// Sets and removes the local node's replica entries. These updates are not reported by
    /// `poll_change`.
    pub(crate) fn update_replica_entries(
        &mut self,
        changes: &[EntryUpdate<'_>],
        now: Instant,
    ) -> Result<(), UpdateError> {
        self.local.update(changes, now).map(drop)
    }

    /// Publishes the local changes immediately, and asks another member to acknowledge them.
    pub(crate) fn request_ack(&mut self, members: &dyn Members, now: Instant) -> WriteId {
        let written = self.local.publish_now(&mut self.messages, now);
        self.is_taking_over = false;
        if let Some(member) = self.acks.request_ack(members, self.id, written.end, now) {
            self.messages.announce_state_to(member, written.start);
        }
        WriteId(written.end)
    }

    /// Responds to the ack requests of writers whose logs have been applied. `is_stored` reports
    /// whether the KV store has all of a writer's writes. Does nothing while there are changes left
    /// to poll.
    pub(crate) fn send_acks(&mut self, mut is_stored: impl FnMut(&Self, NodeId) -> bool) {
        if !self.changes.is_empty() {
            return;
        }
        for writer in core::mem::take(&mut self.ackable) {
            let Some(end) = self.position_to_ack(writer) else { continue };
            let end = is_stored(self, writer).then_some(end);
            self.acks.finish_pending_request(writer, end);
        }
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

    pub(crate) fn set_has_unreplicated_values(&mut self, has_unreplicated: bool) {
        self.has_unreplicated = has_unreplicated;
    }

    /// Records that the local node has just become the only replica of some values.
    pub(crate) fn note_replica_takeover(&mut self) {
        self.is_taking_over = self.local.deadline().is_some();
    }

    fn complete_entries_of(&self, member: NodeId) -> Option<&EntryMap> {
        if member == self.id {
            return Some(self.local.entries());
        }
        self.remote.get(&member)?.loaded_entries()
    }
}
