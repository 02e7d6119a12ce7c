//! Feeds arbitrary bytes as packets, requests and responses to members of a Serf cluster.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_serf::fuzzing::serf(bytes));
