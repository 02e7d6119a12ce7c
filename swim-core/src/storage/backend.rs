//! The collections that a [`Storage`](super::Storage) is made of.

/// Keeps other crates from implementing `Storage` and `Limits` without the module `unstable`.
pub trait Sealed {}

/// A list with a maximum length.
pub trait List<T> {
    /// Returns the items as a slice.
    fn as_slice(&self) -> &[T];

    /// Returns the items as a mutable slice.
    fn as_mut_slice(&mut self) -> &mut [T];

    /// Appends `item`.
    ///
    /// # Errors
    ///
    /// Returns `item` if the list is full.
    fn push(&mut self, item: T) -> Result<(), T>;

    /// Removes and returns the last item, or returns `None` if the list is empty.
    fn pop(&mut self) -> Option<T>;

    /// Returns the maximum number of items.
    fn max_len(&self) -> usize;

    /// Inserts `item` at `position`, preserving the order of the other items.
    ///
    /// # Errors
    ///
    /// Returns `item` if the list is full.
    fn insert(&mut self, position: usize, item: T) -> Result<(), T> {
        self.push(item)?;
        // `insert` and `remove` use swaps, because `rotate_right` can panic.
        let rest = self.as_mut_slice().get_mut(position..).unwrap_or_default();
        if let Some((last, before)) = rest.split_last_mut() {
            before.iter_mut().for_each(|item| core::mem::swap(item, last));
        }
        Ok(())
    }

    /// Removes and returns the item at `position`, preserving the order of the other items.
    fn remove(&mut self, position: usize) -> Option<T> {
        let (first, after) = self.as_mut_slice().get_mut(position..)?.split_first_mut()?;
        after.iter_mut().rev().for_each(|item| core::mem::swap(item, first));
        self.pop()
    }

    /// Removes and returns the item at `position`, and moves the last item into its slot.
    fn swap_remove(&mut self, position: usize) -> Option<T> {
        self.as_mut_slice().get_mut(position..)?.split_first_mut().map(|(item, rest)| {
            rest.last_mut().into_iter().for_each(|last| core::mem::swap(item, last));
        })?;
        self.pop()
    }

    /// Removes the items for which `keep` returns `false`, preserving the order of the rest. Takes
    /// O(N) time.
    fn retain(&mut self, keep: impl Fn(&T) -> bool) {
        let mut kept = 0usize;
        for position in 0..self.len() {
            if self.as_slice().get(position).is_some_and(&keep) {
                if let Some([gap, .., item]) = self.as_mut_slice().get_mut(kept..=position) {
                    core::mem::swap(gap, item);
                }
                kept = kept.saturating_add(1);
            }
        }
        while self.len() > kept {
            self.pop();
        }
    }

    /// Removes and returns the first item that matches `predicate`, preserving the order of the
    /// other items.
    fn remove_first_matching(&mut self, predicate: impl Fn(&T) -> bool) -> Option<T> {
        self.remove(self.as_slice().iter().position(predicate)?)
    }

    /// Removes all items, and frees their memory if it is on the heap.
    fn reset(&mut self) {
        while self.pop().is_some() {}
    }

    /// Returns the number of items.
    fn len(&self) -> usize {
        self.as_slice().len()
    }

    /// Returns whether the list is empty.
    fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }

    /// Returns whether the list has space for `items` more items. Always returns `true` for an
    /// empty list, regardless of its capacity.
    fn is_empty_or_can_fit(&self, items: usize) -> bool {
        self.is_empty() || self.max_len().saturating_sub(self.len()) >= items
    }

    /// Returns whether the list has reached its maximum length.
    fn is_full(&self) -> bool {
        self.len() >= self.max_len()
    }
}

/// An index into the member table or its pool of active states, stored in as few bytes as the
/// table's size allows.
pub trait RowIndex: Copy {
    /// Creates an index from `number`. Every implementation must preserve the two largest `u32`
    /// values, which are used as "none" markers.
    fn new(number: u32) -> Self;

    /// Returns the index as a `u32`.
    fn get(self) -> u32;
}

impl RowIndex for u32 {
    fn new(number: u32) -> Self {
        number
    }

    fn get(self) -> u32 {
        self
    }
}

impl RowIndex for u16 {
    fn new(number: u32) -> Self {
        number as Self
    }

    fn get(self) -> u32 {
        i32::from(self as i16) as u32
    }
}

/// A buffer that holds one member's metadata.
pub trait Metadata: Default {
    /// Returns the metadata bytes.
    fn as_slice(&self) -> &[u8];

    /// Replaces the metadata with `bytes`. Returns `false` and keeps the old metadata if `bytes`
    /// exceeds `max_len` or the buffer's capacity.
    fn replace(&mut self, bytes: &[u8], max_len: usize) -> bool;

    /// Appends `bytes`, unless they exceed the buffer's capacity.
    fn append(&mut self, bytes: &[u8]);
}

/// An index of the member table's rows, sorted by key. It is used to look up members by ID, and to
/// paginate the table in a stable order.
///
/// A row's key is the hash of its member's ID ([`NodeId::sort_key`](crate::NodeId::sort_key)), and
/// the `key_of` argument maps a row to its key. Because other nodes choose the IDs, an
/// implementation's time and memory use must not depend on their values.
pub trait SortKeyIndex {
    /// Returns the row with the given key, if there is one.
    fn find(&self, key: u64, key_of: impl Fn(u32) -> u64) -> Option<u32>;

    /// Adds a row, whose key must not be in the index yet. The index has capacity for every row of
    /// the table.
    fn insert(&mut self, key: u64, row: u32, key_of: impl Fn(u32) -> u64);

    /// Removes the row with `key`, if there is one.
    fn remove(&mut self, key: u64, key_of: impl Fn(u32) -> u64);

    /// Returns the rows whose key is at least `key`, in ascending key order.
    fn iter_from(&self, key: u64, key_of: impl Fn(u32) -> u64) -> impl Iterator<Item = u32>;
}
