//! Why a member is not synchronized.

use std::time::Duration;

use swim_tokio::WaitingFor;
use swim_tokio::testing::TestNetwork;
use tokio::time::sleep;

use crate::common::{eventually, virtual_cluster};

#[tokio::test(start_paused = true)]
async fn a_member_without_seeds_expects_one_for_a_second() {
    let (swim, runner) = TestNetwork::new(1).builder("a").build().await.unwrap();
    assert_eq!(swim.waiting_for(), Some(WaitingFor::Seed));
    tokio::spawn(runner.run());
    sleep(Duration::from_millis(990)).await;
    assert_eq!(swim.waiting_for(), Some(WaitingFor::Seed));
    sleep(Duration::from_millis(20)).await;
    assert_eq!(swim.waiting_for(), None);
}

#[tokio::test(start_paused = true)]
async fn a_member_waits_for_its_seed_and_then_for_the_member_list() {
    let network = TestNetwork::new(1);
    virtual_cluster(&network, 3).await;
    let (swim, runner) = network.builder("a").seed("m0").build().await.unwrap();
    assert_eq!(swim.waiting_for(), Some(WaitingFor::Seed));
    network.partition(["a"]);
    tokio::spawn(runner.run());
    sleep(Duration::from_secs(5)).await;
    assert_eq!(swim.waiting_for(), Some(WaitingFor::Seed));

    network.set_delay(Duration::from_millis(50)..=Duration::from_millis(50));
    network.heal();
    eventually("it is admitted", || swim.waiting_for() == Some(WaitingFor::MemberList)).await;
    eventually("it has the list", || swim.waiting_for().is_none()).await;
    assert_eq!(swim.live_count(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_left_or_stopped_waits_for_a_rejoin() {
    let swim = &virtual_cluster(&TestNetwork::new(1), 2).await[1];
    swim.leave().await.unwrap();
    assert_eq!(swim.waiting_for(), Some(WaitingFor::Rejoin));
    swim.rejoin().await.unwrap();
    eventually("it is back", || swim.waiting_for().is_none()).await;
    swim.shutdown().await;
    assert_eq!(swim.waiting_for(), Some(WaitingFor::Rejoin));
}
