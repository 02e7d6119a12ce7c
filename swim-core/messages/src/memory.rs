//! The memory of the layer: fixed arrays, or the heap.

use swim_protocol::storage::List;

use crate::buffer::Buffer;

/// How many messages a member can hold, and in which memory: [`Board`] or `Server`.
pub trait Memory: Copy + Default {
    /// The bytes of a log of another member.
    type Buffer: Buffer;
    /// The bytes of an own log.
    type OwnBuffer: Buffer;
    /// One item for each log of others.
    type Logs<T>: List<T>;
    /// A list with room for `BOARD` items on a board, and for `SERVER` items on a server.
    type List<T, const BOARD: usize, const SERVER: usize>: List<T> + Default;

    /// Whether it can hold [`Layer::State`](crate::Layer::State). If not, the compiler removes the
    /// code for states.
    const STATE: bool = true;

    /// An empty buffer.
    fn buffer(&self) -> Self::Buffer;
    /// An empty buffer for an own log.
    fn own_buffer(&self) -> Self::OwnBuffer;
    /// An empty list.
    fn logs<T>(&self) -> Self::Logs<T>;

    /// Bytes of all logs of others together. Beyond, the oldest messages are dropped.
    fn store_max(&self) -> usize;
}

/// Maximum number of logs that a server fetches at the same time. Also the maximum of
/// announcements, of unconfirmed messages to one member, and of reports.
const TRANSFERS: usize = 1_024;
/// The limits of a board.
const BOARD_TRANSFERS: usize = 4;

/// Logs that are fetched, announcements, unconfirmed messages, or reports that wait.
pub(crate) type Transfers<M, T> = <M as Memory>::List<T, BOARD_TRANSFERS, TRANSFERS>;

/// Memory of boards: `LOGS` logs of other members with `LEN` bytes each, and two own logs with
/// `OWN` bytes each: for messages to all members, and for those to one member. A message takes up
/// to 8 bytes more than its length.
///
/// With `STATE` set to false, it takes less flash and holds only messages:
/// [`Settings::layer`](crate::Settings::layer) then has no effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Board<const LOGS: usize, const LEN: usize, const OWN: usize, const STATE: bool = true>;

impl<const LOGS: usize, const LEN: usize, const OWN: usize, const STATE: bool> Memory
    for Board<LOGS, LEN, OWN, STATE>
{
    type Buffer = heapless::Vec<u8, LEN, u16>;
    type OwnBuffer = heapless::Vec<u8, OWN, u16>;
    type Logs<T> = heapless::Vec<T, LOGS, u16>;
    type List<T, const BOARD: usize, const SERVER: usize> = heapless::Vec<T, BOARD, u8>;

    const STATE: bool = STATE;

    fn buffer(&self) -> Self::Buffer {
        heapless::Vec::new()
    }

    fn own_buffer(&self) -> Self::OwnBuffer {
        heapless::Vec::new()
    }

    fn logs<T>(&self) -> Self::Logs<T> {
        heapless::Vec::new()
    }

    fn store_max(&self) -> usize {
        usize::MAX
    }
}

#[cfg(feature = "alloc")]
pub use heap::Server;

#[cfg(feature = "alloc")]
mod heap {
    use swim_protocol::storage::{BoundedVec, Growable, Storage};

    use super::Memory;
    use crate::buffer::HeapBuffer;

    /// Memory of servers. It grows with the messages.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Server {
        /// Logs of other members: one for each member that has sent something to all, and one for
        /// each that has sent something to this one. Beyond, the log that was silent for longest is
        /// forgotten.
        pub logs_max: usize,
        /// Bytes of one log. Beyond, the oldest messages are dropped. It limits the length of a
        /// message too.
        pub log_len_max: usize,
        /// Bytes of all logs of others. Beyond, the oldest messages are dropped: late members get
        /// them from their senders.
        pub store_max: usize,
    }

    impl Default for Server {
        /// 16 384 logs, 4 MiB each, 16 MiB together.
        fn default() -> Self {
            Self { logs_max: 1 << 14, log_len_max: 4 << 20, store_max: 16 << 20 }
        }
    }

    impl Memory for Server {
        type Buffer = HeapBuffer;
        type OwnBuffer = HeapBuffer;
        type Logs<T> = <Growable as Storage>::List<T>;
        type List<T, const BOARD: usize, const SERVER: usize> = BoundedVec<T, SERVER>;

        fn buffer(&self) -> HeapBuffer {
            HeapBuffer::new(self.log_len_max)
        }

        fn own_buffer(&self) -> HeapBuffer {
            self.buffer()
        }

        fn logs<T>(&self) -> Self::Logs<T> {
            Growable::new(self.logs_max, 0).list()
        }

        fn store_max(&self) -> usize {
            self.store_max
        }
    }
}
