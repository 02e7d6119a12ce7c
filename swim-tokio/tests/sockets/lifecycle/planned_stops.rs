//! What a member knows after a graceful leave, and what its snapshot keeps for the next start.

use std::time::Duration;

use swim_tokio::error::{CallError, SyncError};
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Snapshot, Swim};
use tokio::time::{sleep, timeout};

use crate::common::{completes, virtual_cluster};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_member_that_has_left_is_not_synchronized_until_it_rejoins() {
    let network = TestNetwork::new(1);
    let members = virtual_cluster(&network, 3).await;
    let leaver = &members[2];
    leaver.wait_synchronized().await.unwrap();
    timeout(SECOND / 100, leaver.leave()).await.unwrap_err();
    assert!(leaver.is_synchronized(), "it is still leaving");
    leaver.leave().await.unwrap();
    assert!(!leaver.is_synchronized());
    assert_eq!(
        completes("the wait", leaver.wait_synchronized()).await,
        Err(CallError::Failed(SyncError::Left))
    );

    network.builder("new").seed("m0").start().await.unwrap();
    sleep(60 * SECOND).await;
    leaver.rejoin().await.unwrap();
    assert_eq!(completes("the wait", leaver.wait_synchronized()).await, Ok(()));
    assert_eq!(leaver.live_count(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_forms_again_after_a_planned_stop_even_if_a_member_stays_down() {
    for gap in [Duration::ZERO, SECOND / 20, 10 * SECOND] {
        for absent in 0..3 {
            let network = TestNetwork::new(1);
            let snapshots = stop_cluster(&network, gap).await;
            let mut members = Vec::new();
            for number in (0..3).filter(|&number| number != absent) {
                members.push(restart(&network, number, &snapshots[number]).await);
                sleep(30 * SECOND).await;
            }
            for member in members {
                assert_eq!((member.live_count(), member.is_synchronized()), (2, true), "{gap:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_member_to_stop_is_ready_alone_however_often_it_restarts() {
    let network = TestNetwork::new(1);
    let mut snapshot = stop_cluster(&network, 10 * SECOND).await.remove(2);
    for _ in 0..3 {
        assert_eq!((snapshot.peers().count(), snapshot.departed().count()), (0, 2));
        let last = restart(&network, 2, &snapshot).await;
        for wait in [SECOND * 11 / 10, 60 * SECOND] {
            sleep(wait).await;
            assert!(last.is_synchronized());
        }
        last.leave().await.unwrap();
        last.rejoin().await.unwrap();
        completes("the wait after a rejoin", last.wait_synchronized()).await.unwrap();
        snapshot = stop(last).await;
    }
    let seeded = network.builder("m2").seed("m0").restore(snapshot).start().await.unwrap();
    timeout(60 * SECOND, seeded.wait_synchronized()).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn the_last_member_to_stop_finds_those_that_restarted_before_it_is_ready() {
    for first in 0..9 {
        let network = TestNetwork::new(1);
        let mut snapshot = Snapshot::default();
        for member in virtual_cluster(&network, 10).await {
            snapshot = stop(member).await;
            sleep(5 * SECOND).await;
        }
        restart(&network, first, &Snapshot::default()).await;
        sleep(60 * SECOND).await;
        let last = restart(&network, 9, &snapshot).await;
        completes("the wait", last.wait_synchronized()).await.unwrap();
        assert_eq!(last.live_count(), 2, "m{first}");
    }
}

/// By now, its address may belong to another node.
#[tokio::test(start_paused = true)]
async fn a_member_that_has_left_a_running_cluster_is_not_contacted() {
    let network = TestNetwork::new(1);
    let members = virtual_cluster(&network, 3).await;
    stop(members[2].clone()).await;
    let snapshot = stop(members[1].clone()).await;
    assert_eq!(snapshot.departed().count(), 1);
    let successor = restart(&network, 2, &Snapshot::default()).await;
    let restarted = restart(&network, 1, &snapshot).await;
    sleep(120 * SECOND).await;
    assert_eq!(restarted.live_count(), 2);
    assert_eq!(successor.stats().packets_received, 0);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_can_be_built_from_a_list_of_peers() {
    let network = TestNetwork::new(1);
    let members = virtual_cluster(&network, 3).await;
    let snapshot = Snapshot::from_peers([(members[1].id(), members[1].address())]);
    let new = restart(&network, 9, &snapshot).await;
    completes("the wait", new.wait_synchronized()).await.unwrap();
    assert_eq!((new.live_count(), new.seeds().len()), (4, 0));
}

/// Starts three members, and stops them in order, `gap` apart.
async fn stop_cluster(network: &TestNetwork, gap: Duration) -> Vec<Snapshot> {
    let members = virtual_cluster(network, 3).await;
    sleep(5 * SECOND).await;
    let mut stops = Vec::new();
    for member in members {
        stops.push(tokio::spawn(stop(member)));
        sleep(gap).await;
    }
    let mut snapshots = Vec::new();
    for stop in stops {
        snapshots.push(stop.await.unwrap());
    }
    snapshots
}

async fn stop(member: Swim) -> Snapshot {
    member.leave().await.unwrap();
    let saved = serde_json::to_string(&member.snapshot().await.unwrap()).unwrap();
    member.shutdown().await;
    serde_json::from_str(&saved).unwrap()
}

async fn restart(network: &TestNetwork, number: usize, snapshot: &Snapshot) -> Swim {
    network.builder(&format!("m{number}")).restore(snapshot.clone()).start().await.unwrap()
}
