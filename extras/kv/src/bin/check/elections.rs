//! Faults that must not cause repeated elections. Each election raises the term.

use std::process::Command;

use tokio::time::sleep;

use super::SECOND;
use super::cluster::{Client, Cluster};

/// Pauses the current leader again and again, for longer than φ needs to reach its threshold. Only
/// the first pause may cause an election, which can take two terms if two candidates compete.
pub async fn pause_leaders(cluster: &Cluster, count: u32) {
    let first_term = term(cluster).await;
    for _ in 0..count {
        let leader = cluster.settled().await;
        sleep(2 * SECOND).await;
        cluster.signal(leader, "-STOP");
        sleep(SECOND * 4 / 5).await;
        cluster.signal(leader, "-CONT");
        sleep(SECOND / 2).await;
    }
    let terms = term(cluster).await - first_term;
    println!("{count} pauses of the leader: {terms} new terms");
    assert!(terms <= 2, "pauses cause repeated elections");
}

/// Partitions a follower again and again: from the leader only, and from all nodes. Needs `nft`,
/// and changes the firewall, so run it in a network namespace of its own.
pub async fn partition_followers(cluster: &Cluster, count: u32) {
    let first_term = term(cluster).await;
    for round in 0..count as usize {
        let leader = cluster.settled().await;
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
        nft(&rules);
        // Longer than Raft's election timeout, and than swim needs to declare a death.
        sleep(6 * SECOND).await;
        let write = Client::of(cluster.address(leader)).ask("set ping 0", SECOND).await;
        nft("delete table ip kv");
        write.expect("the majority works");
        sleep(2 * SECOND).await;
    }
    let terms = term(cluster).await - first_term;
    println!("{count} partitions of a follower: {terms} new terms");
    assert_eq!(terms, 0, "a partitioned follower causes elections");
}

/// The highest term of any node, once all follow one leader.
pub async fn term(cluster: &Cluster) -> u64 {
    cluster.settled().await;
    let mut highest = 0;
    for node in 0..cluster.len() {
        let term = Client::of(cluster.address(node)).ask("term", 5 * SECOND).await;
        highest = highest.max(term.expect("the node runs").parse().expect("a number"));
    }
    highest
}

fn nft(rules: &str) {
    assert!(Command::new("nft").arg(rules).status().expect("nft is installed").success());
}
