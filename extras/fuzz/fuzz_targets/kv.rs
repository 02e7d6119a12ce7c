//! Fuzzes the KV store with arbitrary saved data and arbitrary replication entries.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_extras_sim::fuzz_targets::fuzz_kv_store(bytes));
