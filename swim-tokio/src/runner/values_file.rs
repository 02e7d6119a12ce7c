//! Restores the values of the cluster at the start, and decides when their file is written.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swim_protocol::Instant;
use swim_state::{WriteId, read_saved_values};

use crate::blocking;
use crate::disk::private_file;
use crate::disk::saved::{DataError, move_aside};
use crate::disk::saved_values::{Origin, SavedValues};
use crate::shared::{Node, Replica, Shared};

/// The file says when it was saved, and one of a month ago is not trusted at once. So it is written
/// again after this time, also without a change.
const REFRESH_INTERVAL: Duration = Duration::from_secs(24 * 3_600);

/// The file `ID.values`. A member that has never had a value has none.
#[derive(Debug)]
pub(super) struct ValuesFile {
    path: PathBuf,
    /// The revision of the values that the file has. `None` if it must be written anyway.
    revision: Option<u64>,
    /// The cluster that the file names.
    origin: Origin,
    /// `None` if this run has not written it.
    written_at: Option<Instant>,
    /// The file as it was at the start, until this member is synchronised.
    found: Option<SavedValues>,
    /// A copy of that file, which must be on disk before the file is replaced.
    copy: Option<(PathBuf, Vec<u8>)>,
    /// The latest write of this member that the running save includes.
    saving: Option<WriteId>,
}

/// What one save does to the disk.
pub(super) struct Save {
    copy: Option<(PathBuf, Vec<u8>)>,
    path: PathBuf,
    values: SavedValues,
}

impl ValuesFile {
    /// Gives the saved values to the member, if they belong to its cluster. A damaged file is moved
    /// aside, and reported in the second result. `state_path` is the file of the saved state.
    ///
    /// # Errors
    ///
    /// The file cannot be opened: no permission.
    pub(super) async fn restore(
        state_path: &Path,
        node: &Node,
        shared: &Shared,
    ) -> io::Result<(Self, Option<DataError>)> {
        let mut file = Self {
            path: state_path.with_extension("values"),
            revision: Some(0),
            origin: origin_of(node),
            written_at: None,
            found: None,
            copy: None,
            saving: None,
        };
        // The file stays as it is, for a later run with entries.
        if shared.view.replica().is_none() {
            return Ok((file, None));
        }
        let (path, label) = (file.path.clone(), file.origin.label);
        let (own, newer) = blocking::run(move || {
            Ok((SavedValues::read(&path)?, SavedValues::read_newer(&path, label)))
        })
        .await?;
        let damage = match own {
            Some(Ok(own)) => file.take_over(own, shared).err(),
            Some(Err(reason)) => Some(reason),
            None => None,
        };
        if let Some(newer) = newer {
            file.take_over_newer(newer, shared);
        }
        let Some(reason) = damage else { return Ok((file, None)) };
        let path = file.path.clone();
        let error = blocking::run(move || {
            let moved_to = move_aside(&path, "values.damaged");
            Ok(DataError::ValuesIgnored { path, moved_to, reason })
        });
        Ok((file, Some(error.await?)))
    }

    /// Decides what becomes of the file that this member has found, once it is synchronised, or
    /// knows that there is no synchronised member (`is_cluster_new`).
    pub(super) fn decide(&mut self, node: &Node, shared: &Shared, is_cluster_new: bool) {
        if self.found.is_none() {
            return;
        }
        let Some(mut replica) = shared.view.replica() else { return };
        let is_due = replica.state().is_complete() || (is_cluster_new && replica.has_foreign_file);
        let Some(found) = self.found.take_if(|_| is_due) else { return };
        let report = if std::mem::take(&mut replica.has_foreign_file) {
            self.decide_on_foreign(node, &found, &mut replica, is_cluster_new, shared.clock.now())
        } else {
            self.keep_if_superseded(&found, &replica)
        };
        if report.is_some() {
            *shared.data_error.lock() = report;
        }
    }

    /// Returns whether the keys have changed, so that the file must be written at once. Otherwise
    /// it would seem to be of another cluster after a crash.
    pub(super) fn note_keys(&mut self, node: &Node) -> bool {
        let origin = origin_of(node);
        let is_outdated = self.origin != origin && self.revision != Some(0);
        self.origin = origin;
        if is_outdated {
            self.revision = None;
        }
        is_outdated
    }

    pub(super) fn is_outdated(&self, shared: &Shared) -> bool {
        let Some(replica) = shared.view.replica() else { return false };
        if replica.has_foreign_file {
            return false;
        }
        let revision = replica.values().revision();
        if self.revision != Some(revision) {
            return true;
        }
        // The runner asks after each packet, and most members have never had a value.
        if revision == 0 {
            return false;
        }
        // A member without contact may have missed removals. Its file must grow old.
        let is_current = replica.is_complete() && shared.view.live_count() > 1;
        let is_stale =
            self.written_at.is_none_or(|at| shared.clock.now().since(at) >= REFRESH_INTERVAL);
        is_current && is_stale
    }

