//! Queries and entries during failures and joins, in virtual time and without ICMP. Set
//! `SWIM_SEED=0..100` to run more seeds.

use std::ops::Range;
use std::time::Duration;

use futures_util::StreamExt;
use swim_cluster::Cluster;
use swim_tokio::Config;
use swim_tokio::testing::TestNetwork;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("SWIM_SEED") else { return 1..2 };
    match text.split_once("..") {
        Some((first, end)) => first.parse().unwrap()..end.parse().unwrap(),
        None => text.parse().map(|seed| seed..seed + 1).unwrap(),
    }
}

/// Starts a cluster whose members are called `n0`, `n1` and so on.
async fn start(seed: u64, count: usize, config: Config) -> (TestNetwork, Vec<Cluster>) {
    println!("seed {seed}");
    let network = TestNetwork::new(seed);
    let mut members = Vec::new();
    for number in 0..count {
        let builder = network.builder(&format!("n{number}")).config(config);
        members.push(Cluster::builder(builder.seed("n0")).start().await.unwrap());
    }
    sleep(15 * SECOND).await;
    (network, members)
}

async fn shut_down(members: &[Cluster]) {
    for member in members {
        member.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_query_after_join_accounts_for_every_member() {
    for seed in seeds() {
        let (network, members) = start(seed, 20, Config::lan()).await;
        let tool = Cluster::builder(network.builder("tool")).start().await.unwrap();
        tool.add_seeds(["n0"]).await.unwrap();
        tool.wait_synchronized().await.unwrap();
        let mut query = tool.query("", "version", "").await.unwrap();
        // No member reads its messages, so all of them must be reported as missing.
        assert!(query.next().await.is_none());
        assert_eq!(query.missing().len(), 20);
        tool.shutdown().await;
        shut_down(&members).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_with_all_entries_has_the_complete_list_despite_loss() {
    for seed in seeds() {
        let (network, mut members) = start(seed, 20, Config::lan()).await;
        network.set_loss(0.2);
        for number in 20..30 {
            let new = Cluster::builder(network.builder(&format!("n{number}")).seed("n0"))
                .start()
                .await
                .unwrap();
            new.entries().wait_synchronized().await.unwrap();
            assert!(members[..20].iter().all(|it| new.member(it.id()).is_some()));
            members.push(new);
        }
        shut_down(&members).await;
    }
}

#[tokio::test(start_paused = true)]
async fn events_messages_and_responses_are_streams() {
    let (_network, members) = start(1, 3, Config::lan()).await;
    let events = members[0].events().map(|update| update.to_string());
    let messages = members[0].messages();
    members[1].broadcast("one").await.unwrap();
    members[1].broadcast("two").await.unwrap();
    // No member responds, so the stream ends at the timeout.
    assert_eq!(members[0].query("", "version", "").await.unwrap().count().await, 0);
    members[2].leave().await.unwrap();
    members[0].shutdown().await;
    assert_eq!(messages.count().await, 2);
    assert!(events.collect::<Vec<_>>().await.iter().any(|line| line.contains("left")));
}
