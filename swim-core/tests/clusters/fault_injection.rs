//! Checks that the simulator's fault injection commands affect a node as the real faults would.

use std::time::Duration;

use swim_protocol::{Instant, Node};
use swim_sim::{BurstLoss, Cluster, Failure, Link, Scenario, SimAddress, SimStorage, storage};

const SECOND: Duration = Duration::from_secs(1);
const LATENCY: Duration = Duration::from_millis(1);
const PORT_UNREACHABLE: &str = "port unreachable";

/// Creates three nodes with filled tables and a link latency of 1 ms.
fn three_nodes(seed: u64) -> Cluster {
    let link = Link { min_latency: LATENCY, max_latency: LATENCY, ..Link::lan() };
    let scenario = Scenario::new("fault_injection", seed, storage::server(16, 32));
    let mut cluster = Cluster::new(Scenario { link, ..scenario });
    cluster.add_nodes(3);
    cluster.fill_tables();
    cluster
}

/// Returns when `node` has handled a packet of this kind from `peer`.
fn arrivals(cluster: &Cluster, node: usize, peer: usize, kind: &str) -> Vec<Instant> {
    let arrivals = cluster.last_arrivals(node, peer).into_iter();
    arrivals.filter(|arrival| arrival.1 == kind).map(|(at, _)| at).collect()
}

#[test]
fn port_unreachable_takes_a_round_trip_from_a_killed_process() -> Result<(), Failure> {
    let mut cluster = three_nodes(1);
    cluster.kill_process(1);
    assert!(cluster.node(1).is_none());
    let sent_at = cluster.now();
    cluster.join(0, 1);
    cluster.run_for(SECOND / 2000)?;
    assert_eq!(cluster.run_summary().counts.port_unreachable, 0, "it is still on its way");
    cluster.run_for(SECOND / 10)?;
    assert_eq!(arrivals(&cluster, 0, 1, PORT_UNREACHABLE)[0], sent_at + 2 * LATENCY);
    let counts = cluster.run_summary().counts;
    assert!(counts.port_unreachable > 0 && counts.undeliverable == 0);
    Ok(())
}

#[test]
fn port_unreachable_messages_can_be_lost() -> Result<(), Failure> {
    let mut cluster = three_nodes(1);
    cluster.kill_process(1);
    cluster.network.block_link(1, 0);
    cluster.join(0, 1);
    cluster.run_for(SECOND / 10)?;
    let counts = cluster.run_summary().counts;
    assert!(counts.port_unreachable > 0 && counts.blocked == counts.port_unreachable);
    assert!(arrivals(&cluster, 0, 1, PORT_UNREACHABLE).is_empty());
    cluster.network.heal_partitions();
    cluster.network.set_link(1, 0, Link::lan().with_loss(1_000));
    cluster.run_for(5 * SECOND)?;
    assert!(cluster.run_summary().counts.lost > 0);
    assert!(arrivals(&cluster, 0, 1, PORT_UNREACHABLE).is_empty());
    Ok(())
}

#[test]
fn a_killed_process_can_be_restarted_and_its_host_can_be_lost() -> Result<(), Failure> {
    let mut cluster = three_nodes(1);
    cluster.kill_process(1);
    cluster.crash_host(1);
    cluster.run_for(2 * SECOND)?;
    let counts = cluster.run_summary().counts;
    assert!(counts.port_unreachable == 0 && counts.undeliverable > 0);
    cluster.restart(1);
    cluster.join(1, 0);
    assert!(cluster.run_until(20 * SECOND, Cluster::all_tables_agree)?.is_some());
    cluster.kill_process(1);
    cluster.restart(1);
    cluster.join(1, 0);
    assert!(cluster.run_until(20 * SECOND, Cluster::all_tables_agree)?.is_some());
    let excused = cluster.run_summary().false_deaths;
    assert_eq!(excused, 0);
    Ok(())
}

