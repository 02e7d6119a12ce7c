//! Members with layers on the in-memory test network.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::messages::Message;
use swim_tokio::Update;
use swim_tokio::testing::TestNetwork;
use tokio::time::{self, Instant};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

async fn sleep(seconds: u64) {
    time::sleep(Duration::from_secs(seconds)).await;
}

async fn start_cluster(network: &TestNetwork) -> Vec<Cluster> {
    let mut members = Vec::new();
    for name in NAMES {
        members.push(Cluster::builder(network.builder(name).seed("a")).start().await.unwrap());
    }
    members
}

fn live_counts(members: &[Cluster]) -> Vec<usize> {
    members.iter().map(|it| it.live_count()).collect()
}

/// The events of five members during a partition in which one sets an entry, with their times. The
/// runtime has no I/O driver.
fn event_log(seed: u64) -> Vec<String> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
        let (network, start) = (TestNetwork::new(seed), Instant::now());
        network.set_loss(0.02);
        network.set_delay(Duration::from_millis(1)..=Duration::from_millis(20));
        let members = start_cluster(&network).await;
        let log = Arc::new(Mutex::new(Vec::new()));
        for (name, swim) in NAMES.into_iter().zip(&members) {
            let (log, mut events) = (Arc::clone(&log), swim.events());
            tokio::spawn(async move {
                while let Some(Update::Event { event, member }) = events.next().await {
                    let line = format!("{:?} {name}: {event:?} {member:?}", start.elapsed());
                    log.lock().unwrap().push(line);
                }
            });
        }
        sleep(10).await;
        network.partition(["d", "e"]);
        sleep(30).await;
        assert_eq!(live_counts(&members), [3, 3, 3, 2, 2]);
        members[4].entries().set("flag", "on").await.unwrap();
        network.heal();
        sleep(40).await;
        assert_eq!(live_counts(&members), [5; 5]);
        let values = members
            .iter()
            .map(|swim| format!("{:?}", swim.entries().get(members[4].id(), "flag").unwrap()));
        log.lock().unwrap().drain(..).chain(values).collect()
    })
}

#[test]
fn equal_seeds_give_identical_event_logs() {
    let logs = Vec::from_iter((0..10).map(event_log));
    for (seed, log) in (0..).zip(&logs) {
        assert_eq!(event_log(seed), *log, "seed {seed}");
    }
    assert!(logs.windows(2).all(|pair| pair[0] != pair[1]));
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_reaches_all_other_members() {
    let members = start_cluster(&TestNetwork::new(1)).await;
    sleep(10).await;
    let subscribers = Vec::from_iter(members[1..].iter().map(Cluster::messages));
    members[0].broadcast("hello").await.unwrap();
    for mut messages in subscribers {
        let message = time::timeout(Duration::from_secs(5), messages.next()).await;
        let Ok(Some(Message::Bytes { from, bytes, .. })) = message else { panic!("{message:?}") };
        assert_eq!((from.name(), &*bytes), (Some("a"), &b"hello"[..]));
    }
}
