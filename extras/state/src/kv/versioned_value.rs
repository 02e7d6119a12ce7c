//! Timestamped versions of KV values: their encoding in replica entries, and the valid range of
//! timestamps.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use swim_protocol::NodeId;

use crate::record_codec::{MAX_KEY_LEN, REPLICA_PREFIX};

/// The maximum length of a key in the KV store, in bytes.
pub const MAX_KV_KEY_LEN: usize = MAX_KEY_LEN - REPLICA_PREFIX.len();
/// The capacity of the KV store in bytes, counting each key, its value and 64 bytes of overhead.
pub const MAX_KV_STORE_LEN: usize = 1 << 20;

/// The reserved key of the *horizon*, a special tombstone whose timestamp is that of the newest
/// purged tombstone. No value can have this key.
pub(super) const HORIZON_KEY: &str = "";
/// The latest time that a writer's clock may show: the year 2500, in milliseconds since the Unix
/// epoch.
pub(super) const MAX_CLOCK: u64 = 16_725_225_600_000;
/// How far a version's timestamp may be ahead of the local clock: 1,000 years, in milliseconds.
///
/// With this limit, a node whose clock shows 1970 accepts every writer's timestamps, but no node
/// accepts a timestamp given in microseconds. The limit is relative to the clock because, with a
/// fixed limit, a version that had the maximum timestamp could never be overwritten.
const MAX_CLOCK_SKEW: u64 = 31_557_600_000_000;
/// The bytes that each version counts against the capacity in addition to its key and value. This
/// is more than the overhead of a replica entry.
const VERSION_OVERHEAD: usize = 64;

/// The values of the tag byte that follows the timestamp and the writer ID.
const TAG_TOMBSTONE: u8 = 0;
const TAG_VALUE: u8 = 1;

/// The latest write to a key in the KV store: either a value or a tombstone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Version {
    /// The timestamp of the write, in milliseconds since the Unix epoch. It is taken from the
    /// writer's clock, but is always later than the version that the write replaced.
    pub time: u64,
    /// The member that claims to have made the write. The claim is not verified.
    pub writer: NodeId,
    /// The value, or `None` if this version is a tombstone.
    pub value: Option<Arc<[u8]>>,
}

/// A borrowed [`Version`]. Conflicts are resolved by the derived `Ord`, so the order of the fields
/// is part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VersionRef<'v> {
    pub time: u64,
    pub writer: NodeId,
    pub value: Option<&'v [u8]>,
}

impl Version {
    pub(super) fn borrowed(&self) -> VersionRef<'_> {
        VersionRef { time: self.time, writer: self.writer, value: self.value.as_deref() }
    }
}

impl<'v> VersionRef<'v> {
    /// Decodes the value of a replica entry. Returns `None` if it is malformed, or has a tag that
    /// was added in a later release.
    pub(super) fn decode(bytes: &'v [u8]) -> Option<Self> {
        let (time, rest) = bytes.split_first_chunk()?;
        let (writer, rest) = rest.split_first_chunk()?;
        let value = match rest {
            [TAG_TOMBSTONE] => None,
            [TAG_VALUE, value @ ..] => Some(value),
            _ => return None,
        };
        let writer = NodeId::new(u64::from_le_bytes(*writer));
        Some(Self { time: u64::from_le_bytes(*time), writer, value })
    }

    /// Encodes the version as the value of a replica entry.
    pub(super) fn encode(self) -> Vec<u8> {
        let time = self.time.to_le_bytes();
        let writer = self.writer.number().to_le_bytes();
        let kind = if self.value.is_some() { TAG_VALUE } else { TAG_TOMBSTONE };
        [&time[..], &writer, &[kind], self.value.unwrap_or_default()].concat()
    }

    /// Returns whether a valid writer could have created this version. `clock` is the local time,
    /// in milliseconds since the Unix epoch.
    pub(super) fn is_plausible(self, key: &str, clock: u64) -> bool {
        let is_value_without_key = key == HORIZON_KEY && self.value.is_some();
        self.time <= max_accepted_timestamp(clock)
            && self.len(key) <= MAX_KV_STORE_LEN
            && !is_value_without_key
    }

    /// Returns the number of bytes that the version counts against the store's capacity.
    pub(super) fn len(self, key: &str) -> usize {
        let value_len = self.value.map_or(0, <[u8]>::len);
        key.len().saturating_add(value_len).saturating_add(VERSION_OVERHEAD)
    }

    pub(super) fn to_version(self) -> Version {
        Version { time: self.time, writer: self.writer, value: self.value.map(Arc::from) }
    }
}

/// Returns the key of the replica entry for the KV key `key`.
pub(super) fn replica_entry_key(key: &str) -> String {
    [REPLICA_PREFIX, key].concat()
}

/// Returns the latest timestamp that a node accepts when its own clock shows `clock`.
pub(super) fn max_accepted_timestamp(clock: u64) -> u64 {
    clock.min(MAX_CLOCK).saturating_add(MAX_CLOCK_SKEW)
}

pub(super) fn saturating_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the test vectors in `WIRE.md`.
    #[test]
    fn the_bytes_of_a_version_never_change() {
        let set =
            VersionRef { time: 1_700_000_000_000, writer: NodeId::new(7), value: Some(b"on") };
        let bytes = b"\x00\x68\xe5\xcf\x8b\x01\0\0\x07\0\0\0\0\0\0\0\x01on";
        assert_eq!(set.encode(), bytes);
        assert_eq!(VersionRef::decode(bytes), Some(set));
        let removed = VersionRef { value: None, ..set };
        let bytes = b"\x00\x68\xe5\xcf\x8b\x01\0\0\x07\0\0\0\0\0\0\0\0";
        assert_eq!(removed.encode(), bytes);
        assert_eq!(VersionRef::decode(bytes), Some(removed));
    }

    #[test]
    fn the_time_decides_then_the_writer_then_the_bytes() {
        let ascending: [(u64, u64, Option<&[u8]>); 6] = [
            (1, 9, Some(b"z")),
            (2, 1, Some(b"z")),
            (2, 256, None),
            (2, 256, Some(b"")),
            (2, 256, Some(b"ab")),
            (2, 256, Some(b"b")),
        ];
        let versions = ascending.map(|(time, writer, value)| VersionRef {
            time,
            writer: NodeId::new(writer),
            value,
        });
        assert!(versions.is_sorted_by(|former, later| former < later));
    }
}
