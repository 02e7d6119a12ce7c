//! Replica placement: two live members publish the latest version of each value as a replica entry.
//!
//! A node checks a key whenever a replica entry for the key changes, or a member that replicates
//! the key changes status. If the key has too few replicas, the members that rank highest by
//! rendezvous hashing take it over. If the key has too many replicas, the lowest-ranked ones
//! withdraw their entries.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use swim_messages::{LayerKind, Members};
use swim_protocol::{Instant, NodeId};

use super::latest_values::LatestValueTable;
use super::versioned_value::{Version, VersionRef, replica_entry_key};
use crate::local_entries::UpdateError;
use crate::per_node_state::State;
use crate::record_codec::EntryUpdate;

/// The number of live members that replicate each value. With a single replica, a member that
/// restarted without its entries could finish synchronizing while the values that it used to
/// replicate were still missing.
const REPLICATION_FACTOR: usize = 2;
/// How long a node waits after a change before it acts, because more changes may be in flight.
pub(super) const SETTLE_TIME: Duration = Duration::from_millis(100);
/// How long to wait for a member to start replicating a value before more members try. If the
/// highest-ranked member has not replicated a value after one round, the next two members do, then
/// the next four, and so on. Later rounds are needed because embedded devices and members that are
/// out of memory never take over.
const TAKEOVER_ROUND: Duration = Duration::from_secs(1);
/// The maximum number of keys checked in one call, so that the call does not stall the node. The
/// remaining keys stay due.
const MAX_CHECKS_PER_CALL: usize = 512;
/// The maximum number of members that are ranked for a key. In a larger cluster, more than two
/// members may start replicating a value, and the surplus replicas then withdraw.
const MAX_CANDIDATES: usize = 16_384;

/// Tracks the replica entries of other members, and decides which values the local node replicates.
#[derive(Debug, Default)]
pub(super) struct Replicator {
    /// The entry key and the member ID of every replica entry that peers have published.
    replica_entries: BTreeSet<(Arc<str>, NodeId)>,
    /// The keys that may have too few or too many replicas. Only keys that have been in the local
    /// table since their last check are included.
    pending: BTreeMap<Arc<str>, PendingReplicaCheck>,
    /// The keys in `pending`, ordered by their [`due`](PendingReplicaCheck::due) time.
    queue: BTreeSet<(Instant, Arc<str>)>,
    /// The keys that may have no replica at all.
    unreplicated: BTreeSet<Arc<str>>,
}

#[derive(Clone, Copy, Debug)]
struct PendingReplicaCheck {
    /// When the first takeover round started.
    since: Instant,
    /// When to check the key next.
    due: Instant,
}

/// The inputs needed to check the replication of keys.
pub(super) struct ReplicationContext<'s> {
    pub table: &'s LatestValueTable,
    pub members: &'s dyn Members,
    /// `false` during startup, while the local node may not have received its peers' replica
    /// entries yet.
    pub may_replicate: bool,
    /// Until this time, the local node starts replicating a value only if no other member
    /// replicates it.
    pub grace_period_end: Instant,
    /// The keys that the local node must not replicate yet. See
    /// [`StaleSnapshotValues`](super::snapshot::StaleSnapshotValues).
    pub stale_keys: Option<&'s BTreeSet<Arc<str>>>,
    pub now: Instant,
}

/// The replicas of one value on other live members.
#[derive(Debug, Default)]
struct PeerReplicas {
    /// The members that replicate the same version as the local node has.
    replicas: Vec<NodeId>,
    /// Whether a member has a replica entry left over from its previous process. Such an entry does
    /// not count as a replica.
    has_outdated_entry: bool,
    /// Whether a member replicates an older version.
    has_older: bool,
    /// A newer tombstone that a peer replicates. The local node purged this tombstone and then
    /// received the deleted value again.
    newer_tombstone: Option<Version>,
}

/// The result of checking the replication of one key.
#[derive(Clone, Copy, Debug)]
struct ReplicationDecision {
    /// Whether the local node replicates the latest version from now on.
    replicates: bool,
    next_check_at: Option<Instant>,
}

impl Replicator {
    /// Records that another member has set or removed the replica entry `name`.
    pub(super) fn note_replica_entry(&mut self, name: &Arc<str>, member: NodeId, is_set: bool) {
        let entry = (Arc::clone(name), member);
        if is_set {
            self.replica_entries.insert(entry);
        } else {
            self.replica_entries.remove(&entry);
        }
    }

    /// Restarts the selection of replicas from the highest-ranked member, because the key has a new
    /// version. Without the restart, every member would soon replicate a value that changes
    /// constantly.
    pub(super) fn restart_takeover_rounds(&mut self, key: &str, now: Instant) {
        self.unschedule(key);
        self.schedule_key_check(key, now);
    }

