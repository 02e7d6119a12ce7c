//! Watches over members together with their entries.

use std::collections::BTreeMap;
use std::time::Duration;

use swim_cluster::Cluster;
use swim_tokio::testing::TestNetwork;
use tokio::time::{sleep, timeout};

/// Restarts a member with `new_value`, and checks every report of an observer's watch.
async fn restart(seed: u64, downtime: Duration, new_value: Option<&str>) {
    let network = TestNetwork::new(seed);
    network.set_loss(0.05);
    let observer = Cluster::builder(network.builder("a")).start().await.unwrap();
    let builder = |run| Cluster::builder(network.builder("b").seed("a").tag("run", run));
    let old = builder("old").entry("ready", "yes").start().await.unwrap();
    let mut watch = observer.entries().watch_members("ready").with_suspected();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(watch.len(), 1);
    old.shutdown().await;
    sleep(downtime).await;

    let new = new_value.iter().fold(builder("new"), |new, value| new.entry("ready", value));
    let new = new.start().await.unwrap();
    let mut reported = BTreeMap::new();
    while let Ok(changes) = timeout(Duration::from_secs(10), watch.changed()).await {
        let changes = changes.unwrap();
        for state in changes.removed {
            reported.remove(&state.member.id).unwrap();
        }
        for state in changes.added.into_iter().chain(changes.changed) {
            let is_new = state.member.tag("run") == Some("new");
            let expected = if is_new { new_value } else { Some("yes") };
            assert_eq!(state.get("ready"), expected.map(str::as_bytes), "seed {seed}");
            reported.insert(state.member.id, is_new);
        }
    }
    assert_eq!(reported.get(&new.id()), new_value.and(Some(&true)), "seed {seed}");
    observer.shutdown().await;
    new.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_is_reported_only_with_the_entries_of_its_own_process() {
    for seed in 0..3 {
        for downtime in [200, 10_000].map(Duration::from_millis) {
            for new_value in [Some("no"), Some("yes"), None] {
                restart(seed, downtime, new_value).await;
            }
        }
    }
}
