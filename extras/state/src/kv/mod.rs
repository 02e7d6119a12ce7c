//! The cluster-wide key-value store: any member can write any key, and the last writer wins.
//!
//! Every member stores all values (`latest_values.rs`). Per-node state is only the transport: a
//! *replica entry* `=KEY` holds the latest version of a value (`versioned_value.rs`), and two live
//! members publish such an entry for each key (`replica_placement.rs`). This module merges incoming
//! versions and runs the timers.

mod latest_values;
mod replica_placement;
mod snapshot;
mod versioned_value;

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use swim_messages::RateLimiter;
use swim_messages::{LayerKind, Members};
use swim_protocol::{Instant, NodeId};

use crate::per_node_state::{Change, State};
use crate::record_codec::{EntryUpdate, REPLICA_PREFIX};
use crate::write_acks::WriteId;

use latest_values::{CandidateVersions, LatestValueTable};
use replica_placement::{ReplicationContext, Replicator, SETTLE_TIME, publish_replica_entries};
pub use snapshot::{CorruptSnapshot, decode_kv_snapshot};
use snapshot::{Snapshot, StaleSnapshotValues};
use versioned_value::{
    HORIZON_KEY, MAX_CLOCK, VersionRef, max_accepted_timestamp, saturating_millis,
};
pub use versioned_value::{MAX_KV_KEY_LEN, MAX_KV_STORE_LEN, Version};

/// How long a tombstone is kept. A member that keeps running but is partitioned for longer than
/// this can resurrect the deleted value.
const TOMBSTONE_TTL: Duration = Duration::from_secs(30 * 24 * 3_600);
/// The minimum time that a tombstone is kept, no matter how many tombstones there are.
const MIN_TOMBSTONE_TTL: Duration = Duration::from_secs(3_600);
/// The capacity for tombstones that are older than [`MIN_TOMBSTONE_TTL`], in bytes.
const MAX_OLD_TOMBSTONES_LEN: usize = 1 << 20;
/// A writer accepts new keys only while values and tombstones together fit in this many bytes. A
/// deletion is never rejected, so every value reserves space for the tombstone that may replace it.
/// The limit leaves space for the old tombstones, a full store, and the tombstones from replacing
/// every key ten times.
const MAX_VERSIONS_LEN: usize = MAX_OLD_TOMBSTONES_LEN + 11 * MAX_KV_STORE_LEN;
/// The interval between sweeps that purge expired tombstones.
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);
/// The maximum number of scans per second that verify, before sending an ack, that all of a
/// member's writes are stored locally. Only a node whose table is missing versions needs these
/// scans.
const ACK_SCANS_PER_SECOND: u16 = 20;
/// A node does not replicate values until it is synchronized or has known a peer for this long.
/// Otherwise every restart would send all saved values to all members.
const STARTUP_DELAY: Duration = Duration::from_secs(1);
/// How long after startup the node avoids replicating KV values that already have a replica, so
/// that the application can set its own state entries first. The first record of a new process
/// replaces the previous process's entries on all peers. If that record held only replica entries,
/// the node's regular entries would be missing for a while.
const ENTRIES_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// The minimum time between first seeing a live peer and replicating any [`StaleSnapshotValues`].
/// The node replicates such a value only if the cluster cannot have deleted it, which it judges by
/// the tombstone horizon (the timestamp of the newest purged tombstone). The wait gives a member
/// that started at the same time a chance to publish its horizon.
const STALE_KEEP_DELAY: Duration = Duration::from_secs(5);
/// The minimum time between first seeing a live peer and dropping the stale values that the cluster
/// may have deleted. The wait gives a member that started at the same time a chance to publish
/// these values from its own snapshot, in which case they are kept.
const STALE_DROP_DELAY: Duration = Duration::from_secs(10);
/// The delay between exceeding the capacity and rebuilding the table. All members receive the new
/// versions during the delay, so a deletion takes effect even if its tombstone is then evicted.
const REBUILD_DELAY: Duration = Duration::from_secs(1);
/// The extra delay before the table is rebuilt, per replica entry that the previous rebuild read.
/// It keeps a flood of entries from causing constant rebuilds.
const REBUILD_DELAY_PER_REPLICA_ENTRY: Duration = Duration::from_micros(20);

