//! Clusters with little memory, short datagrams or slow links.

use std::collections::BTreeSet;
use std::time::Duration;

use swim_protocol::{Config, Instant, NodeId, Status};
use swim_sim::{
    Bottleneck, CheckLevel, Cluster, Failure, Link, Name, Operation, Scenario, SimStorage, storage,
    test_rng_seeds,
};

type Outcome<T = ()> = Result<T, Failure>;

const SECOND: Duration = Duration::from_secs(1);
const SERVERS: usize = 5;
const DEVICES: usize = 7;
const EMBEDDED: SimStorage = storage::embedded(16, 32);

const MEMBERS: usize = 100;
/// The time within which all tables must be complete.
const MAX_SYNC_TIME: Duration = Duration::from_secs(5);
/// Longer than any interval between two anti-entropy rounds.
const OBSERVATION_TIME: Duration = Duration::from_secs(30);

const MINUTE: Duration = Duration::from_secs(60);
const RADIO_DEVICES: usize = 24;
/// The longest metadata that fits in a 114-byte datagram.
const METADATA_LEN: usize = 35;
/// Longer than any death or return takes to propagate in a thousand hours at 30% loss.
const MAX_PROPAGATION_TIME: Duration = Duration::from_secs(300);
/// Longer than any restarted device takes to fetch the member table in those thousand hours.
const MAX_FETCH_TIME: Duration = Duration::from_secs(600);
/// Twice as long as the slowest join in 180 runs at 30% loss.
const MAX_JOIN_TIME: Duration = Duration::from_secs(30 * 60);

// Clusters in which some members have the limits of a server, and others those of a device.

/// After ten minutes all tombstones have expired, so only seeds and lost peers remain.
#[test]
fn a_partition_heals() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        for (minority, secs) in [(&[5, 6, 7][..], 30), (&[5, 6, 7], 600), (&[0, 5, 6], 600)] {
            let mut cluster = mixed_cluster("mixed_limits::a_partition_heals", seed)?;
            let majority: Vec<_> = (0..cluster.len()).filter(|it| !minority.contains(it)).collect();
            cluster.network.partition(&[minority, &majority]);
            cluster.run_for(SECOND * secs)?;
            cluster.network.heal_partitions();
            let healed = cluster.run_until(SECOND * 240, Cluster::all_tables_complete)?;
            cluster.expect("the partition heals", healed.is_some())?;
        }
    }
    Ok(())
}

#[test]
fn a_device_soon_learns_the_new_addresses_of_many_members() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        let name = "a_device_soon_learns_the_new_addresses_of_many_members";
        let mut cluster = Cluster::new(Scenario::new(name, seed, storage::server(64, 32)));
        cluster.add_nodes(15);
        cluster.add_node_with_storage(NodeId::new(1_000), EMBEDDED);
        cluster.join_all(0);
        cluster.run_for(SECOND * 10)?;
        for node in 1..15 {
            cluster.apply(&Operation::RestartAtNewAddress { member: Name(node), seed: Name(0) })?;
        }
        cluster.expect_within(SECOND * 5, "all have moved", Cluster::all_see_the_truth)?;
    }
    Ok(())
}

/// The survivor has no relay left through which it could probe the old process.
#[test]
fn the_last_survivor_admits_a_member_that_restarts_at_another_address() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        let mut cluster = Cluster::new(Scenario::new("the_last_survivor_admits", seed, EMBEDDED));
        cluster.add_nodes(2);
        cluster.add_node_with_storage(NodeId::new(1_000), storage::server(64, 32));
        cluster.join_all(0);
        cluster.run_for(SECOND * 10)?;
        // The survivor sleeps through the gossip about this crash.
        cluster.sleep(0, SECOND * 20);
        cluster.crash_host(1);
        cluster.apply(&Operation::RestartAtNewAddress { member: Name(2), seed: Name(0) })?;
        cluster.heal_and_converge()?;
    }
    Ok(())
}

