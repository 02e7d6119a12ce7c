//! Fuzzes the packet decoder and the other parsers of untrusted input.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_fuzz_harness::fuzz_parsers(bytes));
