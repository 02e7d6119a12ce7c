//! Drives a cluster after its faults: waits for it to recover, and tries whether it behaves like a
//! new one.

mod convergence;
pub(crate) mod final_checks;
pub(crate) mod liveness;
mod long_packets;
mod partial_views;
