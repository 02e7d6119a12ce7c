//! Fuzzes reading and replaying a recorded trace.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_sim::fuzz_targets::fuzz_trace_replay(bytes));
