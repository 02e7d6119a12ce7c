//! File I/O: persistent state, key files and traces.

pub(crate) mod data_error;
#[cfg(feature = "crypto")]
pub mod key_file;
#[cfg(feature = "state")]
pub(crate) mod kv_snapshot;
pub mod private_file;
#[cfg(feature = "data-dir")]
pub(crate) mod state_file;
#[cfg(feature = "trace")]
pub mod trace;
#[cfg(not(feature = "trace"))]
#[path = "trace_stub.rs"]
pub(crate) mod trace;
#[cfg(feature = "views")]
pub(crate) mod voter_file;
