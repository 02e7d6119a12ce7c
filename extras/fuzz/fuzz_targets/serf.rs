//! Any bytes as packets, requests and answers for members of a Serf cluster.
#![no_main]

#[path = "../../serf/tests/fuzzed/serf.rs"]
mod driver;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| driver::serf(bytes));
