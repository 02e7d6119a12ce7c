//! File I/O: private files, key files and traces.

pub(crate) mod data_error;
#[cfg(feature = "crypto")]
pub mod key_file;
pub mod private_file;
#[cfg(feature = "trace")]
pub mod trace;
#[cfg(not(feature = "trace"))]
#[path = "trace_stub.rs"]
pub(crate) mod trace;
