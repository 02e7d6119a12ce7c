//! The order of processes: wrong epochs heal, and old records stay old.

use std::collections::HashSet;
use std::time::Duration;

use swim_protocol::{Event, Status};
use swim_sim::{
    CheckLevel, Cluster, EpochSource, Failure, Link, Scenario, SimStorage, storage, test_rng_seeds,
};

type Outcome<T = ()> = Result<T, Failure>;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const STORAGES: [SimStorage; 2] = [storage::server(64, 8), storage::embedded(16, 8)];

fn formed(scenario: Scenario, members: usize) -> Outcome<Cluster> {
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(members);
    cluster.join_all(0);
    cluster.run_until_formed()?;
    cluster.take_events();
    Ok(cluster)
}

#[test]
fn a_run_is_listed_at_once_whatever_the_epochs_of_earlier_runs() -> Outcome {
    use EpochSource::{Clock, Constant};
    let name = "a_run_is_listed_at_once_whatever_the_epochs_of_earlier_runs";
    let histories = [
        // A clock that is decades ahead, and then corrected.
        [Constant(3_500_000_000), Clock, Clock],
        // A clock that goes back, and then is not set at all.
        [Clock, Constant(1_000_000_000), Constant(0)],
        // A counter in erased flash memory.
        [Constant(u32::MAX), Constant(u32::MAX), Constant(1)],
    ];
    for (seed, history) in test_rng_seeds(0..6).zip(histories.into_iter().cycle()) {
        let mut cluster = formed(Scenario::new(name, seed, STORAGES[0]), 5)?;
        for epochs in history {
            cluster.set_epoch_source(epochs);
            if seed % 2 == 0 {
                cluster.restart(3);
            } else {
                cluster.restart_on_another_port(3);
            }
            cluster.join(3, 0);
            cluster.expect_within(SECOND, "all list the new run", Cluster::all_see_the_truth)?;
            cluster.run_for(10 * SECOND)?;
        }
        cluster.expect("it is never dead", cluster.run_summary().counts.deaths == 0)?;
    }
    Ok(())
}

#[test]
fn a_member_refutes_after_its_incarnation_number_has_reached_the_maximum() -> Outcome {
    let name = "a_member_refutes_after_its_incarnation_number_has_reached_the_maximum";
    let mut cluster = formed(Scenario::new(name, 1, STORAGES[0]), 4)?;
    let epoch = cluster.node(1).unwrap().incarnation().epoch();
    cluster.with_node(1, |node, now| {
        while node.incarnation().number() < u16::MAX {
            node.set_metadata(b"busy", now).unwrap();
        }
    });
    cluster.run_for(SECOND)?;
    cluster.freeze(1, 30 * SECOND);
    cluster.run_for(30 * SECOND)?;
    cluster.expect("it is dead", cluster.status_seen_by(0, 1) == Some(Status::Dead))?;
    cluster.expect_within(2 * SECOND, "it returns", Cluster::all_see_the_truth)?;
    assert_eq!(cluster.node(1).unwrap().incarnation().epoch(), epoch + 1);
    Ok(())
}

