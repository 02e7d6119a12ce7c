//! Fuzzes per-node state with arbitrary records, and with forged and replayed frames.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_extras_sim::fuzz_targets::fuzz_state(bytes));