/// A cluster-wide key-value store that is replicated through the per-node [`State`].
///
/// Every member stores all values and can write any key. Conflicts are resolved by timestamp
/// (last-writer-wins), so all members converge on the same value. The `unix_time` parameter of the
/// methods is the local system clock's time since the Unix epoch.
///
/// A [`Replica`](crate::Replica) owns both the store and the state, and routes events and changes
/// between them.
#[derive(Debug)]
pub struct KvStore {
    table: LatestValueTable,
    replicator: Replicator,
    /// The members whose status has changed since the last timeout. Bounded by the size of the
    /// member table.
    changed_members: BTreeSet<NodeId>,
    started_at: Instant,
    /// When the local node first knew of a live peer.
    first_contact_at: Option<Instant>,
    /// Whether the startup delay is over. See [`STARTUP_DELAY`].
    may_replicate: bool,
    stale_values: Option<StaleSnapshotValues>,
    /// Whether another live member that runs the state layer was known at the last timeout.
    has_live_peer: bool,
    /// When to next check whether replication may start, and whether to keep or drop the values
    /// restored from a stale snapshot.
    startup_check_at: Option<Instant>,
    /// Whether peers replicate versions that the local table lacks. While this flag is set, any
    /// change to the table may free capacity for the missing versions.
    is_missing_versions: bool,
    rebuild_at: Option<Instant>,
    rebuild_delay: Duration,
    sweep_at: Instant,
    ack_scan_limiter: RateLimiter,
    rejected: u64,
    dropped: u64,
}

/// Usage statistics of a [`KvStore`], and counts of rejected and dropped versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KvStats {
    /// The number of values.
    pub values: usize,
    /// The total size of the values in bytes, counting each key, its value and 64 bytes of
    /// overhead. The capacity is 1 MiB.
    pub len: usize,
    /// The number of tombstones.
    pub tombstones: usize,
    /// The number of versions from other members that were rejected because they were malformed,
    /// were too long, had an impossible timestamp or did not fit. This counter never decreases.
    pub rejected: u64,
    /// The number of values and tombstones that were evicted because the store was full, plus
    /// values from a stale snapshot that were dropped because the cluster may have deleted them.
    /// This counter never decreases.
    pub dropped: u64,
}

/// The error returned when a write to the KV store is rejected. The store is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KvUpdateError {
    /// A key is empty or longer than 254 bytes.
    #[error("the key is {len} bytes long; it must be 1 to {MAX_KV_KEY_LEN} bytes")]
    KeyLength {
        /// Length of the key, in bytes.
        len: usize,
    },
    /// The write would exceed the capacity of the store.
    #[error(
        "the KV store would grow to {len} bytes, counting keys and 64 bytes per value; the \
         maximum is {max_len}"
    )]
    TooLong {
        /// The size that the store would have after the write, in bytes.
        len: usize,
        /// The capacity of the store, in bytes.
        max_len: usize,
    },
    /// So many keys were deleted within the last hour that their tombstones leave no capacity for a
    /// new key.
    #[error(
        "too many keys were deleted within the last hour, and their tombstones fill the store \
         (12 MiB); existing keys can be changed and deleted, new ones must wait up to an hour"
    )]
    TooManyTombstones,
    /// There are too many concurrent writes: values and tombstones together would exceed 16 MiB.
    #[error("values and tombstones would exceed 16 MiB; try again in a few seconds")]
    Busy,
    /// The node is leaving or has left the cluster, so no other member would receive the write.
    #[error("this member is leaving or has left the cluster; write through another member")]
    Leaving,
    /// Another process [has the node's ID](swim_protocol::Lifecycle::IdLost).
    #[error("another process has this member's ID; write through another member")]
    IdLost,
    /// The write would get a timestamp that other members reject.
    #[error(
        "the write would get the implausible timestamp {time} (milliseconds since 1970); check \
         the clock of this machine"
    )]
    Clock {
        /// The timestamp, in milliseconds since the Unix epoch.
        time: u64,
    },
}

