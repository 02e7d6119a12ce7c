//! The frames with which two members find the differences between their tables.
//!
//! Both order their members by sort key. A [`SyncRangeEntry`] summarizes the members in one
//! [`SortKeyRange`], and a range that differs is split until single rows can be compared.

use serde::{Deserialize, Serialize};

use crate::merge::serialize_as_bytes;
use crate::wire::packet::{Frame, write_frame};
use crate::wire::{ParseError, kind};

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

#[derive(Serialize, Deserialize)]
struct SyncEntryBody<'a> {
    range: u64,
    #[serde(borrow, serialize_with = "serialize_as_bytes")]
    values: &'a [u8],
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

/// One of 2^depth equal ranges of the sort key space. Ranges are numbered like the nodes of a
/// binary heap: range 1 is the whole key space, and the halves of range `n` are `2 n` and
/// `2 n + 1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
// Packed to save memory, because a reconciliation reply holds many ranges while it is being built.
#[repr(Rust, packed)]
pub struct SortKeyRange(u64);

impl SortKeyRange {
    /// The whole key space.
    pub const ALL: Self = Self(1);

    /// Maximum depth of a range. A range at this depth contains two keys.
    pub const MAX_DEPTH: u32 = 63;

    /// Returns the range with the given heap-style number, or `None` if `number` is 0.
    pub const fn new(number: u64) -> Option<Self> {
        if number == 0 { None } else { Some(Self(number)) }
    }

    /// Returns the heap-style number that identifies the range.
    pub const fn number(self) -> u64 {
        self.0
    }

    /// Returns how many times the key space was halved to get this range.
    pub const fn depth(self) -> u32 {
        match self.0.checked_ilog2() {
            Some(depth) => depth,
            None => 0,
        }
    }

    /// Returns the first key in the range.
    pub fn first_key(self) -> u64 {
        // The shift drops the leading 1 bit of the range number.
        self.0.checked_shl(u64::BITS.saturating_sub(self.depth())).unwrap_or(0)
    }

    /// Returns the last key in the range (inclusive).
    pub fn last_key(self) -> u64 {
        self.first_key() | u64::MAX.checked_shr(self.depth()).unwrap_or(0)
    }

    /// Splits the range into `2^halvings` equal subranges and returns the one at `index`. Returns
    /// `None` if `index` is out of bounds or the subranges would be deeper than
    /// [`MAX_DEPTH`](Self::MAX_DEPTH).
    pub fn subrange(self, index: usize, halvings: u32) -> Option<Self> {
        let is_too_deep = self.depth().saturating_add(halvings) > Self::MAX_DEPTH;
        let index = u64::try_from(index).ok()?;
        let first = self.0.checked_shl(halvings)?;
        let is_out_of_bounds = index.checked_shr(halvings)? > 0;
        (!is_too_deep && !is_out_of_bounds).then_some(Self(first | index))
    }
}

/// A set of subranges, selected from a range that is split into 2^n equal subranges (at most 32).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubrangeSet {
    range: SortKeyRange,
    /// A bitmap with one bit per subrange, starting at the least significant bit. A sentinel bit
    /// above them marks the length of the bitmap.
    bits: u64,
}

impl SubrangeSet {
    /// Maximum number of times that the range can be halved.
    pub const MAX_HALVINGS: u32 = 5;

    /// Creates the set of subranges of `range` that the bitmap `bits` selects. Returns `None` if
    /// the bitmap is invalid.
    pub const fn new(range: SortKeyRange, bits: u64) -> Option<Self> {
        let Some(count) = bits.checked_ilog2() else { return None };
        let is_valid = count.is_power_of_two() && count.trailing_zeros() <= Self::MAX_HALVINGS;
        let max_halvings = SortKeyRange::MAX_DEPTH.saturating_sub(range.depth());
        if !is_valid || count.trailing_zeros() > max_halvings {
            return None;
        }
        Some(Self { range, bits })
    }

    /// Creates a set that contains only `range` itself.
    pub const fn from_range(range: SortKeyRange) -> Self {
        Self { range, bits: 0b11 }
    }

    /// Returns the parent range that contains all the subranges.
    pub const fn parent_range(self) -> SortKeyRange {
        self.range
    }

    /// Returns the bitmap of selected subranges, including the sentinel bit.
    pub const fn bitmap(self) -> u64 {
        self.bits
    }

    /// Adds the subrange `part` to the set. Returns `false` if `part` differs in size from the
    /// other subranges, or if one bitmap cannot cover both `part` and those subranges.
    pub fn try_insert(&mut self, part: SortKeyRange) -> bool {
        let is_same_size = self.range.depth().saturating_add(self.halvings()) == part.depth();
        let differing_bits = part.0.checked_shr(self.halvings()).unwrap_or(0) ^ self.range.0;
        let levels = u64::BITS.saturating_sub(differing_bits.leading_zeros());
        if !is_same_size || self.halvings().saturating_add(levels) > Self::MAX_HALVINGS {
            return false;
        }
        (0..levels).for_each(|_| self.double_parent_range());
        let index = part.0 & self.subrange_count().saturating_sub(1);
        self.bits |= 1u64.checked_shl(index as u32).unwrap_or(0);
        true
    }

