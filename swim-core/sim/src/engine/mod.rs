//! Runs a cluster: its virtual time, its processes, and the packets between them. The engine passes
//! every input and output to the checks. It also runs the adversaries, which see every packet.

pub(crate) mod adversaries;
pub(crate) mod application;
pub(crate) mod cluster;
pub(crate) mod cluster_key_cipher;
mod commands;
mod departures;
mod event_dispatch;
pub(crate) mod event_queue;
pub(crate) mod failure;
pub(crate) mod hosts;
pub(crate) mod keys;
mod lifecycle;
mod monitors;
mod preload_member_tables;
mod queries;
pub(crate) mod run_report;
pub(crate) mod seed_names;
pub(crate) mod snapshot;