#[test]
fn the_leave_of_a_predecessor_removes_no_listed_member() -> Outcome {
    const MEMBERS: usize = 43;
    let name = "the_leave_of_a_predecessor_removes_no_listed_member";
    for seed in test_rng_seeds(0..3) {
        let scenario = Scenario {
            link: Link::lan().with_loss(10),
            checks: CheckLevel::Light,
            ..Scenario::new(name, seed, STORAGES[0])
        };
        let mut cluster = formed(scenario, MEMBERS)?;
        // The pairs of an observer and a member whose new process it has listed as healthy.
        let mut listed = HashSet::new();
        for step in 0..700_usize {
            // One member leaves every 40 ms, and restarts 400 ms later.
            if step % 4 == 0 && (3..MEMBERS).contains(&(3 + step / 4)) {
                cluster.leave(3 + step / 4);
            }
            if step % 4 == 0 && step >= 40 && (3..MEMBERS).contains(&(step / 4 - 7)) {
                let node = step / 4 - 7;
                cluster.restart(node);
                cluster.join(node, node % 3);
                listed.retain(|&(observer, _)| observer != node);
            }
            cluster.run_for(Duration::from_millis(10))?;
            let restarted = 3..(step / 4).saturating_sub(6).min(MEMBERS);
            for observer in cluster.live_nodes() {
                for member in restarted.clone() {
                    if lists_current_process(&cluster, observer, member) {
                        listed.insert((observer, member));
                    } else {
                        cluster.expect("it stays listed", !listed.contains(&(observer, member)))?;
                    }
                }
            }
        }
        cluster.expect_within(10 * SECOND, "all have returned", Cluster::all_see_the_truth)?;
    }
    Ok(())
}

fn lists_current_process(cluster: &Cluster, observer: usize, member: usize) -> bool {
    let current = cluster.node(member).unwrap().local();
    let listed = cluster.node(observer).unwrap().member(current.id);
    listed.is_some_and(|it| it.status == Status::Alive && it.generation == current.generation)
}

/// How a member is away for longer than the tombstone timeout.
#[derive(Clone, Copy, Debug)]
enum Absence {
    Frozen,
    PoweredOff,
    Asleep,
    Left,
}

#[test]
fn a_member_that_returns_after_a_long_absence_revives_no_other() -> Outcome {
    let name = "a_member_that_returns_after_a_long_absence_revives_no_other";
    for absence in [Absence::Frozen, Absence::PoweredOff, Absence::Asleep, Absence::Left] {
        for seed in test_rng_seeds(0..4) {
            let scenario = Scenario::new(name, seed, STORAGES[seed as usize % 2]);
            let mut cluster = formed(Scenario { checks: CheckLevel::Light, ..scenario }, 8)?;
            replace_three_members_during(absence, &mut cluster)?;
            let gone = [1, 2, 3].map(|node| cluster.id(node));
            cluster.take_events();
            cluster.run_for(MINUTE)?;

            let is_about_gone =
                |event: Event<_>| event.member().is_some_and(|it| gone.contains(&it));
            let mut events = cluster.events().iter();
            let is_reported = events.any(|it| it.node != 7 && is_about_gone(it.event));
            cluster.expect("no other member hears of them", !is_reported)?;
            let mut others = cluster.live_nodes().filter(|&node| node != 7);
            let has_row =
                others.any(|node| (1..4).any(|it| cluster.status_seen_by(node, it).is_some()));
            cluster.expect("no other table has a row for them", !has_row)?;
            cluster.expect("the member is up to date", cluster.all_tables_agree())?;
        }
    }
    Ok(())
}

/// Members 1 to 3 leave and three others join, while member 7 is away for twelve minutes.
fn replace_three_members_during(absence: Absence, cluster: &mut Cluster) -> Outcome {
    let end = cluster.now().saturating_add(12 * MINUTE);
    match absence {
        Absence::Frozen => cluster.freeze(7, 12 * MINUTE),
        Absence::PoweredOff => cluster.power_off(7, end),
        Absence::Asleep => assert!(cluster.sleep(7, 12 * MINUTE)),
        Absence::Left => cluster.leave(7),
    }
    cluster.run_for(MINUTE)?;
    (1..4).for_each(|node| cluster.leave(node));
    cluster.run_for(5 * SECOND)?;
    (1..4).for_each(|node| cluster.crash_host(node));
    cluster.add_nodes(3);
    (8..11).for_each(|node| assert!(cluster.join(node, 0)));
    cluster.run_for(end.saturating_duration_since(cluster.now()) - Duration::from_millis(1))?;
    if let Absence::Left = absence {
        cluster.rejoin(7);
    }
    Ok(())
}
