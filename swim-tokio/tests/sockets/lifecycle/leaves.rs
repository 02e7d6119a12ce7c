//! What an application sees around a leave or a shutdown, in virtual time.

use std::time::Duration;

use swim_tokio::AnnouncementOutcome::Acknowledged;
use swim_tokio::error::{CallError, LeaveError};
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Status, Swim};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// Starts a cluster whose members are called `n0`, `n1` and so on.
async fn start(count: usize) -> (TestNetwork, Vec<Swim>) {
    let network = TestNetwork::new(1);
    let mut members = Vec::new();
    for number in 0..count {
        members.push(network.builder(&format!("n{number}")).seed("n0").start().await.unwrap());
    }
    sleep(15 * SECOND).await;
    (network, members)
}

#[tokio::test(start_paused = true)]
async fn a_leave_succeeds_only_if_the_cluster_has_learned_of_it() {
    let unacknowledged = Err(CallError::Failed(LeaveError::Unacknowledged));
    for (outage, result, status) in
        [(SECOND / 2, Ok(Acknowledged), Status::Left), (6 * SECOND, unacknowledged, Status::Dead)]
    {
        let (network, members) = start(4).await;
        network.partition(["n3"]);
        tokio::spawn(async move {
            sleep(outage).await;
            network.heal();
        });
        assert_eq!(members[3].leave().await, result);
        assert_eq!(members[3].leave().await, result, "a second call");
        members[3].shutdown().await;
        sleep(20 * SECOND).await;
        assert_eq!(members[0].member(members[3].id()).unwrap().status, status);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_shuts_down_together_does_not_wait_for_the_timeout() {
    for (count, gap_ms) in [(2, 0), (3, 0), (8, 0), (8, 1), (20, 0), (20, 10)] {
        let (_network, members) = start(count).await;
        let mut leaves = JoinSet::new();
        for (number, member) in (0..).zip(members) {
            leaves.spawn(async move {
                sleep(Duration::from_millis(number * gap_ms)).await;
                let result = timeout(3 * SECOND, member.leave()).await;
                assert!(matches!(result, Ok(Ok(_))), "{count}, {gap_ms} ms apart: {result:?}");
                member.shutdown().await;
            });
        }
        leaves.join_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_waits_to_leave_does_not_sleep() {
    let (_network, members) = start(2).await;
    members[1].set_tag("draining", "yes").await.unwrap();
    let _ = timeout(Duration::from_millis(10), members[1].leave()).await;
    assert!(members[1].sleep(60 * SECOND).await.is_err());
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_tag_that_is_set_just_before_a_leave_arrives() {
    for count in [2, 20] {
        let (_network, members) = start(count).await;
        let leaver = &members[1];
        leaver.set_tag("state", "draining").await.unwrap();
        leaver.set_tag("state", "decommissioned").await.unwrap();
        leaver.leave().await.unwrap();
        sleep(15 * SECOND).await;
        for member in &members {
            assert_eq!(member.member(leaver.id()).unwrap().tag("state"), Some("decommissioned"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopped_member_owns_no_keys() {
    let (_network, members) = start(3).await;
    let mut watch = members[1].watch(|_| true);
    watch.changed().await.unwrap();
    members[1].shutdown().await;
    assert!(watch.list().iter().all(|member| member.id != members[1].id()));
    assert_eq!(watch.changed().await.unwrap().removed[0].id, members[1].id());
    assert!(watch.changed().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_leave_that_a_rejoin_cancels_fails_whatever_becomes_of_the_next_one() {
    let (_network, members) = start(3).await;
    let swim = &members[1];
    let mut first = Box::pin(swim.leave());
    timeout(Duration::from_millis(1), &mut first).await.unwrap_err();
    swim.rejoin().await.unwrap();
    assert_eq!(swim.leave().await, Ok(Acknowledged));
    assert_eq!(first.await, Err(CallError::Failed(LeaveError::Canceled)));
    assert_eq!(swim.live_count(), 3, "the local member still counts");
}
