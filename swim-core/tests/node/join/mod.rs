//! Joining and leaving: how a node finds a cluster, and how it is admitted.

mod admission;
mod advertised_address;
mod discovery;
mod initial_sync;
mod lifecycle;
mod seeds;
