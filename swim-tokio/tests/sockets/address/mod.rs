//! The addresses that a member binds, advertises and allows.

mod allow;
mod bind;
mod public;
mod transport;
mod unreachable;
