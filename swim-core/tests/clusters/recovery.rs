//! Convergence of all member tables after long partitions and after all nodes crash. The
//! simulator's oracle checks its invariants after every step.

use std::ops::Range;
use std::time::Duration;

use swim_protocol::internals::LOST_PEER_TIMEOUT;
use swim_protocol::{Config, Event, Node, NodeId, Status};
use swim_sim::{
    CheckLevel, Cluster, Failure, NodeEvent, Scenario, SimStorage, storage, test_rng_seeds,
};

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

const STORAGE: SimStorage = storage::server(256, 0);

/// Creates nodes that know each other but have no seeds.
fn seedless_cluster(name: &'static str, seed: u64, count: usize) -> Cluster {
    let scenario = Scenario::new(name, seed, STORAGE);
    let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
    cluster.add_nodes(count);
    cluster.fill_tables();
    cluster
}

/// Partitions `minority` from the other nodes until both sides have removed each other's rows.
fn forget_each_other(cluster: &mut Cluster, minority: Range<usize>) -> Outcome {
    let few: Vec<usize> = minority.collect();
    let many = cluster.len() - few.len();
    cluster.network.partition(&[&few]);
    let reaped = cluster.run_until(seconds(3_600), |cluster| {
        // An isolated node keeps the rows of the members that it presumes dead.
        let count = |node: &Node<_, _>| if node.is_isolated() { 1 } else { node.members().count() };
        let rows = |node: usize| cluster.node(node).map_or(0, count);
        (0..cluster.len()).all(|node| rows(node) == if node < few.len() { few.len() } else { many })
    })?;
    cluster.expect("all tombstones are reaped", reaped.is_some())?;
    let acked = cluster.sum_stat(|stats| stats.reconnects_acked);
    cluster.expect("no attempt was acked meanwhile", acked == 0)
}

/// Runs the cluster until all tables have converged. Returns the elapsed time (`None` after
/// `limit`) and the peak number of packets that any node sent in one second.
fn measure_convergence(
    cluster: &mut Cluster,
    limit: Duration,
) -> Result<(Option<Duration>, u64), Failure> {
    let start = cluster.now();
    let (mut busiest, mut before) = (0, packets_sent(cluster));
    while !cluster.all_tables_agree() {
        if cluster.now().saturating_duration_since(start) >= limit {
            return Ok((None, busiest));
        }
        cluster.run_for(SECOND)?;
        let now = packets_sent(cluster);
        let sent = now.iter().zip(&before).map(|(now, before)| now - before);
        busiest = busiest.max(sent.max().unwrap_or(0));
        before = now;
    }
    Ok((Some(cluster.now().saturating_duration_since(start)), busiest))
}

fn packets_sent(cluster: &Cluster) -> Vec<u64> {
    let sent = |node| cluster.node(node).map_or(0, |node| node.stats().packets_sent);
    (0..cluster.len()).map(sent).collect()
}

fn check_partition_heals(name: &'static str, seeds: Range<u64>, parts: (usize, usize)) -> Outcome {
    let (few, count) = parts;
    for seed in seeds {
        let mut cluster = seedless_cluster(name, seed, count);
        forget_each_other(&mut cluster, 0..few)?;
        cluster.network.heal_partitions();
        let (met, busiest) = measure_convergence(&mut cluster, seconds(60))?;
        println!("seed {seed}, {few} of {count}: one again after {met:?}, {busiest} packets/s");
        cluster.expect("they are one again", met.is_some())?;
        // Gossip can outrun the table sync. Each member of the other side then costs a ping and an
        // ack to verify the addresses, on top of the gossip and the sync.
        cluster.expect("no node is overrun", busiest <= 70 + 2 * (count - few) as u64)?;
    }
    Ok(())
}

#[test]
fn halves_without_seeds_merge_after_their_tombstones_expired() -> Outcome {
    let name = "halves_without_seeds_merge_after_their_tombstones_expired";
    check_partition_heals(name, test_rng_seeds(1..6), (2, 4))?;
    check_partition_heals(name, test_rng_seeds(1..4), (10, 20))?;
    check_partition_heals(name, test_rng_seeds(1..2), (50, 100))
}