    /// Returns the selected subranges in ascending order.
    pub fn iter(self) -> impl Iterator<Item = SortKeyRange> {
        let (count, halvings) = (self.subrange_count() as usize, self.halvings());
        let is_selected =
            move |index: &usize| self.bits.checked_shr(*index as u32).unwrap_or(0) & 1 > 0;
        (0..count).filter(is_selected).filter_map(move |index| self.range.subrange(index, halvings))
    }

    /// Doubles the size of the parent range without changing which subranges are selected.
    fn double_parent_range(&mut self) {
        let count = self.subrange_count();
        let above = if self.range.0 & 1 == 0 { 0 } else { count };
        let shifted = |bits: u64, by: u64| bits.checked_shl(by as u32).unwrap_or(0);
        let bits = shifted(self.bits ^ shifted(1, count), above);
        self.bits = bits | shifted(1, count.saturating_mul(2));
        self.range = SortKeyRange(self.range.0 / 2);
    }

    fn subrange_count(self) -> u64 {
        u64::from(self.bits.max(1).ilog2())
    }

    fn halvings(self) -> u32 {
        self.subrange_count().trailing_zeros()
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

    #[test]
    fn parts_cover_their_range_without_gaps_or_overlaps() {
        for range in [
            SortKeyRange::ALL,
            SortKeyRange(2),
            SortKeyRange(3),
            SortKeyRange(0b1_0110),
            SortKeyRange((1 << 58) | 5),
        ] {
            let mut next = Some(range.first_key());
            for index in 0..8 {
                let part = range.subrange(index, 3).unwrap();
                assert_eq!(Some(part.first_key()), next);
                assert_eq!(part.depth(), range.depth() + 3);
                next = part.last_key().checked_add(1);
            }
            assert_eq!(next, range.last_key().checked_add(1));
            assert_eq!(range.subrange(8, 3), None);
        }
    }

    #[test]
    fn the_widest_and_the_narrowest_range_have_the_right_bounds() {
        assert_eq!((SortKeyRange::ALL.first_key(), SortKeyRange::ALL.last_key()), (0, u64::MAX));
        assert_eq!(SortKeyRange::ALL.subrange(0, 0), Some(SortKeyRange::ALL));
        let narrowest = SortKeyRange::new(u64::MAX).unwrap();
        assert_eq!((narrowest.first_key(), narrowest.last_key()), (u64::MAX - 1, u64::MAX));
        assert_eq!(narrowest.subrange(0, 1), None);
        assert_eq!(SortKeyRange::new(0), None);
    }

    #[test]
    fn joined_parts_are_returned_unchanged() {
        let numbers = [0b1_0010, 0b1_0011, 0b1_0110, 0b1_1111];
        let mut parts = SubrangeSet::from_range(SortKeyRange(numbers[0]));
        assert_eq!(parts.iter().collect::<Vec<_>>(), [SortKeyRange(numbers[0])]);
        for (index, &number) in numbers.iter().enumerate().skip(1) {
            assert!(parts.try_insert(SortKeyRange(number)));
            let there: Vec<_> = parts.iter().map(SortKeyRange::number).collect();
            assert_eq!(there, numbers[..=index]);
        }
        assert_eq!((parts.parent_range(), parts.bitmap() >> 16), (SortKeyRange::ALL, 1));
        assert!(!parts.try_insert(SortKeyRange(0b10_0000)), "narrower");
        assert!(!parts.try_insert(SortKeyRange(0b1000)), "wider");
        assert_eq!(SubrangeSet::new(parts.parent_range(), parts.bitmap()), Some(parts));

        let mut far = SubrangeSet::from_range(SortKeyRange(0b100_0000));
        assert!(
            far.try_insert(SortKeyRange(0b101_1111)) && !far.try_insert(SortKeyRange(0b110_0000))
        );
        assert_eq!(
            (far.parent_range(), far.bitmap()),
            (SortKeyRange(2), (1 << 32) | (1 << 31) | 1)
        );
    }

    #[test]
    fn invalid_parts_are_rejected() {
        for bits in [0, 1, 0b1000, 1 << 33, 1 << 63] {
            assert_eq!(SubrangeSet::new(SortKeyRange::ALL, bits), None, "{bits:b}");
        }
        let narrowest = SortKeyRange::new(u64::MAX).unwrap();
        assert_eq!(SubrangeSet::new(narrowest, 0b100), None);
        assert_eq!(SubrangeSet::new(narrowest, 0b11), Some(SubrangeSet::from_range(narrowest)));
    }
}
