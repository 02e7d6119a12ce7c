//! Fuzzes the messaging layer of a few members on an unreliable network.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_extras_sim::fuzz_targets::fuzz_messaging(bytes));
