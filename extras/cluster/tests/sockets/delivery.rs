//! Messages whose sender or receiver restarts, leaves, is suspended or is isolated, in virtual
//! time. `SWIM_SEED=0+100` runs more seeds.

use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::messages::Message;
use swim_tokio::testing::TestNetwork;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn the_first_requests_after_a_restart_get_responses() {
    for seed in seeds() {
        let network = TestNetwork::new(seed);
        network.set_delay(SECOND / 1_000..=SECOND / 500);
        let mut servers = Vec::new();
        for number in 0..7 {
            let server = start(&network, &format!("s{number}"), "s0").await;
            let mut messages = server.messages();
            tokio::spawn(async move {
                while let Some(Message::Query(query)) = messages.next().await {
                    assert_eq!(query.from.name(), Some("client"));
                    query.reply("pong").await.unwrap();
                }
            });
            servers.push(server);
        }
        let client = start(&network, "client", "s0").await;
        sleep(6 * SECOND).await;
        client.leave().await.unwrap();
        client.shutdown().await;

        let client = start(&network, "client", "s0").await;
        client.wait_synchronized().await.unwrap();
        let mut requests = JoinSet::new();
        for server in servers.iter().map(|server| server.id()) {
            let client = client.clone();
            requests.spawn(async move { client.request_within(server, "ping", "", SECOND).await });
        }
        let responses = requests.join_all().await;
        assert!(responses.iter().all(Result::is_ok), "seed {seed}: {responses:?}");
        shut_down(servers.iter().chain([&client])).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_arrives_although_its_sender_came_and_went_during_a_partition() {
    for (seed, secs) in seeds().zip([1, 20, 100].into_iter().cycle()) {
        let network = TestNetwork::new(seed);
        let (a, b) = (start(&network, "a", "a").await, start(&network, "b", "a").await);
        let mut messages = b.messages();
        sleep(15 * SECOND).await;

        network.partition(["b"]);
        let job = start(&network, "job", "a").await;
        job.wait_synchronized().await.unwrap();
        job.broadcast("flush the cache").await.unwrap();
        job.leave().await.unwrap();
        job.shutdown().await;
        sleep(secs * SECOND).await;
        network.heal();

        let received = timeout(20 * SECOND, messages.next()).await;
        assert!(matches!(received, Ok(Some(Message::Bytes { .. }))), "seed {seed}: {received:?}");
        shut_down([&a, &b]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_member_gets_no_broadcast_from_before_the_senders_suspension() {
    for (seed, minutes) in seeds().zip((3..=60).cycle()) {
        let (network, suspension) = (TestNetwork::new(seed), minutes * 60 * SECOND);
        let (a, runner) = Cluster::builder(network.builder("a")).build().await.unwrap();
        tokio::spawn(async move {
            let mut run = Box::pin(async { runner.run().await.unwrap() });
            let _ = timeout(10 * SECOND, &mut run).await;
            sleep(suspension).await;
            run.await;
        });
        a.broadcast("restart now").await.unwrap();
        sleep(11 * SECOND + suspension).await;

        let b = start(&network, "b", "a").await;
        let received = timeout(70 * SECOND, b.messages().next()).await;
        assert!(received.is_err(), "after {minutes} minutes: {received:?}");
        shut_down([&a, &b]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_to_a_listed_member_waits_for_the_end_of_an_isolation() {
    for seed in seeds() {
        let network = TestNetwork::new(seed);
        let a = start(&network, "a", "a").await;
        let (b, c) = (start(&network, "b", "a").await, start(&network, "c", "a").await);
        sleep(5 * SECOND).await;
        network.partition(["a"]);
        sleep(20 * SECOND).await;
        assert!(a.is_isolated());

        let heal = async {
            sleep(SECOND).await;
            network.heal();
            for member in [&a, &b, &c] {
                member.watch(|_| true).wait_for(|list| list.len() == 3).await.unwrap();
            }
            a.send(c.id(), "right after", "").await
        };
        let (during, after) = tokio::join!(a.send(b.id(), "during", ""), heal);
        assert!(during.is_ok() && after.is_ok(), "seed {seed}: {during:?}, {after:?}");
        shut_down([&a, &b, &c]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_member_wakes_no_more_often_than_one_with_a_peer() {
    for seed in seeds() {
        let (alone, with_peer) =
            (count_wakeups(seed, false).await, count_wakeups(seed, true).await);
        assert!(alone <= with_peer, "seed {seed}: {alone} alone, {with_peer} with a peer");
    }
}

/// Returns how often the task of an idle member is polled in 20 s.
async fn count_wakeups(seed: u64, has_peer: bool) -> u32 {
    let network = TestNetwork::new(seed);
    let (swim, runner) = Cluster::builder(network.builder("a")).build().await.unwrap();
    let polls = Arc::new(AtomicU32::new(0));
    let (counter, mut run) = (Arc::clone(&polls), Box::pin(async { runner.run().await.unwrap() }));
    tokio::spawn(poll_fn(move |context| {
        counter.fetch_add(1, Relaxed);
        run.as_mut().poll(context).map(drop)
    }));
    let peer = if has_peer { start(&network, "b", "a").await } else { swim.clone() };
    sleep(60 * SECOND).await;
    polls.store(0, Relaxed);
    sleep(20 * SECOND).await;
    let count = polls.load(Relaxed);
    shut_down([&swim, &peer]).await;
    count
}

pub fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("SWIM_SEED") else { return 0..10 };
    let (first, count) = text.split_once('+').unwrap_or((&text, "1"));
    let first = first.parse().unwrap();
    first..first + count.parse::<u64>().unwrap()
}

async fn start(network: &TestNetwork, name: &str, seed: &str) -> Cluster {
    let seeds = Some(seed).filter(|seed| *seed != name);
    Cluster::builder(network.builder(name).seeds(seeds)).start().await.unwrap()
}

async fn shut_down(members: impl IntoIterator<Item = &Cluster>) {
    for member in members {
        member.shutdown().await;
    }
}
