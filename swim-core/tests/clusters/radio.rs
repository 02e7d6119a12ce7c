//! Embedded devices on a radio link: [`Config::radio`], 127-byte datagrams, high loss and
//! fixed-size tables. The simulator's oracle checks its invariants, including the length of every
//! packet, after every step.

use std::collections::BTreeSet;
use std::time::Duration;

use swim_protocol::{Config, Instant, Status};
use swim_sim::{Cluster, Failure, Link, Scenario, SimStorage, storage, test_rng_seeds};

type Outcome = Result<(), Failure>;

const MINUTE: Duration = Duration::from_secs(60);
const DEVICES: usize = 24;
/// The longest metadata that fits in a 127-byte datagram.
const METADATA_LEN: usize = 49;
/// Longer than any death or return took to propagate in a thousand hours at 30 % loss.
const MAX_PROPAGATION_TIME: Duration = Duration::from_secs(300);
/// Longer than any restarted device took to fetch the member table in those thousand hours.
const MAX_FETCH_TIME: Duration = Duration::from_secs(600);
/// Longer than any join took in 180 runs at 30 % loss. The slowest took 15 minutes.
const MAX_JOIN_TIME: Duration = Duration::from_secs(30 * 60);

/// Creates devices that do not know each other yet.
fn create_devices(
    name: &'static str,
    seed: u64,
    storage: SimStorage,
    loss_permille: u16,
) -> Cluster {
    let (config, link) = (Config::radio(), Link::radio().with_loss(loss_permille));
    let scenario = Scenario::new(name, seed, storage);
    let mut cluster = Cluster::new(Scenario { config, link, max_drift_ppm: 100, ..scenario });
    cluster.add_nodes(DEVICES);
    cluster
}

/// Runs the cluster until `condition` holds, checking once per second. Returns the elapsed time, or
/// `None` after `limit`.
fn wait(
    cluster: &mut Cluster,
    limit: Duration,
    condition: impl Fn(&Cluster) -> bool,
) -> Result<Option<Duration>, Failure> {
    let start = cluster.now();
    while !condition(cluster) {
        if cluster.now().saturating_duration_since(start) >= limit {
            return Ok(None);
        }
        cluster.run_for(Duration::from_secs(1))?;
    }
    Ok(Some(cluster.now().saturating_duration_since(start)))
}

/// Runs the cluster until no node lists `device` as live.
fn wait_until_dead(cluster: &mut Cluster, device: usize) -> Outcome {
    let is_gone = |status: Option<Status>| status.is_none_or(|status| !status.is_live());
    let known = wait(cluster, MAX_PROPAGATION_TIME, |cluster| {
        cluster.statuses_seen_by_peers(device).all(|(_, status)| is_gone(status))
    })?;
    cluster.expect("a death is known by all", known.is_some())
}

/// Restarts a device and runs the cluster until it and all other devices know each other.
fn restart_and_wait(cluster: &mut Cluster, device: usize) -> Outcome {
    let other = cluster.live_nodes().find(|&other| other != device).unwrap_or(0);
    cluster.restart(device);
    cluster.join(device, other);
    let known = wait(cluster, MAX_PROPAGATION_TIME, |cluster| is_known_to_all(cluster, device))?;
    cluster.expect("all members know the restarted device", known.is_some())?;
    let joined = wait(cluster, MAX_FETCH_TIME, Cluster::all_tables_agree)?;
    cluster.expect("the restarted device knows all members", joined.is_some())
}

/// Returns whether every running device lists the current generation of `device` as live.
fn is_known_to_all(cluster: &Cluster, device: usize) -> bool {
    let generations = cluster.live_nodes().map(|viewer| {
        let member = cluster.node(viewer)?.member(cluster.id(device))?;
        member.status.is_live().then_some(member.generation)
    });
    generations.collect::<BTreeSet<_>>().len() == 1
}

