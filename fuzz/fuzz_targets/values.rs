//! Any bytes as saved values of the cluster, and as the entries that carry values.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_sim::drive::values(bytes));
