//! File I/O: persistent state, key files and traces.

#[cfg(feature = "crypto")]
pub mod key_file;
#[cfg(feature = "state")]
pub(crate) mod kv_snapshot;
pub mod private_file;
pub(crate) mod state_file;
#[cfg(feature = "trace")]
pub mod trace;
#[cfg(not(feature = "trace"))]
#[path = "trace_stub.rs"]
pub(crate) mod trace;
#[cfg(feature = "views")]
pub(crate) mod voter_file;
