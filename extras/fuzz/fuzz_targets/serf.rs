//! Feeds arbitrary bytes as packets, requests and responses to members of a Serf cluster.
#![no_main]

#[path = "../../serf/tests/fuzzed/serf.rs"]
mod driver;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| driver::serf(bytes));
