//! Slab storage for the records and metadata of all members, addressed by row index.

use crate::storage::{List, Metadata, Storage};
use crate::table::list_positions::NONE;
use crate::table::row::MemberRecord;
use crate::table::{LOCAL, RowId};

/// Stores one record per member. The indices of removed rows are reused.
pub(super) struct RowStore<A, S: Storage> {
    /// The record of the local node, which is row [`LOCAL`].
    pub local: MemberRecord<A>,
    /// The records of all other members. Row `n` is at position `n - 1`.
    others: S::List<RowSlot<A>>,
    /// The head of the free list.
    free_head: u32,
    local_metadata: S::Metadata,
    /// The metadata of the rows in `others`. The list only extends to the last row that has
    /// metadata.
    metadata: S::List<S::Metadata>,
}

#[derive(Debug)]
enum RowSlot<A> {
    Occupied(MemberRecord<A>),
    /// An unused slot. `next` is the next row in the free list.
    Free {
        next: u32,
    },
}

impl<A, S: Storage> RowStore<A, S> {
    pub(super) fn new(storage: &S, local: MemberRecord<A>, local_metadata: S::Metadata) -> Self {
        Self {
            local,
            local_metadata,
            others: storage.new_list(),
            free_head: NONE,
            metadata: storage.new_list(),
        }
    }

    pub(super) fn get(&self, row: RowId) -> Option<&MemberRecord<A>> {
        if row == LOCAL {
            return Some(&self.local);
        }
        match self.others.as_slice().get(row.0.checked_sub(1)? as usize)? {
            RowSlot::Occupied(record) => Some(record),
            RowSlot::Free { .. } => None,
        }
    }

    /// Returns the mutable record at index `row`, or `None` for the local node or a free row.
    pub(super) fn remote_record_mut(&mut self, row: RowId) -> Option<&mut MemberRecord<A>> {
        match self.slot_mut(row)? {
            RowSlot::Occupied(record) => Some(record),
            RowSlot::Free { .. } => None,
        }
    }

    /// Returns the sort key of `row`, which must exist.
    pub(super) fn sort_key(&self, row: RowId) -> u64 {
        debug_assert!(self.get(row).is_some(), "the index has a stale {row:?}");
        self.get(row).unwrap_or(&self.local).id.sort_key()
    }

    /// Returns the metadata of a row, or an empty slice if it has none.
    pub(super) fn metadata(&self, row: RowId) -> &[u8] {
        let Some(index) = row.0.checked_sub(1) else { return self.local_metadata.as_slice() };
        self.metadata.as_slice().get(index as usize).map(Metadata::as_slice).unwrap_or_default()
    }

    /// Replaces the metadata of a row. Returns `false` if `bytes` does not fit; for any row but the
    /// local node's, the old metadata is then cleared.
    pub(super) fn set_metadata(&mut self, row: RowId, bytes: &[u8], max_len: usize) -> bool {
        let Some(index) = (row.0 as usize).checked_sub(1) else {
            return self.local_metadata.replace(bytes, max_len);
        };
        while !bytes.is_empty() && self.metadata.len() <= index {
            if self.metadata.push(S::Metadata::default()).is_err() {
                return false;
            }
        }
        let Some(metadata) = self.metadata.as_mut_slice().get_mut(index) else {
            return bytes.is_empty();
        };
        let fits = metadata.replace(bytes, max_len);
        if !fits {
            *metadata = S::Metadata::default();
        }
        fits
    }

    /// Takes a row from the free list and returns its index.
    pub(super) fn take_free_row(&mut self) -> Option<RowId> {
        let row = RowId(self.free_head);
        let &mut RowSlot::Free { next } = self.slot_mut(row)? else { return None };
        self.free_head = next;
        Some(row)
    }

    /// Appends an empty row and returns its index. Returns `None` if there are already `max_rows`
    /// rows, including the local node's.
    pub(super) fn append_empty_row(&mut self, max_rows: usize) -> Option<RowId> {
        let row = RowId(u32::try_from(self.others.len().saturating_add(1)).ok()?);
        let has_capacity = (row.0 as usize) < max_rows;
        (has_capacity && self.others.push(RowSlot::Free { next: NONE }).is_ok()).then_some(row)
    }

    /// Stores a record in a row that was obtained from [`take_free_row`](Self::take_free_row) or
    /// [`append_empty_row`](Self::append_empty_row).
    pub(super) fn set(&mut self, row: RowId, record: MemberRecord<A>) {
        debug_assert!(matches!(self.slot_mut(row), Some(RowSlot::Free { .. })));
        if let Some(slot) = self.slot_mut(row) {
            *slot = RowSlot::Occupied(record);
        }
    }

    /// Discards the record in a row and returns the row to the free list.
    pub(super) fn release(&mut self, row: RowId) {
        let next = self.free_head;
        if let Some(slot) = self.slot_mut(row) {
            *slot = RowSlot::Free { next };
            self.free_head = row.0;
        }
    }

    /// Returns the number of rows that are not on the free list, excluding the local one.
    #[cfg(feature = "internals")]
    pub(super) fn allocated_len(&self) -> usize {
        let next = |&row: &u32| match self.others.as_slice().get(row.checked_sub(1)? as usize)? {
            RowSlot::Free { next } => Some(*next),
            RowSlot::Occupied(_) => None,
        };
        let free = core::iter::successors(next(&self.free_head), next).take(self.others.len());
        self.others.len().saturating_sub(free.count())
    }

    fn slot_mut(&mut self, row: RowId) -> Option<&mut RowSlot<A>> {
        self.others.as_mut_slice().get_mut(row.0.checked_sub(1)? as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::NodeId;
    use crate::storage::Fixed;
    use crate::time::Instant;

    #[test]
    fn metadata_is_allocated_only_up_to_the_last_row_that_has_any() {
        let local = MemberRecord::new(NodeId::new(0), 0u16, Instant::ZERO);
        let mut rows = RowStore::<_, Fixed<8, 4>>::new(&Fixed::new(), local, Default::default());
        assert!(rows.set_metadata(RowId(7), b"", 4));
        assert_eq!(rows.metadata.len(), 0);
        assert!(rows.set_metadata(RowId(2), b"abcd", 4));
        assert_eq!(rows.metadata.len(), 2);
        assert!(!rows.set_metadata(RowId(2), b"abcde", 4));
        assert_eq!((rows.metadata(RowId(2)), rows.metadata(RowId(7))), (&b""[..], &b""[..]));
    }
}