impl KvStore {
    /// Creates an empty store.
    pub fn new(now: Instant) -> Self {
        Self {
            table: LatestValueTable::default(),
            replicator: Replicator::default(),
            changed_members: BTreeSet::new(),
            started_at: now,
            first_contact_at: None,
            may_replicate: false,
            stale_values: None,
            has_live_peer: false,
            startup_check_at: None,
            is_missing_versions: false,
            rebuild_at: None,
            rebuild_delay: REBUILD_DELAY,
            sweep_at: now.saturating_add(SWEEP_INTERVAL),
            ack_scan_limiter: RateLimiter::new(ACK_SCANS_PER_SECOND, ACK_SCANS_PER_SECOND),
            rejected: 0,
            dropped: 0,
        }
    }

    /// Sets and deletes values as one batch. If a key appears more than once, its last change wins.
    /// All changes get the same timestamp, and running members receive them together.
    ///
    /// Setting a key to its current value, or deleting a key that does not exist locally, still
    /// counts as a write, because the key may have been changed on the other side of a partition.
    /// The exception is a store that is full of tombstones, where deleting a missing key does
    /// nothing.
    ///
    /// The write is lost if the local node crashes before another member has received it. See
    /// [`request_ack`](Self::request_ack).
    ///
    /// # Errors
    ///
    /// Returns a [`KvUpdateError`] if a key is empty or too long, the store is full, or the system
    /// clock is implausible. The store is then unchanged.
    pub fn update(
        &mut self,
        state: &mut State,
        changes: &[EntryUpdate<'_>],
        unix_time: Duration,
        now: Instant,
    ) -> Result<(), KvUpdateError> {
        let time = self.next_timestamp(changes, saturating_millis(unix_time))?;
        let mut versions = CandidateVersions::new();
        for EntryUpdate { key, value } in changes {
            if !(1..=MAX_KV_KEY_LEN).contains(&key.len()) {
                return Err(KvUpdateError::KeyLength { len: key.len() });
            }
            versions.insert(*key, VersionRef { time, writer: state.id(), value: *value });
        }
        self.enforce_tombstone_limit(&mut versions, saturating_millis(unix_time))?;
        self.check_capacity(&versions)?;
        let replica_entries: Vec<_> = versions.iter().map(|(key, it)| (*key, Some(*it))).collect();
        publish_replica_entries(state, &replica_entries, now).map_err(|_| KvUpdateError::Busy)?;
        for (key, version) in versions {
            self.set_version(key, Some(version.to_version()), now);
        }
        self.schedule_rebuild_if_needed(state, now);
        Ok(())
    }

    /// Publishes the local node's writes immediately instead of batching them, and asks other
    /// members to acknowledge them, retrying for up to 10 s.
    ///
    /// Once [`State::last_acked_write`] reaches the returned ID, another member that runs the KV
    /// store has all writes made so far, or newer versions of them.
    pub fn request_ack(
        &mut self,
        state: &mut State,
        members: &dyn Members,
        now: Instant,
    ) -> WriteId {
        state.request_ack(members, now)
    }

    /// Acknowledges the writes from other members that have now been stored locally.
    ///
    /// Call this after passing all changes to [`handle_change`](Self::handle_change), unless the
    /// node is about to stop.
    pub fn send_acks(&mut self, state: &mut State, now: Instant) {
        state.send_acks(|state, writer| {
            // If the table is full, it may have rejected one of the writer's versions.
            !self.is_missing_versions
                || (self.ack_scan_limiter.try_acquire(now)
                    && self.has_all_writes_from(state, writer))
        });
    }

    /// Returns the latest version of `key`, which may be a tombstone.
    pub fn get(&self, key: &str) -> Option<&Version> {
        if key == HORIZON_KEY { None } else { self.table.get(key) }
    }

    /// Returns the latest version of each key that starts with `prefix`, in key order, including
    /// tombstones.
    pub fn latest_versions<'v>(
        &'v self,
        prefix: &'v str,
    ) -> impl Iterator<Item = (&'v Arc<str>, &'v Version)> {
        self.table.iter(prefix).filter(|(key, _)| ***key != *HORIZON_KEY)
    }

