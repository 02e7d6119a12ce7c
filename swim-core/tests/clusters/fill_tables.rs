//! Tests of `Cluster::fill_tables`, which makes all members know each other from the start.

use std::time::Duration;

use swim_protocol::NodeId;
use swim_sim::{Cluster, Failure, Scenario, storage};

fn cluster(count: usize) -> Cluster {
    let mut cluster = Cluster::new(Scenario::new("fill_tables", 1, storage::server(256, 32)));
    cluster.add_nodes(count);
    cluster
}

#[test]
fn a_cluster_with_filled_tables_has_nothing_to_gossip() -> Result<(), Failure> {
    let mut cluster = cluster(200);
    cluster.fill_tables();
    assert!(cluster.all_tables_agree());
    assert_eq!(cluster.run_summary().counts.sent, 0);
    assert_eq!(cluster.run_summary().counts.rejected, 0);
    assert_eq!(cluster.run_summary().counts.events, 200 * 199);
    assert!(cluster.events().is_empty());
    cluster.run_for(Duration::from_millis(499))?;
    assert_eq!(cluster.sum_stat(|stats| stats.updates_sent), 0);
    cluster.run_for(Duration::from_secs(60))?;
    assert!(cluster.all_tables_agree());
    assert_eq!(cluster.sum_stat(|stats| stats.refutations + stats.suspicions_raised), 0);
    assert_eq!(cluster.sum_stat(|stats| stats.updates_applied), 200 * 199);
    Ok(())
}

#[test]
fn filled_tables_contain_only_running_nodes() {
    let mut cluster = cluster(4);
    cluster.crash_host(1);
    assert!(cluster.set_metadata(2, b"two"));
    cluster.fill_tables();
    assert!(cluster.all_tables_agree());
    assert_eq!(cluster.live_nodes().count(), 3);
    assert_eq!(cluster.status_seen_by(0, 1), None);
}

#[test]
fn tables_of_a_cluster_with_one_or_no_node_can_be_filled() {
    for count in [0, 1] {
        let mut cluster = cluster(count);
        cluster.fill_tables();
        assert!(cluster.all_tables_complete());
    }
}

#[test]
fn small_tables_are_filled_with_different_members() {
    let scenario = Scenario::new("fill_tables", 1, storage::embedded(8, 0));
    let mut cluster = Cluster::new(scenario);
    for number in 0..400 {
        cluster.add_node(NodeId::new(1 << 40 | number));
    }
    cluster.fill_tables();
    assert!(cluster.all_tables_complete());
    let knows = |viewer: usize, subject: usize| cluster.status_seen_by(viewer, subject).is_some();
    for subject in 0..400 {
        let viewers = (0..400).filter(|&viewer| viewer != subject && knows(viewer, subject));
        assert!((1..399).contains(&viewers.count()), "node {subject}");
    }
}
