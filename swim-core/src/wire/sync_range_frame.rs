//! Anti-entropy frames, each of which summarizes one range of the sender's member table so that a
//! peer can find differences.

use serde::{Deserialize, Serialize};

use crate::merge::serialize_as_bytes;
use crate::wire::{SortKeyRange, SubrangeSet};

use super::error::ParseError;
use super::frame::{Frame, write_frame};
use super::kind;

/// Maximum number of values in one entry.
pub const MAX_ENTRY_VALUES: usize = 32;

/// An anti-entropy entry that describes the member table rows that the sender has or requests
/// within a range of sort keys. Only live members are included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncRangeEntry<'a> {
    /// The fingerprints of the 2^n equal subranges of the range, in ascending key order.
    Fingerprints(SortKeyRange, HashList<'a>),
    /// One hash for each live member in this range of the member table, in ascending key order.
    Hashes(SortKeyRange, HashList<'a>),
    /// The hashes of the member table rows that the sender asks its peer to send.
    Wanted(SortKeyRange, HashList<'a>),
    /// Subranges in which the two member tables differ, but whose fingerprints or hashes did not
    /// fit in the packet.
    Differing(SubrangeSet),
}

/// A list of 32-bit row hashes or range fingerprints, encoded in little-endian byte order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashList<'a>(&'a [[u8; 4]]);

impl<'a> HashList<'a> {
    /// Creates a list from values that are already encoded.
    pub const fn new(bytes: &'a [[u8; 4]]) -> Self {
        Self(bytes)
    }

    /// Returns the number of values.
    pub const fn len(self) -> usize {
        self.0.len()
    }

    /// Returns `true` if the list is empty.
    pub const fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Returns an iterator over the decoded values.
    pub fn iter(self) -> impl Iterator<Item = u32> + use<'a> {
        self.0.iter().map(|bytes| u32::from_le_bytes(*bytes))
    }
}

#[derive(Serialize, Deserialize)]
struct SyncEntryBody<'a> {
    range: u64,
    #[serde(borrow, serialize_with = "serialize_as_bytes")]
    values: &'a [u8],
}

impl<'a> SyncRangeEntry<'a> {
    /// Decodes the entry in `frame`. Returns `None` if the frame is not a reconciliation entry.
    pub(crate) fn read(frame: Frame<'a>) -> Result<Option<Self>, ParseError> {
        let malformed = ParseError::InvalidBody { kind: frame.kind };
        if frame.kind == kind::DIFFERING {
            // The bitmap has one bit per subrange, plus a sentinel bit above them that marks its
            // length.
            let (range, parts) = frame.read()?;
            let parts = SortKeyRange::new(range).and_then(|range| SubrangeSet::new(range, parts));
            return Ok(Some(Self::Differing(parts.ok_or(malformed)?)));
        }
        if !matches!(frame.kind, kind::FINGERPRINTS | kind::HASHES | kind::WANTED) {
            return Ok(None);
        }
        let SyncEntryBody { range, values } = frame.read()?;
        let range = SortKeyRange::new(range).ok_or(malformed)?;
        let (values, []) = values.as_chunks() else { return Err(malformed) };
        let max_halvings = SortKeyRange::MAX_DEPTH.saturating_sub(range.depth());
        let is_valid = match frame.kind {
            kind::FINGERPRINTS => {
                values.len().is_power_of_two() && values.len().ilog2() <= max_halvings
            }
            _ => true,
        };
        if values.len() > MAX_ENTRY_VALUES || !is_valid {
            return Err(malformed);
        }
        let values = HashList(values);
        Ok(Some(match frame.kind {
            kind::FINGERPRINTS => Self::Fingerprints(range, values),
            kind::HASHES => Self::Hashes(range, values),
            _ => Self::Wanted(range, values),
        }))
    }

    /// Writes the entry as a frame. Returns the frame length, or `None` if the frame does not fit.
    pub(super) fn write(self, buffer: &mut [u8]) -> Option<usize> {
        let (kind, range, HashList(values)) = match self {
            Self::Fingerprints(range, values) => (kind::FINGERPRINTS, range, values),
            Self::Hashes(range, values) => (kind::HASHES, range, values),
            Self::Wanted(range, values) => (kind::WANTED, range, values),
            Self::Differing(parts) => {
                let body = (parts.parent_range().number(), parts.bitmap());
                return write_frame(buffer, kind::DIFFERING, &body);
            }
        };
        let body = SyncEntryBody { range: range.number(), values: values.as_flattened() };
        write_frame(buffer, kind, &body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differing_parts_are_encoded_as_a_range_and_bits() {
        let mut parts = SubrangeSet::from_range(SortKeyRange::new(0b100_0001).unwrap());
        assert!(parts.try_insert(SortKeyRange::new(0b100_0100).unwrap()));
        let mut buffer = [0; 32];
        let len = SyncRangeEntry::Differing(parts).write(&mut buffer).unwrap();
        // Subranges 1 and 4 of the eight subranges of range 8, and the sentinel bit.
        assert_eq!(buffer[..len], [3, 27, 8, 0b1001_0010, 0b10]);
        let (frame, _) = Frame::split_first(&buffer[..len]).unwrap();
        assert_eq!(SyncRangeEntry::read(frame), Ok(Some(SyncRangeEntry::Differing(parts))));
        for bad in [&[2, 27, 0, 3][..], &[2, 27, 1, 1], &[2, 27, 1, 0b1000], &[1, 27, 1]] {
            let (frame, _) = Frame::split_first(bad).unwrap();
            assert_eq!(
                SyncRangeEntry::read(frame),
                Err(ParseError::InvalidBody { kind: 27 }),
                "{bad:?}"
            );
        }
    }
}
