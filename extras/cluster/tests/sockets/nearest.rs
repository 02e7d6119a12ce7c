//! RTT measurements and the nearest members.

use std::time::Duration;

use swim_cluster::Cluster;
use swim_protocol::unstable::MemberExt;
use swim_tokio::Config;
use swim_tokio::testing::TestNetwork;
use tokio::time::{Instant, sleep, timeout};

use crate::common::*;

const MS: Duration = Duration::from_millis(1);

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
    let a = without_logs(network.builder("a")).start().await.unwrap();
    let b = without_logs(network.builder("b").seed("a")).start().await.unwrap();
    let (c, runner) = without_logs(network.builder("c").seed("a")).build().await.unwrap();
    let mut runner = Box::pin(runner.run());
    for _ in 0..5 {
        // The member is paused while its runner is not polled.
        tokio::time::sleep(Duration::from_secs(4)).await;
        tokio::time::timeout(Duration::from_secs(6), &mut runner).await.unwrap_err();
    }
    let member = a.member(c.id()).unwrap();
    assert!(member.flapping && member.health().is_responsive());
    assert_eq!(a.watch(|_| true).len(), 2);
    let near = a.nearest(3, |_| true).await.unwrap();
    assert_eq!(Vec::from_iter(near.iter().map(|member| member.id)), [b.id()]);
}

#[tokio::test(start_paused = true)]
async fn calls_share_one_measurement_even_if_they_are_canceled() {
    let (_network, a, _, _) = unmeasured_cluster().await;
    let sent = a.stats().packets_sent;
    timeout(10 * MS, nearest(&a)).await.unwrap_err();
    let (one, other) = tokio::join!(nearest(&a), nearest(&a));
    assert_eq!(one, (vec![Some(40 * MS); 2], 30 * MS));
    assert_eq!(one, other);
    sleep(9_000 * MS).await;
    assert_eq!(nearest(&a).await.1, Duration::ZERO);
    assert_eq!(a.stats().packets_sent - sent, 4, "two pings each");
}

#[tokio::test(start_paused = true)]
async fn a_lost_ping_is_repeated_and_a_slow_first_sample_is_corrected() {
    let (network, a, _, _) = unmeasured_cluster().await;
    network.partition(["a"]);
    timeout(100 * MS, nearest(&a)).await.unwrap_err();
    network.heal();
    sleep(130 * MS).await;
    network.set_delay(MS..=MS);
    assert_eq!(nearest(&a).await.0, [Some(40 * MS); 2]);
    sleep(100 * MS).await;
    assert_eq!(nearest(&a).await.0, [Some(2 * MS); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_silent_candidate_comes_last_and_delays_one_call_until_it_restarts() {
    let (network, a, b, c) = unmeasured_cluster().await;
    // A tie would put the lower ID first.
    let (name, silent, other) = if b.id() < c.id() { ("b", b, c) } else { ("c", c, b) };
    a.probe_now(other.id()).await.unwrap();
    silent.set_tag("changed", "yes").await.unwrap();
    sleep(1_000 * MS).await;
    assert_eq!(a.rtt(silent.id()).await.unwrap(), Some(40 * MS), "the estimate for the subnet");
    silent.shutdown().await;
    for wait in [1_000 * MS, Duration::ZERO] {
        assert_eq!(nearest(&a).await, (vec![Some(40 * MS), None], wait));
    }
    let _restarted =
        without_logs(network.builder(name).config(rare_probes()).seed("a")).start().await.unwrap();
    sleep(5_000 * MS).await;
    assert_eq!(nearest(&a).await, (vec![Some(40 * MS); 2], 40 * MS));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_the_wait_for_a_measurement() {
    let (_network, a, _, _) = unmeasured_cluster().await;
    let (result, _) = tokio::join!(a.nearest(1, |_| true), async {
        sleep(10 * MS).await;
        a.shutdown().await
    });
    result.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn regular_calls_correct_a_late_sample_in_the_background() {
    let (network, a, _, _) = unmeasured_cluster().await;
    nearest(&a).await;
    sleep(1_000 * MS).await;
    network.set_delay(MS..=MS);
    let sent = a.stats().packets_sent;
    for _ in 0..15 {
        assert_eq!(nearest(&a).await.1, Duration::ZERO);
        sleep(1_000 * MS).await;
    }
    assert_eq!(nearest(&a).await.0, [Some(2 * MS); 2]);
    assert_eq!(a.stats().packets_sent - sent, 2, "one ping each");
}

fn rare_probes() -> Config {
    Config::lan().with_probe_interval(Duration::from_secs(3_600))
}

/// Starts three members with an RTT of 40 ms, of which the first has measured no other.
async fn unmeasured_cluster() -> (TestNetwork, Cluster, Cluster, Cluster) {
    let network = TestNetwork::new(1);
    network.set_delay(20 * MS..=20 * MS);
    let a = without_logs(network.builder("a").config(rare_probes())).start().await.unwrap();
    let b =
        without_logs(network.builder("b").config(rare_probes()).seed("a")).start().await.unwrap();
    let c =
        without_logs(network.builder("c").config(rare_probes()).seed("a")).start().await.unwrap();
    sleep(10_000 * MS).await;
    assert_eq!(Vec::from_iter(a.members().iter().map(|member| member.rtt)), [None; 3]);
    (network, a, b, c)
}

/// Returns the measured RTTs of the nearest members, and how long the call took.
async fn nearest(swim: &Cluster) -> (Vec<Option<Duration>>, Duration) {
    let start = Instant::now();
    let members = swim.nearest(9, |_| true).await.unwrap();
    (members.iter().map(|member| member.rtt).collect(), start.elapsed())
}