/// Lets node 0, the only server, sleep through `change`. There are too many devices for its own
/// probes to find the change in time.
fn sleep_among_devices(
    name: &'static str,
    seed: u64,
    change: fn(&mut Cluster),
) -> Outcome<Cluster> {
    let scenario = Scenario::new(name, seed, storage::embedded(128, 32));
    let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
    cluster.add_node_with_storage(NodeId::new(1_000), storage::server(128, 32));
    cluster.add_nodes(80);
    cluster.join_all(0);
    cluster.run_until_formed()?;
    cluster.sleep(0, SECOND * 25);
    cluster.run_for(SECOND * 2)?;
    change(&mut cluster);
    cluster.run_for(SECOND * 23)?;
    Ok(cluster)
}

#[test]
fn a_server_among_devices_learns_what_it_has_slept_through() -> Outcome {
    const GONE: usize = 8;
    let name = "a_server_among_devices_learns_what_it_has_slept_through";
    let changes: [fn(&mut Cluster); 3] = [
        |cluster| cluster.crash_host(GONE),
        |cluster| cluster.leave(GONE),
        // The number of members stays the same.
        |cluster| {
            cluster.crash_host(GONE);
            let new = cluster.add_node(NodeId::new(1_001));
            cluster.join(new, 1);
        },
    ];
    for seed in test_rng_seeds(0..2) {
        for change in changes {
            let mut cluster = sleep_among_devices(name, seed, change)?;
            cluster.expect_within(SECOND * 10, "the server notices", |cluster| {
                cluster.status_seen_by(0, GONE) != Some(Status::Alive)
                    && cluster.status_seen_by(0, cluster.len() - 1) == Some(Status::Alive)
            })?;
            cluster.expect_within(SECOND * 25, "all agree", Cluster::all_tables_agree)?;
        }
    }
    Ok(())
}

/// Creates five servers and seven embedded devices that have joined through the first server.
fn mixed_cluster(name: &'static str, seed: u64) -> Outcome<Cluster> {
    let mut cluster = Cluster::new(Scenario::new(name, seed, storage::server(64, 32)));
    cluster.add_nodes(SERVERS);
    for number in 0..DEVICES as u64 {
        cluster.add_node_with_storage(NodeId::new(1_000 + number), EMBEDDED);
    }
    cluster.join_all(0);
    let met = cluster.run_until(SECOND * 60, Cluster::all_tables_agree)?;
    cluster.expect("all meet", met.is_some())?;
    Ok(cluster)
}

// Paths that silently drop large packets (MTU black holes), and slow uplinks. All member tables
// must become complete, and no member may be suspected.

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn empty(name: &'static str, seed: u64) -> Cluster {
    let scenario = Scenario::new(name, seed, storage::server(256, 64));
    Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario })
}

/// Creates a converged cluster of a hundred members, plus one node at index [`MEMBERS`] that has
/// not joined.
fn with_unjoined_node(name: &'static str, seed: u64) -> Result<Cluster, Failure> {
    let mut cluster = empty(name, seed);
    cluster.add_nodes(MEMBERS);
    cluster.fill_tables();
    cluster.run_for(seconds(5))?;
    cluster.add_nodes(1);
    Ok(cluster)
}

/// Checks that all tables become complete and stay complete.
fn becomes_and_stays_complete(cluster: &mut Cluster) -> Outcome {
    becomes_complete(cluster)?;
    cluster.run_for(OBSERVATION_TIME)?;
    stays_complete(cluster)
}

fn becomes_complete(cluster: &mut Cluster) -> Outcome {
    let taken = cluster.run_until(MAX_SYNC_TIME, Cluster::all_tables_complete)?;
    println!("complete after {taken:?}");
    cluster.expect("all tables are complete in time", taken.is_some())
}

fn stays_complete(cluster: &mut Cluster) -> Outcome {
    cluster.expect("all tables are still complete", cluster.all_tables_complete())?;
    cluster.expect("no member was suspected", cluster.sum_stat(|stats| stats.suspected) == 0)
}

