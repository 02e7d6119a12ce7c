//! The demo in `README.md`.

use std::time::Instant;

use tokio::time::sleep;

use super::SECOND;
use super::process_cluster::{KvClient, ProcessCluster};

/// Writes a value, kills the leader, and checks that each remaining node returns the value.
pub async fn read_after_leader_crash(cluster: &mut ProcessCluster) {
    let leader = cluster.wait_for_leader().await;
    println!("started {} nodes; node {leader} is the leader", cluster.len());
    expect_response(cluster, leader, "set color blue", "ok").await;

    let killed_at = Instant::now();
    cluster.kill_node(leader);
    println!("killed node {leader}");
    for node in (0..cluster.len()).filter(|node| *node != leader) {
        expect_response(cluster, node, "get color", "blue").await;
    }
    println!("read the value back {} ms after killing the leader", killed_at.elapsed().as_millis());
}

/// Sends a request and prints the response. Panics unless the response is `expected`.
async fn expect_response(cluster: &ProcessCluster, node: usize, request: &str, expected: &str) {
    let mut client = KvClient::new(cluster.address(node));
    let start = Instant::now();
    let response = loop {
        match client.request(request, SECOND).await {
            Ok(response) => break response,
            // Requests fail until the nodes have elected a new leader.
            Err(_) if start.elapsed() < 30 * SECOND => sleep(SECOND / 100).await,
            Err(error) => panic!("`{request}` keeps failing on node {node}: {error}"),
        }
    };
    println!("node {node}: {request} -> {response}");
    assert_eq!(response, expected, "wrong response from node {node}");
}
