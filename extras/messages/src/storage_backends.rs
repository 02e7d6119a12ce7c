//! Storage backends for logs: fixed-size arrays or the heap.

use crate::list::List;
use crate::log_buffer::Buffer;

/// Determines where messages are stored and how many fit. Implemented by [`FixedMemory`] and
/// `HeapMemory`.
pub trait Memory: Copy + Default {
    /// The buffer type for the copy of another member's log.
    type Buffer: Buffer;
    /// The buffer type for a log that this node writes.
    type LocalBuffer: Buffer;
    /// A list with capacity for one item for each log replicated from another member.
    type Logs<T>: List<T>;
    /// A bounded list whose capacity is `EMBEDDED` with fixed-size storage, or `SERVER` with heap
    /// storage.
    type List<T, const EMBEDDED: usize, const SERVER: usize>: List<T> + Default;

    /// Whether this memory supports [`LayerKind::State`](crate::LayerKind::State). If `false`, the
    /// code that replicates per-node state is compiled out.
    const STATE: bool = true;

    /// Creates an empty buffer for a remote log.
    fn new_buffer(&self) -> Self::Buffer;
    /// Creates an empty buffer for a local log.
    fn new_local_buffer(&self) -> Self::LocalBuffer;
    /// Creates an empty list that can hold one item per remote log.
    fn new_log_list<T>(&self) -> Self::Logs<T>;

    /// Returns the maximum total size of all remote logs, in bytes. When this size is exceeded, the
    /// oldest messages are evicted.
    fn max_remote_log_bytes(&self) -> usize;
}

/// Maximum number of concurrent fetches on a server. The same limit applies to pending
/// announcements, unconfirmed direct messages and queued events.
const MAX_PENDING: usize = 1_024;
/// The counterpart of [`MAX_PENDING`] for embedded targets.
const MAX_PENDING_EMBEDDED: usize = 4;

/// A bounded list of fetches, announcements, unconfirmed direct messages or queued events.
pub(crate) type PendingList<M, T> = <M as Memory>::List<T, MAX_PENDING_EMBEDDED, MAX_PENDING>;

/// Fixed-size storage for embedded targets, which needs no allocator.
///
/// It holds `LOGS` remote logs of `LEN` bytes each, and two local logs of `LOCAL` bytes each: one
/// for broadcasts and one for direct messages. A direct message needs up to 8 bytes for its header
/// in addition to its payload, and a broadcast up to 12. `LOGS` should cover every process that
/// broadcasts: once a log has been evicted, the node sometimes reports a loss that it cannot rule
/// out.
///
/// Set `STATE` to `false` to save flash if you do not need per-node state.
/// [`MessagesConfig::layer`](crate::MessagesConfig::layer) then has no effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FixedMemory<
    const LOGS: usize,
    const LEN: usize,
    const LOCAL: usize,
    const STATE: bool = true,
>;

impl<const LOGS: usize, const LEN: usize, const LOCAL: usize, const STATE: bool> Memory
    for FixedMemory<LOGS, LEN, LOCAL, STATE>
{
    type Buffer = heapless::Vec<u8, LEN, u16>;
    type LocalBuffer = heapless::Vec<u8, LOCAL, u16>;
    type Logs<T> = heapless::Vec<T, LOGS, u16>;
    type List<T, const EMBEDDED: usize, const SERVER: usize> = heapless::Vec<T, EMBEDDED, u8>;

    const STATE: bool = STATE;

    fn new_buffer(&self) -> Self::Buffer {
        heapless::Vec::new()
    }

    fn new_local_buffer(&self) -> Self::LocalBuffer {
        heapless::Vec::new()
    }

    fn new_log_list<T>(&self) -> Self::Logs<T> {
        heapless::Vec::new()
    }

    fn max_remote_log_bytes(&self) -> usize {
        usize::MAX
    }
}

#[cfg(feature = "alloc")]
pub use heap::HeapMemory;

#[cfg(feature = "alloc")]
mod heap {
    use super::Memory;
    use crate::list::BoundedVec;
    use crate::log_buffer::HeapBuffer;

    /// Heap storage for servers, which grows on demand up to the configured limits.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct HeapMemory {
        /// Maximum number of remote logs. A member needs one log if it has sent a broadcast, and
        /// another if it has sent a direct message to this node. When the limit is exceeded, the
        /// log that has been idle the longest is evicted. Default: 16,384.
        pub max_logs: usize,
        /// Maximum size of one log in bytes, which also limits the size of a message. When a log is
        /// full, its oldest messages are evicted. Default: 4 MiB.
        pub max_log_len: usize,
        /// Maximum total size of all remote logs, in bytes. When this size is exceeded, the oldest
        /// messages are evicted, and members that still need them must pull them from the sender.
        /// Outgoing direct messages must also be shorter than this. Default: 16 MiB.
        pub max_store: usize,
    }

    impl HeapMemory {
        /// Returns the defaults.
        pub const fn new() -> Self {
            Self { max_logs: 1 << 14, max_log_len: 4 << 20, max_store: 16 << 20 }
        }

        /// Sets [`max_logs`](#structfield.max_logs).
        #[must_use]
        pub const fn with_max_logs(mut self, max_logs: usize) -> Self {
            self.max_logs = max_logs;
            self
        }

        /// Sets [`max_log_len`](#structfield.max_log_len).
        #[must_use]
        pub const fn with_max_log_len(mut self, max_log_len: usize) -> Self {
            self.max_log_len = max_log_len;
            self
        }

        /// Sets [`max_store`](#structfield.max_store).
        #[must_use]
        pub const fn with_max_store(mut self, max_store: usize) -> Self {
            self.max_store = max_store;
            self
        }
    }

    impl Default for HeapMemory {
        /// Returns limits of 16,384 logs, 4 MiB per log and 16 MiB in total.
        fn default() -> Self {
            Self::new()
        }
    }

    impl Memory for HeapMemory {
        type Buffer = HeapBuffer;
        type LocalBuffer = HeapBuffer;
        type Logs<T> = BoundedVec<T>;
        type List<T, const EMBEDDED: usize, const SERVER: usize> = BoundedVec<T, SERVER>;

        fn new_buffer(&self) -> HeapBuffer {
            // A message that exceeds the store must be skipped, instead of being fetched in vain.
            HeapBuffer::new(self.max_log_len.min(self.max_store))
        }

        fn new_local_buffer(&self) -> HeapBuffer {
            HeapBuffer::new(self.max_log_len)
        }

        fn new_log_list<T>(&self) -> Self::Logs<T> {
            BoundedVec::new(self.max_logs)
        }

        fn max_remote_log_bytes(&self) -> usize {
            self.max_store
        }
    }
}
