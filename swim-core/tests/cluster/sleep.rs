//! Planned sleep in whole clusters: a sleeping member must not be suspected during its announced
//! sleep. The simulator's oracle checks its invariants after every step.

use std::time::Duration;

use swim_protocol::{Config, Event, Instant, Node};
use swim_sim::{Cluster, Failure, Link, Scenario, SimStorage, storage, test_rng_seeds};

type Outcome = Result<(), Failure>;
type Sleepers = Cluster;

const NODES: usize = 20;
/// The loss rates to test, in permille. At 30% loss, about one sleep in 1,500 is mistaken for a
/// crash.
const LOSSES: [u16; 3] = [0, 100, 200];
/// The maximum time from the end of the announced sleep to the first death event: the margin plus
/// the normal detection time.
const MAX_DETECTION_TIME: Duration = seconds(2 + 10);

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Creates a converged cluster.
fn settled(
    name: &'static str,
    seed: u64,
    (config, loss_permille): (Config, u16),
) -> Result<Sleepers, Failure> {
    let link = Link::lan().with_loss(loss_permille);
    let scenario = Scenario::new(name, seed, storage::server(32, 0));
    let mut cluster = Cluster::new(Scenario { config, link, max_drift_ppm: 100, ..scenario });
    cluster.add_nodes(NODES);
    cluster.fill_tables();
    cluster.run_for(config.probe_interval * 30)?;
    Ok(cluster)
}

/// Makes a node announce its sleep and fall asleep. Returns the announced wake time.
fn put_to_sleep(
    cluster: &mut Sleepers,
    node: usize,
    duration: Duration,
) -> Result<Instant, Failure> {
    let took_it = cluster.sleep(node, duration);
    cluster.expect("it may sleep", took_it)?;
    let config = cluster.node(node).map_or(Config::lan(), Node::config);
    let start = cluster.now();
    let asleep = cluster.run_until(config.leave_timeout * 2, |cluster| {
        let heard = cluster.events().iter().rev().take_while(|heard| heard.at >= start);
        heard.into_iter().any(|heard| heard.node == node && matches!(heard.event, Event::Asleep(_)))
    })?;
    cluster.expect("it is told that it sleeps", asleep.is_some())?;
    let due = cluster.sleeps_until(node);
    cluster.expect("it sleeps", due.is_some())?;
    Ok(due.unwrap_or_default())
}

/// Returns the time at which `event` first occurred, at or after `since`.
fn first_death_time(cluster: &Sleepers, node: usize, since: Instant) -> Option<Instant> {
    let deaths = cluster.events().iter().filter(|heard| heard.is_death_of(cluster.id(node)));
    deaths.map(|heard| heard.at).find(|&at| at >= since)
}

fn first_event_time(
    cluster: &Sleepers,
    event: Event<std::net::SocketAddrV4>,
    since: Instant,
) -> Option<Instant> {
    let heard = cluster.events();
    let first = heard.partition_point(|heard| heard.at < since);
    heard[first..].iter().find(|heard| heard.event == event).map(|heard| heard.at)
}

/// Checks three nodes that fall asleep one after another and wake on time. At high loss, they may
/// still be suspected before they fall asleep.
fn check_punctual_sleepers(
    name: &'static str,
    seed: u64,
    config: Config,
    nap: Duration,
) -> Outcome {
    for loss_permille in LOSSES {
        let mut cluster = settled(name, seed, (config, loss_permille))?;
        let mut sleepers = Vec::new();
        for sleeper in 3..6 {
            let due = put_to_sleep(&mut cluster, sleeper, nap)?;
            cluster.power_off(sleeper, due);
            sleepers.push((sleeper, cluster.now(), due));
        }
        for (sleeper, start, due) in sleepers {
            cluster.run_for(due.saturating_duration_since(cluster.now()))?;
            let suspected = Event::MemberSuspected(cluster.id(sleeper));
            let suspected = first_event_time(&cluster, suspected, start);
            cluster.expect("no sleeping member is suspected", suspected.is_none())?;
        }
        let back = cluster.run_until(config.probe_interval * 30, |cluster| {
            (0..NODES).all(|node| {
                let members = cluster.node(node).into_iter().flat_map(Node::members);
                members.filter(|member| !member.asleep && member.status.is_live()).count() == NODES
            })
        })?;
        println!(
            "seed {seed}, {loss_permille} permille lost: all know they are back after {back:?}"
        );
        cluster.expect("all know that they are back", back.is_some())?;
        cluster.expect("there was no false death", cluster.run_summary().false_deaths == 0)?;
    }
    Ok(())
}

#[test]
fn a_member_that_wakes_in_time_is_never_suspected() -> Outcome {
    let name = "a_member_that_wakes_in_time_is_never_suspected";
    for seed in test_rng_seeds(1..11) {
        check_punctual_sleepers(name, seed, Config::lan(), seconds(30))?;
    }
    Ok(())
}

#[test]
fn devices_that_wake_in_time_are_never_suspected() -> Outcome {
    let name = "devices_that_wake_in_time_are_never_suspected";
    for seed in test_rng_seeds(1..6) {
        check_punctual_sleepers(name, seed, Config::radio(), seconds(900))?;
    }
    Ok(())
}

