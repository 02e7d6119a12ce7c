//! The addresses that a member binds, advertises and allows.

mod allow;
mod bind;
mod fallback;
#[cfg(target_os = "linux")]
mod host;
#[cfg(target_os = "linux")]
mod multihomed;
mod public;
mod transport;
mod unreachable;
