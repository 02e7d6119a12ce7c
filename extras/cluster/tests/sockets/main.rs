//! Integration tests of members with layers, and of the files that they persist.

mod common;

mod busy_writers;
mod coordinates;
mod delivery;
mod determinism;
#[cfg(target_os = "linux")]
mod discovery;
mod examples;
#[cfg(target_os = "linux")]
mod histories;
#[cfg(target_os = "linux")]
mod isolation;
mod key_file;
mod layers;
mod lifecycles;
mod lost_ids;
mod member_lists;
mod member_states;
mod messages;
mod monitor;
mod nearest;
mod planned_stops;
mod restarts_and_leaves;
mod saved;
mod services;
mod state;
mod views;