/// Runs an hour with a crash every six minutes. Of every three crashed devices, the first stays
/// down, the second returns a minute after its death is detected, and the third returns after three
/// seconds.
fn run_an_hour(name: &'static str, seed: u64, loss_permille: u16) -> Outcome {
    let mut cluster = create_devices(name, seed, storage::embedded(32, 0), loss_permille);
    cluster.fill_tables();
    cluster.run_for(2 * MINUTE)?;
    for turn in 0..10 {
        let live_nodes: Vec<_> = cluster.live_nodes().collect();
        let victim = live_nodes[(seed as usize * 7 + turn as usize * 5) % live_nodes.len()];
        cluster.crash_host(victim);
        match turn % 3 {
            0 => wait_until_dead(&mut cluster, victim)?,
            1 => {
                wait_until_dead(&mut cluster, victim)?;
                cluster.run_for(MINUTE)?;
                restart_and_wait(&mut cluster, victim)?;
            }
            _ => {
                cluster.run_for(Duration::from_secs(3))?;
                restart_and_wait(&mut cluster, victim)?;
            }
        }
        cluster.run_for(
            Instant::ZERO
                .saturating_add((turn + 1) * 6 * MINUTE)
                .saturating_duration_since(cluster.now()),
        )?;
    }
    cluster.expect("there was no false death", cluster.run_summary().false_deaths == 0)
}

#[test]
#[ignore = "slow"]
fn devices_have_no_false_death_in_an_hour_at_twenty_percent_loss() -> Outcome {
    let name = "devices_have_no_false_death_in_an_hour_at_twenty_percent_loss";
    test_rng_seeds(1..13).try_for_each(|seed| run_an_hour(name, seed, 200))
}

#[test]
fn devices_have_no_false_death_in_an_hour_at_thirty_percent_loss() -> Outcome {
    let name = "devices_have_no_false_death_in_an_hour_at_thirty_percent_loss";
    test_rng_seeds(1..2).try_for_each(|seed| run_an_hour(name, seed, 300))
}

#[test]
#[ignore = "a thousand hours take a few minutes"]
fn nightly_devices_have_no_false_death_in_a_thousand_hours() -> Outcome {
    let name = "nightly_devices_have_no_false_death_in_a_thousand_hours";
    test_rng_seeds(1..501).try_for_each(|seed| run_an_hour(name, seed, 200))?;
    test_rng_seeds(1..501).try_for_each(|seed| run_an_hour(name, seed, 300))
}

/// Returns metadata of the maximum length that differs for each device.
fn metadata(device: usize) -> [u8; METADATA_LEN] {
    [device as u8; METADATA_LEN]
}

#[test]
fn devices_with_the_longest_metadata_join_through_one_seed() -> Outcome {
    let name = "devices_with_the_longest_metadata_join_through_one_seed";
    for seed in test_rng_seeds(1..5) {
        for loss_permille in [0, 200, 300] {
            let storage = storage::embedded(32, METADATA_LEN);
            let mut cluster = create_devices(name, seed, storage, loss_permille);
            let all_take_it =
                (0..DEVICES).all(|device| cluster.set_metadata(device, &metadata(device)));
            cluster.expect("so much metadata fits", all_take_it)?;
            let one_more = cluster.set_metadata(0, &[0; METADATA_LEN + 1]);
            cluster.expect("not a byte more does", !one_more)?;
            cluster.join_all(0);
            let met = wait(&mut cluster, MAX_JOIN_TIME, Cluster::all_tables_agree)?;
            println!("seed {seed}, {loss_permille} permille lost: met after {met:?}");
            cluster.expect("all meet", met.is_some())?;
            let wrong = (0..DEVICES).filter(|&device| {
                let id = cluster.id(device);
                let is_known = |viewer| {
                    let member = cluster.node(viewer).and_then(|node| node.member(id));
                    member.is_some_and(|member| member.metadata == metadata(device))
                };
                !(0..DEVICES).all(is_known)
            });
            cluster.expect("with all their metadata", wrong.count() == 0)?;
        }
    }
    Ok(())
}

/// Digests detect the lost rows, which are then restored.
#[test]
fn devices_synchronize_their_tables_with_small_datagrams() -> Outcome {
    let name = "devices_synchronize_their_tables_with_small_datagrams";
    for seed in test_rng_seeds(1..5) {
        for loss_permille in [0, 200] {
            let storage = storage::embedded(32, METADATA_LEN);
            let mut cluster = create_devices(name, seed, storage, loss_permille);
            (0..DEVICES).for_each(|device| {
                cluster.set_metadata(device, &metadata(device));
            });
            cluster.fill_tables();
            cluster.run_for(2 * MINUTE)?;
            let forgotten = (1..9).filter(|&other| cluster.forget_member(0, other)).count();
            cluster.expect("a third is forgotten", forgotten == 8)?;
            let equal = wait(&mut cluster, 20 * MINUTE, Cluster::all_tables_agree)?;
            println!("seed {seed}, {loss_permille} permille lost: equal after {equal:?}");
            cluster.expect("all tables are equal again", equal.is_some())?;
        }
    }
    Ok(())
}
