//! A bounded list that is either an array or a vector on the heap.

#[cfg(feature = "alloc")]
use alloc::vec::Vec;

use heapless::LenType;

/// A list with a maximum length. No method panics.
pub trait List<T> {
    /// Returns the items as a slice.
    fn as_slice(&self) -> &[T];

    /// Returns the items as a mutable slice.
    fn as_mut_slice(&mut self) -> &mut [T];

    /// Returns the maximum number of items.
    fn max_len(&self) -> usize;

    /// Inserts `item` at `position`, or at the end if `position` is beyond it. Returns `item` if
    /// the list is full.
    fn insert(&mut self, position: usize, item: T) -> Result<(), T>;

    /// Removes and returns the item at `position`, preserving the order of the other items.
    fn remove(&mut self, position: usize) -> Option<T>;

    /// Removes the items for which `keep` returns `false`, preserving the order of the rest.
    fn retain(&mut self, keep: impl Fn(&T) -> bool);

    /// Removes all items, and frees their memory if it is on the heap.
    fn reset(&mut self);

    /// Appends `item`. Returns `item` if the list is full.
    fn push(&mut self, item: T) -> Result<(), T> {
        self.insert(self.len(), item)
    }

    /// Removes and returns the last item.
    fn pop(&mut self) -> Option<T> {
        self.remove(self.len().checked_sub(1)?)
    }

    /// Removes and returns the first item that matches `predicate`.
    fn remove_first_matching(&mut self, predicate: impl Fn(&T) -> bool) -> Option<T> {
        self.remove(self.as_slice().iter().position(predicate)?)
    }

    /// Returns the number of items.
    fn len(&self) -> usize {
        self.as_slice().len()
    }

    /// Returns whether the list is empty.
    fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }

    /// Returns whether the list has reached its maximum length.
    fn is_full(&self) -> bool {
        self.len() >= self.max_len()
    }
}

/// The `MAX == 0` checks let the compiler remove all code that handles the items of a list without
/// capacity.
impl<T, L: LenType, const MAX: usize> List<T> for heapless::Vec<T, MAX, L> {
    fn as_slice(&self) -> &[T] {
        if MAX == 0 { &[] } else { self }
    }

    fn as_mut_slice(&mut self) -> &mut [T] {
        if MAX == 0 { &mut [] } else { self }
    }

    fn max_len(&self) -> usize {
        MAX
    }

    fn insert(&mut self, position: usize, item: T) -> Result<(), T> {
        Self::insert(self, position.min(List::len(self)), item)
    }

    fn remove(&mut self, position: usize) -> Option<T> {
        (position < List::len(self)).then(|| Self::remove(self, position))
    }

    fn retain(&mut self, keep: impl Fn(&T) -> bool) {
        Self::retain(self, keep);
    }

    fn reset(&mut self) {
        self.clear();
    }
}

/// A vector with a maximum length, which is `MAX_LEN` by default.
#[cfg(feature = "alloc")]
#[derive(Debug)]
pub struct BoundedVec<T, const MAX_LEN: usize = { usize::MAX }> {
    items: Vec<T>,
    max_len: usize,
}

#[cfg(feature = "alloc")]
impl<T> BoundedVec<T> {
    pub(crate) const fn new(max_len: usize) -> Self {
        Self { items: Vec::new(), max_len }
    }
}

#[cfg(feature = "alloc")]
impl<T, const MAX_LEN: usize> Default for BoundedVec<T, MAX_LEN> {
    fn default() -> Self {
        Self { items: Vec::new(), max_len: MAX_LEN }
    }
}

#[cfg(feature = "alloc")]
impl<T, const MAX_LEN: usize> List<T> for BoundedVec<T, MAX_LEN> {
    fn as_slice(&self) -> &[T] {
        &self.items
    }

    fn as_mut_slice(&mut self) -> &mut [T] {
        &mut self.items
    }

    fn max_len(&self) -> usize {
        self.max_len
    }

    fn insert(&mut self, position: usize, item: T) -> Result<(), T> {
        if self.is_full() {
            return Err(item);
        }
        let len = self.items.len();
        if len == self.items.capacity() {
            // Grow in small steps, because there are lists for each peer, and doubling them would
            // waste much memory. Appending is still amortized O(1).
            let spare = (len / 16).max(8);
            self.items.reserve_exact(spare.min(self.max_len.saturating_sub(len)));
        }
        self.items.insert(position.min(len), item);
        Ok(())
    }

    fn remove(&mut self, position: usize) -> Option<T> {
        (position < self.items.len()).then(|| self.items.remove(position))
    }

    fn retain(&mut self, keep: impl Fn(&T) -> bool) {
        self.items.retain(keep);
    }

    fn reset(&mut self) {
        self.items = Vec::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_list_of_three(mut list: impl List<u8>) {
        assert_eq!(list.pop(), None);
        assert_eq!(list.insert(9, 3), Ok(()));
        assert_eq!(list.insert(0, 1), Ok(()));
        assert_eq!(list.insert(1, 2), Ok(()));
        assert_eq!(list.push(4), Err(4));
        assert_eq!(list.remove(3), None);
        assert_eq!(list.remove(0), Some(1));
        assert_eq!(list.as_slice(), [2, 3]);
    }

    #[test]
    fn both_lists_keep_their_order_and_their_bound() {
        check_list_of_three(heapless::Vec::<u8, 3>::new());
        check_list_of_three(BoundedVec::new(3));
    }
}
