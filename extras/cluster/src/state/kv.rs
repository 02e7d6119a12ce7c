//! The cluster-wide key-value (KV) store: any member can write a value, and values outlive their
//! writer.

use std::sync::Arc;
use std::time::Duration;

use swim_protocol::NodeId;
use swim_state::{CorruptSnapshot, KvStats, Version};
use tokio::sync::watch;
use tokio::time::timeout;

use super::kv_snapshot::KvSnapshot;
use super::replica::{EntryError, KvError};
use crate::disk::data_error::DataError;
use crate::handle::Swim;
use crate::shared::SharedState;
use crate::watch::change_tracking::{ChangeTrackingMap, Changes};
use crate::watch::{ChangeTracker, RequiredHealth, SharedListCache, Watch, WatchSource};

/// How long a write waits for this member to receive the cluster's existing KV data. It is longer
/// than the delay before a new cluster bootstraps.
const SYNCHRONIZATION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a write waits to be acknowledged by another member or saved to disk.
const ACK_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to the cluster-wide key-value store, intended for configuration and feature flags.
/// Returned by [`Swim::kv`].
///
/// Every member has a full copy of the store and can write any key. A value survives as long as at
/// least one member that has it is alive. With [`Builder::data_dir`](crate::Builder::data_dir),
/// values also survive a restart of the whole cluster.
///
/// ```no_run
/// # async fn run(swim: swim_cluster::Swim) -> Result<(), Box<dyn std::error::Error>> {
/// let kv = swim.kv();
/// kv.wait_synchronized().await?; // receive the existing values
/// kv.set("flags/beta", "on").await?;
/// let is_beta = kv.get("flags/beta").is_some_and(|flag| *flag.value == *b"on");
/// # Ok(())
/// # }
/// ```
///
/// **The last writer wins.** If two members write the same key concurrently, or on opposite sides
/// of a partition, one write replaces the other on all members and neither caller is notified. Do
/// not use the store for locks or counters, which require consensus.
///
/// The store is replicated through state entries, so it is unavailable if
/// [entries](crate::Builder::entry_options) are disabled.
#[derive(Clone, Debug)]
pub struct KvStore(Swim);

/// A value in the KV store, with its key, timestamp and writer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Value {
    /// The key.
    pub key: Arc<str>,
    /// The bytes of the value.
    pub value: Arc<[u8]>,
    /// When the value was written, in milliseconds since the Unix epoch. The timestamp comes from
    /// the writer's clock, but is always later than that of the value it replaced. All members see
    /// the same timestamp.
    pub time: u64,
    /// The member that wrote the value. This field is not authenticated: any member can claim any
    /// writer.
    pub writer: NodeId,
}

/// The record that a value was deleted. Returned by [`KvStore::tombstone`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tombstone {
    /// When the value was deleted. See [`Value::time`].
    pub time: u64,
    /// The member that deleted the value. See [`Value::writer`].
    pub writer: NodeId,
}

/// A watch over the KV values whose keys start with a given prefix. Created by [`KvStore::watch`].
///
/// All changes from a single [`update`](KvStore::update) are reported together. A value that is
/// rewritten with the same bytes is reported as changed, because its timestamp has changed.
pub type KvWatch = Watch<Value>;

/// The criteria that select the values of a watch.
#[derive(Clone)]
struct KvWatchFilter {
    table: Arc<SharedState>,
    prefix: Arc<str>,
}

struct KvWatchSource {
    selection: KvWatchFilter,
    list: SharedListCache<Value, KvChangeTracker>,
}

/// Maintains a copy of the selected values and tracks changes to them.
struct KvChangeTracker {
    selection: KvWatchFilter,
    values: ChangeTrackingMap<Arc<str>, Value>,
    /// The revision of the KV store at which `values` was copied.
    revision: u64,
}

/// # Key-value store
impl Swim {
    /// Returns a handle to the cluster-wide key-value store. Any member can write a value, and
    /// values outlive their writer.
    pub fn kv(&self) -> KvStore {
        KvStore(self.clone())
    }