#[test]
fn a_member_joins_over_paths_that_drop_large_packets() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        for mtu in [1_280, 1_000, 600] {
            let name = "a_member_joins_over_paths_that_drop_large_packets";
            let mut cluster = with_unjoined_node(name, seed)?;
            cluster.network.add_tunnel(&[MEMBERS], mtu);
            cluster.join(MEMBERS, 0);
            becomes_and_stays_complete(&mut cluster)?;
        }
    }
    Ok(())
}

#[test]
fn a_member_joins_through_a_slow_uplink() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let mut cluster = with_unjoined_node("a_member_joins_through_a_slow_uplink", seed)?;
        let uplink = Bottleneck::new(512_000, seconds(3)).with_senders(&[MEMBERS]);
        cluster.network.add_bottleneck(uplink);
        cluster.join(MEMBERS, 0);
        becomes_and_stays_complete(&mut cluster)?;
    }
    Ok(())
}

/// All nodes start at once, so most packets are full of gossip.
#[test]
fn two_sites_become_one_cluster_over_a_tunnel() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let mut cluster = empty("two_sites_become_one_cluster_over_a_tunnel", seed);
        cluster.add_nodes(MEMBERS);
        cluster.network.add_tunnel(&Vec::from_iter(0..MEMBERS / 2), 600);
        cluster.join_all(0);
        becomes_and_stays_complete(&mut cluster)?;
    }
    Ok(())
}

/// A third of the members change their metadata every second, so there is always more gossip than
/// fits in a small packet.
#[test]
#[ignore = "a minute"]
fn nightly_a_member_behind_a_tunnel_survives_ten_minutes_of_metadata_changes() -> Outcome {
    let name = "nightly_a_member_behind_a_tunnel_survives_ten_minutes_of_metadata_changes";
    for seed in test_rng_seeds(1..2) {
        let mut cluster = with_unjoined_node(name, seed)?;
        cluster.network.add_tunnel(&[MEMBERS], 600);
        cluster.join(MEMBERS, 0);
        becomes_complete(&mut cluster)?;
        for second in 0..600_usize {
            for member in (second % 3..MEMBERS).step_by(3) {
                cluster.set_metadata(member, format!("{second:060}").as_bytes());
            }
            cluster.run_for(seconds(1))?;
        }
        stays_complete(&mut cluster)?;
        let taken = cluster.run_until(MAX_SYNC_TIME, Cluster::all_tables_agree)?;
        cluster.expect("all tables are equal in time", taken.is_some())?;
    }
    Ok(())
}

// Embedded devices on a radio link: [`Config::radio`], 114-byte datagrams, high loss and
// fixed-size tables. The simulator's oracle checks its invariants, including the length of every
// packet, after every step.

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
    cluster.add_nodes(RADIO_DEVICES);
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
                (0..RADIO_DEVICES).all(|device| cluster.set_metadata(device, &metadata(device)));
            cluster.expect("so much metadata fits", all_take_it)?;
            let one_more = cluster.set_metadata(0, &[0; METADATA_LEN + 1]);
            cluster.expect("not a byte more does", !one_more)?;
            cluster.join_all(0);
            let met = wait(&mut cluster, MAX_JOIN_TIME, Cluster::all_tables_agree)?;
            println!("seed {seed}, {loss_permille} permille lost: met after {met:?}");
            cluster.expect("all meet", met.is_some())?;
            let wrong = (0..RADIO_DEVICES).filter(|&device| {
                let id = cluster.id(device);
                let is_known = |viewer| {
                    let member = cluster.node(viewer).and_then(|node| node.member(id));
                    member.is_some_and(|member| member.metadata == metadata(device))
                };
                !(0..RADIO_DEVICES).all(is_known)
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
            (0..RADIO_DEVICES).for_each(|device| {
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
