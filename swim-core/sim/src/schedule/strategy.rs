//! The proptest strategy for schedules, and the shrinking of a schedule that fails.

use core::ops::RangeInclusive;

use proptest::prelude::any;
use proptest::strategy::{NewTree, Strategy, ValueTree};
use proptest::test_runner::TestRunner;

use super::{Schedule, Setup};
use crate::faults::operation::Operation::{self, *};
use crate::name::Name;
use crate::network::second_channel::Fallback;

/// Returns a proptest strategy for schedules that begin with a number of members in `members`.
///
/// Each schedule has either a few outages, or up to 20 faults of a few randomly chosen kinds. Some
/// also rotate keys, or replace all members. Every table has a row for every member. A failing
/// schedule shrinks to fewer members, fewer faults and shorter times.
///
/// Schedules use every [`Preset`](super::Preset), and datagrams as short as 114 bytes. If your
/// layer needs more, overwrite those fields of the [`Setup`]. Members have 8 or 16 bytes of
/// metadata, which a schedule may overwrite. For other settings, inject faults by hand, as the
/// crate's documentation shows.
///
/// A schedule sends no commands to your layer. Let the layer act on its own timers, or call
/// `with_layer` on the converged cluster. A simulated address is a `SocketAddrV4`, and the storage
/// is `SimStorage`, so implement `Layer<A, S>` for any address and storage to use the same layer in
/// your program. A panic in the layer is reported like a broken guarantee.
///
/// If the environment variable `SWIM_SCHEDULE` is set, as in the command that a
/// [`Failure`](crate::Failure) prints, the strategy returns only that schedule. To keep it as a
/// regression test, move the test's body into a function, and call that with the quoted text:
/// `check(r#"(setup:...)"#.parse()?)`. The seeds that proptest saves in `proptest-regressions` stop
/// matching when the strategy changes.
///
/// # Panics
///
/// Panics unless `members` is a nonempty part of `1..=250`.
pub fn schedules(members: RangeInclusive<u8>) -> impl Strategy<Value = Schedule> {
    let is_valid = !members.is_empty() && *members.start() >= 1 && *members.end() <= 250;
    assert!(is_valid, "a schedule needs 1 to 250 members, not {members:?}");
    Schedules { members }
}

#[derive(Debug)]
struct Schedules {
    members: RangeInclusive<u8>,
}

impl Strategy for Schedules {
    type Tree = Shrinker;
    type Value = Schedule;

    #[inline]
    fn new_tree(&self, runner: &mut TestRunner) -> NewTree<Self> {
        let seed = any::<u32>().new_tree(runner)?.current();
        let schedule = Schedule::from_environment()
            .unwrap_or_else(|| Schedule::for_application(seed.into(), &self.members));
        Ok(Shrinker::new(schedule, *self.members.start()))
    }
}

impl Schedule {
    /// Returns a simpler schedule that still `fails`, and to which no single simplification
    /// applies.
    #[doc(hidden)]
    #[must_use]
    pub fn shrink(self, mut fails: impl FnMut(&Self) -> bool) -> Self {
        let mut shrinker = Shrinker::new(self, 1);
        let mut has_candidate = shrinker.simplify();
        while has_candidate {
            has_candidate =
                if fails(&shrinker.current) { shrinker.simplify() } else { shrinker.complicate() };
        }
        shrinker.current
    }
}

/// Tries the simplifications of a failing schedule in turn, and goes on from each one that fails.
struct Shrinker {
    min_members: u8,
    failing: Schedule,
    current: Schedule,
    /// The untried simplifications of `failing`. The last one is next.
    candidates: Vec<Schedule>,
    /// The position of `current` among all simplifications.
    position: usize,
}

impl Shrinker {
    fn new(schedule: Schedule, min_members: u8) -> Self {
        let failing = schedule.clone();
        Self { min_members, failing, current: schedule, candidates: Vec::new(), position: 0 }
    }

    fn try_next(&mut self) -> bool {
        let next = self.candidates.pop();
        let has_next = next.is_some();
        self.current = next.unwrap_or_else(|| self.failing.clone());
        has_next
    }
}

impl ValueTree for Shrinker {
    type Value = Schedule;

    fn current(&self) -> Schedule {
        self.current.clone()
    }

    fn simplify(&mut self) -> bool {
        self.failing = self.current.clone();
        self.candidates = simplifications(&self.failing, self.min_members);
        // Those before the position have just been tried in vain, so they come last.
        self.position %= self.candidates.len().max(1);
        self.candidates.rotate_left(self.position);
        self.candidates.reverse();
        self.try_next()
    }

    fn complicate(&mut self) -> bool {
        self.position += 1;
        self.try_next()
    }
}

