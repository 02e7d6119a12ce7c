//! The state that a voter saves, and the progress of saving it.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use swim_protocol::{Instant, KeyId, Label, NodeId};

use crate::frame::Vote;
use crate::view::{View, Voter};

/// The start of the saved bytes, with the version of their format.
const MAGIC: &[u8] = b"swim-views 1\n";
/// A disk counts as hung if a save takes longer than this.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// A failed save is repeated after this time.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Whether a member can save its votes: see [`Views::disk_status`](crate::Views::disk_status).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DiskStatus {
    /// The member may not vote, so it saves nothing.
    Unused,
    /// No save has failed or hangs.
    Healthy,
    /// The last save failed. The member does not vote until a retry succeeds.
    Failed,
    /// A save has been running for more than five seconds. The member does not vote until it ends.
    Hung,
}

/// What became of the saved state that was passed to [`Views::new`](crate::Views::new). In all
/// cases but the first, the member is a new voter, which the others will use if they need one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Restored {
    /// The member is the same voter as before.
    Intact,
    /// There was no saved state.
    Missing,
    /// The state has a wrong checksum or an unknown format.
    Damaged,
    /// The state was saved by another member, or in another cluster: under another label, or with
    /// a key that this member does not have.
    Foreign,
}

/// What a voter must not forget.
#[derive(Serialize, Deserialize)]
pub(crate) struct Saved {
    pub label: Label,
    /// The primary key at the time of the save.
    pub key: KeyId,
    pub voter: Voter,
    pub view: View,
    pub vote: Vote,
}

/// The member that saved state must belong to. A cluster is identified by its label and its keys.
pub(crate) struct Owner {
    pub id: NodeId,
    pub label: Label,
    pub primary_key: KeyId,
    pub keys: Vec<KeyId>,
}

/// Tracks which version of the state is on disk. One save runs at a time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    /// Counts the changes of the state.
    version: u64,
    saved_version: u64,
    /// The version that is being written, and since when.
    running: Option<(u64, Instant)>,
    /// When the last save failed, unless one has succeeded since.
    failed_at: Option<Instant>,
    /// The version that first had the current disk id.
    id_version: u64,
}

impl Saved {
    pub(crate) fn encode(&self) -> Option<Vec<u8>> {
        let mut bytes = postcard::to_extend(self, MAGIC.to_vec()).ok()?;
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        Some(bytes)
    }

    pub(crate) fn decode(bytes: Option<&[u8]>, owner: &Owner) -> Result<Self, Restored> {
        let bytes = bytes.ok_or(Restored::Missing)?;
        let (content, checksum) = bytes.split_last_chunk().ok_or(Restored::Damaged)?;
        if crc32fast::hash(content) != u32::from_le_bytes(*checksum) {
            return Err(Restored::Damaged);
        }
        let body = content.strip_prefix(MAGIC).ok_or(Restored::Damaged)?;
        let saved: Self = postcard::from_bytes(body).map_err(|_| Restored::Damaged)?;
        if saved.view.number != 0 && !saved.view.is_valid() {
            return Err(Restored::Damaged);
        }
        if saved.voter.id != owner.id
            || saved.label != owner.label
            || !owner.keys.contains(&saved.key)
        {
            return Err(Restored::Foreign);
        }
        Ok(saved)
    }
}

impl Disk {
    pub(crate) fn note_change(&mut self) {
        self.version = self.version.saturating_add(1);
    }

    pub(crate) fn note_new_id(&mut self) {
        self.note_change();
        self.id_version = self.version;
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn has_saved(&self, version: u64) -> bool {
        version <= self.saved_version
    }

    /// Whether the member can be made a voter. With an unsaved id it could not vote after a crash,
    /// and the cluster would have lost a voter although no disk had failed.
    pub(crate) fn is_usable(&self, now: Instant) -> bool {
        self.has_saved(self.id_version) && self.status(now) == DiskStatus::Healthy
    }

    pub(crate) fn status(&self, now: Instant) -> DiskStatus {
        match self.running {
            Some((_, since)) if now.since(since) > SAVE_TIMEOUT => DiskStatus::Hung,
            _ if self.failed_at.is_some() => DiskStatus::Failed,
            _ => DiskStatus::Healthy,
        }
    }

    /// Starts a save if one is needed and possible. Returns whether it did.
    pub(crate) fn begin_save(&mut self, now: Instant) -> bool {
        let is_due = self.running.is_none()
            && !self.has_saved(self.version)
            && self.failed_at.is_none_or(|at| now.since(at) >= RETRY_DELAY);
        if is_due {
            self.running = Some((self.version, now));
        }
        is_due
    }

    pub(crate) fn end_save(&mut self, is_durable: bool, now: Instant) {
        let Some((version, _)) = self.running.take() else { return };
        self.failed_at = (!is_durable).then_some(now);
        if is_durable {
            self.saved_version = version;
        }
    }
}
