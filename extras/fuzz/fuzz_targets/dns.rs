//! Any bytes as queries to the DNS server of an agent. The agent is no library, so this target
//! compiles the files.
#![no_main]

#[path = "../../agent/src/agent/dns/answer.rs"]
mod answer;
#[path = "../../agent/src/agent/dns/tests/fuzzed.rs"]
mod fuzzed;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzzed::check(bytes));
