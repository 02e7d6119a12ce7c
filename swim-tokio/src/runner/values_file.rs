//! Restores the values of the cluster at the start, and tells when their file lacks a change.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swim_protocol::Instant;

use crate::blocking;
use crate::disk::saved::{DataError, move_aside};
use crate::disk::saved_values;
use crate::shared::Shared;

/// The file says when it was saved, and one of a month ago is not trusted at once. So it is written
/// again after this time, also without a change.
const REFRESH_INTERVAL: Duration = Duration::from_secs(24 * 3_600);

/// The file `ID.values`. A member that has never had a value has none.
#[derive(Debug)]
pub(super) struct ValuesFile {
    path: PathBuf,
    /// The revision of the values that the file has. `None` after a failed write.
    revision: Option<u64>,
    /// `None` if this run has not written it.
    written_at: Option<Instant>,
}

impl ValuesFile {
    /// Gives the saved values to the member. A damaged file is moved aside, and reported in the
    /// second result. `state_path` is the file of the saved state.
    ///
    /// # Errors
    ///
    /// The file cannot be opened: no permission.
    pub(super) async fn restore(
        state_path: &Path,
        shared: &Shared,
    ) -> io::Result<(Self, Option<DataError>)> {
        let mut file =
            Self { path: state_path.with_extension("values"), revision: Some(0), written_at: None };
        // The file stays as it is, for a later run with entries.
        if shared.view.replica().is_none() {
            return Ok((file, None));
        }
        let path = file.path.clone();
        let reason = match blocking::run(move || saved_values::read(&path)).await? {
            None => None,
            Some(Ok(bytes)) => file.take_over(&bytes, shared).err(),
            Some(Err(reason)) => Some(reason),
        };
        let Some(reason) = reason else { return Ok((file, None)) };
        let path = file.path.clone();
        let error = blocking::run(move || {
            let moved_to = move_aside(&path, "values.damaged");
            Ok(DataError::ValuesIgnored { path, moved_to, reason })
        });
        Ok((file, Some(error.await?)))
    }

    pub(super) fn is_outdated(&self, shared: &Shared) -> bool {
        let Some(replica) = shared.view.replica() else { return false };
        let revision = replica.values.revision();
        // The runner asks after each packet, and most members have never had a value.
        if revision == 0 {
            return false;
        }
        if self.revision != Some(revision) {
            return true;
        }
        // A member without contact may have missed removals. Its file must grow old.
        let is_current = replica.is_complete() && shared.view.live_count() > 1;
        is_current
            && self.written_at.is_none_or(|at| shared.clock.now().since(at) >= REFRESH_INTERVAL)
    }

    /// The path and the saved values, if the file lacks a change. It counts as written.
    pub(super) fn next_write(&mut self, shared: &Shared) -> Option<(PathBuf, Vec<u8>)> {
        if !self.is_outdated(shared) {
            return None;
        }
        let replica = shared.view.replica()?;
        self.revision = Some(replica.values.revision());
        self.written_at = Some(shared.clock.now());
        Some((self.path.clone(), replica.save_values()))
    }

    pub(super) fn note_failure(&mut self) {
        self.revision = None;
    }

    fn take_over(&mut self, bytes: &[u8], shared: &Shared) -> Result<(), String> {
        let Some(mut replica) = shared.view.replica() else { return Ok(()) };
        replica.restore_values(bytes, shared.clock.now()).map_err(|error| error.to_string())?;
        self.revision = Some(replica.values.revision());
        Ok(())
    }
}