    /// Returns a counter that changes whenever a version in the local store changes. The counter
    /// starts at 0.
    pub const fn revision(&self) -> u64 {
        self.table.revision()
    }

    /// Returns the store's usage statistics and counters.
    pub const fn stats(&self) -> KvStats {
        let usage = self.table.usage();
        KvStats {
            values: usage.values,
            len: usage.values_len,
            tombstones: usage.tombstones,
            rejected: self.rejected,
            dropped: self.dropped,
        }
    }

    /// Returns whether values [restored](Self::restore) from a stale snapshot may still be dropped.
    /// The node is not synchronized while this is the case, which lasts at most 10 s after its
    /// first contact with a peer.
    pub const fn has_unresolved_stale_values(&self) -> bool {
        self.stale_values.is_some() && self.has_live_peer
    }

    /// Returns the number of values and tombstones that the local node has written and that no
    /// other live member replicates yet. These writes may be lost if the node stops now.
    pub fn unconfirmed_count(&self, state: &State, members: &dyn Members) -> usize {
        let mut count = 0usize;
        for (key, _) in state.replica_entries(state.id()) {
            let Some(version) = self.get(key).map(Version::borrowed) else { continue };
            if version.writer == state.id()
                && !self.replicator.is_replicated(key, version, state, members)
            {
                count = count.saturating_add(1);
            }
        }
        count
    }

    /// Handles a change returned by [`State::poll_change`]. Returns `false` if the change is to a
    /// regular state entry, which the caller must handle.
    pub fn handle_change(
        &mut self,
        state: &mut State,
        change: &Change,
        unix_time: Duration,
        now: Instant,
    ) -> bool {
        let Some(key) = change.key.strip_prefix(REPLICA_PREFIX) else { return false };
        self.replicator.note_replica_entry(&change.key, change.member, change.value.is_some());
        match change.value.as_deref().map(VersionRef::decode) {
            Some(Some(version)) => {
                self.merge_version(key, version, saturating_millis(unix_time), now)
            }
            Some(None) => self.rejected = self.rejected.saturating_add(1),
            None => {}
        }
        if self.table.get(key).is_some() {
            self.replicator.schedule_key_check(key, now);
            state.set_has_unreplicated_values(true);
        }
        self.schedule_rebuild_if_needed(state, now);
        true
    }

