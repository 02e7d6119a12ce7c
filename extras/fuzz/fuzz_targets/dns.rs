//! Feeds arbitrary bytes as queries to the agent's DNS server.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim::fuzzing::check_dns_query(bytes));
