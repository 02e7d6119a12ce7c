//! Feeds arbitrary bytes as queries to the agent's DNS server. The agent is not a library, so this
//! target includes its source files by path.
#![no_main]

#[path = "../../agent/src/daemon/dns/tests/fuzzed.rs"]
mod fuzzed;
#[path = "../../agent/src/daemon/dns/zone.rs"]
mod zone;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzzed::check(bytes));