#[test]
fn two_nodes_that_a_hundred_members_forgot_are_found_again() -> Outcome {
    check_partition_heals(
        "two_nodes_that_a_hundred_members_forgot_are_found_again",
        test_rng_seeds(1..2),
        (2, 100),
    )
}

#[test]
fn a_forgotten_node_is_found_again() -> Outcome {
    check_partition_heals("a_forgotten_node_is_found_again", test_rng_seeds(1..4), (1, 20))
}

/// A cluster with no missing members has no lost peers to contact.
#[test]
fn a_complete_cluster_contacts_no_lost_peers() -> Outcome {
    let name = "a_complete_cluster_contacts_no_lost_peers";
    let mut cluster = seedless_cluster(name, 1, 20);
    cluster.run_for(seconds(600))?;
    cluster.expect("no attempts at first", cluster.sum_stat(|stats| stats.reconnects) == 0)?;
    cluster.crash_host(7);
    cluster.run_for(seconds(300))?;
    let before = cluster.sum_stat(|stats| stats.reconnects);
    cluster.run_for(seconds(1_000))?;
    let attempts = cluster.sum_stat(|stats| stats.reconnects) - before;
    // Each of 19 nodes makes one attempt every 10 s.
    cluster.expect("one attempt per node and interval", (1_750..2_050).contains(&attempts))?;
    cluster.restart(7);
    cluster.join(7, 0);
    cluster.run_for(seconds(60))?;
    let before = cluster.sum_stat(|stats| stats.reconnects);
    cluster.run_for(seconds(300))?;
    cluster.expect("none once it is back", cluster.sum_stat(|stats| stats.reconnects) == before)
}

#[test]
fn lost_peers_expire() -> Outcome {
    let name = "lost_peers_expire";
    let config = Config::radio();
    let mut cluster = Cluster::new(Scenario { config, ..Scenario::new(name, 1, STORAGE) });
    cluster.add_nodes(6);
    cluster.fill_tables();
    cluster.crash_host(5);
    cluster.run_for(LOST_PEER_TIMEOUT + seconds(1_000))?;
    cluster.expect("each gave up", cluster.sum_stat(|stats| stats.lost_peers_expired) == 5)?;
    let before = cluster.sum_stat(|stats| stats.reconnects);
    cluster.run_for(seconds(3_000))?;
    cluster.expect("no more attempts", cluster.sum_stat(|stats| stats.reconnects) == before)
}

/// Crashes all nodes at once, then restarts them from their last snapshots and without seeds, in
/// shuffled order at intervals of `apart`.
fn restart_all_from_snapshots(
    name: &'static str,
    seed: u64,
    count: usize,
    apart: Duration,
) -> Outcome {
    let mut cluster = seedless_cluster(name, seed, count);
    cluster.run_for(seconds(20))?;
    (0..count).for_each(|node| cluster.save_snapshot(node));
    (0..count).for_each(|node| cluster.crash_host(node));
    cluster.run_for(seconds(5))?;
    let mut order: Vec<usize> = (0..count).collect();
    // Use a different order for every seed.
    order.sort_by_key(|&node| NodeId::from_name(&format!("{seed}-{node}")));
    for node in order {
        cluster.restart_from_snapshot(node);
        cluster.run_for(apart)?;
    }
    let (met, busiest) = measure_convergence(&mut cluster, seconds(30))?;
    println!("seed {seed}, {count} {apart:?} apart: whole after {met:?}, {busiest} packets/s");
    cluster.expect("it is whole again", met.is_some())?;
    let conflicts = cluster.sum_stat(|stats| stats.conflicts);
    cluster.expect("there is no id conflict", conflicts == 0)?;
    // The maximum over 200 seeds was 118.
    cluster.expect("no node is overrun", busiest <= 120)
}

