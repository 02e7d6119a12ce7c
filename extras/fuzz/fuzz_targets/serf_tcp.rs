//! Requests and answers over TCP for a member of a Serf cluster, with a limit on its memory.
#![no_main]

#[path = "../../serf/tests/fuzzed/serf_tcp.rs"]
mod driver;

use peak_alloc::PeakAlloc;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// In bytes. A stream has up to 1 MiB, and is there a few times: as it was built, compressed, and
/// decompressed. A million empty events would take 50 MB.
const MEMORY_MAX: usize = 16 << 20;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let before = MEMORY.current_usage();
    MEMORY.reset_peak_usage();
    driver::serf_tcp(bytes);
    let peak = MEMORY.peak_usage().saturating_sub(before);
    assert!(peak < MEMORY_MAX, "{peak} bytes");
});
