//! A version of a value: its bytes in a carrier, and which times it can have.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use swim_protocol::NodeId;

use crate::record::{CARRIER_PREFIX, KEY_LEN_MAX};

/// The maximum length of the key of a value, in bytes.
pub const VALUE_KEY_LEN_MAX: usize = KEY_LEN_MAX - CARRIER_PREFIX.len();
/// The room for all values of a cluster, in bytes: keys, values, and 64 bytes for each.
pub const VALUES_LEN_MAX: usize = 1 << 20;

/// The key of the *horizon*: a removal whose time is that of the latest forgotten removal. No value
/// has this key.
pub(super) const HORIZON: &str = "";
/// The latest time that the clock of a writer can show: the year 2500, in milliseconds since 1970.
pub(super) const CLOCK_MAX: u64 = 16_725_225_600_000;
/// How far a version can be ahead of the own clock: 1 000 years, in milliseconds. So a member whose
/// clock shows 1970 accepts the time of every writer, and no member accepts microseconds. The limit
/// moves with the clock: a version at a fixed limit could never be replaced.
const AHEAD_MAX: u64 = 31_557_600_000_000;
/// Bytes that a version takes of the room besides key and value. More than a carrier needs.
const OVERHEAD: usize = 64;

/// The byte behind time and writer.
const REMOVED: u8 = 0;
const SET: u8 = 1;

/// The latest change of a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Version {
    /// Milliseconds since 1970 by the clock of the writer, but later than the version that the
    /// writer has replaced.
    pub time: u64,
    /// The member that has made the change, by its own word.
    pub writer: NodeId,
    /// `None`: the value was removed.
    pub value: Option<Arc<[u8]>>,
}

/// A version whose bytes are elsewhere. The greater one wins, so the order of the fields is a part
/// of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Borrowed<'v> {
    pub time: u64,
    pub writer: NodeId,
    pub value: Option<&'v [u8]>,
}

impl Version {
    pub(super) fn borrowed(&self) -> Borrowed<'_> {
        Borrowed { time: self.time, writer: self.writer, value: self.value.as_deref() }
    }
}

impl<'v> Borrowed<'v> {
    /// Reads a carrier. `None` if it is damaged, or of a kind that a later release has added.
    pub(super) fn read(bytes: &'v [u8]) -> Option<Self> {
        let (time, rest) = bytes.split_first_chunk()?;
        let (writer, rest) = rest.split_first_chunk()?;
        let value = match rest {
            [REMOVED] => None,
            [SET, value @ ..] => Some(value),
            _ => return None,
        };
        let writer = NodeId::new(u64::from_le_bytes(*writer));
        Some(Self { time: u64::from_le_bytes(*time), writer, value })
    }

    /// The bytes of a carrier.
    pub(super) fn write(self) -> Vec<u8> {
        let time = self.time.to_le_bytes();
        let writer = self.writer.number().to_le_bytes();
        let kind = if self.value.is_some() { SET } else { REMOVED };
        [&time[..], &writer, &[kind], self.value.unwrap_or_default()].concat()
    }

    /// Whether a writer can have made this version. `clock` is the own one.
    pub(super) fn is_possible(self, key: &str, clock: u64) -> bool {
        let is_value_without_key = key == HORIZON && self.value.is_some();
        self.time <= time_max(clock) && self.len(key) <= VALUES_LEN_MAX && !is_value_without_key
    }

    /// What the version takes of the room, in bytes.
    pub(super) fn len(self, key: &str) -> usize {
        let value_len = self.value.map_or(0, <[u8]>::len);
        key.len().saturating_add(value_len).saturating_add(OVERHEAD)
    }

    pub(super) fn to_version(self) -> Version {
        Version { time: self.time, writer: self.writer, value: self.value.map(Arc::from) }
    }
}

/// The key of the carrier of a value.
pub(super) fn carrier_name(key: &str) -> String {
    [CARRIER_PREFIX, key].concat()
}

/// The latest time that a member with this clock accepts.
pub(super) fn time_max(clock: u64) -> u64 {
    clock.min(CLOCK_MAX).saturating_add(AHEAD_MAX)
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vectors of `WIRE.md`.
    #[test]
    fn the_bytes_of_a_version_never_change() {
        let set = Borrowed { time: 1_700_000_000_000, writer: NodeId::new(7), value: Some(b"on") };
        let bytes = b"\x00\x68\xe5\xcf\x8b\x01\0\0\x07\0\0\0\0\0\0\0\x01on";
        assert_eq!(set.write(), bytes);
        assert_eq!(Borrowed::read(bytes), Some(set));
        let removed = Borrowed { value: None, ..set };
        let bytes = b"\x00\x68\xe5\xcf\x8b\x01\0\0\x07\0\0\0\0\0\0\0\0";
        assert_eq!(removed.write(), bytes);
        assert_eq!(Borrowed::read(bytes), Some(removed));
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
        let versions = ascending.map(|(time, writer, value)| Borrowed {
            time,
            writer: NodeId::new(writer),
            value,
        });
        assert!(versions.is_sorted_by(|former, later| former < later));
    }
}
