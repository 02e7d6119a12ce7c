//! Checks that pauses and partitions do not cause repeated elections, by counting Raft terms.

use std::process::Command;

use tokio::time::sleep;

use super::SECOND;
use super::process_cluster::{KvClient, ProcessCluster};

/// Repeatedly pauses the current leader long enough for the followers' φ-accrual monitors to
/// consider it hung. Only the first pause may cause an election. That election can take two terms
/// if two candidates compete.
pub async fn check_repeated_leader_pauses(cluster: &ProcessCluster, count: u32) {
    let first_term = wait_for_stable_term(cluster).await;
    for _ in 0..count {
        let leader = cluster.wait_for_leader().await;
        sleep(2 * SECOND).await;
        cluster.send_signal(leader, "-STOP");
        sleep(SECOND * 4 / 5).await;
        cluster.send_signal(leader, "-CONT");
        sleep(SECOND / 2).await;
    }
    let terms = wait_for_stable_term(cluster).await - first_term;
    println!("{count} pauses of the leader: {terms} new terms");
    assert!(terms <= 2, "pauses cause repeated elections");
}

/// Repeatedly partitions a follower, alternately from only the leader and from all nodes. This
/// check changes the firewall with `apply_firewall_rules`, so run it in its own network namespace.
pub async fn check_follower_partitions(cluster: &ProcessCluster, count: u32) {
    let first_term = wait_for_stable_term(cluster).await;
    for round in 0..count as usize {
        let leader = cluster.wait_for_leader().await;
        sleep(2 * SECOND).await;
        let follower = (leader + 1 + round / 2 % 2) % cluster.len();
        let is_isolated = round % 2 == 1;
        let mut rules =
            "add table ip kv; add chain ip kv in { type filter hook input priority 0; }".to_owned();
        for peer in (0..cluster.len()).filter(|peer| is_isolated || *peer == leader) {
            let (one, other) = (cluster.ip(follower), cluster.ip(peer));
            rules += &format!("; add rule ip kv in ip saddr {one} ip daddr {other} drop");
            rules += &format!("; add rule ip kv in ip saddr {other} ip daddr {one} drop");
        }
        apply_firewall_rules(&rules);
        // Wait longer than both Raft's election timeout and the time that swim needs to declare a
        // node dead.
        sleep(6 * SECOND).await;
        let write = KvClient::new(cluster.address(leader)).request("set ping 0", SECOND).await;
        apply_firewall_rules("delete table ip kv");
        write.expect("the majority accepts writes");
        sleep(2 * SECOND).await;
    }
    let terms = wait_for_stable_term(cluster).await - first_term;
    println!("{count} partitions of a follower: {terms} new terms");
    assert_eq!(terms, 0, "a partitioned follower causes elections");
}

/// Waits until all nodes agree on a leader, and returns the highest term of any node.
pub async fn wait_for_stable_term(cluster: &ProcessCluster) -> u64 {
    cluster.wait_for_leader().await;
    let mut highest = 0;
    for node in 0..cluster.len() {
        let term = KvClient::new(cluster.address(node)).request("term", 5 * SECOND).await;
        highest = highest.max(term.expect("the node runs").parse().expect("a number"));
    }
    highest
}

fn apply_firewall_rules(rules: &str) {
    assert!(Command::new("nft").arg(rules).status().expect("nft is installed").success());
}
