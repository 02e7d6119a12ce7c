//! Parses arbitrary bytes as Consul API registrations. The agent is not a library, so this target
//! includes its source files by path.
#![no_main]
#![allow(dead_code, reason = "the agent uses the rest of these files")]

#[path = "../../agent/src/daemon/services/definition.rs"]
pub mod definition;
#[path = "../../agent/src/duration.rs"]
mod duration;
#[path = "../../agent/src/consul/tests/fuzzed.rs"]
mod fuzzed;
#[path = "../../agent/src/consul/registration.rs"]
mod registration;

/// Mirrors the module path under which the included files import `definition`.
mod daemon {
    pub use crate::definition;
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzzed::check(bytes));
