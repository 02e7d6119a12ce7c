//! Random schedules of calls, faults and settings against real members, in virtual time. The oracle
//! comes from the API documentation: every future ends, and what a handle says becomes true.
//!
//! `calls` checks the result of each call, `process` what holds at any time, and `settled` what
//! holds some time after the last fault.

mod application;
mod calls;
mod ending;
mod environment;
mod event_log;
mod generator;
mod process;
mod schedule;
mod settings;
mod settled;
mod world;

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use swim_test_support::schedules::{Case, replay_saved, search};
use tokio::task::{LocalSet, unconstrained};

use self::schedule::Schedule;
use self::world::World;

#[test]
fn the_documented_behavior_holds_for_any_schedule() {
    search::<Schedule>(0..20);
}

#[test]
fn the_documented_behavior_holds_in_saved_schedules() {
    replay_saved::<Schedule>();
}

impl Case for Schedule {
    const TEST: &str = "--test sockets for_any_schedule";
    const DIRECTORY: &str = "tokio";

    fn from_seed(seed: u64) -> Self {
        generator::generate(seed)
    }

    fn simplifications(&self) -> Vec<Self> {
        self.simpler_schedules()
    }

    fn run(&self) {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let mut world = World::new(self);
            for step in &self.steps {
                world.apply(step.host, &step.operation).await;
                world.wait(millis(step.wait_ms)).await;
            }
            world.run_final_checks().await;
        });
    }
}

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn poll_once<F: Future>(future: F) -> Poll<F::Output> {
    pin!(unconstrained(future)).poll(&mut Context::from_waker(Waker::noop()))
}
