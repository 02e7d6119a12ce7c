//! Starts nodes of the store as processes, breaks them, and checks what clients see.
//!
//! ```sh
//! cargo build && PATH=../../target/debug:$PATH
//! check history 600          # seconds: all answers must be linearizable
//! check members 2            # newcomers vote, the dead do not for long
//! check replacements 3       # one node after the other; writes go on
//! check lines 100            # MiB: a line that is too long is an error
//! check kills 10             # how long there are no writes after a crash
//! check hangs 10             # the same for a stopped leader; FOLLOW=0: without swim
//! check pauses 10            # leaders that only pause cause no repeated elections
//! unshare -rn sh -c 'ip link set lo up; check partitions 4'   # nor do partitioned followers
//! ```

mod cluster;
mod elections;
mod history;

use std::time::{Duration, Instant};
use std::{env, process};

use cluster::{Client, Cluster};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() {
    let args: Vec<_> = env::args().skip(1).collect();
    let (what, count) = match &args[..] {
        [what, count] => (&**what, count.parse().unwrap_or(0)),
        _ => ("", 0),
    };
    let mut cluster = Cluster::start(3);
    match what {
        "members" => members(&mut cluster, count as usize).await,
        "replacements" => replace(&mut cluster, count as usize).await,
        "lines" => send_long_lines(&cluster, count as usize).await,
        "history" => history::check(&mut cluster, count * SECOND).await,
        "kills" => failures(&mut cluster, count, true).await,
        "hangs" => failures(&mut cluster, count, false).await,
        "pauses" => elections::pause_leaders(&cluster, count).await,
        "partitions" => elections::partition_followers(&cluster, count).await,
        _ => {
            drop(cluster);
            eprintln!(
                "usage: check history SECONDS, check lines MIB, or \
                 check members|replacements|kills|hangs|pauses|partitions COUNT"
            );
            process::exit(2);
        }
    }
}

/// Adds nodes, and kills as many others: in the end there are three voters, and writes succeed.
async fn members(cluster: &mut Cluster, count: usize) {
    cluster.settled().await;
    (0..count).for_each(|_| cluster.add());
    cluster.settled().await;
    println!("{} nodes vote", cluster.len());
    (0..count).for_each(|node| cluster.kill(node));
    let start = Instant::now();
    let mut client = Client::of(cluster.address(count));
    wait_for_voters(&mut client, 3, 120 * SECOND).await;
    client.ask("set ping 0", SECOND).await.expect("the cluster works");
    println!("3 nodes vote {} s after {count} of them have failed", start.elapsed().as_secs());
}

/// Waits until the node votes, with so many in all.
async fn wait_for_voters(client: &mut Client, count: usize, time: Duration) {
    let (start, voters) = (Instant::now(), format!(" {count} voters"));
    while !client.ask("status", SECOND).await.is_ok_and(|it| it.ends_with(&voters)) {
        assert!(start.elapsed() < time, "there are not {count} voters with this node");
        sleep(SECOND / 5).await;
    }
}

/// Replaces one node after the other. The new node starts after the end of the old one, or before
/// it. Either way, the dead must not keep votes that the next replacement needs.
async fn replace(cluster: &mut Cluster, count: usize) {
    // Less than the time after which all dead nodes lose their votes.
    const TIME: Duration = Duration::from_secs(40);
    cluster.settled().await;
    for node in 0..count {
        let mut client = Client::of(cluster.address(cluster.len()));
        if node % 2 == 0 {
            cluster.kill(node);
            cluster.add();
        } else {
            cluster.add();
            wait_for_voters(&mut client, 4, TIME).await;
            cluster.kill(node);
        }
        wait_for_voters(&mut client, 3, TIME).await;
        client.ask("set ping 0", 5 * SECOND).await.expect("the cluster works");
    }
    println!("{count} nodes were replaced, and three vote");
}

/// Sends lines of so many MiB: each is an error, and the connection still works.
async fn send_long_lines(cluster: &Cluster, mebibytes: usize) {
    cluster.settled().await;
    let (long, mut client) = ("x".repeat(mebibytes << 20), Client::of(cluster.address(0)));
    for start in ["", "set key ", "local set key ", "raft "] {
        let error = client.ask(&format!("{start}{long}"), 60 * SECOND).await;
        let error = error.expect_err("the line is too long").to_string();
        assert!(error.contains("a line has at most"), "{error}");
        client.ask("set key value", 5 * SECOND).await.expect("the next line is read");
    }
    println!("lines of {mebibytes} MiB are errors");
}

/// Kills or stops the leader again and again, and prints how long no write succeeds.
async fn failures(cluster: &mut Cluster, count: u32, are_kills: bool) {
    let mut gaps = Vec::new();
    let first_term = elections::term(cluster).await;
    for _ in 0..count {
        let leader = cluster.settled().await;
        sleep(3 * SECOND).await;
        let mut client = Client::of(cluster.address((leader + 1) % cluster.len()));
        client.ask("set ping 0", SECOND).await.expect("the cluster works");
        let start = Instant::now();
        match are_kills {
            true => cluster.kill(leader),
            false => cluster.signal(leader, "-STOP"),
        }
        while client.ask("set ping 1", SECOND / 4).await.is_err() {
            sleep(SECOND / 100).await;
        }
        gaps.push(start.elapsed().as_millis());
        if are_kills {
            cluster.run(leader);
        } else {
            // A leader that is back sooner has only paused, which makes the others more patient.
            sleep((4 * SECOND).saturating_sub(start.elapsed())).await;
            cluster.signal(leader, "-CONT");
        }
        sleep(SECOND).await;
    }
    gaps.sort_unstable();
    let (median, longest) = (gaps[gaps.len() / 2], gaps[gaps.len() - 1]);
    let terms = elections::term(cluster).await - first_term;
    println!("no writes for {median} ms (median), {longest} ms at most; {terms} new terms");
}
