//! Per-node state over slow and low-MTU paths, with members that write continuously, and across
//! many restarts.

use swim_sim::Bottleneck;

use super::*;

/// The number of log bytes that are not counted, so that a small state is not rewritten on every
/// change.
const SLACK: usize = 256;
/// The maximum size of an entry in bytes, excluding its key and value.
const ENTRY_OVERHEAD: usize = 8;

fn random_bytes(rng: &mut Rng, len: usize) -> Vec<u8> {
    (0..len).map(|_| rng.next_u64() as u8).collect()
}

/// Returns the total number of state bytes that all nodes have sent.
fn bytes_sent(cluster: &Sim) -> u64 {
    let states = (0..cluster.len()).filter_map(|node| cluster.replicated_state(node));
    states.map(|state| state.stats().bytes_sent).sum()
}

fn len_of_entries(model: &Model) -> usize {
    let entries = model.0.values().flatten();
    entries.map(|(key, value)| key.len() + value.len() + ENTRY_OVERHEAD).sum()
}

#[test]
fn a_large_state_on_a_slow_uplink_is_rarely_resent_and_delays_no_ping() {
    const BITS_PER_SECOND: u64 = 2_000_000;
    let (mut cluster, mut model) = filled(30, 10, (20, 0));
    let uplink = Bottleneck::new(BITS_PER_SECOND, Duration::from_secs(3)).with_senders(&[3]);
    let uplink = cluster.network.add_bottleneck(uplink);
    let value = random_bytes(&mut Rng::new(1), 500_000);
    let len = value.len() as u64;
    model.set(&mut cluster, 3, &[("plan".to_owned(), Some(value))]);
    let spread = model.run_until_replicated(&mut cluster);
    let uplink = cluster.network.bottleneck(uplink).stats();
    let (sent, wait) = (uplink.bytes_sent, uplink.longest_wait);
    println!("{spread:?}, {sent} bytes for {len}, a packet waited for {wait:?}");
    assert!(spread < Duration::from_secs(8) && sent < len * 2);
    assert!(wait < millis(500));
    assert_eq!(cluster.sum_stat(|stats| stats.suspected), 0);
}

#[test]
fn state_crosses_paths_that_drop_large_packets() {
    let (mut cluster, mut model) = filled(20, 10, (20, 2));
    cluster.network.add_tunnel(&[3, 4], 600);
    let id = cluster.random_id();
    let node = cluster.add_node(id);
    cluster.network.add_tunnel(&[node], 600);
    cluster.join(node, 0);
    let joined = run_until(&mut cluster, |cluster| model.matches_at(cluster, node));
    model.fill(&mut cluster, 3, (30, 4));
    let changed = model.run_until_replicated(&mut cluster);
    println!("a new member has everything after {joined:?}, others a change after {changed:?}");
    assert!(joined < Duration::from_secs(10) && changed < Duration::from_secs(10));
}

#[test]
#[ignore = "slow"]
fn a_member_that_writes_all_the_time_does_not_delay_the_entries_of_others() {
    let (mut cluster, mut model) = filled(30, 10, (5, 0));
    let mut rng = Rng::new(2);
    let (mut slowest, mut set_at) = (Duration::ZERO, cluster.now());
    for turn in 0..2_000usize {
        let flood = EntryUpdate { key: "flood", value: Some(&random_bytes(&mut rng, 20_000)) };
        cluster.update_state(0, &[flood]).unwrap();
        let writer = 1 + turn / 100;
        if turn % 100 == 0 {
            let change = [("load".to_owned(), Some(turn.to_le_bytes().to_vec()))];
            model.set(&mut cluster, writer, &change);
            set_at = cluster.now();
        }
        let is_at = |viewer| {
            let state = cluster.replicated_state(viewer).unwrap();
            let expected = model.0[&writer].get("load");
            state.get(cluster.id(writer), "load").map(|value| &**value) == expected.map(|it| &**it)
        };
        if !(0..cluster.len()).all(is_at) {
            slowest = slowest.max(cluster.now().saturating_duration_since(set_at));
        }
        cluster.run_for(millis(5)).unwrap();
    }
    println!("the slowest change of another member took {slowest:?}");
    assert!(slowest < millis(100));
    let last = cluster.replicated_state(0).unwrap().get(cluster.id(0), "flood").unwrap().to_vec();
    model.0.entry(0).or_default().insert("flood".to_owned(), last);
    assert!(model.run_until_replicated(&mut cluster) < Duration::from_secs(5));
}

#[test]
#[ignore = "slow"]
fn a_new_member_gets_at_most_twice_the_entries_after_many_changes() {
    for lens in [(20, 0), (3, 0), (5, 5)] {
        let (mut cluster, mut model) = filled(40, 0, lens);
        let mut rng = Rng::new(3);
        for turn in 0..2_000 {
            let key = format!("service-{:03}", rng.below(lens.0));
            let value = random_bytes(&mut rng, 50);
            model.set(&mut cluster, turn % 40, &[(key, Some(value))]);
            cluster.run_for(millis(2)).unwrap();
        }
        model.run_until_replicated(&mut cluster);
        cluster.run_for(Duration::from_secs(60)).unwrap();
        let id = cluster.random_id();
        let node = cluster.add_node(id);
        let before = bytes_sent(&cluster);
        cluster.join(node, 0);
        run_until(&mut cluster, |cluster| model.matches_at(cluster, node));
        cluster.run_for(Duration::from_secs(1)).unwrap();
        let received = (bytes_sent(&cluster) - before) as usize;
        let len = len_of_entries(&model);
        println!("{lens:?}: {received} bytes for {len}");
        assert!(received <= len * 2 + 40 * SLACK);
    }
}

/// Processes repeatedly crash soon after they start, and restart under the same names.
#[test]
fn after_a_thousand_restarts_all_states_are_equal_and_without_former_entries() {
    const NODES: usize = 10;
    let (mut cluster, mut model) = filled(NODES, 10, (3, 0));
    let mut rng = Rng::new(4);
    for turn in 0..1_000 {
        // One node restarts more often than all others together.
        let node = if rng.below(2) == 0 { 1 } else { 1 + rng.below(NODES - 1) };
        cluster.kill_process(node);
        cluster.run_for(millis(rng.below(200) as u64)).unwrap();
        restart(&mut cluster, node, &mut rng);
        model.0.insert(node, Entries::new());
        for entry in 0..rng.below(3) {
            let value = random_bytes(&mut rng, 20);
            model.set(&mut cluster, node, &[(format!("run-{turn}-{entry}"), Some(value))]);
        }
        cluster.run_for(millis(rng.below(500) as u64)).unwrap();
    }
    let spread = model.run_until_replicated(&mut cluster);
    println!("equal after {spread:?}");
    assert!(spread < Duration::from_secs(30));
}
