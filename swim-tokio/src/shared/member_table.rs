//! A copy of the member table that handles can read without waiting for the protocol.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use swim_protocol::NodeId;
use swim_protocol::health::MemberHealth;

use super::{BroadcastChannel, ChangeNotifier, Clock, MemberInfo};
use crate::lock::NonPoisoningMutex;
use crate::state::Replica;

/// The number of members to copy, or to look up RTTs for, in one batch. A batch takes well under a
/// millisecond.
pub(crate) const PAGE_LEN: usize = 512;

/// The local node's view of the cluster: a copy of the member table, plus the state replica. Only
/// the runner writes to the table.
#[derive(Debug)]
pub(crate) struct SharedMemberTable {
    pub clock: Clock,
    rows: RwLock<BTreeMap<NodeId, MemberInfo>>,
    replica: Option<NonPoisoningMutex<Replica>>,
    /// A channel that announces the ID of each member whose state has changed.
    pub changes: BroadcastChannel<NodeId>,
    pub notifier: Arc<ChangeNotifier>,
    /// Incremented whenever a row changes.
    version: AtomicU64,
    live_count: AtomicUsize,
    pub health_score: AtomicU8,
    pub is_isolated: AtomicBool,
}

impl SharedMemberTable {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            clock,
            rows: RwLock::default(),
            replica: None,
            changes: BroadcastChannel::default(),
            notifier: Arc::default(),
            version: AtomicU64::default(),
            live_count: AtomicUsize::default(),
            health_score: AtomicU8::default(),
            is_isolated: AtomicBool::default(),
        }
    }

    /// Attaches the replica that holds the state entries and the KV store.
    pub(crate) fn with_replica(self, replica: Option<Replica>) -> Self {
        Self { replica: replica.map(NonPoisoningMutex::new), ..self }
    }

    /// Returns all members. They are copied in small batches, so that the runner never waits long
    /// for the lock.
    pub(crate) fn members(&self) -> Vec<MemberInfo> {
        let mut members: Vec<MemberInfo> = Vec::new();
        loop {
            let (len, last) = (members.len(), members.last().map(|last| last.id));
            let start = last.map_or(Bound::Unbounded, Bound::Excluded);
            let rows = self.read_members();
            let page = rows.range((start, Bound::Unbounded)).take(PAGE_LEN);
            members.extend(page.map(|(_, row)| row.clone()));
            if members.len() == len {
                return members;
            }
        }
    }

    pub(crate) fn member(&self, id: NodeId) -> Option<MemberInfo> {
        self.read_members().get(&id).cloned()
    }

    pub(crate) fn live_count(&self) -> usize {
        self.live_count.load(Ordering::Relaxed)
    }

    /// Returns a version number that changes whenever any member's state changes. RTT updates do
    /// not count.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Locks and returns the state replica, or returns `None` if entries are disabled.
    pub(crate) fn lock_replica(&self) -> Option<MutexGuard<'_, Replica>> {
        self.replica.as_ref().map(NonPoisoningMutex::lock)
    }

    /// Returns a member's health without cloning its `MemberInfo`.
    pub(crate) fn health_by_id(&self, id: NodeId) -> MemberHealth {
        self.read_members().get(&id).map_or(MemberHealth::Unavailable, MemberInfo::health)
    }

    /// Updates a member in the table, or removes it if `member` is `None`.
    pub(crate) fn set_member(&self, id: NodeId, member: Option<MemberInfo>) {
        let is_live = member.as_ref().is_some_and(|member| member.status.is_live());
        // Hold the replica lock, so that no watch reads entries before the row is updated and the
        // change is published.
        let replica = self.lock_replica();
        let previous = match member {
            Some(member) => self.write_members().insert(id, member),
            None => self.write_members().remove(&id),
        };
        let was_live = previous.as_ref().is_some_and(|previous| previous.status.is_live());
        if let Some(replica) = replica {
            let previous_health = previous.map_or(MemberHealth::Unavailable, |it| it.health());
            if was_live != is_live || previous_health != self.health_by_id(id) {
                replica.notify_watches((id, None));
            }
        }
        match (was_live, is_live) {
            (false, true) => _ = self.live_count.fetch_add(1, Ordering::Relaxed),
            (true, false) => _ = self.live_count.fetch_sub(1, Ordering::Relaxed),
            _ => {}
        }
        self.notify_watches(id);
    }

    /// Closes the notifier, so that all waiting watches return `Closed`.
    pub(crate) fn close(&self) {
        self.notifier.close();
    }

    fn notify_watches(&self, id: NodeId) {
        self.version.fetch_add(1, Ordering::Release);
        self.changes.send(id);
        self.notifier.notify();
    }

    // Rows are always replaced whole, so they remain valid even if the lock is poisoned.
    pub(crate) fn read_members(&self) -> RwLockReadGuard<'_, BTreeMap<NodeId, MemberInfo>> {
        self.rows.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write_members(&self) -> RwLockWriteGuard<'_, BTreeMap<NodeId, MemberInfo>> {
        self.rows.write().unwrap_or_else(PoisonError::into_inner)
    }
}