    /// Handles a membership change. Call this when a member has joined, died, left, restarted or
    /// come back.
    pub fn handle_member_change(&mut self, state: &mut State, member: NodeId) {
        let awaits_contact = self.first_contact_at.is_none() && !self.table.is_empty();
        if awaits_contact || state.replica_entries(member).next().is_some() {
            self.changed_members.insert(member);
            state.set_has_unreplicated_values(true);
        }
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) next. Any other call can
    /// change the deadline.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let deadlines = [
            (!self.changed_members.is_empty()).then_some(Instant::ZERO),
            self.replicator.deadline(),
            self.startup_check_at,
            self.rebuild_at,
            (!self.table.is_empty() || self.is_missing_versions).then_some(self.sweep_at),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Runs the timers that are due: replicates values that have too few live replicas, withdraws
    /// surplus replica entries, and purges expired tombstones.
    pub fn handle_timeout(
        &mut self,
        state: &mut State,
        members: &dyn Members,
        unix_time: Duration,
        now: Instant,
    ) {
        let clock = saturating_millis(unix_time);
        self.finish_startup_if_ready(state, members, now);
        for member in core::mem::take(&mut self.changed_members) {
            for (key, _) in state.replica_entries(member) {
                if self.table.get(key).is_some() {
                    self.replicator.schedule_key_check(key, now);
                } else {
                    // A member that comes back with the same replica entries produces no change
                    // events. Force a rebuild, because if the local node has purged the tombstones
                    // for those keys early, nothing else would load the member's values.
                    self.is_missing_versions = true;
                }
            }
            self.schedule_rebuild_if_needed(state, now);
        }
        if self.sweep_at <= now {
            self.sweep_at = now.saturating_add(SWEEP_INTERVAL);
            self.purge_tombstones(state, members, clock, now);
            // A timestamp that was too far in the future may be acceptable now.
            self.schedule_rebuild_if_needed(state, now);
        }
        if self.rebuild_at.take_if(|at| *at <= now).is_some() {
            self.rebuild_table(state, members, clock, now);
        }
        let context = ReplicationContext {
            table: &self.table,
            members,
            may_replicate: self.may_replicate,
            grace_period_end: self.started_at.saturating_add(ENTRIES_GRACE_PERIOD),
            stale_keys: self.stale_values.as_ref().map(|stale| &stale.keys),
            now,
        };
        for (key, tombstone) in self.replicator.check_due_keys(state, &context) {
            // An implausible version was already counted as rejected when it arrived.
            if tombstone.borrowed().is_plausible(&key, clock) {
                self.merge_version(&key, tombstone.borrowed(), clock, now);
            }
        }
        // Stop waiting after `STALE_KEEP_DELAY`, or two nodes with stale values would wait for each
        // other.
        let awaits_decision = self.stale_values.is_some()
            && !self.has_elapsed_since_first_contact(STALE_KEEP_DELAY, now);
        state.set_has_unreplicated_values(
            self.replicator.has_unreplicated_values() || awaits_decision,
        );
    }

    /// Returns a snapshot of all versions, which the next process can pass to
    /// [`restore`](Self::restore). The snapshot is at most 16 MiB and has no checksum.
    pub fn save(&self, unix_time: Duration) -> Vec<u8> {
        match &self.stale_values {
            // Keep the original time and horizon, so that the stale values are resolved in the same
            // way after a restart.
            Some(stale) => Snapshot::encode(&self.table, stale.saved_at, stale.horizon),
            None => Snapshot::encode(
                &self.table,
                saturating_millis(unix_time),
                self.table.tombstone_horizon(),
            ),
        }
    }

    /// Merges a snapshot returned by [`save`](Self::save) into the store.
    ///
    /// Call this before handling the first packet. Later calls, and snapshots taken by other
    /// members, are merged in the same way.
    ///
    /// If the snapshot is more than 30 days old, the cluster may have deleted some of its values
    /// and purged their tombstones. The node then does not replicate the restored values until 5 s
    /// after its first contact with a peer. After 10 s, the node drops a restored value if its
    /// peers lack the value and have since purged a tombstone that is newer than the value.
    ///
    /// # Errors
    ///
    /// Returns [`CorruptSnapshot`] if `bytes` cannot be decoded. The store is then unchanged.
    pub fn restore(
        &mut self,
        state: &mut State,
        bytes: &[u8],
        unix_time: Duration,
        now: Instant,
    ) -> Result<(), CorruptSnapshot> {
        let Snapshot { saved_at, versions } = Snapshot::decode(bytes).ok_or(CorruptSnapshot)?;
        let clock = saturating_millis(unix_time);
        // Merge in reverse key order so that the tombstone horizon, which has the empty key, comes
        // last. Otherwise saved tombstones older than the horizon would be discarded, although they
        // are needed while another member still has the deleted value.
        for (key, version) in versions.into_iter().rev() {
            self.merge_version(key, version, clock, now);
        }
        // Also treat the snapshot as stale if the clock is far behind its save time, because its
        // age is then unknown.
        if clock.abs_diff(saved_at) > saturating_millis(TOMBSTONE_TTL) {
            let values = self.table.iter("").filter(|(_, version)| version.value.is_some());
            let mut keys = BTreeSet::new();
            keys.extend(values.map(|(key, _)| Arc::clone(key)));
            self.stale_values = Some(StaleSnapshotValues {
                keys,
                saved_at,
                horizon: self.table.tombstone_horizon(),
            });
        }
        state.set_has_unreplicated_values(!self.table.is_empty());
        self.schedule_rebuild_if_needed(state, now);
        Ok(())
    }

