//! Fuzzes a small simulated cluster with an arbitrary fault schedule.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_sim::fuzz_targets::fuzz_cluster(bytes));