    /// Schedules `key` to be checked by the next call to [`check_due_keys`](Self::check_due_keys).
    pub(super) fn schedule_key_check(&mut self, key: &str, now: Instant) {
        // Skip keys that are already due, because a member with thousands of replica entries can
        // restart faster than they are checked.
        if self.pending.get(key).is_some_and(|pending| pending.due <= now)
            && self.unreplicated.contains(key)
        {
            return;
        }
        let since = self.unschedule(key).map_or(now, |pending| pending.since);
        let key: Arc<str> = key.into();
        self.unreplicated.insert(Arc::clone(&key));
        self.schedule_check(key, PendingReplicaCheck { since, due: now });
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.queue.first().map(|(due, _)| *due)
    }

    /// Returns whether the local node may have a value that no live member replicates.
    pub(super) fn has_unreplicated_values(&self) -> bool {
        !self.unreplicated.is_empty()
    }

    /// Returns whether another live member replicates this version of the value.
    pub(super) fn is_replicated(
        &self,
        key: &str,
        version: VersionRef<'_>,
        state: &State,
        members: &dyn Members,
    ) -> bool {
        !self
            .find_peer_replicas(&replica_entry_key(key), version, state, members)
            .replicas
            .is_empty()
    }

    /// Returns whether another live member replicates an older version of the value.
    pub(super) fn has_peer_with_older_version(
        &self,
        key: &str,
        version: VersionRef<'_>,
        state: &State,
        members: &dyn Members,
    ) -> bool {
        self.find_peer_replicas(&replica_entry_key(key), version, state, members).has_older
    }

    /// Checks the keys that are due, and adds or withdraws local replica entries as needed. Returns
    /// the tombstones that peers replicate but the local table lacks.
    pub(super) fn check_due_keys(
        &mut self,
        state: &mut State,
        context: &ReplicationContext<'_>,
    ) -> Vec<(Arc<str>, Version)> {
        let now = context.now;
        let mut candidates = None;
        let mut withdrawn = Vec::new();
        let mut taken_over = Vec::new();
        let mut tombstones = Vec::new();
        for _ in 0..MAX_CHECKS_PER_CALL {
            let Some((key, since)) = self.pop_due_key(now) else { break };
            let name = replica_entry_key(&key);
            let local_entry = state.kv_replication_entry(state.id(), &name);
            let is_stale = context.stale_keys.is_some_and(|keys| keys.contains(&key));
            let Some(version) = context.table.get(&key).filter(|_| !is_stale) else {
                self.unreplicated.remove(&key);
                if local_entry.is_some() {
                    withdrawn.push((key, None));
                }
                continue;
            };
            let version = version.borrowed();
            let mut count = self.find_peer_replicas(&name, version, state, context.members);
            if let Some(tombstone) = count.newer_tombstone.take() {
                tombstones.push((Arc::clone(&key), tombstone));
            }
            let replicates = local_entry.and_then(VersionRef::decode) == Some(version);
            if replicates || !count.replicas.is_empty() {
                self.unreplicated.remove(&key);
            }
            // All keys are scheduled again when the startup delay is over.
            if !context.may_replicate {
                continue;
            }
            let settled_at = since.saturating_add(SETTLE_TIME);
            if now < settled_at {
                self.schedule_check(key, PendingReplicaCheck { since, due: settled_at });
                continue;
            }
            let candidates =
                candidates.get_or_insert_with(|| live_peers(state.id(), context.members));
            let mut decision =
                decide_replication(&key, state.id(), replicates, &count, candidates, since, now);
            let is_second_replica =
                decision.replicates && !replicates && !count.replicas.is_empty();
            if is_second_replica && now < context.grace_period_end {
                decision = ReplicationDecision {
                    replicates: false,
                    next_check_at: Some(context.grace_period_end),
                };
            }
            if decision.replicates && !replicates {
                taken_over.push((Arc::clone(&key), Some(version)));
            } else if !decision.replicates && local_entry.is_some() {
                withdrawn.push((Arc::clone(&key), None));
            }
            if let Some(due) = decision.next_check_at {
                self.schedule_check(key, PendingReplicaCheck { since, due });
            }
        }
        // Withdraw entries first, because that frees space. Removing an entry never exceeds the
        // limit.
        let _ = publish_replica_entries(state, &withdrawn, now);
        let fits = publish_replica_entries(state, &taken_over, now).is_ok();
        for (key, _) in taken_over {
            if !fits {
                // Outdated replica entries are using the space and will be withdrawn at their next
                // check, so retry later.
                self.unschedule(&key);
                self.schedule_check(
                    key,
                    PendingReplicaCheck { since: now, due: now.saturating_add(TAKEOVER_ROUND) },
                );
            } else if self.unreplicated.remove(&key) {
                state.note_replica_takeover();
            }
        }
        tombstones
    }

    fn pop_due_key(&mut self, now: Instant) -> Option<(Arc<str>, Instant)> {
        let (_, key) = self.queue.first().filter(|(due, _)| *due <= now)?;
        let key = Arc::clone(key);
        let pending = self.unschedule(&key)?;
        Some((key, pending.since))
    }

