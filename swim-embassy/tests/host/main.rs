//! Simulates complete boards without hardware, by running embassy-net on a simulated Ethernet in
//! virtual time.

mod address_filter;
mod clock;
mod cluster;
mod dead_neighbor;
mod discovery;
mod encrypted;
mod endpoint;
mod events;
mod executor;
mod faulty_transports;
mod halt;
mod hostile;
mod hub;
mod interface;
mod ipv6;
mod layer;
mod leave;
mod links;
mod logging;
mod monitor;
mod network_conditions;
mod recipes;
mod reports;
mod schedules;
mod server;
mod sleep;
mod transports;
mod truncation;
mod world;

/// The documented number of tasks that are woken without polling.
const MAX_WAITERS: usize = 4;