    /// Returns the timestamp for a write: the current clock time, raised if necessary to be later
    /// than every version that the write replaces. This lets a node overwrite a value written by a
    /// member whose clock is ahead.
    fn next_timestamp(
        &self,
        changes: &[EntryUpdate<'_>],
        clock: u64,
    ) -> Result<u64, KvUpdateError> {
        let replaced = changes.iter().filter_map(|change| self.get(change.key));
        let time = replaced.map(|version| version.time.saturating_add(1)).fold(clock, u64::max);
        if clock > MAX_CLOCK || time > max_accepted_timestamp(clock) {
            return Err(KvUpdateError::Clock { time });
        }
        Ok(time)
    }

    /// Returns whether every write that `writer` made and still publishes is stored locally or
    /// superseded by a newer version.
    fn has_all_writes_from(&self, state: &State, writer: NodeId) -> bool {
        state.replica_entries(writer).all(|(key, bytes)| {
            let Some(version) = VersionRef::decode(bytes) else { return false };
            let is_stored = self.table.get(key).is_some_and(|known| known.borrowed() >= version);
            is_stored || version.writer != writer
        })
    }

    /// Enforces the limit on tombstones. If the write would exceed the limit, rejects new keys and
    /// discards deletions of keys that are not in the table.
    fn enforce_tombstone_limit(
        &self,
        versions: &mut CandidateVersions<'_>,
        clock: u64,
    ) -> Result<(), KvUpdateError> {
        let usage = self.table.projected_usage(versions.iter().map(|(key, it)| (*key, *it)));
        // Cap the size of the values in this check, because values that exceed the store's capacity
        // are reported separately as `TooLong`.
        let len = usage.values_len.min(MAX_KV_STORE_LEN).saturating_add(usage.tombstones_len);
        let is_present = |key: &&str| self.table.get(key).is_some();
        if len <= MAX_VERSIONS_LEN || versions.keys().all(is_present) {
            return Ok(());
        }
        // Ignore tombstones with future timestamps. They do not expire, so they would block new
        // keys permanently.
        let future = clock.saturating_add(saturating_millis(MIN_TOMBSTONE_TTL));
        let tombstones =
            self.table.iter("").filter(|(_, it)| it.value.is_none() && it.time > future);
        let future_lens = tombstones.map(|(key, version)| version.borrowed().len(key));
        if future_lens.fold(len, usize::saturating_sub) <= MAX_VERSIONS_LEN {
            return Ok(());
        }
        if versions.iter().any(|(key, it)| it.value.is_some() && !is_present(key)) {
            return Err(KvUpdateError::TooManyTombstones);
        }
        versions.retain(|key, _| is_present(key));
        Ok(())
    }

    fn check_capacity(&self, versions: &CandidateVersions<'_>) -> Result<(), KvUpdateError> {
        let usage = self.table.projected_usage(versions.iter().map(|(key, it)| (*key, *it)));
        // The store can be over capacity after a partition heals. Values can then still be deleted
        // and replaced.
        let grows = usage.values_len > self.table.usage().values_len;
        let has_oversized = versions.iter().any(|(key, it)| it.len(key) > MAX_KV_STORE_LEN);
        if usage.values_len > MAX_KV_STORE_LEN && (grows || has_oversized) {
            let len = usage.values_len;
            return Err(KvUpdateError::TooLong { len, max_len: MAX_KV_STORE_LEN });
        }
        if !usage.is_within_hard_limit() {
            return Err(KvUpdateError::Busy);
        }
        Ok(())
    }

    /// Stores `version` if it is newer than the local version of `key`.
    fn merge_version(&mut self, key: &str, version: VersionRef<'_>, clock: u64, now: Instant) {
        if self.table.get(key).is_some_and(|known| known.borrowed() >= version) {
            self.clear_stale_mark(key);
            return;
        }
        if self.is_purged_tombstone(key, version, clock) {
            return;
        }
        if !version.is_plausible(key, clock)
            || !self.table.projected_usage([(key, version)]).is_within_hard_limit()
        {
            self.rejected = self.rejected.saturating_add(1);
            self.is_missing_versions = true;
            return;
        }
        self.set_version(key, Some(version.to_version()), now);
    }

    /// Returns whether `version` is a tombstone that the local node has already purged. Members
    /// purge at different times, so without this check they would pass the tombstone back and forth
    /// forever.
    fn is_purged_tombstone(&self, key: &str, version: VersionRef<'_>, clock: u64) -> bool {
        // The tombstone must also have expired by the local clock, because a single member with a
        // wrong clock can advance the horizon.
        let tombstones_len = self.table.usage().tombstones_len.saturating_add(version.len(key));
        let is_expired = is_expired_tombstone(key, version, clock, tombstones_len);
        is_expired
            && version.time <= self.table.tombstone_horizon()
            && self.table.get(key).is_none()
    }

    fn set_version(&mut self, key: &str, version: Option<Version>, now: Instant) {
        self.table.set(key, version);
        self.replicator.restart_takeover_rounds(key, now);
        self.clear_stale_mark(key);
    }

    /// Marks `key` as no longer stale. The cluster still has a version of the key, so the key
    /// cannot have been deleted and purged.
    fn clear_stale_mark(&mut self, key: &str) {
        if let Some(stale) = &mut self.stale_values {
            stale.keys.remove(key);
        }
    }

    /// Once the local node has received its peers' values, starts replication and decides whether
    /// to keep the values restored from a stale snapshot.
    fn finish_startup_if_ready(&mut self, state: &State, members: &dyn Members, now: Instant) {
        self.has_live_peer =
            members.next_after(state.id(), LayerKind::State.capability()).is_some();
        if self.has_live_peer {
            self.first_contact_at.get_or_insert(now);
        }
        if self.first_contact_at.is_none() {
            return;
        }
        if !self.may_replicate
            && (state.is_synchronized() || self.has_elapsed_since_first_contact(STARTUP_DELAY, now))
        {
            self.may_replicate = true;
            for (key, _) in self.table.iter("") {
                self.replicator.restart_takeover_rounds(key, now);
            }
        }
        if state.is_synchronized() && self.has_elapsed_since_first_contact(STALE_KEEP_DELAY, now) {
            self.keep_or_drop_stale_values(now);
        }
        if self.stale_values.take_if(|stale| stale.keys.is_empty()).is_some() {
            // Bump the revision so that the values are saved again with a current time.
            self.table.bump_revision();
        }
        // Poll, because `State` emits no event when it becomes synchronized.
        let is_starting = !self.may_replicate || self.stale_values.is_some();
        self.startup_check_at = is_starting.then(|| now.saturating_add(SETTLE_TIME));
    }

    fn keep_or_drop_stale_values(&mut self, now: Instant) {
        let Some(stale) = &self.stale_values else { return };
        // Drop values only while a peer is live. A peer that exited before publishing its values
        // may have been the only other member that had them.
        let may_drop =
            self.has_live_peer && self.has_elapsed_since_first_contact(STALE_DROP_DELAY, now);
        let mut decided = Vec::new();
        for key in &stale.keys {
            let Some(version) = self.table.get(key) else { continue };
            if !stale.may_have_been_deleted(version, &self.table) {
                // Set the version again so that it gets replicated.
                decided.push((Arc::clone(key), Some(version.clone())));
            } else if may_drop {
                decided.push((Arc::clone(key), None));
            }
        }
        for (key, version) in decided {
            self.dropped = self.dropped.saturating_add(version.is_none().into());
            self.set_version(&key, version, now);
        }
    }

    fn has_elapsed_since_first_contact(&self, time: Duration, now: Instant) -> bool {
        self.first_contact_at.is_some_and(|at| now.saturating_duration_since(at) >= time)
    }

    fn purge_tombstones(&mut self, state: &State, members: &dyn Members, clock: u64, now: Instant) {
        // Do not purge tombstones while values from a stale snapshot are unresolved. Purging
        // advances the local tombstone horizon, but stale values must be compared with the horizon
        // of other members.
        if self.stale_values.is_some() {
            return;
        }
        let mut tombstones = Vec::new();
        for (key, version) in self.table.iter("").filter(|(_, it)| it.value.is_none()) {
            tombstones.push((version.borrowed(), key));
        }
        tombstones.sort_unstable();
        let mut tombstones_len = self.table.usage().tombstones_len;
        let mut purged = Vec::new();
        let mut time = 0;
        for (version, key) in tombstones {
            // Keep the tombstone while a peer replicates an older version, because a peer that is
            // out of memory may never have seen the deletion.
            if is_expired_tombstone(key, version, clock, tombstones_len)
                && !self.replicator.has_peer_with_older_version(key, version, state, members)
            {
                tombstones_len = tombstones_len.saturating_sub(version.len(key));
                purged.push(Arc::clone(key));
                time = time.max(version.time);
            }
        }
        for key in purged {
            self.set_version(&key, None, now);
        }
        if time > self.table.tombstone_horizon() {
            // Use writer ID 0, so that all members create an identical version.
            let horizon = Version { time, writer: NodeId::new(0), value: None };
            self.set_version(HORIZON_KEY, Some(horizon), now);
        }
    }

    fn schedule_rebuild_if_needed(&mut self, state: &State, now: Instant) {
        if self.rebuild_at.is_none()
            && (self.is_missing_versions || self.table.usage().needs_eviction())
        {
            // A local tombstone must be published before it can be evicted.
            let published_at = state.publish_at().map_or(now, |at| at.max(now));
            self.rebuild_at = Some(published_at.saturating_add(self.rebuild_delay));
        }
    }

    /// Rebuilds the table from the local versions and all versions that live members replicate,
    /// evicting those that do not fit. The rebuilt table does not depend on the order in which the
    /// versions arrived.
    fn rebuild_table(&mut self, state: &State, members: &dyn Members, clock: u64, now: Instant) {
        let mut candidates = CandidateVersions::new();
        for (key, version) in self.table.iter("") {
            candidates.insert(key, version.borrowed());
        }
        let mut replica_entry_count = 0u32;
        let mut has_implausible = false;
        // Ignore dead members, because nodes may have different subsets of a dead member's entries.
        let others = state.members().filter(|member| *member != state.id());
        let live_peers = others.filter(|member| members.peer(*member).is_some_and(|it| it.is_live));
        for (key, bytes) in live_peers.flat_map(|member| state.replica_entries(member)) {
            replica_entry_count = replica_entry_count.saturating_add(1);
            let Some(version) = VersionRef::decode(bytes) else { continue };
            if !version.is_plausible(key, clock) {
                has_implausible = true;
            } else if !self.is_purged_tombstone(key, version, clock) {
                let latest = candidates.entry(key).or_insert(version);
                *latest = version.max(*latest);
            }
        }
        let has_evicted = latest_values::evict_excess(&mut candidates);
        self.is_missing_versions = has_evicted || has_implausible;
        let extra = REBUILD_DELAY_PER_REPLICA_ENTRY.saturating_mul(replica_entry_count);
        self.rebuild_delay = REBUILD_DELAY.saturating_add(extra);
        for (key, version) in self.table.diff(&candidates) {
            self.dropped = self.dropped.saturating_add(version.is_none().into());
            self.set_version(&key, version, now);
        }
    }
}

/// Returns whether `version` is a tombstone that is old enough to be purged from a table whose
/// tombstones total `tombstones_len` bytes.
fn is_expired_tombstone(
    key: &str,
    version: VersionRef<'_>,
    clock: u64,
    tombstones_len: usize,
) -> bool {
    let ttl =
        if tombstones_len > MAX_OLD_TOMBSTONES_LEN { MIN_TOMBSTONE_TTL } else { TOMBSTONE_TTL };
    let is_tombstone = version.value.is_none() && key != HORIZON_KEY;
    is_tombstone && clock.saturating_sub(version.time) > saturating_millis(ttl)
}