    fn schedule_check(&mut self, key: Arc<str>, pending: PendingReplicaCheck) {
        self.queue.insert((pending.due, Arc::clone(&key)));
        self.pending.insert(key, pending);
    }

    fn unschedule(&mut self, key: &str) -> Option<PendingReplicaCheck> {
        let (key, pending) = self.pending.remove_entry(key)?;
        self.queue.remove(&(pending.due, key));
        Some(pending)
    }

    fn find_peer_replicas(
        &self,
        name: &str,
        version: VersionRef<'_>,
        state: &State,
        members: &dyn Members,
    ) -> PeerReplicas {
        let mut count = PeerReplicas::default();
        let following = self.replica_entries.range((Arc::from(name), NodeId::new(0))..);
        for (_, member) in following.take_while(|(other, _)| **other == *name) {
            // Ignore dead members, because a joining node does not receive their entries.
            let Some(peer) = members.peer(*member).filter(|peer| peer.is_live) else { continue };
            if !state.is_current(*member, peer.generation) {
                count.has_outdated_entry = true;
                continue;
            }
            let Some(replicated) =
                state.kv_replication_entry(*member, name).and_then(VersionRef::decode)
            else {
                continue;
            };
            if replicated == version {
                count.replicas.push(*member);
            } else if replicated < version {
                count.has_older = true;
            } else if replicated.value.is_none() {
                count.newer_tombstone = Some(replicated.to_version());
            }
        }
        count
    }
}

/// Sets the local node's replica entries, and removes those whose version is `None`. Peers see
/// either all of these changes or none.
pub(super) fn publish_replica_entries<K: AsRef<str>>(
    state: &mut State,
    versions: &[(K, Option<VersionRef<'_>>)],
    now: Instant,
) -> Result<(), UpdateError> {
    let mut encoded: Vec<(String, Option<Vec<u8>>)> = Vec::new();
    for (key, version) in versions {
        encoded.push((replica_entry_key(key.as_ref()), version.map(VersionRef::encode)));
    }
    let entries = encoded.iter().map(|(key, bytes)| EntryUpdate { key, value: bytes.as_deref() });
    state.update_replica_entries(&entries.collect::<Vec<_>>(), now)
}

/// Decides whether the local node should replicate a value. `candidates` are the other live
/// members.
fn decide_replication(
    key: &str,
    local_id: NodeId,
    replicates: bool,
    count: &PeerReplicas,
    candidates: &[NodeId],
    since: Instant,
    now: Instant,
) -> ReplicationDecision {
    let key = NodeId::from_name(key).number();
    let higher_ranked_replicas = count_higher_ranked_members(key, local_id, &count.replicas);
    // Check again later, because no change is reported if a member's new process publishes the same
    // replica entry as its previous process.
    let recheck_at = count.has_outdated_entry.then(|| now.saturating_add(TAKEOVER_ROUND));
    let missing = REPLICATION_FACTOR.saturating_sub(count.replicas.len());
    if replicates || missing == 0 {
        // The highest-ranked replicas never withdraw, so the replicas cannot all withdraw at the
        // same time.
        let replicates = replicates && higher_ranked_replicas < REPLICATION_FACTOR;
        return ReplicationDecision { replicates, next_check_at: recheck_at };
    }
    // The `missing` highest-ranked members take over immediately. Each further round doubles the
    // number of members that take over.
    let higher_ranked_idle = count_higher_ranked_members(key, local_id, candidates)
        .saturating_sub(higher_ranked_replicas);
    let position = higher_ranked_idle.saturating_sub(missing.saturating_sub(1));
    let takeover_at =
        since.saturating_add(TAKEOVER_ROUND.saturating_mul(position.saturating_add(1).ilog2()));
    if now < takeover_at {
        return ReplicationDecision { replicates: false, next_check_at: Some(takeover_at) };
    }
    ReplicationDecision { replicates: true, next_check_at: recheck_at }
}

/// Returns how many of `members` rank higher than the local node for `key`.
fn count_higher_ranked_members(key: u64, local_id: NodeId, members: &[NodeId]) -> usize {
    let local_rank = rendezvous_rank(key, local_id);
    members.iter().filter(|member| rendezvous_rank(key, **member) > local_rank).count()
}

/// Returns a member's rendezvous hash for `key`. Each key orders the members differently, and all
/// nodes compute the same order.
fn rendezvous_rank(key: u64, member: NodeId) -> u64 {
    NodeId::new(key ^ member.sort_key()).sort_key()
}

/// Returns the other live members that run the state layer.
fn live_peers(local_id: NodeId, members: &dyn Members) -> Vec<NodeId> {
    let mut peers = Vec::new();
    for _ in 0..MAX_CANDIDATES {
        let last = peers.last().copied().unwrap_or(local_id);
        match members.next_after(last, LayerKind::State.capability()) {
            Some(next) if peers.first() != Some(&next) => peers.push(next),
            _ => break,
        }
    }
    peers
}
