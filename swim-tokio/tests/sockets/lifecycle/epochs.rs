//! The epoch, which orders the processes of one member.

use std::time::{Duration, SystemTime};

use swim_tokio::testing::TestNetwork;
use swim_tokio::{Builder, Incarnation, Status};
use tokio::time::sleep;

use crate::common::builder;

const SECOND: Duration = Duration::from_secs(1);

async fn first_epoch(builder: Builder) -> u64 {
    let (swim, _runner) = builder.build().await.unwrap();
    swim.member(swim.id()).unwrap().incarnation.epoch().into()
}

#[tokio::test]
async fn the_epoch_is_the_unix_time_of_the_start() {
    let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let (before, epoch) = (now(), first_epoch(builder("a")).await);
    assert!((before..=now()).contains(&epoch), "{epoch}");
}

#[tokio::test(start_paused = true)]
async fn a_restored_member_exceeds_its_saved_epoch_whatever_the_clock_says() {
    let now = SystemTime::UNIX_EPOCH + 1_000 * SECOND;
    for (saved, expected) in [(5, 1_000), (1_000, 1_001), (9_000, 9_001)] {
        let builder = TestNetwork::new(1).builder("a").deterministic(1, now);
        let snapshot = serde_json::json!({"epoch": saved, "peers": []});
        let restored = builder.restore(serde_json::from_value(snapshot).unwrap());
        assert_eq!(first_epoch(restored).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn each_restart_is_listed_within_a_second_with_a_greater_incarnation() {
    let network = TestNetwork::new(1);
    let a = network.builder("a").start().await.unwrap();
    let mut previous = Incarnation::default();
    // Most of these runs start within the same second as their predecessor.
    for run_time in [SECOND / 5; 10].into_iter().chain([SECOND; 3]) {
        let b = network.builder("b").seed("a").start().await.unwrap();
        sleep(run_time).await;
        let (own, listed) = (b.member(b.id()).unwrap(), a.member(b.id()).unwrap());
        assert_eq!((listed.status, listed.generation), (Status::Alive, own.generation));
        assert!(listed.incarnation > previous);
        previous = listed.incarnation;
        b.shutdown().await;
    }
}
