//! What an application sees around a restart, a leave or a shutdown, in virtual time.

use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::config::MessageOptions;
use swim_cluster::messages::{Message, SendError};
use swim_tokio::testing::TestNetwork;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// Starts a cluster whose members are called `n0`, `n1` and so on.
async fn start(count: usize) -> (TestNetwork, Vec<Cluster>) {
    let network = TestNetwork::new(1);
    let mut members = Vec::new();
    for number in 0..count {
        members.push(
            Cluster::builder(network.builder(&format!("n{number}")).seed("n0"))
                .start()
                .await
                .unwrap(),
        );
    }
    sleep(15 * SECOND).await;
    (network, members)
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_after_leave_is_rejected() {
    let (_network, members) = start(3).await;
    members[1].leave().await.unwrap();
    assert_eq!(members[1].broadcast("goodbye").await, Err(SendError::Leaving));
    assert_eq!(members[1].send(members[0].id(), "goodbye", "").await, Err(SendError::Leaving));
    assert_eq!(members[1].query("", "version", "").await.err(), Some(SendError::Leaving));
    members[1].rejoin().await.unwrap();
    assert_eq!(members[1].broadcast("hello").await.map(drop), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_request_ends_when_its_sender_leaves_or_stops() {
    let (_network, members) = start(3).await;
    let server = members[0].id();
    let [leaving, stopping] = [1, 2].map(|client| {
        let client = members[client].clone();
        tokio::spawn(async move { client.request_within(server, "job", "", 600 * SECOND).await })
    });
    sleep(SECOND).await;
    members[1].leave().await.unwrap();
    members[2].shutdown().await;
    assert_eq!(timeout(SECOND, leaving).await.unwrap().unwrap(), Err(SendError::TimedOut));
    assert_eq!(timeout(SECOND, stopping).await.unwrap().unwrap(), Err(SendError::Closed));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_member_is_not_listed_with_its_old_entries() {
    // The readers' periodic sweeps must not matter.
    for uptime in 15..25 {
        let network = TestNetwork::new(1);
        let router = Cluster::builder(network.builder("router")).start().await.unwrap();
        let old = Cluster::builder(network.builder("db").seed("router"))
            .entry("ready", "yes")
            .start()
            .await
            .unwrap();
        sleep(uptime * SECOND).await;
        assert_eq!(router.entries().members_with("ready").len(), 1);

        if uptime % 2 == 0 {
            old.leave().await.unwrap();
        }
        old.shutdown().await;
        let _new = Cluster::builder(network.builder("db").seed("router")).start().await.unwrap();
        sleep(5 * SECOND).await;
        assert_eq!(router.entries().get(old.id(), "ready"), None, "after {uptime} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_crashed_client_does_not_delay_other_clients() {
    let (network, members) = start(4).await;
    let (server, mut messages) = (members[0].id(), members[0].messages());
    tokio::spawn(async move {
        while let Some(message) = messages.next().await {
            if let Message::Query(query) = message {
                let len = if &*query.name == "dump" { 1_500_000 } else { 2 };
                let _ = query.reply(vec![7; len]).await;
            }
        }
    });
    network.block("n0", "n1");
    for _ in 0..4 {
        let _ = members[1].request_within(server, "dump", "", Duration::from_millis(20)).await;
    }
    members[1].shutdown().await;
    sleep(Duration::from_millis(10)).await;
    members[2].request_within(server, "version", "", SECOND).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_response_that_waits_for_capacity_is_dropped_at_its_deadline() {
    let (network, members) = start(4).await;
    let (server, client) = (members[0].id(), members[1].id());
    let mut messages = members[0].messages();
    // The client stays alive through indirect probes, but confirms nothing.
    network.block("n0", "n1");
    for _ in 0..2 {
        let server = members[0].clone();
        let upload = vec![7; 1_500_000];
        tokio::spawn(async move { server.request_within(client, "up", upload, 60 * SECOND).await });
    }
    let _ = members[1].request_within(server, "dump", "", Duration::from_millis(20)).await;
    let Some(Message::Query(query)) = messages.next().await else { panic!("no query") };
    query.reply(vec![7; 1_500_000]).await.unwrap();

    let dropped = || members[0].layer_stats().responses_dropped;
    sleep(9 * SECOND).await;
    assert_eq!(dropped(), 0);
    sleep(2 * SECOND).await;
    assert_eq!(dropped(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_response_is_sent_when_a_cancelled_message_frees_capacity() {
    let (network, members) = start(3).await;
    let (server, client) = (members[0].clone(), members[1].clone());
    let (server_id, client_id, mut messages) = (server.id(), client.id(), server.messages());
    let request = tokio::spawn(async move { client.request(server_id, "dump", "").await });
    let Some(Message::Query(query)) = messages.next().await else { panic!("no query") };
    sleep(Duration::from_millis(50)).await;
    network.block("n0", "n1");
    let upload =
        tokio::spawn(async move { server.send(client_id, "up", vec![7; 4_000_000]).await });
    sleep(Duration::from_millis(10)).await;
    query.reply(vec![7; 500_000]).await.unwrap();

    upload.abort();
    sleep(Duration::from_millis(200)).await;
    network.heal();
    assert_eq!(request.await.unwrap().unwrap().len(), 500_000);
}

#[tokio::test(start_paused = true)]
async fn a_response_that_can_never_fit_is_too_long() {
    let small = MessageOptions::new().with_max_remote_len(1 << 20);
    for (options, len) in [(MessageOptions::new(), 16 << 20), (small, 1 << 20)] {
        let network = TestNetwork::new(1);
        let server = Cluster::builder(network.builder("server")).message_options(Some(options));
        let server = server.start().await.unwrap();
        let client =
            Cluster::builder(network.builder("client").seed("server")).start().await.unwrap();
        let mut messages = server.messages();
        sleep(5 * SECOND).await;
        let _ = client.request_within(server.id(), "dump", "", Duration::from_millis(20)).await;
        let Some(Message::Query(query)) = messages.next().await else { panic!("no query") };
        let result = query.reply(vec![7; len]).await;
        assert!(matches!(result, Err(SendError::TooLong { .. })), "{len} bytes: {result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_without_handles_replies_to_queries() {
    let (_network, mut members) = start(2).await;
    let (server, mut messages) = (members[1].id(), members[1].messages());
    members.pop();
    tokio::spawn(async move {
        let Some(Message::Query(query)) = messages.next().await else { panic!("no query") };
        query.reply("pong").await.unwrap();
    });
    assert_eq!(*members[0].request(server, "ping", "").await.unwrap(), *b"pong");
}

#[tokio::test(start_paused = true)]
async fn a_subscription_ends_once_its_member_has_left_and_has_no_handles() {
    let (_network, mut members) = start(2).await;
    let mut messages = members[1].messages();
    members[1].leave().await.unwrap();
    sleep(60 * SECOND).await;
    members.pop();
    assert!(timeout(Duration::from_millis(1), messages.next()).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_send_fails_early_if_the_recipient_restarts_without_messaging() {
    let (network, members) = start(3).await;
    members[1].shutdown().await;
    let thin = Cluster::builder(network.builder("n1").seed("n0"))
        .message_options(None)
        .entry_options(None);
    let (sent, _restarted) = tokio::join!(
        timeout(3 * SECOND, members[0].send(members[1].id(), "hello", "")),
        thin.start(),
    );
    assert_eq!(sent, Ok(Err(SendError::TimedOut)));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_joins_through_a_restarted_seed_waits_for_the_entries_of_the_others() {
    for seed in 0..8 {
        let network = TestNetwork::new(seed);
        let old_seed = Cluster::builder(network.builder("seed")).start().await.unwrap();
        let writer =
            Cluster::builder(network.builder("writer").seed("seed")).start().await.unwrap();
        let _other = Cluster::builder(network.builder("other").seed("seed")).start().await.unwrap();
        sleep(6 * SECOND).await;
        writer.entries().set("mode", "live").await.unwrap();
        old_seed.shutdown().await;
        sleep(30 * SECOND + Duration::from_millis(seed * 250)).await;

        let _new_seed = Cluster::builder(network.builder("seed")).start().await.unwrap();
        let reader =
            Cluster::builder(network.builder("reader").seed("seed")).start().await.unwrap();
        reader.entries().wait_synchronized().await.unwrap();
        assert!(reader.entries().get(writer.id(), "mode").is_some(), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn responses_that_exceed_the_send_buffer_together_all_arrive() {
    let (_network, members) = start(2).await;
    let (server, mut messages) = (members[0].id(), members[0].messages());
    tokio::spawn(async move {
        while let Some(Message::Query(query)) = messages.next().await {
            query.reply(vec![7; 1 << 20]).await.unwrap();
        }
    });
    let mut requests = JoinSet::new();
    for client in vec![members[1].clone(); 6] {
        requests.spawn(async move { client.request(server, "blob", "").await.map(|it| it.len()) });
    }
    assert_eq!(requests.join_all().await, [Ok(1 << 20); 6]);
}

#[tokio::test(start_paused = true)]
async fn a_query_does_not_keep_a_member_that_has_left_running() {
    let (_network, mut members) = start(2).await;
    let mut messages = members[1].messages();
    let query = members[1].query("", "version", "").await.unwrap();
    members[1].leave().await.unwrap();
    members.pop();
    assert!(timeout(SECOND, messages.next()).await.unwrap().is_none());
    drop(query);
}
