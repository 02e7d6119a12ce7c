//! Range queries on the member table, used by anti-entropy to compute digests and list rows.

use crate::address::Address;
use crate::storage::Storage;
use crate::wire::SortKeyRange;

use super::range_digest_index::RangeDigest;
use super::{MemberTable, Row, RowId};

/// Maximum number of rows scanned in one range. A range with more rows must be split first.
const MAX_RANGE_SCAN: usize = 256;

impl<A: Address, S: Storage> MemberTable<A, S> {
    /// Returns the digest of the live rows in `range`, or `None` if that would scan more rows than
    /// `budget` or [`MAX_RANGE_SCAN`] allows. In that case, retry with a narrower range. This takes
    /// O(log N) time unless IDs were deliberately chosen to have nearby sort keys.
    pub(crate) fn range_digest(
        &self,
        range: SortKeyRange,
        budget: &mut usize,
    ) -> Option<RangeDigest> {
        if range.depth() > self.range_index.bucket_key_bits() {
            let mut range_digest = RangeDigest::default();
            let is_complete = self.visit_rows_in_range(range, budget, |_, row| {
                if row.is_live() {
                    range_digest = range_digest.with_row(row.hash());
                }
                true
            });
            return is_complete.then_some(range_digest);
        }
        let (_, before) = self.range_index.prefix_digest(range.first_key());
        let through = match range.last_key().checked_add(1) {
            Some(next) => self.range_index.prefix_digest(next).1,
            None => self.range_index.total,
        };
        Some(through.without_subset(before))
    }

    /// Calls `visitor` with the index and contents of each row in `range`, in ascending sort key
    /// order.
    ///
    /// The scan stops when `visitor` returns `false`, after [`MAX_RANGE_SCAN`] rows, or when
    /// `budget` is exhausted. Each row costs one unit of the budget. Returns `true` if all rows in
    /// the range were visited.
    pub(crate) fn visit_rows_in_range(
        &self,
        range: SortKeyRange,
        budget: &mut usize,
        mut visitor: impl FnMut(RowId, Row<'_, A>) -> bool,
    ) -> bool {
        let (last, mut left) = (range.last_key(), MAX_RANGE_SCAN);
        for row_index in self.row_indices_from_sort_key(range.first_key()) {
            let Some(row) = self.row(row_index).filter(|row| row.id.sort_key() <= last) else {
                break;
            };
            let (Some(rest), Some(fewer)) = (budget.checked_sub(1), left.checked_sub(1)) else {
                return false;
            };
            (*budget, left) = (rest, fewer);
            if !visitor(row_index, row) {
                return false;
            }
        }
        true
    }
}
