//! A fault-injection test for the store: starts nodes as processes, makes them fail, and checks
//! what clients observe.
//!
//! ```sh
//! cargo build && PATH=../../target/debug:$PATH
//! check demo                 # a value survives a leader crash
//! check history 600          # seconds; the history must be linearizable
//! check members 2            # new nodes become voters; dead nodes lose their votes
//! check replacements 3       # replaces nodes one at a time; writes keep succeeding
//! check lines 100            # MiB; oversized lines are rejected
//! check kills 10             # measures write downtime after a leader crash
//! check hangs 10             # likewise for a suspended leader; FOLLOW=0 uses Raft alone
//! check pauses 10            # leaders that only pause cause no repeated elections
//! unshare -rn sh -c 'ip link set lo up; check partitions 4'   # nor do partitioned followers
//! ```

mod demo;
mod linearizability;
mod process_cluster;
mod spurious_elections;

use std::time::{Duration, Instant};
use std::{env, process};

use process_cluster::{KvClient, ProcessCluster};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() {
    let args: Vec<_> = env::args().skip(1).collect();
    let (check_name, count) = match &args[..] {
        [check_name, count] => (&**check_name, count.parse().unwrap_or(0)),
        [check_name] if check_name == "demo" => ("demo", 0),
        _ => ("", 0),
    };
    let mut cluster = ProcessCluster::start(3);
    match check_name {
        "demo" => tokio::select! {
            () = demo::read_after_leader_crash(&mut cluster) => {}
            // Without a handler, Ctrl-C would leave the data directories behind.
            Ok(()) = tokio::signal::ctrl_c() => {
                drop(cluster);
                process::exit(130);
            }
        },
        "members" => check_voter_changes(&mut cluster, count as usize).await,
        "replacements" => check_rolling_replacement(&mut cluster, count as usize).await,
        "lines" => check_oversized_requests(&cluster, count as usize).await,
        "history" => {
            linearizability::check_linearizable_under_faults(&mut cluster, count * SECOND).await
        }
        "kills" => measure_failover(&mut cluster, count, true).await,
        "hangs" => measure_failover(&mut cluster, count, false).await,
        "pauses" => spurious_elections::check_repeated_leader_pauses(&cluster, count).await,
        "partitions" => spurious_elections::check_follower_partitions(&cluster, count).await,
        _ => {
            drop(cluster);
            eprintln!(
                "usage: check demo, check history SECONDS, check lines MIB, or \
                 check members|replacements|kills|hangs|pauses|partitions COUNT"
            );
            process::exit(2);
        }
    }
}

/// Adds `count` nodes and kills as many others. Checks that three voters remain and that writes
/// succeed.
async fn check_voter_changes(cluster: &mut ProcessCluster, count: usize) {
    cluster.wait_for_leader().await;
    (0..count).for_each(|_| cluster.add_node());
    cluster.wait_for_leader().await;
    println!("{} nodes vote", cluster.len());
    (0..count).for_each(|node| cluster.kill_node(node));
    let start = Instant::now();
    let mut client = KvClient::new(cluster.address(count));
    wait_for_voter_count(&mut client, 3, 120 * SECOND).await;
    client.request("set ping 0", SECOND).await.expect("the cluster accepts writes");
    println!("3 nodes vote {} s after {count} of them have failed", start.elapsed().as_secs());
}

/// Waits until the cluster has exactly `count` Raft voters, including the node that the client is
/// connected to.
async fn wait_for_voter_count(client: &mut KvClient, count: usize, time: Duration) {
    let (start, voters) = (Instant::now(), format!(" {count} voters"));
    while !client.request("status", SECOND).await.is_ok_and(|it| it.ends_with(&voters)) {
        assert!(start.elapsed() < time, "timed out waiting to be one of {count} voters");
        sleep(SECOND / 5).await;
    }
}

/// Replaces the nodes one at a time. In alternating rounds, the new node starts before or after the
/// old node is killed. In both cases, the dead node must lose its vote, or the next replacement
/// could lose quorum.
async fn check_rolling_replacement(cluster: &mut ProcessCluster, count: usize) {
    // This timeout is shorter than the grace period after which any dead node is removed from the
    // voters.
    const VOTER_TIMEOUT: Duration = Duration::from_secs(40);
    cluster.wait_for_leader().await;
    for node in 0..count {
        let mut client = KvClient::new(cluster.address(cluster.len()));
        if node % 2 == 0 {
            cluster.kill_node(node);
            cluster.add_node();
        } else {
            cluster.add_node();
            wait_for_voter_count(&mut client, 4, VOTER_TIMEOUT).await;
            cluster.kill_node(node);
        }
        wait_for_voter_count(&mut client, 3, VOTER_TIMEOUT).await;
        client.request("set ping 0", 5 * SECOND).await.expect("the cluster accepts writes");
    }
    println!("{count} nodes were replaced, and three vote");
}

/// Sends lines of `mebibytes` MiB, and checks that each is rejected and that the connection stays
/// usable.
async fn check_oversized_requests(cluster: &ProcessCluster, mebibytes: usize) {
    cluster.wait_for_leader().await;
    let (long, mut client) = ("x".repeat(mebibytes << 20), KvClient::new(cluster.address(0)));
    for start in ["", "set key ", "local set key ", "raft "] {
        let error = client.request(&format!("{start}{long}"), 60 * SECOND).await;
        let error = error.expect_err("the line is too long").to_string();
        assert!(error.contains("line exceeds"), "{error}");
        client.request("set key value", 5 * SECOND).await.expect("the next line is read");
    }
    println!("lines of {mebibytes} MiB are rejected");
}

/// Repeatedly kills or suspends the leader, and prints how long writes are unavailable.
async fn measure_failover(cluster: &mut ProcessCluster, count: u32, kill_leader: bool) {
    let mut gaps = Vec::new();
    let first_term = spurious_elections::wait_for_stable_term(cluster).await;
    for _ in 0..count {
        let leader = cluster.wait_for_leader().await;
        sleep(3 * SECOND).await;
        let mut client = KvClient::new(cluster.address((leader + 1) % cluster.len()));
        client.request("set ping 0", SECOND).await.expect("the cluster accepts writes");
        let start = Instant::now();
        match kill_leader {
            true => cluster.kill_node(leader),
            false => cluster.send_signal(leader, "-STOP"),
        }
        while client.request("set ping 1", SECOND / 4).await.is_err() {
            sleep(SECOND / 100).await;
        }
        gaps.push(start.elapsed().as_millis());
        if kill_leader {
            cluster.start_node(leader);
        } else {
            // Keep the leader suspended for 4 s. If it resumed sooner, the followers would treat
            // the outage as a brief pause and delay the next failover.
            sleep((4 * SECOND).saturating_sub(start.elapsed())).await;
            cluster.send_signal(leader, "-CONT");
        }
        sleep(SECOND).await;
    }
    gaps.sort_unstable();
    let (median, longest) = (gaps[gaps.len() / 2], gaps[gaps.len() - 1]);
    let terms = spurious_elections::wait_for_stable_term(cluster).await - first_term;
    println!("no writes for {median} ms (median), {longest} ms at most; {terms} new terms");
}
