//! What an application sees around a leave or a shutdown, in virtual time.

use std::time::Duration;

use swim_tokio::Swim;
use swim_tokio::testing::TestNetwork;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// Starts a cluster whose members are called `n0`, `n1` and so on.
async fn start(count: usize) -> (TestNetwork, Vec<Swim>) {
    let network = TestNetwork::new(1);
    let mut members = Vec::new();
    for number in 0..count {
        members.push(network.builder(&format!("n{number}")).join("n0").start().await.unwrap());
    }
    sleep(15 * SECOND).await;
    (network, members)
}

#[tokio::test(start_paused = true)]
async fn a_member_that_waits_to_leave_does_not_sleep() {
    let (_network, members) = start(2).await;
    members[1].set_tag("draining", "yes").await.unwrap();
    let _ = timeout(Duration::from_millis(10), members[1].leave()).await;
    assert!(members[1].sleep(60 * SECOND).await.is_err());
}

#[tokio::test(start_paused = true)]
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
    assert!(watch.iter().all(|member| member.id != members[1].id()));
    assert_eq!(watch.changed().await.unwrap().removed[0].id, members[1].id());
    assert!(watch.changed().await.is_err());
}
