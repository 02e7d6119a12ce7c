//! RTT measurements and the nearest members.

use std::time::Duration;

use swim_tokio::testing::TestNetwork;

use crate::common::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_nearest_members_are_measured_filtered_and_without_the_local_one() {
    let [one, other, third] =
        [Peer::named("one").await, Peer::named("other").await, Peer::named("third").await];
    other.join(&one).await;
    third.join(&one).await;
    eventually("all know each other", || one.swim.live_count() == 3).await;
    let measured = async {
        while one.swim.rtt(other.id()).await.expect("it runs").is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    completes("a round trip", measured).await;
    let near = one.swim.nearest(5, |_| true).await.expect("it runs");
    assert_eq!(near.len(), 2);
    assert!(near.iter().all(|member| member.id != one.id()));
    let filtered = one.swim.nearest(5, |member| member.id == third.id()).await.expect("it runs");
    assert_eq!(filtered.iter().map(|member| member.id).collect::<Vec<_>>(), [third.id()]);
    assert_eq!(one.swim.nearest(1, |_| true).await.expect("it runs").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn nearest_excludes_the_same_flapping_member_as_a_watch() {
    let network = TestNetwork::new(1);
    let a = network.builder("a").start().await.unwrap();
    let b = network.builder("b").join("a").start().await.unwrap();
    let (c, runner) = network.builder("c").join("a").build().await.unwrap();
    let mut runner = Box::pin(runner.run());
    for _ in 0..5 {
        // The member is paused while its runner is not polled.
        tokio::time::sleep(Duration::from_secs(4)).await;
        tokio::time::timeout(Duration::from_secs(6), &mut runner).await.unwrap_err();
    }
    let flapping = a.member(c.id()).unwrap();
    assert!(flapping.unstable && flapping.health().is_responsive());
    assert_eq!(a.watch(|_| true).len(), 2);
    let near = a.nearest(3, |_| true).await.unwrap();
    assert_eq!(Vec::from_iter(near.iter().map(|member| member.id)), [b.id()]);
}
