//! Parses arbitrary bytes as Consul API registrations.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim::fuzzing::check_registration(bytes));
