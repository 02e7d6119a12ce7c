//! The entries and the metadata of all members, by row number.

use crate::storage::{List, Metadata, Storage};

use super::LOCAL;
use super::positions::NONE;
use super::row::MemberRecord;

/// One entry for each member. Numbers of removed rows are reused.
pub(super) struct Rows<A, S: Storage> {
    /// Row [`LOCAL`].
    pub local: MemberRecord<A>,
    /// Row `n` is at position `n - 1`.
    others: S::List<Slot<A>>,
    /// Head of the list of free rows.
    free: u32,
    local_metadata: S::Metadata,
    /// The metadata of `others`, up to the last row that has any.
    metadata: S::List<S::Metadata>,
}

#[derive(Debug)]
enum Slot<A> {
    Taken(MemberRecord<A>),
    /// `next` is the next free row.
    Free {
        next: u32,
    },
}

impl<A, S: Storage> Rows<A, S> {
    pub(super) fn new(storage: &S, local: MemberRecord<A>, local_metadata: S::Metadata) -> Self {
        Self { local, local_metadata, others: storage.list(), free: NONE, metadata: storage.list() }
    }

    #[cfg_attr(target_pointer_width = "32", inline(never))]
    pub(super) fn get(&self, row: u32) -> Option<&MemberRecord<A>> {
        if row == LOCAL {
            return Some(&self.local);
        }
        match self.others.as_slice().get(row.checked_sub(1)? as usize)? {
            Slot::Taken(entry) => Some(entry),
            Slot::Free { .. } => None,
        }
    }

    /// The entry of another member.
    #[cfg_attr(target_pointer_width = "32", inline(never))]
    pub(super) fn other_mut(&mut self, row: u32) -> Option<&mut MemberRecord<A>> {
        match self.slot(row)? {
            Slot::Taken(entry) => Some(entry),
            Slot::Free { .. } => None,
        }
    }

    /// The sort key of a row that exists.
    pub(super) fn key(&self, row: u32) -> u64 {
        self.get(row).unwrap_or(&self.local).id.sort_key()
    }

    /// The metadata of a row; empty by default.
    pub(super) fn metadata(&self, row: u32) -> &[u8] {
        let Some(index) = row.checked_sub(1) else { return self.local_metadata.as_slice() };
        self.metadata.as_slice().get(index as usize).map(Metadata::as_slice).unwrap_or_default()
    }

    /// Replaces the metadata of a row. Returns false if the bytes do not fit; the metadata of
    /// another member is then cleared.
    pub(super) fn set_metadata(&mut self, row: u32, bytes: &[u8], len_max: usize) -> bool {
        let Some(index) = (row as usize).checked_sub(1) else {
            return self.local_metadata.replace(bytes, len_max);
        };
        while !bytes.is_empty() && self.metadata.len() <= index {
            if self.metadata.push(S::Metadata::default()).is_err() {
                return false;
            }
        }
        let Some(metadata) = self.metadata.as_mut_slice().get_mut(index) else {
            return bytes.is_empty();
        };
        let fits = metadata.replace(bytes, len_max);
        if !fits {
            *metadata = S::Metadata::default();
        }
        fits
    }

    /// Removes a row from the list of free ones.
    pub(super) fn take_free(&mut self) -> Option<u32> {
        let row = self.free;
        let &mut Slot::Free { next } = self.slot(row)? else { return None };
        self.free = next;
        Some(row)
    }

    /// Adds a row. `None` if there are `rows_max` already, including the local one.
    pub(super) fn grow(&mut self, rows_max: usize) -> Option<u32> {
        let row = u32::try_from(self.others.len().saturating_add(1)).ok()?;
        let has_room = (row as usize) < rows_max;
        (has_room && self.others.push(Slot::Free { next: NONE }).is_ok()).then_some(row)
    }

    /// Stores an entry in a row that was taken or added before.
    pub(super) fn set(&mut self, row: u32, entry: MemberRecord<A>) {
        if let Some(slot) = self.slot(row) {
            *slot = Slot::Taken(entry);
        }
    }

    /// Removes the entry of a row and adds the row to the free ones.
    pub(super) fn release(&mut self, row: u32) {
        let next = self.free;
        if let Some(slot) = self.slot(row) {
            *slot = Slot::Free { next };
            self.free = row;
        }
    }

    fn slot(&mut self, row: u32) -> Option<&mut Slot<A>> {
        self.others.as_mut_slice().get_mut(row.checked_sub(1)? as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::NodeId;
    use crate::storage::Fixed;
    use crate::time::Instant;

    #[test]
    fn room_is_allocated_up_to_the_last_row_with_metadata() {
        let local = MemberRecord::new(NodeId::new(0), 0u16, Instant::ZERO);
        let mut rows = Rows::<_, Fixed<8, 4>>::new(&Fixed::new(), local, Default::default());
        assert!(rows.set_metadata(7, b"", 4));
        assert_eq!(rows.metadata.len(), 0);
        assert!(rows.set_metadata(2, b"abcd", 4));
        assert_eq!(rows.metadata.len(), 2);
        assert!(!rows.set_metadata(2, b"abcde", 4));
        assert_eq!((rows.metadata(2), rows.metadata(7)), (&b""[..], &b""[..]));
    }
}