#[test]
fn fifty_nodes_that_crashed_together_recover_without_seeds() -> Outcome {
    let name = "fifty_nodes_that_crashed_together_recover_without_seeds";
    for seed in test_rng_seeds(1..4) {
        for apart in [Duration::ZERO, Duration::from_millis(100), seconds(2)] {
            restart_all_from_snapshots(name, seed, 50, apart)?;
        }
    }
    Ok(())
}

/// Most members in the old snapshots are gone, but the remaining ones are found.
#[test]
fn some_nodes_of_an_old_cluster_find_each_other_through_their_snapshots() -> Outcome {
    let name = "some_nodes_of_an_old_cluster_find_each_other_through_their_snapshots";
    for seed in test_rng_seeds(1..4) {
        let mut cluster = seedless_cluster(name, seed, 100);
        cluster.run_for(seconds(5))?;
        (0..4).for_each(|node| cluster.save_snapshot(node));
        (0..100).for_each(|node| cluster.crash_host(node));
        (0..4).for_each(|node| cluster.restart_from_snapshot(node));
        let met = cluster.run_until(seconds(1_800), Cluster::all_tables_agree)?;
        println!("seed {seed}: 4 of 100 met after {met:?}");
        cluster.expect("the four find each other", met.is_some())?;
    }
    Ok(())
}

/// Half of the nodes have no space for the metadata of the other half.
#[test]
fn tables_that_truncate_metadata_converge() -> Outcome {
    let name = "tables_that_truncate_metadata_converge";
    for seed in test_rng_seeds(1..4) {
        let mut cluster = Cluster::new(Scenario::new(name, seed, STORAGE));
        for node in 0..24 {
            let id = cluster.random_id();
            cluster.add_node_with_storage(
                id,
                storage::server(256, if node % 2 == 0 { 32 } else { 0 }),
            );
        }
        cluster.fill_tables();
        for node in (0..24).step_by(2) {
            cluster.set_metadata(node, &[7; 32]);
        }
        cluster.run_for(seconds(60))?;
        // Few nodes hold the complete records of these two members, and some of the nodes that
        // forget them have no space for metadata.
        for node in 0..8 {
            cluster.forget_member(node, 12);
            cluster.forget_member(node, 14);
        }
        cluster.run_for(seconds(60))?;
        cluster.expect("all are known again", cluster.all_tables_complete())?;
        let before = cluster.sum_stat(|stats| stats.syncs);
        cluster.run_for(seconds(600))?;
        let syncs = cluster.sum_stat(|stats| stats.syncs) - before;
        println!("seed {seed}: {syncs} reconciliations in four node hours");
        cluster.expect("tables agree", syncs <= 8)?;
    }
    Ok(())
}

#[test]
fn events_are_taken_once_and_statuses_are_those_of_live_nodes() -> Result<(), Failure> {
    let scenario = Scenario::new("recovery", 1, storage::server(16, 0));
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(5);
    cluster.fill_tables();
    cluster.crash_host(3);
    cluster.crash_host(4);
    let alive = vec![(0, Some(Status::Alive)), (1, Some(Status::Alive))];
    assert_eq!(cluster.statuses_seen_by_peers(2).collect::<Vec<_>>(), alive);
    cluster.run_for(Duration::from_secs(60))?;
    assert!(cluster.statuses_seen_by_peers(3).all(|(_, status)| status == Some(Status::Dead)));
    assert_eq!(cluster.statuses_seen_by_peers(3).count(), 3);
    let deaths =
        |events: &[NodeEvent], of: NodeId| events.iter().filter(|it| it.is_death_of(of)).count();
    let events = cluster.take_events();
    assert_eq!((deaths(&events, cluster.id(3)), deaths(&events, cluster.id(4))), (3, 3));
    assert!(cluster.events().is_empty());
    cluster.leave(0);
    cluster.run_for(Duration::from_secs(10))?;
    assert!(cluster.events().iter().any(|it| matches!(it.event, Event::LeftCluster(_))));
    assert_eq!(deaths(cluster.events(), cluster.id(3)), 0);
    Ok(())
}
