//! Fuzzes restarting a node from an arbitrary snapshot.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_sim::fuzz_targets::fuzz_snapshot_restore(bytes));