    /// Bootstraps the cluster by declaring that the currently live members are its only members.
    /// This member becomes [synchronized](crate::state::Entries::wait_synchronized) with the data
    /// it already has, and its writes no longer wait for members that are currently dead.
    ///
    /// Only call this method at an operator's request. If the missing members are only partitioned,
    /// the two KV stores merge when the partition heals, and writes made here in the meantime
    /// overwrite their values.
    ///
    /// # Errors
    ///
    /// Returns [`KvError::Disabled`] if entries are disabled, [`KvError::IdLost`] if another
    /// process has this member's ID, or [`KvError::Closed`] if this member has stopped.
    pub async fn bootstrap(&self) -> Result<(), KvError> {
        self.state_driver.call(|driver, member| driver.force_kv_bootstrap(member)).await?
    }
}

impl KvStore {
    /// Sets a value and waits until the write is durable: either another member with a KV store has
    /// it, or it has been saved in [`Builder::data_dir`](crate::Builder::data_dir). This usually
    /// takes one round trip. If this member has no data directory and knows of no other member with
    /// a KV store, live or dead, the call returns immediately.
    ///
    /// A member that has no saved values first waits up to 5 s until it is
    /// [synchronized](Self::wait_synchronized).
    ///
    /// Rewriting a key with the same bytes still counts as a write, because the new write must
    /// override any earlier write on the other side of a partition.
    ///
    /// # Errors
    ///
    /// Returns [`KvError::NotAcknowledged`] or [`KvError::NotSaved`] if the write is not durable
    /// after 2 s. The write has then taken effect on this member only.
    ///
    /// All other errors leave the store unchanged:
    ///
    /// - [`KvError::Update`] if the key is empty or longer than 254 bytes, the store would exceed 1
    ///   MiB, too many keys were deleted in the last hour, or the system clock is implausible. Each
    ///   value counts as its key and bytes plus 64 bytes of overhead.
    /// - [`KvError::NotSynchronized`] if this member has not synchronized in time.
    /// - [`KvError::IdLost`] if another process has this member's ID.
    /// - [`KvError::Disabled`] if entries are disabled.
    /// - [`KvError::Leaving`] or [`KvError::Closed`] if this member is leaving or has stopped.
    pub async fn set(&self, key: &str, value: impl AsRef<[u8]>) -> Result<(), KvError> {
        self.update([(key, Some(value))]).await
    }

    /// Deletes a value. Deleting a key that does not exist is not an error. Members keep the
    /// tombstone for 30 days.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`set`](Self::set), except that a deletion does not need free
    /// space in the store.
    pub async fn remove(&self, key: &str) -> Result<(), KvError> {
        self.update([(key, None::<&[u8]>)]).await
    }

    /// Sets and deletes several values with a single timestamp. A value of `None` deletes the key.
    ///
    /// Running members receive the changes together, but this is not a transaction: conflicts with
    /// other writes are resolved separately for each key.
    ///
    /// ```no_run
    /// # async fn run(kv: swim_cluster::state::KvStore) -> Result<(), Box<dyn std::error::Error>> {
    /// kv.update([("db/primary", Some("db-2")), ("db/maintenance", None)]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`set`](Self::set).
    pub async fn update<K: AsRef<str>, V: AsRef<[u8]>>(
        &self,
        changes: impl IntoIterator<Item = (K, Option<V>)>,
    ) -> Result<(), KvError> {
        let changes = to_owned_changes(changes);
        if self.0.shared.table.lock_replica().is_some_and(|replica| replica.has_lost_id()) {
            return Err(KvError::IdLost);
        }
        if !self.is_synchronized() && !self.has_saved_values() {
            let synchronized = timeout(SYNCHRONIZATION_TIMEOUT, self.wait_synchronized()).await;
            synchronized.map_err(|_| KvError::NotSynchronized)??;
        }
        let write = self.0.state_driver.call(move |driver, member| {
            driver.update_kv(member, &changes)?;
            driver.start_making_writes_durable(member)
        });
        let write = write.await??;
        let replica =
            self.0.shared.table.lock_replica().map(|replica| replica.subscribe_durable_writes());
        let mut durable = replica.ok_or(KvError::Disabled)?;
        match timeout(ACK_TIMEOUT, durable.wait_for(|durable| *durable >= write)).await {
            Ok(Ok(_)) => Ok(()),
            _ => match *self.0.shared.data_error.lock() {
                Some(DataError::WriteFailed { kind, .. }) => Err(KvError::NotSaved(kind)),
                _ => Err(KvError::NotAcknowledged),
            },
        }
    }