    /// What to write, if the file lacks a change. Call [`note_result`](Self::note_result) then.
    pub(super) fn next_save(&mut self, shared: &Shared) -> Option<Save> {
        if !self.is_outdated(shared) {
            return None;
        }
        let mut replica = shared.view.replica()?;
        self.revision = Some(replica.values().revision());
        self.written_at = Some(shared.clock.now());
        self.saving = Some(replica.requested_write());
        let bytes = replica.change(|it| it.save_values(shared.clock.now()));
        let values = SavedValues { origin: self.origin.clone(), bytes };
        Some(Save { copy: self.copy.clone(), path: self.path.clone(), values })
    }

    pub(super) fn note_result(&mut self, is_saved: bool, shared: &Shared) {
        let Some(write) = self.saving.take() else { return };
        if !is_saved {
            self.revision = None;
            return;
        }
        // A copy that was decided on during the save is still to be written.
        if self.revision.is_some() {
            self.copy = None;
        }
        if let Some(replica) = shared.view.replica() {
            replica.note_durable(write);
        }
    }

    fn take_over(&mut self, saved: SavedValues, shared: &Shared) -> Result<(), String> {
        let Some(mut replica) = shared.view.replica() else { return Ok(()) };
        if saved.origin.is_same_cluster(&self.origin) {
            let restored = replica.restore_values(&saved.bytes, shared.clock.now());
            restored.map_err(|error| error.to_string())?;
            self.revision = Some(replica.values().revision());
            if saved.origin != self.origin {
                self.revision = None;
            }
        } else {
            replica.has_foreign_file = true;
            // Otherwise members without a disk could bootstrap an empty cluster meanwhile.
            replica.change(|it| it.withhold_bootstrap(saved.origin.label == self.origin.label));
        }
        self.found = Some(saved);
        Ok(())
    }

    /// A damaged file of another id is for that member to report.
    fn take_over_newer(&mut self, saved: SavedValues, shared: &Shared) {
        if saved.origin.is_same_cluster(&self.origin) {
            let Some(mut replica) = shared.view.replica() else { return };
            let _ = replica.restore_values(&saved.bytes, shared.clock.now());
        } else if self.found.is_none() {
            let _ = self.take_over(saved, shared);
        }
    }

    /// The file has another label or other keys. Either the machine was moved to another cluster,
    /// or the whole cluster was stopped and has got a new key. Only in the second case is the label
    /// the same, and the cluster new and empty, or marked by a member that found it so.
    fn decide_on_foreign(
        &mut self,
        node: &Node,
        found: &SavedValues,
        replica: &mut Replica,
        is_cluster_new: bool,
        now: Instant,
    ) -> Option<DataError> {
        self.revision = None;
        replica.change(|it| it.withhold_bootstrap(false));
        let markers = found.origin.markers();
        let is_continued = markers.iter().any(|marker| replica.values().get(marker).is_some());
        let is_empty = is_cluster_new && replica.values().versions("").next().is_none();
        let belongs_here = found.origin.label == self.origin.label && (is_continued || is_empty);
        if belongs_here && replica.restore_values(&found.bytes, now).is_ok() {
            if !is_continued {
                let tombstones: Vec<_> = markers.into_iter().map(|key| (key, None)).collect();
                // Without the marker, members that start later only move their files aside.
                let _ = replica.update_values(node, &tombstones, now);
            }
            return None;
        }
        let moved_to = self.keep_copy(found, "values.foreign");
        Some(DataError::ForeignValues { path: self.path.clone(), moved_to })
    }

    /// An operator who has put a backup in place of the file expects its deleted keys to return.
    /// They do not, and the file is about to be replaced.
    fn keep_if_superseded(&mut self, found: &SavedValues, replica: &Replica) -> Option<DataError> {
        let is_deleted = |key| replica.values().get(key).is_some_and(|it| it.value.is_none());
        let saved = read_saved_values(&found.bytes).ok()?;
        let deleted = saved.iter().filter(|(key, _)| is_deleted(key)).count();
        if deleted == 0 {
            return None;
        }
        self.revision = None;
        let copy = self.keep_copy(found, "values.superseded");
        Some(DataError::ValuesSuperseded { deleted, copy })
    }

    fn keep_copy(&mut self, found: &SavedValues, extension: &str) -> PathBuf {
        let path = self.path.with_extension(extension);
        self.copy = Some((path.clone(), found.encode()));
        path
    }
}

impl Save {
    /// Blocks.
    pub(super) fn run(self) -> io::Result<()> {
        if let Some((path, bytes)) = self.copy {
            replace(&path, &bytes)?;
        }
        replace(&self.path, &self.values.encode())
    }
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    private_file::replace(path, bytes)
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

fn origin_of(node: &Node) -> Origin {
    #[cfg(feature = "crypto")]
    let keys = node.keys().map(|keys| keys.ids().collect()).unwrap_or_default();
    #[cfg(not(feature = "crypto"))]
    let keys = Vec::new();
    Origin { label: node.config().label, keys }
}
