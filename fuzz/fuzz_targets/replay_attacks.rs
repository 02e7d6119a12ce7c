//! Fuzzes replay attacks, in which an attacker without the key resends captured packets.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_fuzz_harness::fuzz_replay_attacks(bytes));
