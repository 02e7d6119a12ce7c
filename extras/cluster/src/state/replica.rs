//! The local replica of state entries and the KV store, and the change notifications for its
//! watches.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::{Instant, NodeId};
use swim_state::{
    CorruptSnapshot, EntryUpdate, KvUpdateError, Limits, ReplicaConfig, ReplicaEvent, UpdateError,
    WriteId,
};
use thiserror::Error;
use tokio::sync::{broadcast, watch};

use crate::options::{BindError, Options};
use crate::random::RandomSource;
use crate::shared::{BroadcastChannel, ChangeNotifier, Clock, Closed, Node, SharedState};

/// The member and key of an entry that may have changed. A key of `None` means that any of the
/// member's entries may have changed.
pub(crate) type ChangedEntry = (NodeId, Option<Arc<str>>);

/// A [`swim_state::Replica`] shared by the runner and the handles. All modifications go through
/// [`modify`](Self::modify), so that watches never miss a change.
#[derive(Debug)]
pub(crate) struct Replica {
    replica: swim_state::Replica,
    clock: Clock,
    /// The latest KV write that is durable. All earlier writes are durable too.
    durable: watch::Sender<WriteId>,
    /// Whether KV values were restored from disk.
    pub has_saved_values: bool,
    /// Whether the data directory contains a KV snapshot that may belong to another cluster, and
    /// has been neither accepted nor rejected yet.
    pub has_foreign_snapshot: bool,
    /// The feed of changed entries. Changes are sent while the replica is locked, so a reader sees
    /// either all changes of an update or none.
    pub changes: BroadcastChannel<ChangedEntry>,
    notifier: Arc<ChangeNotifier>,
}

impl Replica {
    /// Creates the replica whose changes `table` announces. Returns `None` if entries are disabled.
    pub(crate) fn new(
        options: &Options,
        node: &Node,
        random: &RandomSource,
        table: &SharedState,
    ) -> Option<Self> {
        let entries = options.entries?;
        let limits = Limits::default()
            .with_max_local_len(entries.max_local_len)
            .with_max_remote_len(entries.max_remote_len);
        let config = ReplicaConfig::default()
            .with_limits(limits)
            .with_bootstrap_delay(entries.bootstrap_delay)
            .with_auto_bootstrap(false);
        let (clock, seed) = (table.clock, random.next_u64());
        Some(Self {
            replica: swim_state::Replica::new(node, config, seed, clock.unix_time(), clock.now()),
            clock,
            durable: watch::Sender::default(),
            has_saved_values: false,
            has_foreign_snapshot: false,
            changes: BroadcastChannel::default(),
            notifier: Arc::clone(&table.notifier),
        })
    }

    /// Sets the entries that were passed to the builder.
    pub(crate) fn set_initial_entries(
        &mut self,
        entries: &[(String, Option<Vec<u8>>)],
    ) -> Result<(), BindError> {
        self.update_entries(entries, None, self.clock.now()).map_err(BindError::Entry)
    }

    /// Modifies the replica, then notifies the watches and any writers that are waiting for an ack.
    pub(crate) fn modify<R>(&mut self, change: impl FnOnce(&mut swim_state::Replica) -> R) -> R {
        self.replica.set_unix_time(self.clock.unix_time(), self.clock.now());
        let result = change(&mut self.replica);
        while let Some(event) = self.replica.poll_event() {
            match event {
                ReplicaEvent::EntryChanged(entry) => {
                    self.notify_watches((entry.member, Some(entry.key)))
                }
                ReplicaEvent::EntriesCurrent(member) => self.notify_watches((member, None)),
                _ => self.notifier.notify(),
            }
        }
        self.mark_durable(self.replica.state().last_acked_write());
        result
    }

    /// Sets and removes the local member's state entries.
    pub(crate) fn update_entries(
        &mut self,
        changes: &[(String, Option<Vec<u8>>)],
        ttl: Option<Duration>,
        now: Instant,
    ) -> Result<(), UpdateError> {
        self.modify(|replica| replica.update_entries(&changes_as_entries(changes), ttl, now))
    }

    /// Sets and deletes values in the KV store.
    pub(crate) fn update_kv(
        &mut self,
        node: &Node,
        changes: &[(String, Option<Vec<u8>>)],
        now: Instant,
    ) -> Result<(), KvUpdateError> {
        self.modify(|replica| replica.update_kv(node, &changes_as_entries(changes), now))
    }