#[test]
fn a_member_that_dies_asleep_is_declared_dead_soon_after_its_sleep() -> Outcome {
    let name = "a_member_that_dies_asleep_is_declared_dead_soon_after_its_sleep";
    for seed in test_rng_seeds(1..4) {
        for loss_permille in LOSSES {
            let config = Config::lan();
            let mut cluster = settled(name, seed, (config, loss_permille))?;
            let due = put_to_sleep(&mut cluster, 4, seconds(30))?;
            let start = cluster.now();
            cluster.run_for(seconds(5))?;
            cluster.crash_host(4);
            cluster.run_for(seconds(90))?;
            let id = cluster.id(4);
            let suspected = first_event_time(&cluster, Event::MemberSuspected(id), start);
            let dead = first_death_time(&cluster, 4, start);
            let known = cluster
                .statuses_seen_by_peers(4)
                .all(|(_, status)| status.is_none_or(|s| !s.is_live()));
            println!(
                "seed {seed}, {loss_permille} permille lost: suspected {:?}, dead {:?}",
                suspected.map(|at| at.saturating_duration_since(due)),
                dead.map(|at| at.saturating_duration_since(due))
            );
            cluster.expect("all know of its death", known)?;
            cluster.expect(
                "its time and the margin are granted",
                suspected.is_some_and(|at| at >= due),
            )?;
            let bound = due.saturating_add(MAX_DETECTION_TIME);
            cluster.expect("and no more than a death takes", dead.is_some_and(|at| at <= bound))?;
        }
    }
    Ok(())
}

/// A node that sleeps four times as long as announced is suspected and declared dead as usual, and
/// becomes a member again when it wakes.
#[test]
fn a_member_that_oversleeps_is_suspected_and_returns() -> Outcome {
    let name = "a_member_that_oversleeps_is_suspected_and_returns";
    for seed in test_rng_seeds(1..6) {
        for loss_permille in LOSSES {
            let config = Config::lan();
            let mut cluster = settled(name, seed, (config, loss_permille))?;
            let due = put_to_sleep(&mut cluster, 4, seconds(10))?;
            let start = cluster.now();
            cluster.power_off(4, due.saturating_add(seconds(30)));
            cluster.run_for(
                due.saturating_add(seconds(30)).saturating_duration_since(cluster.now()),
            )?;
            let dead = first_death_time(&cluster, 4, start);
            let (from, to) =
                (due.saturating_add(config.sleep_margin), due.saturating_add(MAX_DETECTION_TIME));
            let in_time = dead.is_some_and(|at| from <= at && at <= to);
            cluster.expect("it is declared dead after its time, and soon", in_time)?;
            let back = cluster.run_until(seconds(60), Cluster::all_tables_agree)?;
            println!("seed {seed}, {loss_permille} permille lost: all have it back after {back:?}");
            cluster.expect("it is back", back.is_some())?;
        }
    }
    Ok(())
}

/// A joining node learns that a member is asleep, and does not suspect it.
#[test]
fn joining_nodes_learn_which_members_sleep() -> Outcome {
    let name = "joining_nodes_learn_which_members_sleep";
    for seed in test_rng_seeds(1..6) {
        for loss_permille in LOSSES {
            let mut cluster = settled(name, seed, (Config::lan(), loss_permille))?;
            let due = put_to_sleep(&mut cluster, 4, seconds(60))?;
            let start = cluster.now();
            cluster.power_off(4, due);
            cluster.run_for(seconds(5))?;
            cluster.add_nodes(1);
            cluster.join(NODES, 0);
            let sleeper = cluster.id(4);
            let learnt = cluster.run_until(seconds(20), |cluster| {
                let member = cluster.node(NODES).and_then(|joiner| joiner.member(sleeper));
                member.is_some_and(|member| member.asleep)
            })?;
            println!("seed {seed}, {loss_permille} permille lost: learnt after {learnt:?}");
            cluster.expect("the joiner learns of the sleeper", learnt.is_some())?;
            cluster.run_for(due.saturating_duration_since(cluster.now()))?;
            let suspected = first_event_time(&cluster, Event::MemberSuspected(sleeper), start);
            cluster.expect("it is not suspected", suspected.is_none())?;
            let back = cluster.run_until(seconds(60), Cluster::all_tables_agree)?;
            cluster.expect("it is back", back.is_some())?;
        }
    }
    Ok(())
}

/// When a node restarts during its sleep, for example after a device reset, all members list it as
/// awake.
#[test]
fn a_restart_cancels_a_sleep() -> Outcome {
    let name = "a_restart_cancels_a_sleep";
    for seed in test_rng_seeds(1..6) {
        for loss_permille in LOSSES {
            let mut cluster = settled(name, seed, (Config::lan(), loss_permille))?;
            put_to_sleep(&mut cluster, 4, seconds(600))?;
            cluster.run_for(seconds(5))?;
            cluster.restart(4);
            cluster.join(4, 0);
            let sleeper = cluster.id(4);
            let is_awake = |node: &Node<_, SimStorage>| {
                node.member(sleeper).is_some_and(|member| !member.asleep)
            };
            let awake = cluster.run_until(seconds(60), |cluster| {
                (0..NODES).all(|node| cluster.node(node).is_some_and(is_awake))
            })?;
            println!("seed {seed}, {loss_permille} permille lost: awake to all after {awake:?}");
            cluster.expect("all know that it is awake", awake.is_some())?;
        }
    }
    Ok(())
}

#[test]
fn a_sensor_leaves_the_gossip_to_a_server_and_needs_no_timer_to_learn_the_time() {
    for column in
        swim_experiments::SWIM_SIM.run_command_line("sensor --key false,true --seeds 4").unwrap()
    {
        for (metric, limit) in
            [("announcement_p50_s", 0.05), ("radio_on_max_s", 0.1), ("suspicions", 0.0)]
        {
            let value = column.metric_value(metric).unwrap();
            assert!(value <= limit, "{metric} is {value}");
        }
    }
}
