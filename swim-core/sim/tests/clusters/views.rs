//! Convergence of all member tables after long partitions, and after a crash of all nodes. The
//! oracle of the simulator checks its invariants after every step.

use std::ops::Range;
use std::time::Duration;

use swim_protocol::{Config, Event, LOST_PEER_TIME, Node, NodeId, Status};
use swim_sim::{Checks, Cluster, Failure, NodeEvent, Scenario, SimStorage, seeds, storage};

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

const STORAGE: SimStorage = storage::server(256, 0);

/// Nodes that know each other, without seeds.
fn acquainted(name: &'static str, seed: u64, count: usize) -> Cluster {
    let scenario = Scenario::new(name, seed, STORAGE);
    let mut cluster = Cluster::new(Scenario { checks: Checks::Light, ..scenario });
    cluster.add_many(count);
    cluster.fill_tables();
    cluster
}

/// Removes all rows between the nodes of `minority` and the others.
fn forget_each_other(cluster: &mut Cluster, minority: Range<usize>) -> Outcome {
    let few: Vec<usize> = minority.collect();
    let many = cluster.len() - few.len();
    cluster.network.partition(&[&few]);
    let reaped = cluster.run_until(seconds(3_600), |cluster| {
        // An isolated node keeps the others as withheld rows.
        let count = |node: &Node<_, _>| node.members().count() - node.withheld_count();
        let rows = |node: usize| cluster.node(node).map_or(0, count);
        (0..cluster.len()).all(|node| rows(node) == if node < few.len() { few.len() } else { many })
    })?;
    cluster.expect("all tombstones are reaped", reaped.is_some())?;
    let answered = cluster.total(|stats| stats.reconnects_answered);
    cluster.expect("no attempt was answered meanwhile", answered == 0)
}

/// The maximum number of packets of a node in one second until all tables are equal, and the time
/// that this took.
fn meet_again(cluster: &mut Cluster, limit: Duration) -> Result<(Option<Duration>, u64), Failure> {
    let start = cluster.now();
    let (mut busiest, mut before) = (0, packets_sent(cluster));
    while !cluster.views_agree() {
        if cluster.now().since(start) >= limit {
            return Ok((None, busiest));
        }
        cluster.run_for(SECOND)?;
        let now = packets_sent(cluster);
        let sent = now.iter().zip(&before).map(|(now, before)| now - before);
        busiest = busiest.max(sent.max().unwrap_or(0));
        before = now;
    }
    Ok((Some(cluster.now().since(start)), busiest))
}

fn packets_sent(cluster: &Cluster) -> Vec<u64> {
    let sent = |node| cluster.node(node).map_or(0, |node| node.stats().packets_sent);
    (0..cluster.len()).map(sent).collect()
}

fn halves_meet(name: &'static str, seeds: Range<u64>, parts: (usize, usize)) -> Outcome {
    let (few, count) = parts;
    for seed in seeds {
        let mut cluster = acquainted(name, seed, count);
        forget_each_other(&mut cluster, 0..few)?;
        cluster.network.heal();
        let (met, busiest) = meet_again(&mut cluster, seconds(60))?;
        println!("seed {seed}, {few} of {count}: one again after {met:?}, {busiest} packets/s");
        cluster.expect("they are one again", met.is_some())?;
        cluster.expect("no node is overrun", busiest <= 120)?;
    }
    Ok(())
}

#[test]
fn halves_without_seeds_merge_after_their_tombstones_expired() -> Outcome {
    let name = "halves_without_seeds_merge_after_their_tombstones_expired";
    halves_meet(name, seeds(1..6), (2, 4))?;
    halves_meet(name, seeds(1..4), (10, 20))?;
    halves_meet(name, seeds(1..2), (50, 100))
}

#[test]
fn two_nodes_that_a_hundred_members_forgot_are_found_again() -> Outcome {
    halves_meet("two_nodes_that_a_hundred_members_forgot_are_found_again", seeds(1..2), (2, 100))
}

#[test]
fn a_forgotten_node_is_found_again() -> Outcome {
    halves_meet("a_forgotten_node_is_found_again", seeds(1..4), (1, 20))
}

/// Without missing members, and without lost peers.
#[test]
fn a_complete_cluster_contacts_no_lost_peers() -> Outcome {
    let name = "a_complete_cluster_contacts_no_lost_peers";
    let mut cluster = acquainted(name, 1, 20);
    cluster.run_for(seconds(600))?;
    cluster.expect("no attempts at first", cluster.total(|stats| stats.reconnects) == 0)?;
    cluster.crash(7);
    cluster.run_for(seconds(300))?;
    let before = cluster.total(|stats| stats.reconnects);
    cluster.run_for(seconds(1_000))?;
    let attempts = cluster.total(|stats| stats.reconnects) - before;
    // 19 nodes, one attempt in 10 s each, except for 200 s in every 600 s.
    cluster.expect("one attempt per node and interval", (1_100..1_450).contains(&attempts))?;
    cluster.restart(7);
    cluster.join(7, 0);
    cluster.run_for(seconds(60))?;
    let before = cluster.total(|stats| stats.reconnects);
    cluster.run_for(seconds(300))?;
    cluster.expect("none once it is back", cluster.total(|stats| stats.reconnects) == before)
}

