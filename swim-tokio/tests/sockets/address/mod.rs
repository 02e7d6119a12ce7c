//! The addresses that a member binds, advertises and allows.

mod allow;
mod bind;
#[cfg(target_os = "linux")]
mod host;
mod public;
mod transport;
mod unreachable;
