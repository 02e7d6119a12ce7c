//! A copy of the member table that handles can read without waiting for the protocol.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use swim_protocol::NodeId;

use super::{BroadcastChannel, ChangeNotifier, Clock, MemberInfo};
#[cfg(feature = "state")]
use {
    super::replica::{ChangedEntry, Replica},
    crate::lock::NonPoisoningMutex,
    std::sync::MutexGuard,
    swim_protocol::Status,
    swim_protocol::health::MemberHealth,
    tokio::sync::broadcast,
};

/// The number of members to copy, or to look up RTTs for, in one batch. A batch takes well under a
/// millisecond.
pub(crate) const PAGE_LEN: usize = 512;

/// The local node's view of the cluster: a copy of the member table, plus the state replica. Only
/// the runner writes to the table.
#[derive(Debug)]
pub(crate) struct SharedMemberTable {
    pub clock: Clock,
    rows: RwLock<BTreeMap<NodeId, MemberInfo>>,
    #[cfg(feature = "state")]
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
            #[cfg(feature = "state")]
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
    #[cfg(feature = "state")]
    pub(crate) fn with_replica(self, replica: swim_state::Replica) -> Self {
        let replica = Replica::new(replica, self.clock, Arc::clone(&self.notifier));
        Self { replica: Some(NonPoisoningMutex::new(replica)), ..self }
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

    /// Returns the member, or a dead placeholder if it has been removed from the table.
    #[cfg(feature = "messages")]
    pub(crate) fn member_or_placeholder(&self, id: NodeId) -> MemberInfo {
        let unknown =
            || MemberInfo { since: self.clock.system_time(), ..MemberInfo::placeholder(id) };
        self.member(id).unwrap_or_else(unknown)
    }

    pub(crate) fn live_count(&self) -> usize {
        self.live_count.load(Ordering::Relaxed)
    }

    /// Returns a version number that changes whenever any member's state changes. RTT updates do
    /// not count.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Subscribes to future entry changes. The receiver is already closed if entries are disabled.
    #[cfg(feature = "state")]
    pub(crate) fn subscribe_entry_changes(&self) -> broadcast::Receiver<ChangedEntry> {
        match self.lock_replica() {
            Some(replica) => replica.changes.subscribe(),
            None => broadcast::channel(1).1,
        }
    }

    /// Locks and returns the state replica, or returns `None` if entries are disabled.
    #[cfg(feature = "state")]
    pub(crate) fn lock_replica(&self) -> Option<MutexGuard<'_, Replica>> {
        self.replica.as_ref().map(NonPoisoningMutex::lock)
    }

    /// Returns a member's status without cloning its `MemberInfo`.
    #[cfg(feature = "state")]
    pub(crate) fn status(&self, id: NodeId) -> Option<Status> {
        self.read_members().get(&id).map(|member| member.status)
    }

    /// Returns a member's health without cloning its `MemberInfo`.
    #[cfg(feature = "state")]
    pub(crate) fn health_by_id(&self, id: NodeId) -> MemberHealth {
        self.read_members().get(&id).map_or(MemberHealth::Unavailable, MemberInfo::health)
    }

    /// Updates a member in the table, or removes it if `member` is `None`.
    pub(crate) fn set_member(&self, id: NodeId, member: Option<MemberInfo>) {
        let is_live = member.as_ref().is_some_and(|member| member.status.is_live());
        // Hold the replica lock, so that no watch reads entries before the row is updated and the
        // change is published.
        #[cfg(feature = "state")]
        let replica = self.lock_replica();
        let previous = match member {
            Some(member) => self.write_members().insert(id, member),
            None => self.write_members().remove(&id),
        };
        let was_live = previous.as_ref().is_some_and(|previous| previous.status.is_live());
        #[cfg(feature = "state")]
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
