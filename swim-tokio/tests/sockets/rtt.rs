//! RTT measurements and the nearest members.

use std::time::Duration;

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
