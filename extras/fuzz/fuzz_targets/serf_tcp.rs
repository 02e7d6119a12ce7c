//! Feeds fuzzed TCP requests and responses to a member of a Serf cluster, and checks its peak
//! memory usage.
#![no_main]

use peak_alloc::PeakAlloc;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// The limit on peak memory, in bytes. A stream is at most 1 MiB, and exists in a few copies: as
/// built, compressed, and decompressed. For comparison, a million empty events would take 50 MB.
const MAX_MEMORY: usize = 16 << 20;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let before = MEMORY.current_usage();
    MEMORY.reset_peak_usage();
    swim_serf::fuzzing::serf_tcp(bytes);
    let peak = MEMORY.peak_usage().saturating_sub(before);
    assert!(peak < MAX_MEMORY, "{peak} bytes");
});
