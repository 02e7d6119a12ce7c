//! The snapshot file in which a member persists the KV store. The file is replaced atomically.
//!
//! | bytes | contents |
//! |---|---|
//! | 14 | the line `swim-values 2`; an incompatible format changes this line |
//! | 4 | the label of the cluster |
//! | 1 | the number of encryption keys |
//! | 4 each | the key IDs |
//! | any | the result of [`swim_state::KvStore::save`] |
//! | 4 | the CRC-32 of all preceding bytes |
//!
//! Integers are little-endian.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use swim_protocol::Label;
use swim_protocol::encryption::KeyId;

use crate::data_dir::state_file::{UNKNOWN_FORMAT, WRONG_CHECKSUM};
use crate::disk::private_file;

/// The first line of the file, which includes the format version.
const FORMAT_HEADER: &[u8] = b"swim-values 2\n";
/// The maximum size of a valid snapshot file. A member stores at most 16 MiB of KV data.
const MAX_FILE_LEN: u64 = 17 << 20;
/// The maximum number of other members' snapshots to try in a data directory, newest first.
const MAX_OTHER_FILES: usize = 16;

/// The contents of a KV snapshot file.
#[derive(Debug)]
pub(super) struct KvSnapshot {
    pub origin: ClusterIdentity,
    /// The serialized store, as returned by [`swim_state::KvStore::save`].
    pub bytes: Vec<u8>,
}

/// The label and key IDs that identify the cluster to which a KV snapshot belongs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterIdentity {
    pub label: Label,
    /// The IDs of the encryption keys. Empty if the cluster is not encrypted.
    pub keys: Vec<KeyId>,
}

impl KvSnapshot {
    /// Reads the snapshot at `path`, blocking the thread. Returns `None` if the file does not
    /// exist, and an inner error with the reason if the file is unusable.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be opened, for example because the path is wrong or
    /// permission is denied.
    pub(super) fn read(path: &Path) -> io::Result<Option<Result<Self, String>>> {
        let file = match private_file::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Ok(Some(Err(error.to_string())));
            }
            opened => opened?,
        };
        let mut bytes = Vec::new();
        Ok(Some(match file.take(MAX_FILE_LEN).read_to_end(&mut bytes) {
            Ok(_) => Self::decode(&bytes).map_err(str::to_owned),
            Err(error) => Err(format!("cannot be read: {error}")),
        }))
    }

    /// Returns the newest snapshot with `label` in the directory of `local_path`, provided that it
    /// is newer than the file at `local_path`. This lets a container find its old snapshot after it
    /// is recreated with the same volume but a new member name. Blocks the thread.
    pub(super) fn find_newer_snapshot_in_dir(local_path: &Path, label: Label) -> Option<Self> {
        let local_time = modification_time(local_path);
        let mut newer: Vec<(Option<SystemTime>, PathBuf)> = Vec::new();
        for entry in fs::read_dir(local_path.parent()?).ok()?.flatten() {
            let path = entry.path();
            let time = modification_time(&path);
            if path.extension() == local_path.extension() && time > local_time {
                newer.push((time, path));
            }
        }
        newer.sort_unstable();
        let files = newer.iter().rev().take(MAX_OTHER_FILES);
        let mut readable = files.filter_map(|(_, path)| Self::read(path).ok()??.ok());
        readable.find(|saved| saved.origin.label == label)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let ClusterIdentity { label, keys } = &self.origin;
        let mut bytes = FORMAT_HEADER.to_vec();
        bytes.extend(label.0.to_le_bytes());
        // The cast cannot truncate, because a key ring holds only a few keys.
        bytes.push(keys.len() as u8);
        bytes.extend(keys.iter().flat_map(|key| key.0.to_le_bytes()));
        bytes.extend_from_slice(&self.bytes);
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let (checked, checksum) = bytes.split_last_chunk().ok_or(UNKNOWN_FORMAT)?;
        let rest = checked.strip_prefix(FORMAT_HEADER).ok_or(UNKNOWN_FORMAT)?;
        if u32::from_le_bytes(*checksum) != crc32fast::hash(checked) {
            return Err(WRONG_CHECKSUM);
        }
        let (label, rest) = rest.split_first_chunk().ok_or(UNKNOWN_FORMAT)?;
        let (count, rest) = rest.split_first().ok_or(UNKNOWN_FORMAT)?;
        let (keys, rest) = rest.split_at_checked(usize::from(*count) * 4).ok_or(UNKNOWN_FORMAT)?;
        let keys = keys.as_chunks().0.iter().map(|id| KeyId(u32::from_le_bytes(*id))).collect();
        let origin = ClusterIdentity { label: Label(u32::from_le_bytes(*label)), keys };
        Ok(Self { origin, bytes: rest.to_vec() })
    }
}

impl ClusterIdentity {
    /// Returns `true` if the labels are equal, and the clusters either share a key or are both
    /// unencrypted.
    pub(super) fn is_same_cluster(&self, other: &Self) -> bool {
        let has_common_key = self.keys.iter().any(|key| other.keys.contains(key));
        self.label == other.label && (has_common_key || self.keys == other.keys)
    }

    /// Returns the KV keys of the successor markers for the cluster identified by `self`. A cluster
    /// that restarts with new encryption keys writes these markers, as tombstones, to record that
    /// it continues the old cluster. Tombstones are used because listings never show them and every
    /// member keeps them for a month.
    pub(super) fn successor_marker_keys(&self) -> Vec<String> {
        let prefix = format!("\0origin/{:08x}/", self.label.0);
        if self.keys.is_empty() {
            return vec![prefix];
        }
        self.keys.iter().map(|key| format!("{prefix}{key}")).collect()
    }
}

fn modification_time(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|metadata| metadata.modified()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(label: u32, keys: &[u32]) -> ClusterIdentity {
        ClusterIdentity { label: Label(label), keys: keys.iter().copied().map(KeyId).collect() }
    }

    #[test]
    fn a_file_round_trips_and_any_changed_or_missing_byte_is_noticed() {
        let saved = KvSnapshot { origin: origin(7, &[1, 2]), bytes: b"values".to_vec() };
        let file = saved.encode();
        let read = KvSnapshot::decode(&file).unwrap();
        assert_eq!((read.origin, read.bytes), (saved.origin, saved.bytes));
        for index in 0..file.len() {
            let mut changed = file.clone();
            changed[index] ^= 1;
            assert!(KvSnapshot::decode(&changed).is_err(), "byte {index}");
            assert!(KvSnapshot::decode(&file[..index]).is_err(), "{index} bytes");
        }
    }

    #[test]
    fn a_cluster_is_the_same_with_an_equal_label_and_a_common_key() {
        assert!(origin(1, &[]).is_same_cluster(&origin(1, &[])));
        assert!(origin(1, &[5, 6]).is_same_cluster(&origin(1, &[7, 6])));
        assert!(!origin(1, &[5]).is_same_cluster(&origin(1, &[6])));
        assert!(!origin(1, &[]).is_same_cluster(&origin(1, &[6])));
        assert!(!origin(1, &[5]).is_same_cluster(&origin(2, &[5])));
    }
}
