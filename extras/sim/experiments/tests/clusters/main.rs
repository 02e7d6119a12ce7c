//! Messages, state and views in simulated clusters. Every run is determined by its seed.

#[path = "../../../../../swim-core/tests/cluster/support/mod.rs"]
#[allow(dead_code, reason = "the membership tests use the rest")]
mod support;

mod congestion;
mod coordinates;
mod corpus;
mod delivery;
mod endurance;
mod experiments;
mod isolation;
mod layers;
mod lease_liveness;
mod leases;
mod lost_ids;
mod messages;
mod partial_views;
mod state;
