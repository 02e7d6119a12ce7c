//! A counting global allocator for the benchmarks, which tracks allocations and heap usage.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[global_allocator]
pub static ALLOCATOR: CountingAllocator = CountingAllocator;

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);
static LIVE: AtomicU64 = AtomicU64::new(0);
static PEAK: AtomicU64 = AtomicU64::new(0);

/// A wrapper around the system allocator that counts requested bytes. The allocator's own overhead
/// per block is not included.
pub struct CountingAllocator;

impl CountingAllocator {
    /// Returns the number of allocations and reallocations so far.
    pub fn allocations(&self) -> u64 {
        ALLOCATIONS.load(Relaxed)
    }

    /// Returns the number of bytes that are currently allocated.
    pub fn live_bytes(&self) -> u64 {
        LIVE.load(Relaxed)
    }

    /// Returns the peak number of allocated bytes since the last call to
    /// [`reset_peak`](Self::reset_peak).
    pub fn peak_bytes(&self) -> u64 {
        PEAK.load(Relaxed)
    }

    /// Resets the peak to the current heap usage.
    pub fn reset_peak(&self) {
        PEAK.store(self.live_bytes(), Relaxed);
    }

    fn record_alloc(&self, bytes: usize) {
        let live = LIVE.fetch_add(bytes as u64, Relaxed) + bytes as u64;
        PEAK.fetch_max(live, Relaxed);
    }

    fn record_dealloc(&self, bytes: usize) {
        LIVE.fetch_sub(bytes as u64, Relaxed);
    }
}

// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Relaxed);
        self.record_alloc(layout.size());
        unsafe { System.alloc(layout) }
    }

    /// Counts a reallocation as a move, so the peak includes both the old and the new block.
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Relaxed);
        self.record_alloc(size);
        self.record_dealloc(layout.size());
        unsafe { System.realloc(block, layout, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        self.record_dealloc(layout.size());
        unsafe { System.dealloc(block, layout) }
    }
}
