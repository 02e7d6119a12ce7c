//! Files: the saved state, keys and traces.

#[cfg(feature = "crypto")]
pub mod key_file;
pub mod private_file;
pub(crate) mod saved;
#[cfg(feature = "state")]
pub(crate) mod saved_values;
#[cfg(feature = "trace")]
pub mod trace;
#[cfg(not(feature = "trace"))]
#[path = "untraced.rs"]
pub(crate) mod trace;
#[cfg(feature = "views")]
pub(crate) mod voter_file;
