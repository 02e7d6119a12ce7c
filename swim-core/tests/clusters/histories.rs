//! Checks that all member tables converge after a random history of faults.

use std::num::NonZero;
use std::ops::Range;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use swim_sim::ClusterAction::{self, *};
use swim_sim::{FaultHistory, test_rng_seeds};

/// The number of nodes in a large history. Most histories have fewer.
const MAX_NODES: usize = 40;
/// The maximum number of failures that are printed in full.
const MAX_SHOWN: usize = 3;

#[test]
fn member_tables_converge_after_any_history() {
    run_all(1..101);
}

#[test]
#[ignore = "takes minutes"]
fn nightly_member_tables_converge_after_ten_thousand_histories() {
    run_all(1..10_001);
}

/// Regression cases in which two nodes had the same ID, by seed. A member that knew only the
/// loser needs another seed, and counts as a group of its own.
const ID_CONFLICT_HISTORIES: [(u64, &[ClusterAction]); 8] = [
    // A node's only seed lost the ID.
    (
        4052,
        &[
            AddNode,
            Join(5, 2),
            Wait(48),
            AddNode,
            Freeze(0, 5592),
            RestartAtAnotherAddress(1, 0),
            AddDuplicateId(0, 3),
            Wait(684),
        ],
    ),
    // One duplicate knew a member that knew the other duplicate.
    (
        408,
        &[
            AddNode,
            AddNode,
            AddNode,
            Join(3, 2),
            AddNode,
            Join(4, 3),
            AddNode,
            Join(5, 3),
            Wait(2829),
            AddDuplicateId(5, 2),
            RestartAtAnotherAddress(2, 6),
            Join(2, 4),
        ],
    ),
    // A member knew only the node that lost the ID.
    (
        683,
        &[
            AddNode,
            AddNode,
            AddNode,
            AddNode,
            AddNode,
            AddNode,
            AddDuplicateId(2, 0),
            RestartOnAnotherPort(7, 2),
            Join(7, 3),
        ],
    ),
    // As in the previous case, a member knew only the node that lost the ID.
    (
        546,
        &[
            AddNode,
            AddNode,
            AddDuplicateId(2, 1),
            ReuseAddress(0, 2, 1),
            Join(0, 2),
            Wait(1627),
            RestartFromSnapshot(2),
            RestartAtAnotherAddress(1, 2),
        ],
    ),
    // One duplicate restarted while requests of its former process were pending.
    (
        1311,
        &[
            AddNode,
            Join(1, 0),
            AddNode,
            Join(2, 0),
            AddNode,
            Join(3, 0),
            AddNode,
            Wait(936),
            Freeze(3, 6210),
            Wait(3404),
            AddDuplicateId(3, 2),
            Join(5, 3),
            Wait(4866),
            Restart(2, 5),
            ReuseAddress(5, 5, 0),
        ],
    ),
    // Only a third node with the same ID knew both duplicates, and it had lost the ID itself.
    (
        25813,
        &[
            AddDuplicateId(3, 9),
            Join(14, 7),
            Wait(23957),
            RestartFromSnapshot(14),
            AddDuplicateId(3, 14),
            Join(15, 11),
        ],
    ),
    // As in the previous case, only a third duplicate knew the other two.
    (
        29590,
        &[
            AddNode,
            AddNode,
            AddDuplicateId(0, 2),
            Crash(2),
            AddDuplicateId(0, 2),
            AddDuplicateId(5, 2),
            RestartAtAnotherAddress(6, 4),
            AddNode,
            Join(7, 6),
            Wait(22750),
            RestartAtAnotherAddress(0, 6),
            Join(0, 5),
        ],
    ),
    // Only the node that lost the ID had a member's address, as an unreachable seed.
    (
        33510,
        &[
            AddNode,
            AddNode,
            AddNode,
            AddDuplicateId(4, 2),
            Freeze(0, 52088),
            Wait(25485),
            RestartAtAnotherAddress(1, 0),
            Join(4, 6),
            RestartOnAnotherPort(2, 3),
            Wait(14483),
            Partition(9314657959495811216),
            Wait(2102),
            Join(4, 2),
            Wait(11043),
        ],
    ),
];

#[test]
fn members_that_know_of_each_other_converge_after_an_id_conflict() {
    for (seed, actions) in ID_CONFLICT_HISTORIES {
        let ending =
            FaultHistory { seed, actions: actions.to_vec() }.run().expect("no rule is broken");
        assert!(ending.settled_after.is_some(), "seed {seed}: {ending}");
    }
}

/// Runs the history of each seed on all cores and prints the convergence times. The `SWIM_SEED`
/// environment variable selects other seeds, and `SWIM_ACTIONS` selects a subset of each history's
/// actions.
fn run_all(default: Range<u64>) {
    let waiting = Mutex::new(test_rng_seeds(default));
    let next = || waiting.lock().expect("no thread panics").next();
    let run =
        || std::iter::from_fn(next).map(|seed| (seed, convergence_time(seed))).collect::<Vec<_>>();
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let mut outcomes = thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|_| scope.spawn(run)).collect();
        let ended = running.into_iter().map(|thread| thread.join().expect("no thread panics"));
        ended.flatten().collect::<Vec<_>>()
    });
    outcomes.sort_by_key(|(seed, _)| *seed);
    let mut times: Vec<Duration> = outcomes.iter().filter_map(|(_, time)| *time).collect();
    times.sort();
    if let Some(last) = times.len().checked_sub(1) {
        let [median, late, latest] = [50, 99, 100].map(|percent| times[last * percent / 100]);
        println!("{} histories: {median:?}, 99 % {late:?}, all {latest:?}", times.len());
    }
    let failed = outcomes.iter().filter(|(_, time)| time.is_none()).map(|(seed, _)| *seed);
    let failed: Vec<u64> = failed.collect();
    let shown: Vec<String> =
        failed.iter().take(MAX_SHOWN).map(|&seed| describe_failure(seed)).collect();
    assert!(failed.is_empty(), "seeds {failed:?}\n\n{}", shown.join("\n\n"));
}

/// Returns the convergence time, or `None` if the tables do not converge or an invariant is
/// violated.
fn convergence_time(seed: u64) -> Option<Duration> {
    let history = FaultHistory::generate(seed, MAX_NODES);
    history.select_actions(&selected_actions(&history)).run().ok()?.settled_after
}

/// Returns the action indices listed in `SWIM_ACTIONS` (such as `0,7,12`), or all indices by
/// default.
fn selected_actions(history: &FaultHistory) -> Vec<usize> {
    let Ok(places) = std::env::var("SWIM_ACTIONS") else {
        return (0..history.actions.len()).collect();
    };
    let places: Result<_, _> = places.split(',').map(str::parse).collect();
    places.expect("SWIM_ACTIONS has numbers with commas between them")
}

/// Describes a failure: the errors, a shorter history that also fails, and the command to run only
/// that history.
fn describe_failure(seed: u64) -> String {
    let history = FaultHistory::generate(seed, MAX_NODES);
    let places = selected_actions(&history);
    let whole = history.select_actions(&places);
    let places = history.shrink(places);
    let short = history.select_actions(&places);
    let [whole, end] = [whole, short.clone()].map(|history| match history.run() {
        Ok(ending) => ending.to_string(),
        Err(failure) => failure.to_string(),
    });
    let places: Vec<String> = places.iter().map(ToString::to_string).collect();
    format!(
        "seed {seed}: {whole}\na short history that fails:\n{short}\n{end}\nreplay: \
         SWIM_SEED={seed} SWIM_ACTIONS={} cargo test any_history",
        places.join(",")
    )
}
