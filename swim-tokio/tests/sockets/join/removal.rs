//! Removing seeds and members, and joins that wait for them.

use std::time::Duration;

use swim_tokio::error::{CallError, JoinError, SeedErrorKind, UnknownSeed};
use swim_tokio::net::Seed;
use swim_tokio::testing::TestNetwork;
use swim_tokio::{NodeId, Status};
use tokio::time::{sleep, timeout};

use crate::common::{Failure, completes, virtual_cluster};

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn a_removed_seed_gets_no_more_packets_or_lookups() {
    let network = TestNetwork::new(1);
    let members = virtual_cluster(&network, 3).await;
    let (swim, pod) = (&members[0], &members[2]);
    let by_address = pod.address().to_string();
    assert_eq!(swim.join(["m2", &by_address]).await, Ok(pod.id()));
    pod.leave().await.unwrap();
    pod.shutdown().await;
    for seed in ["m2:7946", &by_address] {
        swim.remove_seed(seed).await.unwrap();
        assert_eq!(swim.remove_seed(seed).await, Err(CallError::Failed(UnknownSeed)));
    }
    assert_eq!(swim.seeds(), []);

    let lookups = swim.socket_stats().lookups;
    let joins = swim.stats().joins_sent;
    sleep(MINUTE).await;
    assert_eq!(swim.socket_stats().lookups, lookups);
    assert_eq!(swim.stats().joins_sent, joins);
    assert!(swim.is_synchronized());
}

#[tokio::test(start_paused = true)]
async fn removing_the_last_seed_ends_a_join_but_not_the_wait_for_the_member_list() {
    let network = TestNetwork::new(1);
    let swim = network.builder("a").start().await.unwrap();
    let (joined, ()) = tokio::join!(swim.join(["b", "c"]), async {
        for seed in ["b", "c"] {
            sleep(MINUTE).await;
            swim.remove_seed(seed).await.unwrap();
        }
    });
    let removed = Failure::new(SeedErrorKind::Invalid, "no longer a seed");
    assert_eq!(failures(joined), ["b", "c"].map(|seed| (seed.into(), removed.clone())));
    timeout(MINUTE, swim.wait_synchronized()).await.unwrap_err();

    let late = network.builder("d").start().await.unwrap();
    assert_eq!(swim.join(["b", "d"]).await, Ok(late.id()));
    completes("the wait", swim.wait_synchronized()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_join_ends_with_a_rejection_or_a_leave() {
    let network = TestNetwork::new(1);
    let swim = network.builder("a").start().await.unwrap();
    network.builder("b").label("other").start().await.unwrap();
    let rejection = ("b".into(), Failure::other_cluster());
    assert_eq!(failures(swim.join(["b"]).await), [rejection]);
    let (joined, _) = tokio::join!(completes("the join", swim.join(["c"])), swim.leave());
    assert_eq!(failures(joined), [("c".into(), Failure::has_left())]);
}

#[cfg(target_os = "linux")]
#[tokio::test(start_paused = true)]
async fn removing_a_broadcast_seed_closes_its_port_and_keeps_the_member_waiting() {
    let port = crate::common::member_address().port();
    let seed = format!("127.255.255.255:{port}");
    let swim = crate::common::builder("a").seed(&seed).start().await.unwrap();
    std::net::UdpSocket::bind(&seed).unwrap_err();
    swim.remove_seed(&seed).await.unwrap();
    std::net::UdpSocket::bind(&seed).unwrap();
    timeout(MINUTE, swim.wait_synchronized()).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn the_removal_of_a_saved_peer_reaches_members_that_list_it_as_dead() {
    let network = TestNetwork::new(1);
    let members = virtual_cluster(&network, 3).await;
    let saved = members[1].snapshot().await.unwrap();
    members[1].shutdown().await;
    members[2].shutdown().await;
    sleep(MINUTE).await;
    let restarted = network.builder("m1").restore(saved).start().await.unwrap();
    restarted.wait_synchronized().await.unwrap();
    restarted.force_leave(members[2].id()).await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(members[0].member(members[2].id()).unwrap().status, Status::Left);
}

#[tokio::test(start_paused = true)]
async fn a_welcome_that_the_seeds_leave_overtakes_is_not_an_admission() {
    let network = TestNetwork::new(1);
    let seed = network.builder("seed").start().await.unwrap();
    let delay = Duration::from_millis(100);
    network.set_delay(delay..=delay);
    let swim = network.builder("new").seed("seed").start().await.unwrap();
    sleep(delay * 11 / 10).await;
    network.set_delay(Duration::ZERO..=Duration::ZERO);
    seed.leave().await.unwrap();
    seed.shutdown().await;
    sleep(MINUTE).await;
    assert_eq!(swim.member(seed.id()).unwrap().status, Status::Left);
    assert_eq!(swim.seeds()[0].admitted_by, None);
}

fn failures(joined: Result<NodeId, CallError<JoinError>>) -> Vec<(Seed, Failure)> {
    let Err(CallError::Failed(error)) = joined else { panic!("{joined:?}") };
    error.failures.into_iter().map(|(seed, error)| (seed, error.into())).collect()
}
