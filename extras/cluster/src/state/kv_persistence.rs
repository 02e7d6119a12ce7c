//! Restores the KV store from its snapshot file at startup, and decides when to rewrite that file.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swim_protocol::{Instant, NodeId};
use swim_state::{WriteId, decode_kv_snapshot};

use super::kv_snapshot::{ClusterIdentity, KvSnapshot};
use super::replica::Replica;
use crate::blocking;
use crate::data_dir::state_file::move_aside;
use crate::disk::data_error::DataError;
use crate::disk::private_file;
use crate::shared::{Node, Shared};

/// How often the snapshot is rewritten even if nothing has changed. Rewriting refreshes the
/// timestamp in the snapshot, because a snapshot that is a month old is not trusted immediately at
/// startup.
const REFRESH_INTERVAL: Duration = Duration::from_secs(24 * 3_600);

/// Tracks the KV snapshot file, `ID.values`. A member that has never stored a value has no such
/// file.
#[derive(Debug)]
pub(crate) struct KvPersistence {
    path: PathBuf,
    /// The KV store revision that is on disk, or `None` to force a rewrite.
    revision: Option<u64>,
    /// The cluster identity that is recorded in the file.
    origin: ClusterIdentity,
    /// When the file was last written, or `None` if this process has not written it yet.
    written_at: Option<Instant>,
    /// The snapshot that was read at startup. It is kept until this member is synchronized.
    startup_snapshot: Option<KvSnapshot>,
    /// The path and contents of a backup of the startup snapshot, which must be written before the
    /// snapshot is replaced.
    backup: Option<(PathBuf, Vec<u8>)>,
    /// The ID of the latest local KV write in the snapshot that is currently being saved.
    saving: Option<WriteId>,
    /// When to save ahead of the regular interval, because of a local write.
    save_at: Option<Instant>,
}

/// The file writes that make up one save of the KV store.
pub(crate) struct KvSaveJob {
    backup: Option<(PathBuf, Vec<u8>)>,
    path: PathBuf,
    snapshot: KvSnapshot,
}

impl KvPersistence {
    /// Tells the replica which members the previous run knew, for a bootstrap after an outage.
    pub(crate) fn set_saved_members(shared: &Shared, members: impl Iterator<Item = NodeId>) {
        if let Some(mut replica) = shared.table.lock_replica() {
            replica.modify(|it| it.set_saved_members(members));
        }
    }

    pub(crate) fn is_synchronized(shared: &Shared) -> bool {
        shared.table.lock_replica().is_some_and(|it| it.is_synchronized())
    }

    /// Restores the KV snapshot into the replica if it belongs to this member's cluster. A corrupt
    /// file is moved aside and reported in the returned [`DataError`]. `state_path` is the path of
    /// the state file.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be opened, for example because permission is denied.
    pub(crate) async fn restore(
        state_path: &Path,
        node: &Node,
        shared: &Shared,
    ) -> io::Result<(Self, Option<DataError>)> {
        let mut file = Self {
            path: state_path.with_extension("values"),
            revision: Some(0),
            origin: cluster_identity(node),
            written_at: None,
            startup_snapshot: None,
            backup: None,
            saving: None,
            save_at: None,
        };
        // Leave the file untouched, because a later run may have per-node state enabled.
        if shared.table.lock_replica().is_none() {
            return Ok((file, None));
        }
        let (path, label) = (file.path.clone(), file.origin.label);
        let (local, newer) = blocking::run_on_thread(move || {
            Ok((KvSnapshot::read(&path)?, KvSnapshot::find_newer_snapshot_in_dir(&path, label)))
        })
        .await?;
        let damage = match local {
            Some(Ok(local)) => file.load_snapshot(local, shared).err(),
            Some(Err(reason)) => Some(reason),
            None => None,
        };
        if let Some(newer) = newer {
            file.load_other_member_snapshot(newer, shared);
        }
        let Some(reason) = damage else { return Ok((file, None)) };
        let path = file.path.clone();
        let error = blocking::run_on_thread(move || {
            let moved_to = move_aside(&path, "values.damaged");
            Ok(DataError::KvSnapshotIgnored { path, moved_to, reason })
        });
        Ok((file, Some(error.await?)))
    }