    pub(crate) fn restore_kv(&mut self, bytes: &[u8], now: Instant) -> Result<(), CorruptSnapshot> {
        self.modify(|replica| replica.restore_kv(bytes, now))?;
        self.has_saved_values = true;
        Ok(())
    }

    /// Returns `true` if the member is live and its stored entries come from its current process.
    pub(crate) fn is_live_with_current_entries(&self, table: &SharedState, member: NodeId) -> bool {
        table.is_live(member) && self.replica.is_current(member)
    }

    /// Returns `true` if this member has completed its initial state sync, and has decided whether
    /// its saved KV snapshot belongs to this cluster.
    pub(crate) fn is_synchronized(&self) -> bool {
        self.replica.is_synchronized() && !self.has_foreign_snapshot
    }

    pub(crate) fn mark_durable(&self, write: WriteId) {
        self.durable.send_if_modified(|durable| {
            let is_later = write > *durable;
            *durable = write.max(*durable);
            is_later
        });
    }

    pub(crate) fn subscribe_durable_writes(&self) -> watch::Receiver<WriteId> {
        self.durable.subscribe()
    }

    /// Notifies the watches of a changed entry.
    pub(crate) fn notify_watches(&self, change: ChangedEntry) {
        self.changes.send(change);
        self.notifier.notify();
    }
}

impl SharedState {
    /// Subscribes to future entry changes. The receiver is already closed if entries are disabled.
    pub(super) fn subscribe_entry_changes(&self) -> broadcast::Receiver<ChangedEntry> {
        match self.lock_replica() {
            Some(replica) => replica.changes.subscribe(),
            None => broadcast::channel(1).1,
        }
    }
}

impl Deref for Replica {
    type Target = swim_state::Replica;

    fn deref(&self) -> &swim_state::Replica {
        &self.replica
    }
}

fn changes_as_entries(changes: &[(String, Option<Vec<u8>>)]) -> Vec<EntryUpdate<'_>> {
    changes.iter().map(|(key, value)| EntryUpdate { key, value: value.as_deref() }).collect()
}

/// The error returned by operations on state [`Entries`](crate::state::Entries). No entry was
/// changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EntryError {
    /// A key is invalid, for example because it starts with `=` or is too long, or the entries
    /// would exceed their size limit.
    #[error(transparent)]
    Update(swim_state::UpdateError),
    /// This member has [entries](crate::Builder::entry_options) disabled.
    #[error("state entries are disabled on this member")]
    Disabled,
    /// This member has stopped.
    #[error("this member has stopped")]
    Closed,
}

impl From<Closed> for EntryError {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}

/// The error returned by operations on the KV store. The store is unchanged, except after
/// [`NotAcknowledged`](Self::NotAcknowledged) and [`NotSaved`](Self::NotSaved).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum KvError {
    /// A key is empty or too long, the store is full, or the system clock is implausible.
    #[error(transparent)]
    Update(swim_state::KvUpdateError),
    /// This member has [entries](crate::Builder::entry_options) disabled, and the KV store depends
    /// on them.
    #[error("the KV store is unavailable because state entries are disabled on this member")]
    Disabled,
    /// This member is leaving or has left, so no other member would receive the write.
    #[error("this member is leaving or has left; write to another member instead")]
    Leaving,
    /// Another process [has this member's ID](swim_protocol::Lifecycle::IdLost).
    #[error("another process has this member's ID; write to another member instead")]
    IdLost,
    /// This member has neither synchronized with the cluster nor restored saved values, so a write
    /// could overwrite a value that it has never seen. Nothing was changed.
    #[error(
        "this member has not synchronized the KV store yet; check that its seeds are \
         reachable, or bootstrap a new cluster"
    )]
    NotSynchronized,
    /// The write has taken effect locally, but would be lost if this process exited now. It is
    /// still replicated as soon as other members become reachable, and is safe to retry. If the
    /// other members are permanently gone, call [`Swim::bootstrap`](crate::Swim::bootstrap).
    #[error(
        "the write was applied on this node only: within 2 s, no other member has acknowledged \
         it, and it was not saved to disk; it is lost if this node stops now"
    )]
    NotAcknowledged,
    /// Like [`NotAcknowledged`](Self::NotAcknowledged), but this member has a data directory, and
    /// writing to it fails with the given error.
    #[error(
        "the write was applied on this node only: no other member has acknowledged it, and the \
         data directory cannot be written ({0}); it is lost if this node stops now"
    )]
    NotSaved(std::io::ErrorKind),
    /// This member has stopped.
    #[error("this member has stopped")]
    Closed,
}

impl From<Closed> for KvError {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}
