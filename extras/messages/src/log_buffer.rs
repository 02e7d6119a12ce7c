//! Byte buffers that store a log, either in a fixed array or on the heap.

/// A resizable byte buffer with a maximum length.
pub trait Buffer: 'static {
    /// Returns the contents of the buffer.
    fn bytes(&self) -> &[u8];

    /// Returns the contents of the buffer as a mutable slice.
    fn bytes_mut(&mut self) -> &mut [u8];

    /// Returns the maximum length of the buffer, in bytes.
    fn max_len(&self) -> usize;

    /// Truncates or zero-extends the buffer to `len` bytes. Does nothing if `len` exceeds
    /// [`max_len`](Self::max_len).
    fn resize(&mut self, len: usize);

    /// Removes the first `len` bytes.
    fn remove_front(&mut self, len: usize);
}

impl<const LEN: usize> Buffer for heapless::Vec<u8, LEN, u16> {
    fn bytes(&self) -> &[u8] {
        self
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        self
    }

    fn max_len(&self) -> usize {
        LEN
    }

    fn resize(&mut self, len: usize) {
        let _ = heapless::Vec::resize(self, len, 0);
    }

    fn remove_front(&mut self, len: usize) {
        let len = len.min(self.len());
        self.copy_within(len.., 0);
        self.truncate(self.len().saturating_sub(len));
    }
}

#[cfg(feature = "alloc")]
pub(crate) use heap::HeapBuffer;

#[cfg(feature = "alloc")]
mod heap {
    use alloc::vec::Vec;

    use super::Buffer;

    /// A heap-allocated [`Buffer`].
    #[derive(Debug)]
    pub struct HeapBuffer {
        bytes: Vec<u8>,
        /// Number of bytes at the front that were removed but still occupy the vector. To amortize
        /// the cost of removal, the vector is compacted only when at least half of it has been
        /// removed.
        removed: usize,
        max_len: usize,
    }

    impl HeapBuffer {
        /// Creates an empty buffer that can grow to `max_len` bytes.
        pub const fn new(max_len: usize) -> Self {
            Self { bytes: Vec::new(), removed: 0, max_len }
        }
    }

    impl Buffer for HeapBuffer {
        fn bytes(&self) -> &[u8] {
            self.bytes.get(self.removed..).unwrap_or_default()
        }

        fn bytes_mut(&mut self) -> &mut [u8] {
            self.bytes.get_mut(self.removed..).unwrap_or_default()
        }

        fn max_len(&self) -> usize {
            self.max_len
        }

        fn resize(&mut self, len: usize) {
            if len <= self.max_len {
                self.bytes.resize(self.removed.saturating_add(len), 0);
                self.bytes.shrink_to(self.bytes.len().saturating_mul(2));
            }
        }

        fn remove_front(&mut self, len: usize) {
            self.removed = self.removed.saturating_add(len).min(self.bytes.len());
            if self.removed >= self.bytes.len().div_ceil(2) {
                self.bytes.drain(..self.removed);
                self.removed = 0;
                self.bytes.shrink_to(self.bytes.len().saturating_mul(2));
            }
        }
    }
}