    /// Decides whether the startup snapshot must be restored, backed up or discarded. Does nothing
    /// until this member is synchronized, or has found that no member is synchronized
    /// (`is_cluster_new`).
    pub(crate) fn reconcile_startup_snapshot(
        &mut self,
        node: &Node,
        shared: &Shared,
        is_cluster_new: bool,
    ) {
        if self.startup_snapshot.is_none() {
            return;
        }
        let Some(mut replica) = shared.table.lock_replica() else { return };
        let is_due =
            replica.state().is_synchronized() || (is_cluster_new && replica.has_foreign_snapshot);
        let Some(snapshot) = self.startup_snapshot.take_if(|_| is_due) else { return };
        let report = if std::mem::take(&mut replica.has_foreign_snapshot) {
            self.restore_or_back_up_foreign_snapshot(
                node,
                &snapshot,
                &mut replica,
                is_cluster_new,
                shared.clock.now(),
            )
        } else {
            self.back_up_if_values_deleted(&snapshot, &replica)
        };
        if report.is_some() {
            *shared.data_error.lock() = report;
        }
    }

    /// Updates the cluster identity from the node's encryption keys, and returns `true` if the file
    /// must be rewritten immediately. With outdated key IDs, the file would appear to belong to
    /// another cluster after a crash.
    pub(crate) fn update_cluster_identity(&mut self, node: &Node) -> bool {
        let origin = cluster_identity(node);
        let is_outdated = self.origin != origin && self.revision != Some(0);
        self.origin = origin;
        if is_outdated {
            self.revision = None;
        }
        is_outdated
    }

    /// Schedules a save at `at` or earlier.
    pub(super) fn schedule_save(&mut self, at: Instant) {
        self.save_at = Some(self.save_at.map_or(at, |scheduled| scheduled.min(at)));
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.save_at
    }

    /// Returns `true` once for each scheduled save, when it is due.
    pub(crate) fn take_due_save(&mut self, now: Instant) -> bool {
        self.save_at.take_if(|at| *at <= now).is_some()
    }

    pub(crate) fn needs_save(&self, shared: &Shared) -> bool {
        let Some(replica) = shared.table.lock_replica() else { return false };
        if replica.has_foreign_snapshot {
            return false;
        }
        let revision = replica.kv().revision();
        if self.revision != Some(revision) {
            return true;
        }
        // Return early, because this runs after every packet and most members have never stored a
        // value.
        if revision == 0 {
            return false;
        }
        // A member without peers may have missed deletions, so the timestamp in its file must not
        // be refreshed.
        let is_current = replica.is_synchronized() && shared.table.live_count() > 1;
        let is_stale = self
            .written_at
            .is_none_or(|at| shared.clock.now().saturating_duration_since(at) >= REFRESH_INTERVAL);
        is_current && is_stale
    }

    /// Returns the next save to run, or `None` if the file is up to date. Report the outcome with
    /// [`handle_save_result`](Self::handle_save_result).
    pub(crate) fn next_save_job(&mut self, shared: &Shared) -> Option<KvSaveJob> {
        if !self.needs_save(shared) {
            return None;
        }
        let mut replica = shared.table.lock_replica()?;
        self.revision = Some(replica.kv().revision());
        self.written_at = Some(shared.clock.now());
        self.saving = Some(replica.last_ack_request());
        let bytes = replica.modify(|it| it.save_kv(shared.clock.now()));
        let snapshot = KvSnapshot { origin: self.origin.clone(), bytes };
        Some(KvSaveJob { backup: self.backup.clone(), path: self.path.clone(), snapshot })
    }

    pub(crate) fn handle_save_result(&mut self, is_saved: bool, shared: &Shared) {
        let Some(write) = self.saving.take() else { return };
        if !is_saved {
            self.revision = None;
            return;
        }
        // If a backup was scheduled while the save was running, it still has to be written.
        if self.revision.is_some() {
            self.backup = None;
        }
        // The cluster may never see the disk of a process that has lost its ID.
        if let Some(replica) = shared.table.lock_replica().filter(|it| !it.has_lost_id()) {
            replica.mark_durable(write);
        }
    }

