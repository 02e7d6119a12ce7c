//! Generated schedules of calls and faults, against real runners on an in-memory link.
//!
//! The oracle is the API documentation: every future ends, and whatever a handle has said becomes
//! true. Each method of `Swim` has a postcondition: commands in `commands.rs`, `async` methods in
//! `futures.rs`, and queries in `queries.rs`. `convergence.rs` has what must hold once faults end.

mod board;
mod commands;
mod convergence;
mod futures;
mod link;
mod queries;
mod schedule;
mod simulation;

use swim_test_support::schedules::{replay_saved, search};

use self::schedule::Schedule;

#[test]
fn boards_behave_as_documented_for_any_schedule() {
    search::<Schedule>(0..16);
}

#[test]
fn boards_behave_as_documented_in_saved_schedules() {
    replay_saved::<Schedule>();
}
