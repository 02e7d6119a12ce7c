//! Fuzzes a single node with an arbitrary sequence of packets, timeouts and commands.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_sim::fuzz_targets::fuzz_node(bytes));
