//! The file in which a member saves the values of the cluster. It is replaced atomically.
//!
//! | bytes | contents |
//! |---|---|
//! | 14 | the line `swim-values 2`; an incompatible format has another first line |
//! | 4 | the label of the cluster |
//! | 1 | the number of its keys |
//! | 4 each | the ids of these keys |
//! | any | the result of [`swim_state::Values::save`] |
//! | 4 | the CRC-32 of all bytes before |
//!
//! Numbers are little endian.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use swim_protocol::{KeyId, Label};

use super::private_file;
use super::saved::{UNKNOWN_FORMAT, WRONG_CHECKSUM};

/// The first line, with the version of the format.
const FORMAT: &[u8] = b"swim-values 2\n";
/// A longer file is not a file of values: a member holds at most 16 MiB.
const LEN_MAX: u64 = 17 << 20;
/// The number of other members' files that are tried in a data directory, the newest first.
const OTHER_FILES_MAX: usize = 16;

/// The contents of a file.
#[derive(Debug)]
pub(crate) struct SavedValues {
    pub origin: Origin,
    /// The result of [`swim_state::Values::save`].
    pub bytes: Vec<u8>,
}

/// What identifies the cluster that saved values belong to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub label: Label,
    /// Empty without encryption.
    pub keys: Vec<KeyId>,
}

impl SavedValues {
    /// The contents, or why the file cannot be used. `None` without a file. Blocks.
    ///
    /// # Errors
    ///
    /// The file cannot be opened: a wrong path, or no permission.
    pub(crate) fn read(path: &Path) -> io::Result<Option<Result<Self, String>>> {
        let file = match private_file::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Ok(Some(Err(error.to_string())));
            }
            opened => opened?,
        };
        let mut bytes = Vec::new();
        Ok(Some(match file.take(LEN_MAX).read_to_end(&mut bytes) {
            Ok(_) => Self::decode(&bytes).map_err(str::to_owned),
            Err(error) => Err(format!("cannot be read: {error}")),
        }))
    }

    /// The newest file with this label in the directory of `own_path`, if it is newer than the file
    /// there. A container that is recreated with its volume has another name, and so another file.
    /// Blocks.
    pub(crate) fn read_newer(own_path: &Path, label: Label) -> Option<Self> {
        let own_time = modified(own_path);
        let mut newer: Vec<(Option<SystemTime>, PathBuf)> = Vec::new();
        for entry in fs::read_dir(own_path.parent()?).ok()?.flatten() {
            let path = entry.path();
            let time = modified(&path);
            if path.extension() == own_path.extension() && time > own_time {
                newer.push((time, path));
            }
        }
        newer.sort_unstable();
        let files = newer.iter().rev().take(OTHER_FILES_MAX);
        let mut readable = files.filter_map(|(_, path)| Self::read(path).ok()??.ok());
        readable.find(|saved| saved.origin.label == label)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let Origin { label, keys } = &self.origin;
        let mut bytes = FORMAT.to_vec();
        bytes.extend(label.0.to_le_bytes());
        // A key ring has only a few keys.
        bytes.push(keys.len() as u8);
        bytes.extend(keys.iter().flat_map(|key| key.0.to_le_bytes()));
        bytes.extend_from_slice(&self.bytes);
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let (checked, checksum) = bytes.split_last_chunk().ok_or(UNKNOWN_FORMAT)?;
        let rest = checked.strip_prefix(FORMAT).ok_or(UNKNOWN_FORMAT)?;
        if u32::from_le_bytes(*checksum) != crc32fast::hash(checked) {
            return Err(WRONG_CHECKSUM);
        }
        let (label, rest) = rest.split_first_chunk().ok_or(UNKNOWN_FORMAT)?;
        let (count, rest) = rest.split_first().ok_or(UNKNOWN_FORMAT)?;
        let (keys, rest) = rest.split_at_checked(usize::from(*count) * 4).ok_or(UNKNOWN_FORMAT)?;
        let keys = keys.as_chunks().0.iter().map(|id| KeyId(u32::from_le_bytes(*id))).collect();
        let origin = Origin { label: Label(u32::from_le_bytes(*label)), keys };
        Ok(Self { origin, bytes: rest.to_vec() })
    }
}

impl Origin {
    /// Whether the labels are equal, and both have a key in common or no keys at all.
    pub(crate) fn is_same_cluster(&self, other: &Self) -> bool {
        let has_common_key = self.keys.iter().any(|key| other.keys.contains(key));
        self.label == other.label && (has_common_key || self.keys == other.keys)
    }

    /// The keys of the tombstones with which a cluster records that it continues this one. No list
    /// shows a tombstone, and every member has it for a month.
    pub(crate) fn markers(&self) -> Vec<String> {
        let prefix = format!("\0origin/{:08x}/", self.label.0);
        if self.keys.is_empty() {
            return vec![prefix];
        }
        self.keys.iter().map(|key| format!("{prefix}{key}")).collect()
    }
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|metadata| metadata.modified()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(label: u32, keys: &[u32]) -> Origin {
        Origin { label: Label(label), keys: keys.iter().copied().map(KeyId).collect() }
    }

    #[test]
    fn a_file_round_trips_and_any_changed_or_missing_byte_is_noticed() {
        let saved = SavedValues { origin: origin(7, &[1, 2]), bytes: b"values".to_vec() };
        let file = saved.encode();
        let read = SavedValues::decode(&file).unwrap();
        assert_eq!((read.origin, read.bytes), (saved.origin, saved.bytes));
        for index in 0..file.len() {
            let mut changed = file.clone();
            changed[index] ^= 1;
            assert!(SavedValues::decode(&changed).is_err(), "byte {index}");
            assert!(SavedValues::decode(&file[..index]).is_err(), "{index} bytes");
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