    /// Like [`update`](Self::update), but does not wait for synchronization or for an
    /// acknowledgment. Writes are batched, so they are lost if this process is killed within about
    /// 50 ms, or while it cannot reach another member. [`leave`](swim_tokio::Swim::leave) waits up
    /// to 8 s for another member to receive them.
    ///
    /// # Errors
    ///
    /// Returns an error if the write is rejected, for the reasons listed under [`set`](Self::set).
    /// On error, nothing is changed.
    pub async fn update_unacknowledged<K: AsRef<str>, V: AsRef<[u8]>>(
        &self,
        changes: impl IntoIterator<Item = (K, Option<V>)>,
    ) -> Result<(), KvError> {
        let changes = to_owned_changes(changes);
        self.0.state_driver.call(move |driver, member| driver.update_kv(member, &changes)).await?
    }

    /// Returns the value of `key` from the local copy of the store.
    pub fn get(&self, key: &str) -> Option<Value> {
        Value::from_stored_version(&key.into(), self.0.shared.table.lock_replica()?.kv().get(key)?)
    }

    /// Returns when and by which member `key` was deleted. Returns `None` if the key has a value,
    /// or if the local copy of the store has no tombstone for it.
    pub fn tombstone(&self, key: &str) -> Option<Tombstone> {
        let replica = self.0.shared.table.lock_replica()?;
        let version = replica.kv().get(key).filter(|version| version.value.is_none())?;
        Some(Tombstone { time: version.time, writer: version.writer })
    }

    /// Returns the values whose keys start with `prefix`, sorted by key. Reads the local copy of
    /// the store.
    pub fn list(&self, prefix: &str) -> Vec<Value> {
        let Some(replica) = self.0.shared.table.lock_replica() else { return Vec::new() };
        replica
            .kv()
            .latest_versions(prefix)
            .filter_map(|(key, it)| Value::from_stored_version(key, it))
            .collect()
    }

    /// Returns a watch over the values whose keys start with `prefix`.
    ///
    /// ```no_run
    /// # async fn watch(swim: swim_cluster::Swim) -> Result<(), swim_cluster::error::Closed> {
    /// let mut flags = swim.kv().watch("flags/");
    /// loop {
    ///     let changes = flags.changed().await?; // the first call reports all flags
    ///     for flag in changes.added.iter().chain(&changes.changed) {
    ///         println!("{} = {:?}, set by {}", flag.key, flag.value, flag.writer);
    ///     }
    ///     for flag in &changes.removed {
    ///         println!("{} is gone", flag.key);
    ///     }
    /// }
    /// # }
    /// ```
    pub fn watch(&self, prefix: &str) -> KvWatch {
        let selection =
            KvWatchFilter { table: Arc::clone(&self.0.shared.table), prefix: prefix.into() };
        Watch::new(KvWatchSource { selection, list: SharedListCache::new() })
    }

    /// Waits until this member has received the values that the cluster had when it joined. Like
    /// [`Entries::wait_synchronized`](crate::state::Entries::wait_synchronized), this method waits
    /// indefinitely if no seed responds. Values saved by the previous run can be read in the
    /// meantime. Cancel safe.
    ///
    /// # Errors
    ///
    /// Returns [`KvError::Disabled`] if entries are disabled, or [`KvError::Closed`] if this member
    /// has stopped.
    pub async fn wait_synchronized(&self) -> Result<(), KvError> {
        self.0.entries().wait_synchronized().await.map_err(|error| match error {
            EntryError::Disabled => KvError::Disabled,
            _ => KvError::Closed,
        })
    }

    /// Returns `true` if this member has received the values that the cluster had when it joined. A
    /// member that is alone only bootstraps the cluster after a call to
    /// [`wait_synchronized`](Self::wait_synchronized). A member that loses its ID becomes
    /// unsynchronized again.
    pub fn is_synchronized(&self) -> bool {
        self.0.shared.table.lock_replica().is_some_and(|replica| replica.is_synchronized())
    }

    /// Returns `true` if this member has restored values from its data directory. The restored
    /// values may be stale until the member [is synchronized](Self::is_synchronized).
    pub fn has_saved_values(&self) -> bool {
        self.0.shared.table.lock_replica().is_some_and(|replica| replica.has_saved_values)
    }

    /// After [`leave`](swim_tokio::Swim::leave), returns the number of local writes that no other
    /// member acknowledged in time. These writes may be lost.
    pub fn unconfirmed_at_leave(&self) -> usize {
        self.0.shared.table.lock_replica().map_or(0, |replica| replica.unconfirmed_at_leave())
    }

