//! Commands and local faults that overlap, on a healthy network. Unlike a fault schedule, this
//! exempts no member, so the outcome can be checked exactly.

use std::time::Duration;

use proptest::prelude::*;
use swim_protocol::{Event, Lifecycle, Status};
use swim_sim::{Cluster, Failure, Name, Operation, Scenario, SimStorage, storage};

use swim_test_support::random_cases;

const SECOND: Duration = Duration::from_secs(1);
const MEMBERS: u8 = 4;
const FAILURES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../proptest-regressions/commands.txt");

proptest! {
    #![proptest_config(random_cases(100, FAILURES))]

    #[test]
    fn the_latest_command_takes_effect_whatever_preceded_it(
        seed: u64,
        storage in any_storage(),
        commands in prop::collection::vec((command(), prop_oneof![0..3u32, 0..3_000u32]), 1..12),
    ) {
        run_commands(formed(seed, storage, MEMBERS), &commands)?;
    }

    /// Many rules restart a timer. None may do so forever.
    #[test]
    fn a_crash_is_reported_while_all_survivors_are_disturbed(
        seed: u64,
        storage in any_storage(),
        survivors in 1..MEMBERS,
        pattern in prop::collection::vec((disturbance(), 1_000..3_000u32), 1..3),
    ) {
        disturb_until_reported(formed(seed, storage, survivors + 1), &pattern)?;
    }
}

fn any_storage() -> impl Strategy<Value = SimStorage> {
    prop::sample::select(vec![storage::server(64, 16), storage::embedded(8, 8)])
}

/// Returns a command for node 0.
fn command() -> impl Strategy<Value = Operation> {
    let member = Name(0);
    prop_oneof![
        Just(Operation::Leave { member }),
        Just(Operation::Rejoin { member }),
        Just(Operation::Wake { member }),
        (1..=30u16).prop_map(move |seconds| Operation::Sleep { member, seconds }),
        any::<u8>().prop_map(move |byte| Operation::SetMetadata { member, byte }),
    ]
}

#[derive(Clone, Copy, Debug)]
enum Disturbance {
    Stall(u32),
    ClockJump(i32),
    Sleep,
    NewMetadata,
}

fn disturbance() -> impl Strategy<Value = Disturbance> {
    prop_oneof![
        2 => (100..3_000u32).prop_map(Disturbance::Stall),
        1 => (-500..3_000).prop_map(Disturbance::ClockJump),
        1 => Just(Disturbance::Sleep),
        1 => Just(Disturbance::NewMetadata),
    ]
}

fn formed(seed: u64, storage: SimStorage, members: u8) -> Cluster {
    let mut cluster = Cluster::new(Scenario::new("commands", seed, storage));
    cluster.add_nodes(members.into());
    cluster.join_all(0);
    cluster.run_until_formed().unwrap_or_else(|failure| panic!("{failure}"));
    cluster
}

/// Runs each command and the pause after it, in milliseconds.
fn run_commands(mut cluster: Cluster, commands: &[(Operation, u32)]) -> Result<(), Failure> {
    let mut is_member = true;
    for (command, pause) in commands {
        match command {
            Operation::Leave { .. } => is_member = false,
            Operation::Rejoin { .. } => is_member = true,
            _ => {}
        }
        cluster.apply(command)?;
        cluster.apply(&Operation::Wait { millis: *pause })?;
    }
    if is_member {
        cluster.apply(&Operation::Wake { member: Name(0) })?;
        cluster.expect_within(3 * SECOND, "all see the member", Cluster::all_see_the_truth)?;
    } else {
        cluster.expect_within(3 * SECOND, "the leave completes", |cluster| {
            cluster.node(0).is_some_and(|node| node.lifecycle() == Lifecycle::Left)
                && cluster.statuses_seen_by_peers(0).all(|(_, it)| it == Some(Status::Left))
        })?;
    }
    cluster.run_for(10 * SECOND)?;
    let is_failure = |event| matches!(event, Event::MemberSuspected(_) | Event::MemberDead { .. });
    cluster.expect("nothing fails", !cluster.events().iter().any(|it| is_failure(it.event)))
}

/// Crashes the last member, and repeats `pattern` on all others. Each disturbance is followed by
/// that many quiet milliseconds.
fn disturb_until_reported(
    mut cluster: Cluster,
    pattern: &[(Disturbance, u32)],
) -> Result<(), Failure> {
    let crashed = cluster.len() - 1;
    cluster.crash_host(crashed);
    let end = cluster.now().saturating_add(180 * SECOND);
    for (round, &(disturbance, quiet)) in pattern.iter().cycle().enumerate() {
        if (0..crashed).all(|node| cluster.status_seen_by(node, crashed) == Some(Status::Dead)) {
            break;
        }
        cluster.expect("the crash is reported", cluster.now() < end)?;
        let mut millis = 0;
        for member in (0..crashed).map(Name) {
            let operation;
            (operation, millis) = match disturbance {
                Disturbance::Stall(millis) => (Operation::Freeze { member, millis }, millis),
                Disturbance::ClockJump(millis) => (Operation::JumpClock { member, millis }, 0),
                // A node sleeps for a second, and must then stay awake for a whole probe.
                Disturbance::Sleep => (Operation::Sleep { member, seconds: 1 }, 3_000),
                Disturbance::NewMetadata => {
                    (Operation::SetMetadata { member, byte: round as u8 }, 0)
                }
            };
            cluster.apply(&operation)?;
        }
        cluster.apply(&Operation::Wait { millis: millis + quiet })?;
    }
    Ok(())
}
