//! Fuzzes consistent views with arbitrary frame schedules, disk failures and forged frames.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_extras_sim::fuzz_targets::fuzz_consistent_views(
    bytes
));
