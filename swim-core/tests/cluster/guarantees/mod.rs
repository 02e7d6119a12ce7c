//! The guarantees of docs/guarantees.md, under scripted, random and exhaustively injected faults.

mod commands;
mod endurance;
mod exhaustive_faults;
pub mod faults;
mod invariants;
mod mechanisms;
mod schedules;
