//! Snapshots of the KV store, which persist it across restarts, and the handling of stale
//! snapshots.
//!
//! A snapshot starts with the time at which it was saved, as 8 little-endian bytes of milliseconds
//! since the Unix epoch. The replica entries of all versions follow, encoded as in a state record.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::latest_values::LatestValueTable;
use super::versioned_value::{HORIZON_KEY, Version, VersionRef, replica_entry_key};
use crate::entry_map::entry_len;
use crate::record_codec::{EntryUpdate, REPLICA_PREFIX, encode_record, is_valid_key};

/// The error returned when a KV snapshot cannot be decoded. None of its values were restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the KV snapshot is corrupt")]
pub struct CorruptSnapshot;

/// Decodes a snapshot returned by [`KvStore::save`](super::KvStore::save). Returns its keys and
/// versions in key order, without tombstones.
///
/// # Errors
///
/// Returns [`CorruptSnapshot`] if `bytes` is not a valid snapshot.
pub fn decode_kv_snapshot(bytes: &[u8]) -> Result<Vec<(&str, Version)>, CorruptSnapshot> {
    let versions = Snapshot::decode(bytes).ok_or(CorruptSnapshot)?.versions.into_iter();
    let values = versions.filter(|(key, version)| *key != HORIZON_KEY && version.value.is_some());
    Ok(values.map(|(key, version)| (key, version.to_version())).collect())
}

/// The decoded contents of a snapshot.
pub(super) struct Snapshot<'s> {
    pub saved_at: u64,
    pub versions: Vec<(&'s str, VersionRef<'s>)>,
}

/// Values from a snapshot so old that the cluster may have deleted them and purged their
/// tombstones. The node serves these values locally, but does not replicate them until it knows
/// whether they were deleted.
#[derive(Debug)]
pub(super) struct StaleSnapshotValues {
    /// The restored keys that may have been deleted, because no other member has published a
    /// version of them yet.
    pub keys: BTreeSet<Arc<str>>,
    pub saved_at: u64,
    /// The timestamp of the newest tombstone that had been purged when the snapshot was saved.
    pub horizon: u64,
}

impl<'s> Snapshot<'s> {
    pub(super) fn decode(bytes: &'s [u8]) -> Option<Self> {
        let (saved_at, mut rest) = bytes.split_first_chunk()?;
        let mut versions = Vec::new();
        while !rest.is_empty() {
            let (entry, following) = postcard::take_from_bytes::<EntryUpdate<'_>>(rest).ok()?;
            if !is_valid_key(entry.key) {
                return None;
            }
            versions
                .push((entry.key.strip_prefix(REPLICA_PREFIX)?, VersionRef::decode(entry.value?)?));
            rest = following;
        }
        Some(Self { saved_at: u64::from_le_bytes(*saved_at), versions })
    }

    pub(super) fn encode(table: &LatestValueTable, saved_at: u64, horizon: u64) -> Vec<u8> {
        let mut bytes = saved_at.to_le_bytes().to_vec();
        let mut buffer = Vec::new();
        for (key, version) in table.iter("") {
            let name = replica_entry_key(key);
            let mut version = version.borrowed();
            if **key == *HORIZON_KEY {
                version.time = horizon;
            }
            let encoded = version.encode();
            buffer.resize(entry_len(&name, &encoded), 0);
            let entry = EntryUpdate { key: &name, value: Some(&encoded) };
            bytes.extend_from_slice(encode_record([entry], &mut buffer).unwrap_or_default());
        }
        bytes
    }
}

impl StaleSnapshotValues {
    /// Returns whether the cluster may have deleted a value and purged its tombstone since the
    /// snapshot was saved. A cluster that was down for that whole time has purged no tombstones.
    pub(super) fn may_have_been_deleted(
        &self,
        version: &Version,
        table: &LatestValueTable,
    ) -> bool {
        // A tombstone always has a later timestamp than the value that it replaced, regardless of
        // clock skew.
        table.tombstone_horizon() > self.horizon.max(version.time)
    }
}