/// Returns the schedules that are one step simpler, beginning with those that save the most time.
fn simplifications(schedule: &Schedule, min_members: u8) -> Vec<Schedule> {
    let mut simpler = Vec::new();
    for check in &schedule.final_checks {
        simpler.push(changed(schedule, |it| _ = it.final_checks.remove(check)));
    }
    let len = schedule.operations.len();
    for chunk in [16, 4, 1].into_iter().filter(|&chunk| chunk <= len) {
        for start in (0..len).step_by(chunk) {
            let removed = start..len.min(start + chunk);
            simpler.push(changed(schedule, |it| _ = it.operations.drain(removed)));
        }
    }
    for (index, pair) in schedule.operations.windows(2).enumerate() {
        if let [Wait { millis: first }, Wait { millis: second }] = *pair {
            let wait = Wait { millis: first.saturating_add(second) };
            simpler
                .push(changed(schedule, |it| _ = it.operations.splice(index..index + 2, [wait])));
        }
    }
    if schedule.setup.members > min_members {
        for member in (0..schedule.setup.members.into()).rev() {
            simpler.push(changed(schedule, |it| remove_member(it, Name(member))));
        }
    }
    for setup in simpler_setups(schedule.setup) {
        simpler.push(changed(schedule, |it| it.setup = setup));
    }
    for (index, operation) in schedule.operations.iter().enumerate() {
        for operation in simpler_operations(operation) {
            simpler.push(changed(schedule, |it| it.operations[index] = operation));
        }
    }
    simpler.retain(|it| it != schedule);
    simpler
}

fn changed(schedule: &Schedule, change: impl FnOnce(&mut Schedule)) -> Schedule {
    let mut copy = schedule.clone();
    change(&mut copy);
    copy.with_valid_names()
}

/// Keeps the roles of all other members. The next member takes over that of the removed one.
fn remove_member(schedule: &mut Schedule, member: Name) {
    let Schedule { setup, operations, .. } = schedule;
    setup.members -= 1;
    let names = operations.iter_mut().flat_map(Operation::names_mut);
    for name in names.chain(&mut setup.distant).chain(&mut setup.multi_homed) {
        name.0 -= usize::from(*name > member);
    }
}

fn simpler_setups(setup: Setup) -> [Setup; 15] {
    let plain = Setup::default();
    [
        Setup { is_encrypted: plain.is_encrypted, ..setup },
        Setup { mixed_datagrams: plain.mixed_datagrams, ..setup },
        Setup { tolerance_percents: plain.tolerance_percents, ..setup },
        Setup { icmp: plain.icmp, ..setup },
        Setup { distant: plain.distant, ..setup },
        Setup { multi_homed: plain.multi_homed, ..setup },
        Setup { max_delay_millis: plain.max_delay_millis, ..setup },
        Setup { max_drift_ppm: plain.max_drift_ppm, ..setup },
        Setup { epochs: plain.epochs, ..setup },
        Setup { machines: plain.machines, ..setup },
        Setup { rows: plain.rows.max(setup.rows), ..setup },
        Setup { preset: plain.preset, ..setup },
        Setup { start: plain.start, ..setup },
        Setup { fallback: setup.fallback.map(|it| Fallback { without: 0, ..it }), ..setup },
        Setup { fallback: setup.fallback.map(|it| Fallback { handshake_rtts: 0, ..it }), ..setup },
    ]
}

fn simpler_operations(operation: &Operation) -> Vec<Operation> {
    match *operation {
        Wait { millis } => shorter(millis).map(|millis| Wait { millis }).into(),
        Freeze { member, millis } => shorter(millis).map(|millis| Freeze { member, millis }).into(),
        OutlastTombstones => vec![Wait { millis: 60_000 }],
        Restart { member, .. } | Kill { member } => vec![Crash { member }],
        RestartAtNewAddress { member, seed }
        | RestartOnNewPort { member, seed }
        | RestartAtAddressOf { member, seed, .. } => vec![Restart { member, seed }],
        RotateKeys { steps } => vec![RotateKeys { steps: steps / 2 }],
        StopPolling { member } => vec![Mute { member }],
        StopAndExit { member, .. } => vec![Crash { member }],
        LeaveAndExit { member } => vec![Leave { member }],
        SetLoss { loss_permille, .. } => vec![SetLoss { loss_permille, duplication_permille: 0 }],
        Partition { ref side } => (0..side.len())
            .map(|index| Partition { side: [&side[..index], &side[index + 1..]].concat() })
            .collect(),
        _ => Vec::new(),
    }
}

/// Returns half of the time, and the time in whole seconds.
fn shorter(millis: u32) -> [u32; 2] {
    [millis / 2, millis - millis % 1_000]
}
