//! One cluster in eight regions, 20 to 328 ms apart, with the profile `wan`. 1 % of the datagrams
//! are lost unless stated otherwise.

use std::ops::Range;
use std::time::Duration;

use swim_experiments::{Column, measure};
use swim_protocol::Config;
use swim_sim::{Burst, Checks, Cluster, Failure, Link, Scenario, Wan, seeds, storage};

use super::faults::for_each_seed;

type Outcome = Result<(), Failure>;
type Lab = Cluster;

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Runs an experiment with each seed.
fn measured(line: &str, default: Range<u64>) -> Vec<Column> {
    let seeds = seeds(default);
    let runs = seeds.end - seeds.start;
    let line = format!("{line} --seeds {runs} --first-seed {}", seeds.start);
    measure(&line).expect("an experiment")
}

fn figure(column: &Column, name: &str) -> f64 {
    let figure = column.get(name).unwrap_or(f64::INFINITY);
    println!("{}: {name} {figure}", column.command);
    figure
}

/// One crash for each seed, when the nodes have known each other for 60 to 90 seconds.
fn crashes_are_detected(options: &str, seeds: Range<u64>) {
    for column in measured(&format!("crash --regions --profile wan {options}"), seeds) {
        assert!(figure(&column, "first_detection_p50_s") <= 5.2);
        assert!(figure(&column, "first_detection_p99_s") <= 7.0);
        assert!(figure(&column, "full_dissemination_p50_s") <= 6.2);
        assert!(figure(&column, "full_dissemination_p99_s") <= 8.5);
        assert_eq!(figure(&column, "false_deaths"), 0.0);
    }
}

#[test]
fn a_crash_is_detected_across_regions() {
    crashes_are_detected("--nodes 128", 1..11);
}

#[test]
#[ignore = "slow"]
fn crashes_are_detected_in_clusters_of_each_size() {
    crashes_are_detected("--nodes 30,128,300", 1..101);
}

#[test]
#[ignore = "a minute: cargo test -p swim-clusters -- --ignored"]
fn crashes_are_detected_with_bursts_of_loss() {
    crashes_are_detected("--nodes 128 --burst 10", 1..101);
}

/// Members in all regions that have known each other for a minute.
fn settled(name: &'static str, seed: u64, nodes: usize, link: Link) -> Result<Lab, Failure> {
    let mut cluster = Cluster::new(Scenario {
        config: Config::wan(),
        wan: Some(Wan::default()),
        link,
        drift_ppm_max: 200,
        checks: Checks::Light,
        ..Scenario::new(name, seed, storage::server(512, 0))
    });
    cluster.add_many(nodes);
    cluster.fill_tables();
    cluster.run_for(seconds(60))?;
    Ok(cluster)
}

fn no_member_is_suspected(cluster: &Lab) -> Outcome {
    cluster.expect("no member is suspected", cluster.report().counts.suspicions == 0)?;
    cluster.expect("no member is declared dead", cluster.report().counts.deaths == 0)
}

/// Nothing happens, at each loss: independent or in bursts.
fn quiet_clusters_stay_quiet(name: &'static str, length: Duration, seeds: Range<u64>) -> Outcome {
    let bursts = Link::lan().bursting(Burst::losing(10));
    for link in [Link::lan().losing(10), Link::lan().losing(50), bursts] {
        for_each_seed(seeds.clone(), |seed| {
            let mut cluster = settled(name, seed, 64, link)?;
            cluster.run_for(length)?;
            no_member_is_suspected(&cluster)
        })?;
    }
    Ok(())
}

#[test]
fn no_member_is_suspected_in_a_quiet_cluster() -> Outcome {
    let name = "no_member_is_suspected_in_a_quiet_cluster";
    quiet_clusters_stay_quiet(name, seconds(300), seeds(1..3))
}

/// 640 hours of members at each loss.
#[test]
#[ignore = "a minute: cargo test -p swim-clusters -- --ignored"]
fn no_member_is_suspected_in_a_quiet_cluster_in_ten_hours() -> Outcome {
    let name = "no_member_is_suspected_in_a_quiet_cluster_in_ten_hours";
    quiet_clusters_stay_quiet(name, seconds(1_800), seeds(301..321))
}

/// With 5 % loss.
#[test]
fn members_survive_pauses_of_three_seconds() -> Outcome {
    for_each_seed(seeds(1..5), |seed| {
        let name = "members_survive_pauses_of_three_seconds";
        let mut cluster = settled(name, seed, 64, Link::lan().losing(50))?;
        for turn in 0..8 {
            cluster.freeze(turn * 7 + seed as usize, seconds(3));
            cluster.run_for(seconds(20))?;
        }
        cluster.expect("no member is declared dead", cluster.report().false_deaths == 0)
    })
}

fn region(cluster: &Lab, number: usize) -> Vec<usize> {
    (0..cluster.len()).filter(|&node| Wan::default().region(node) == number).collect()
}

#[test]
fn regions_survive_thirty_cuts_of_three_seconds() -> Outcome {
    for_each_seed(seeds(1..7), |seed| {
        let name = "regions_survive_thirty_cuts_of_three_seconds";
        let mut cluster = settled(name, seed, 64, Link::lan().losing(10))?;
        for turn in 0..5 {
            let members = region(&cluster, turn);
            cluster.network.partition(&[&members]);
            cluster.run_for(seconds(3))?;
            cluster.network.heal();
            cluster.run_for(seconds(17))?;
        }
        cluster.expect("no member is declared dead", cluster.report().false_deaths == 0)
    })
}

/// Two regions cannot reach each other for two minutes. All others reach both.
#[test]
fn no_member_is_suspected_while_two_regions_are_apart() -> Outcome {
    for_each_seed(seeds(1..11), |seed| {
        let name = "no_member_is_suspected_while_two_regions_are_apart";
        let mut cluster = settled(name, seed, 64, Link::lan().losing(10))?;
        for one in region(&cluster, 0) {
            for other in region(&cluster, 1) {
                cluster.network.block(one, other);
                cluster.network.block(other, one);
            }
        }
        cluster.run_for(seconds(120))?;
        no_member_is_suspected(&cluster)
    })
}

/// From one moment on, all round trips between a region and the others are 250 ms longer.
#[test]
fn no_member_is_suspected_when_routes_become_longer() -> Outcome {
    for_each_seed(seeds(1..3), |seed| {
        let name = "no_member_is_suspected_when_routes_become_longer";
        let mut cluster = settled(name, seed, 128, Link::lan().losing(10))?;
        cluster.network.lengthen_routes(0, Duration::from_millis(250));
        cluster.run_for(seconds(300))?;
        no_member_is_suspected(&cluster)
    })
}

/// What helps distant members must not change a local network: there the profile `lan` detects a
/// crash after 3.9 s, and declares 15 % of the members dead that pause for 3.5 s.
#[test]
#[ignore = "a minute: cargo test -p swim-clusters -- --ignored"]
fn a_local_network_is_as_before() {
    let crashes = measured("crash", 1..101);
    assert!(figure(&crashes[0], "first_detection_p50_s") <= 4.1);
    let pauses = measured("pauses --pause 3.5s --nodes 64", 1..129);
    assert!(figure(&pauses[0], "paused_members_declared_dead") <= 0.25);
}
