//! What must become true once all faults have ended.

use std::collections::BTreeSet;

use embassy_time::Instant;
use swim_embassy::swim_protocol::{Lifecycle, Status};
use swim_test_support::schedules::has_failed;

use super::board::Board;
use super::schedule::Operation::{self, Await, Call, Inject};
use super::schedule::{AsyncCall, Command, Fault};
use super::simulation::Simulation;

const MAX_SECONDS_TO_CONVERGE: u32 = 500;
/// The rules must hold for this long, so that a passing state does not count.
const STABLE_SECONDS: u32 = 3;

/// Returns the first rule that a board does not meet yet.
type Rules = fn(&Simulation, &Board) -> Result<(), &'static str>;

impl Simulation {
    pub fn check_convergence(&mut self) {
        // 1. End all faults and sleeps.
        self.loss_percent = 0;
        let is_stuck = |board: &Board| {
            board.is_halted() || board.port.hangs_until.get() >= Some(Instant::now())
        };
        while self.boards.values().any(|board| is_stuck(board)) && !has_failed() {
            self.run_for(1_000);
        }
        for (number, board) in self.boards.clone() {
            if board.is_runner_dropped.get() {
                self.apply(number, Inject(Fault::PowerOff));
            }
        }
        for board in self.boards.values() {
            board.port.is_down.set(false);
            board.port.fails_sends.set(false);
            board.port.send_millis.update(|millis| millis.min(2));
        }
        self.apply_to_all(Call(Command::SetAddressFilter(None)));
        self.apply_to_all(Call(Command::Wake));

        // 2. The calls so far take effect, which may leave several clusters.
        self.apply_to_all(Await(AsyncCall::WaitSynchronized));
        self.eventually(Self::check_settled);

        // 3. Whatever has happened, one board of each ID can still form a single cluster.
        let mut ids = BTreeSet::new();
        for (number, board) in self.boards.clone() {
            if !ids.insert(board.swim.id()) {
                self.apply(number, Inject(Fault::PowerOff));
            }
        }
        self.apply_to_all(Call(Command::Rejoin));
        self.apply_to_all(Call(Command::StartDiscovery));
        self.eventually(|simulation, board| {
            ensure(board.is_alive(), "a board without a duplicate keeps its ID")?;
            simulation.check_settled(board)
        });
    }

    fn apply_to_all(&mut self, operation: Operation) {
        for number in self.boards.clone().into_keys() {
            self.apply(number, operation);
        }
    }

    fn eventually(&mut self, rules: Rules) {
        let mut seconds = 0;
        let mut last_unmet = 0;
        while seconds < last_unmet + STABLE_SECONDS && !has_failed() {
            self.run_for(1_000);
            seconds += 1;
            for board in self.boards.values() {
                if let Err(rule) = rules(self, board) {
                    board.require(seconds < MAX_SECONDS_TO_CONVERGE, rule);
                    last_unmet = seconds;
                }
            }
        }
    }

    fn check_settled(&self, board: &Board) -> Result<(), &'static str> {
        let swim = board.swim;
        let model = board.model.borrow();
        let has_left = swim.lifecycle() == Lifecycle::Left;
        ensure(has_left == model.wants_to_leave, "the last leave or rejoin wins")?;
        ensure(board.may_keep_waiting(), "every future ends")?;
        // The list of any other board is frozen.
        if !board.is_alive() {
            return Ok(());
        }

        let mut listed = 0;
        for other in self.boards.values().filter(|other| other.is_alive()) {
            if lists(board, other) {
                ensure(lists(other, board), "members list each other")?;
                ensure(other.swim.live_count() == swim.live_count(), "lists converge")?;
                listed += 1;
                continue;
            }
            let both_discover = model.discovers && other.model.borrow().discovers;
            ensure(!both_discover, "discovery merges clusters")?;
            let is_seed = model.seeds.contains(&other.port.external_address());
            ensure(!is_seed, "a board joins its seeds")?;
        }
        ensure(listed == swim.live_count(), "every listed member runs as listed")?;
        let is_ready = board.swim.is_synchronized() && !swim.is_isolated();
        ensure(listed == 1 || is_ready, "a member with peers is ready")?;
        ensure(board.swim.is_synchronized() || model.has_warned, "a member says what it waits for")
    }
}

/// Returns whether `board` lists `other` as alive and awake, with its current data.
fn lists(board: &Board, other: &Board) -> bool {
    board.swim.member(other.swim.id()).is_some_and(|member| {
        member.status == Status::Alive
            && !member.asleep
            && member.generation == other.swim.local().generation
            && member.address == Some(other.port.external_address())
            && member.metadata[..] == other.model.borrow().metadata
    })
}

fn ensure(holds: bool, rule: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(rule) }
}