    fn load_snapshot(&mut self, saved: KvSnapshot, shared: &Shared) -> Result<(), String> {
        let Some(mut replica) = shared.table.lock_replica() else { return Ok(()) };
        if saved.origin.is_same_cluster(&self.origin) {
            let restored = replica.restore_kv(&saved.bytes, shared.clock.now());
            restored.map_err(|error| error.to_string())?;
            self.revision = Some(replica.kv().revision());
            if saved.origin != self.origin {
                self.revision = None;
            }
        } else {
            replica.has_foreign_snapshot = true;
            // Prevent the cluster from bootstrapping until this snapshot is accepted or rejected.
            // Otherwise, members without a disk could bootstrap with an empty KV store.
            replica.modify(|it| it.withhold_bootstrap(saved.origin.label == self.origin.label));
        }
        self.startup_snapshot = Some(saved);
        Ok(())
    }

    /// Loads a newer snapshot that was saved under another member ID. Errors are ignored, because
    /// the member that owns the file reports any corruption.
    fn load_other_member_snapshot(&mut self, saved: KvSnapshot, shared: &Shared) {
        if saved.origin.is_same_cluster(&self.origin) {
            let Some(mut replica) = shared.table.lock_replica() else { return };
            let _ = replica.restore_kv(&saved.bytes, shared.clock.now());
        } else if self.startup_snapshot.is_none() {
            let _ = self.load_snapshot(saved, shared);
        }
    }

    /// Restores or backs up a snapshot whose label or keys differ from this member's. Either the
    /// host was moved to another cluster, or the whole cluster was stopped and given a new key. A
    /// key change is assumed if the label is unchanged and the cluster is new and empty. A key
    /// change is also assumed if the label is unchanged and another member has already restored
    /// such a snapshot, leaving a successor marker in the KV store.
    fn restore_or_back_up_foreign_snapshot(
        &mut self,
        node: &Node,
        snapshot: &KvSnapshot,
        replica: &mut Replica,
        is_cluster_new: bool,
        now: Instant,
    ) -> Option<DataError> {
        self.revision = None;
        replica.modify(|it| it.withhold_bootstrap(false));
        let markers = snapshot.origin.successor_marker_keys();
        let is_continued = markers.iter().any(|marker| replica.kv().get(marker).is_some());
        let is_empty = is_cluster_new && replica.kv().latest_versions("").next().is_none();
        let belongs_here = snapshot.origin.label == self.origin.label && (is_continued || is_empty);
        if belongs_here && replica.restore_kv(&snapshot.bytes, now).is_ok() {
            if !is_continued {
                let tombstones: Vec<_> = markers.into_iter().map(|key| (key, None)).collect();
                // A failure is harmless: without the marker, members that start later merely move
                // their snapshots aside.
                let _ = replica.update_kv(node, &tombstones, now);
            }
            return None;
        }
        let moved_to = self.schedule_backup(snapshot, "values.foreign");
        Some(DataError::ForeignKvSnapshot { path: self.path.clone(), moved_to })
    }

    /// Backs up the startup snapshot if the cluster has deleted any of its keys. An operator who
    /// restored the file from a backup expects those keys to return, but they stay deleted and the
    /// file is about to be overwritten.
    fn back_up_if_values_deleted(
        &mut self,
        snapshot: &KvSnapshot,
        replica: &Replica,
    ) -> Option<DataError> {
        let is_deleted = |key| replica.kv().get(key).is_some_and(|it| it.value.is_none());
        let saved = decode_kv_snapshot(&snapshot.bytes).ok()?;
        let deleted = saved.iter().filter(|(key, _)| is_deleted(key)).count();
        if deleted == 0 {
            return None;
        }
        self.revision = None;
        let copy = self.schedule_backup(snapshot, "values.superseded");
        Some(DataError::KvSnapshotSuperseded { deleted, copy })
    }

    fn schedule_backup(&mut self, snapshot: &KvSnapshot, extension: &str) -> PathBuf {
        let path = self.path.with_extension(extension);
        self.backup = Some((path.clone(), snapshot.encode()));
        path
    }
}

impl KvSaveJob {
    /// Writes the backup, if any, and then the snapshot. Blocks the thread.
    pub(crate) fn write_blocking(self) -> io::Result<()> {
        if let Some((path, bytes)) = self.backup {
            replace_file(&path, &bytes)?;
        }
        replace_file(&self.path, &self.snapshot.encode())
    }
}

fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    private_file::replace(path, bytes)
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

fn cluster_identity(node: &Node) -> ClusterIdentity {
    let keys = node.keys().map(|keys| keys.ids().collect()).unwrap_or_default();
    ClusterIdentity { label: node.config().label, keys }
}
