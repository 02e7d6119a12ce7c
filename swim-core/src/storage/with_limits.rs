//! A storage adapter that overrides the capacity limits of another storage backend.

use super::{Limits, Storage};

/// Combines the member table of storage `S` with the [`Limits`] `L`.
///
/// Use this for a server without an allocator, or for a microcontroller with a heap.
///
/// ```
/// use swim_protocol::storage::{Fixed, ServerLimits, Storage, WithLimits};
/// let storage = WithLimits::new(Fixed::<256, 32>::new(), ServerLimits);
/// assert_eq!((storage.max_members(), storage.limits()), (256, ServerLimits));
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WithLimits<S, L> {
    storage: S,
    limits: L,
}

impl<S, L> WithLimits<S, L> {
    /// Creates storage with the member table of `storage` and the given `limits`.
    pub const fn new(storage: S, limits: L) -> Self {
        Self { storage, limits }
    }
}

impl<S: Storage, L: Limits + Copy> Storage for WithLimits<S, L> {
    type List<T> = S::List<T>;
    type AuxList<T> = S::AuxList<T>;
    type RowIndex = S::RowIndex;
    type Metadata = S::Metadata;
    type Index = S::Index;
    type Limits = L;

    const ACTIVE_STATES_POOLED: bool = S::ACTIVE_STATES_POOLED;

    fn max_members(&self) -> usize {
        self.storage.max_members()
    }

    fn max_metadata_len(&self) -> usize {
        self.storage.max_metadata_len()
    }

    fn new_list<T>(&self) -> Self::List<T> {
        self.storage.new_list()
    }

    fn new_aux_list<T>(&self) -> Self::AuxList<T> {
        self.storage.new_aux_list()
    }

    fn new_index(&self) -> Self::Index {
        self.storage.new_index()
    }

    fn limits(&self) -> L {
        self.limits
    }
}
