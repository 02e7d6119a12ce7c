//! Any bytes as registrations over Consul's API. The agent is no library, so this target compiles
//! the files.
#![no_main]
#![allow(dead_code, reason = "the agent uses the rest of these files")]

#[path = "../../agent/src/agent/services/definition.rs"]
pub mod definition;
#[path = "../../agent/src/duration.rs"]
mod duration;
#[path = "../../agent/src/commands/consul/tests/fuzzed.rs"]
mod fuzzed;
#[path = "../../agent/src/commands/consul/registration.rs"]
mod registration;

/// Where these files have the definition in the agent.
mod agent {
    pub use crate::definition;
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzzed::check(bytes));