#[test]
fn a_read_delay_can_be_set_and_cleared() -> Result<(), Failure> {
    let mut cluster = three_nodes(1);
    let (least, most) = (Duration::from_millis(20), Duration::from_millis(60));
    cluster.delay_reads(1, least..most);
    let mut lags = Vec::new();
    for _ in 0..100 {
        let start = cluster.now();
        cluster.join(0, 1);
        cluster.run_for(5 * most)?;
        let read_at = arrivals(&cluster, 1, 0, "join").into_iter().find(|&at| at > start);
        lags.extend(read_at.map(|at| at - start - LATENCY));
    }
    let drawn = lags.iter().filter(|&&lag| lag >= least && lag < most);
    assert!(drawn.count() > 90, "{lags:?}");
    let margin = SECOND / 200;
    assert!(lags.iter().any(|&lag| lag >= least && lag < least + margin), "{lags:?}");
    assert!(lags.iter().any(|&lag| lag < most && lag >= most - margin), "{lags:?}");
    cluster.clear_read_delay(1);
    cluster.run_for(most)?;
    let start = cluster.now();
    cluster.join(0, 1);
    cluster.run_for(SECOND / 500)?;
    assert!(arrivals(&cluster, 1, 0, "join").contains(&(start + LATENCY)));
    Ok(())
}

#[test]
fn a_node_behind_a_rejecting_firewall_can_send() -> Result<(), Failure> {
    let mut cluster = three_nodes(1);
    cluster.network.reject_inbound(1);
    cluster.join(0, 1);
    cluster.run_for(SECOND / 100)?;
    assert!(!arrivals(&cluster, 0, 1, PORT_UNREACHABLE).is_empty());
    cluster.join(1, 0);
    cluster.run_for(SECOND / 100)?;
    assert!(!arrivals(&cluster, 0, 1, "join").is_empty());
    let heard = |node: &Node<SimAddress, SimStorage>| node.stats().packets_received;
    let before = cluster.node(1).map(heard);
    cluster.run_for(5 * SECOND)?;
    assert_eq!(cluster.node(1).map(heard), before);
    for peer in [0, 2] {
        assert_eq!(arrivals(&cluster, 1, peer, PORT_UNREACHABLE), [], "the firewall stops ICMP");
    }
    cluster.network.clear_node_faults(1);
    assert!(cluster.run_until(60 * SECOND, Cluster::all_tables_agree)?.is_some());
    Ok(())
}

#[test]
fn deaths_caused_by_injected_faults_violate_no_invariant() -> Result<(), Failure> {
    type Verb = fn(&mut Cluster);
    let verbs: [Verb; 5] = [
        |cluster| cluster.delay_reads(1, 15 * SECOND..20 * SECOND),
        |cluster| cluster.network.drop_inbound(1),
        |cluster| cluster.network.drop_outbound(1),
        |cluster| cluster.network.reject_inbound(1),
        |cluster| cluster.network.set_node_loss(1, 1_000),
    ];
    for verb in verbs {
        let mut cluster = three_nodes(1);
        verb(&mut cluster);
        cluster.run_for(60 * SECOND)?;
        assert!(cluster.run_summary().false_deaths > 0);
        let dead = cluster.id(1);
        let told = |node| cluster.events().iter().any(|h| h.node == node && h.is_death_of(dead));
        assert!(told(0) && told(2));
    }
    Ok(())
}

#[test]
fn the_same_seed_gives_the_same_trace_with_all_faults() -> Result<(), Failure> {
    let trace = |seed: u64| {
        let mut cluster = three_nodes(seed);
        cluster.network.link = Link::lan()
            .with_burst_loss(BurstLoss::with_mean_loss(180))
            .with_reordering(SECOND / 10);
        cluster.delay_reads(0, Duration::ZERO..SECOND);
        cluster.network.set_node_loss(1, 300);
        cluster.kill_process(2);
        cluster.run_for(20 * SECOND)?;
        cluster.restart(2);
        cluster.join(2, 0);
        cluster.run_for(20 * SECOND)?;
        Ok::<_, Failure>(cluster.trace_hash())
    };
    for seed in 1..4 {
        assert_eq!(trace(seed)?, trace(seed)?);
        assert_ne!(trace(seed)?, trace(seed + 100)?);
    }
    Ok(())
}
