//! Fuzzes restarting a node from an arbitrary snapshot.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_fuzz_harness::fuzz_snapshot_restore(bytes));