#[test]
fn lost_peers_expire() -> Outcome {
    let name = "lost_peers_expire";
    let config = Config::radio();
    let mut cluster = Cluster::new(Scenario { config, ..Scenario::new(name, 1, STORAGE) });
    cluster.add_many(6);
    cluster.fill_tables();
    cluster.crash(5);
    cluster.run_for(LOST_PEER_TIME + seconds(1_000))?;
    cluster.expect("each gave up", cluster.total(|stats| stats.lost_peers_expired) == 5)?;
    let before = cluster.total(|stats| stats.reconnects);
    cluster.run_for(seconds(3_000))?;
    cluster.expect("no more attempts", cluster.total(|stats| stats.reconnects) == before)
}

/// All nodes crash at once, and restart in another order, `apart` from each other, from their last
/// snapshots and without seeds.
fn all_restart(name: &'static str, seed: u64, count: usize, apart: Duration) -> Outcome {
    let mut cluster = acquainted(name, seed, count);
    cluster.run_for(seconds(20))?;
    (0..count).for_each(|node| cluster.save_snapshot(node));
    (0..count).for_each(|node| cluster.crash(node));
    cluster.run_for(seconds(5))?;
    let mut order: Vec<usize> = (0..count).collect();
    // Another order for every seed.
    order.sort_by_key(|&node| NodeId::from_name(&format!("{seed}-{node}")));
    for node in order {
        cluster.restart_from_snapshot(node);
        cluster.run_for(apart)?;
    }
    let (met, busiest) = meet_again(&mut cluster, seconds(30))?;
    println!("seed {seed}, {count} {apart:?} apart: whole after {met:?}, {busiest} packets/s");
    cluster.expect("it is whole again", met.is_some())?;
    let conflicts = cluster.total(|stats| stats.conflicts);
    cluster.expect("there is no id conflict", conflicts == 0)?;
    // At most 118 with 200 seeds.
    cluster.expect("no node is overrun", busiest <= 120)
}

#[test]
fn fifty_nodes_that_crashed_together_recover_without_seeds() -> Outcome {
    let name = "fifty_nodes_that_crashed_together_recover_without_seeds";
    for seed in seeds(1..4) {
        for apart in [Duration::ZERO, Duration::from_millis(100), seconds(2)] {
            all_restart(name, seed, 50, apart)?;
        }
    }
    Ok(())
}

/// An old snapshot: most of its members are gone, but the others are found.
#[test]
fn some_nodes_of_an_old_cluster_find_each_other_by_their_snapshots() -> Outcome {
    let name = "some_nodes_of_an_old_cluster_find_each_other_by_their_snapshots";
    for seed in seeds(1..4) {
        let mut cluster = acquainted(name, seed, 100);
        cluster.run_for(seconds(5))?;
        (0..4).for_each(|node| cluster.save_snapshot(node));
        (0..100).for_each(|node| cluster.crash(node));
        (0..4).for_each(|node| cluster.restart_from_snapshot(node));
        let met = cluster.run_until(seconds(1_800), Cluster::views_agree)?;
        println!("seed {seed}: 4 of 100 met after {met:?}");
        cluster.expect("the four find each other", met.is_some())?;
    }
    Ok(())
}

/// Half of the nodes have no room for the metadata of the other half.
#[test]
fn tables_that_truncate_metadata_converge() -> Outcome {
    let name = "tables_that_truncate_metadata_converge";
    for seed in seeds(1..4) {
        let mut cluster = Cluster::new(Scenario::new(name, seed, STORAGE));
        for node in 0..24 {
            let id = cluster.random_id();
            cluster.add_with(id, storage::server(256, if node % 2 == 0 { 32 } else { 0 }));
        }
        cluster.fill_tables();
        for node in (0..24).step_by(2) {
            cluster.set_metadata(node, &[7; 32]);
        }
        cluster.run_for(seconds(60))?;
        // Few nodes have their complete records, and some nodes that forget them have no room.
        for node in 0..8 {
            cluster.forget(node, 12);
            cluster.forget(node, 14);
        }
        cluster.run_for(seconds(60))?;
        cluster.expect("all are known again", cluster.views_complete())?;
        let before = cluster.total(|stats| stats.syncs);
        cluster.run_for(seconds(600))?;
        let syncs = cluster.total(|stats| stats.syncs) - before;
        println!("seed {seed}: {syncs} reconciliations in four node hours");
        cluster.expect("tables agree", syncs <= 8)?;
    }
    Ok(())
}

#[test]
fn events_are_taken_once_and_statuses_are_those_of_live_nodes() -> Result<(), Failure> {
    let scenario = Scenario::new("measures", 1, storage::server(16, 0));
    let mut cluster = Cluster::new(scenario);
    cluster.add_many(5);
    cluster.fill_tables();
    cluster.crash(3);
    cluster.crash(4);
    let alive = vec![(0, Some(Status::Alive)), (1, Some(Status::Alive))];
    assert_eq!(cluster.statuses(2).collect::<Vec<_>>(), alive);
    cluster.run_for(Duration::from_secs(60))?;
    assert!(cluster.statuses(3).all(|(_, status)| status == Some(Status::Dead)));
    assert_eq!(cluster.statuses(3).count(), 3);
    let deaths = |events: &[NodeEvent], of: NodeId| {
        events.iter().filter(|it| it.event == Event::MemberDead(of)).count()
    };
    let events = cluster.take_events();
    assert_eq!((deaths(&events, cluster.id(3)), deaths(&events, cluster.id(4))), (3, 3));
    assert!(cluster.events().is_empty());
    cluster.leave(0);
    cluster.run_for(Duration::from_secs(10))?;
    assert!(cluster.events().iter().any(|it| it.event == Event::LeftCluster));
    assert_eq!(deaths(cluster.events(), cluster.id(3)), 0);
    Ok(())
}
