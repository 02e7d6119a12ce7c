//! Nodes that restart from a snapshot.

use std::time::Duration;

use swim_sim::{Cluster, Failure, Scenario, storage};

#[test]
fn a_lone_survivor_of_a_crash_finds_the_others_again() -> Result<(), Failure> {
    let mut cluster = Cluster::new(Scenario::new("snapshot", 1, storage::server(64, 0)));
    cluster.add_nodes(20);
    cluster.fill_tables();
    cluster.save_snapshot(3);
    let before = cluster.saved_incarnation(3);
    cluster.restart_from_snapshot(3);
    let now = cluster.node(3).map(|node| node.incarnation());
    assert!(before.is_some() && now > before);
    let met = cluster.run_until(Duration::from_secs(30), Cluster::all_tables_agree)?;
    assert!(met.is_some());
    cluster.save_snapshot(3);
    assert_eq!(cluster.saved_members(3).len(), 19, "no saved peer is left to be reached");
    Ok(())
}

#[test]
fn a_node_that_found_no_member_keeps_its_snapshot() -> Result<(), Failure> {
    let mut cluster = Cluster::new(Scenario::new("snapshot", 1, storage::server(64, 0)));
    cluster.add_nodes(40);
    cluster.fill_tables();
    cluster.save_snapshot(0);
    (1..40).for_each(|node| cluster.crash_host(node));
    for _ in 0..3 {
        cluster.restart_from_snapshot(0);
        cluster.run_for(Duration::from_secs(100))?;
        cluster.save_snapshot(0);
        let mut kept = cluster.saved_members(0);
        kept.sort_unstable();
        kept.dedup();
        assert_eq!(kept.len(), 39);
    }
    let tried = cluster.node(0).map_or(0, |node| node.stats().reconnects);
    assert!(tried > 39, "all have had their turn: {tried}");
    Ok(())
}

#[test]
fn without_a_snapshot_the_node_restarts_empty() {
    let mut cluster = Cluster::new(Scenario::new("snapshot", 1, storage::server(64, 0)));
    cluster.add_nodes(2);
    cluster.restart_from_snapshot(0);
    assert_eq!(cluster.node(0).map(|node| node.incarnation().number()), Some(0));
    assert_eq!(cluster.saved_incarnation(0), None);
}