    /// Returns statistics about the store: how much of its capacity is used, and how many values
    /// were rejected or dropped.
    pub fn stats(&self) -> KvStats {
        self.0.shared.table.lock_replica().map(|replica| replica.kv().stats()).unwrap_or_default()
    }
}

impl Value {
    /// Creates a value, for testing code that reads the KV store.
    pub fn new(key: &str, value: impl AsRef<[u8]>, time: u64, writer: NodeId) -> Self {
        Self { key: key.into(), value: value.as_ref().into(), time, writer }
    }

    /// Decodes the contents of an `ID.values` snapshot file from a data directory, and returns its
    /// values sorted by key. To restore a backup, pass the values to [`KvStore::update`], because
    /// only a new write can override a later deletion.
    ///
    /// # Errors
    ///
    /// Returns [`CorruptSnapshot`] if the bytes are not a snapshot or are corrupt.
    pub fn decode_snapshot(file: &[u8]) -> Result<Vec<Self>, CorruptSnapshot> {
        let saved = KvSnapshot::decode(file).map_err(|_| CorruptSnapshot)?;
        let versions = swim_state::decode_kv_snapshot(&saved.bytes)?;
        Ok(versions
            .iter()
            .filter_map(|(key, it)| Self::from_stored_version(&Arc::from(*key), it))
            .collect())
    }

    /// Converts a stored version into a value. Returns `None` for a tombstone.
    fn from_stored_version(key: &Arc<str>, version: &Version) -> Option<Self> {
        let value = version.value.clone()?;
        Some(Self { key: Arc::clone(key), value, time: version.time, writer: version.writer })
    }

    /// Compares two values for the same key, skipping the byte comparison if they share an
    /// allocation.
    fn is_same(&self, other: &Self) -> bool {
        let has_same_bytes = Arc::ptr_eq(&self.value, &other.value) || self.value == other.value;
        self.time == other.time && self.writer == other.writer && has_same_bytes
    }
}

impl WatchSource<Value> for KvWatchSource {
    fn list(&self) -> Arc<[Value]> {
        self.list.refreshed_list(|| KvChangeTracker::new(self.selection.clone()))
    }

    fn new_change_tracker(&self) -> Box<dyn ChangeTracker<Value>> {
        Box::new(KvChangeTracker::new(self.selection.clone()))
    }

    fn change_notifications(&self) -> watch::Receiver<()> {
        self.selection.table.notifier.subscribe()
    }

    /// Returns an equivalent source. Member health does not affect a KV watch, because KV values do
    /// not belong to any member.
    fn with_required_health(&self, _: RequiredHealth) -> Arc<dyn WatchSource<Value>> {
        Arc::new(Self { selection: self.selection.clone(), list: SharedListCache::new() })
    }
}

impl KvChangeTracker {
    fn new(selection: KvWatchFilter) -> Self {
        Self { selection, values: ChangeTrackingMap::new(Value::is_same), revision: 0 }
    }
}

impl ChangeTracker<Value> for KvChangeTracker {
    fn items(&self) -> Arc<[Value]> {
        self.values.current.values().cloned().collect()
    }

    /// Copies all selected values under a single lock, so that a watch never sees a partial update.
    fn catch_up(&mut self) {
        let Some(replica) = self.selection.table.lock_replica() else { return };
        if replica.kv().revision() == self.revision {
            return;
        }
        self.revision = replica.kv().revision();
        let versions = replica.kv().latest_versions(&self.selection.prefix);
        let values: Vec<_> =
            versions.filter_map(|(key, it)| Value::from_stored_version(key, it)).collect();
        drop(replica);
        self.values
            .replace_range(.., values.into_iter().map(|value| (Arc::clone(&value.key), value)));
    }

    fn take_changes(&mut self) -> Changes<Value> {
        self.values.take_changes(|_, value| value)
    }

    fn change_count(&self) -> u64 {
        self.values.change_count()
    }
}

fn to_owned_changes<K: AsRef<str>, V: AsRef<[u8]>>(
    changes: impl IntoIterator<Item = (K, Option<V>)>,
) -> Vec<(String, Option<Vec<u8>>)> {
    let mut owned = Vec::new();
    for (key, value) in changes {
        owned.push((key.as_ref().to_owned(), value.map(|value| value.as_ref().to_vec())));
    }
    owned
}
