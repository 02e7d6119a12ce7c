//! Stops for a restart, during which a member keeps its keys.

use std::time::{Duration, UNIX_EPOCH};

use swim_test_support::TempDir;
use swim_tokio::AnnouncementOutcome::{Acknowledged, NoPeers};
use swim_tokio::error::CallError::{Closed, Failed};
use swim_tokio::error::{SleepError, StopError};
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Lifecycle, MemberInfo, MemberWatch, NodeId, Status, Swim};
use tokio::time::{sleep, timeout};

use crate::common::{Peer, builder, cluster, completes, eventually, virtual_cluster};

const ABSENCE: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);

fn stores(swim: &Swim) -> MemberWatch {
    swim.watch(|member| member.tag("role").is_none()).with_suspected()
}

fn placement(swim: &Swim) -> Vec<NodeId> {
    let stores = stores(swim);
    (0..10).flat_map(|key| stores.owners(format!("user/{key}"), 3)).map(|it| it.id).collect()
}

fn listed(swim: &Swim, id: NodeId) -> Option<MemberInfo> {
    stores(swim).list().iter().find(|member| member.id == id).cloned()
}

/// Starts a member that owns no keys, and waits until it is ready.
async fn router(network: &TestNetwork, name: &str, seeds: &[&str]) -> Swim {
    let builder = network.builder(name).tag("role", "router").seeds(seeds.iter().copied());
    let router = builder.start().await.unwrap();
    completes("the list", router.wait_synchronized()).await.unwrap();
    router
}

#[tokio::test(start_paused = true)]
async fn all_members_keep_the_owners_until_the_stopped_one_returns_at_any_address() {
    for (seed, host, away, is_clock_behind) in [
        (0, "m0", Duration::ZERO, false),
        (1, "elsewhere", 45 * SECOND, false),
        (2, "m0", 45 * SECOND, true),
        (3, "elsewhere", Duration::ZERO, true),
    ] {
        let network = TestNetwork::new(seed);
        network.set_loss(0.02);
        let mut members = virtual_cluster(&network, 5).await;
        let expected = placement(&members[0]);
        let stopped = members.remove(0);
        assert_eq!(stopped.stop_for(ABSENCE).await, Ok(Acknowledged));
        assert!(stopped.is_closed());
        sleep(away).await;

        members.push(router(&network, "early", &["m0", "m1"]).await);
        members.push(router(&network, "late", &["early"]).await);
        for member in &members {
            assert_eq!(placement(member), expected, "seed {seed}");
            assert!(!listed(member, stopped.id()).unwrap().is_available());
            assert_eq!(member.watch(|it| it.tag("role").is_none()).len(), 4);
        }

        let mut builder = network.builder(host).id(stopped.id()).seed("late");
        if is_clock_behind {
            builder = builder.deterministic(seed, UNIX_EPOCH);
        }
        let returned = builder.start().await.unwrap();
        completes("the list", returned.wait_synchronized()).await.unwrap();
        members.push(returned);
        // The member must also outlast the absence that it had announced.
        for step in [[SECOND / 10; 15], [5 * SECOND; 15]].concat() {
            assert!(members.iter().all(|it| placement(it) == expected), "seed {seed}");
            sleep(step).await;
        }
        for member in &members {
            let returned = listed(member, stopped.id()).unwrap();
            assert!(returned.is_available(), "seed {seed}");
            assert_eq!((returned.address, member.stats().died), (Some(network.address(host)), 0));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn all_members_drop_one_that_never_returns_when_its_time_is_up() {
    for seed in 0..2 {
        let network = TestNetwork::new(seed);
        let mut members = virtual_cluster(&network, 5).await;
        let expected = placement(&members[0]);
        let stopped = members.remove(0);
        let time_is_up = sleep(ABSENCE);
        stopped.stop_for(ABSENCE).await.unwrap();
        sleep(ABSENCE / 2).await;
        members.push(router(&network, "during", &["m1"]).await);
        time_is_up.await;
        assert!(members.iter().all(|it| placement(it) == expected), "seed {seed}");

        // These start while the member is overdue, suspected and dead.
        for number in 0..8 {
            members.push(router(&network, &format!("after-{number}"), &["m1"]).await);
            sleep(2 * SECOND).await;
        }
        sleep(5 * SECOND).await;
        assert!(members.iter().all(|it| listed(it, stopped.id()).is_none()), "seed {seed}");
        assert!(members.iter().all(|it| placement(it) == placement(&members[0])), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn state_files_keep_the_owners_through_a_stop_of_all_members() {
    for gap in [Duration::ZERO, 5 * SECOND] {
        let (network, directory) = (TestNetwork::new(1), TempDir::new());
        let start = async |number: usize, seed: Option<&str>| {
            let name = format!("m{number}");
            let builder = network.builder(&name).tag("zone", &name).seeds(seed);
            builder.state_file(directory.path().join(&name)).start().await.unwrap()
        };
        let mut members = Vec::new();
        for number in 0..5 {
            members.push(start(number, Some("m0")).await);
        }
        sleep(10 * SECOND).await;
        let expected = placement(&members[0]);
        for member in members.drain(..) {
            tokio::spawn(async move { member.stop_for(5 * ABSENCE).await.unwrap() });
            sleep(gap).await;
        }
        // The time that is left counts from the restart.
        sleep(60 * ABSENCE).await;

        for number in 0..5 {
            members.push(start(number, None).await);
            for _ in 0..60 {
                for member in members.iter().filter(|it| it.is_synchronized()) {
                    assert_eq!(placement(member), expected, "{number} have started, {gap:?}");
                    assert!(stores(member).list().iter().all(|it| it.tag("zone") == it.name()));
                }
                sleep(SECOND / 2).await;
            }
            assert!(number == 0 || members.iter().all(Swim::is_synchronized), "{number}, {gap:?}");
        }
        assert!(members.iter().all(|it| it.watch(|_| true).len() == 5), "{gap:?}");
    }
}

/// Unlike a sleeping device, a stopped process has a closed port, which its host reports.
#[tokio::test]
async fn a_closed_port_does_not_end_the_absence() {
    let peers = cluster(3).await;
    assert_eq!(completes("the stop", peers[0].swim.stop_for(ABSENCE)).await, Ok(Acknowledged));
    let late = Peer::start(builder("late").seeds([peers[0].addr(), peers[1].addr()])).await;
    completes("the list", late.swim.wait_synchronized()).await.unwrap();
    late.swim.probe_now(peers[0].id()).await.unwrap();
    eventually("several passes", || late.swim.stats().probes > 10).await;
    for peer in [&peers[1], &peers[2], &late] {
        let stopped = peer.swim.member(peers[0].id()).unwrap();
        assert_eq!((stopped.status, stopped.asleep), (Status::Alive, true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_stops_even_if_no_peer_acks() {
    let network = TestNetwork::new(1);
    let members = virtual_cluster(&network, 3).await;
    network.partition(["m0"]);
    assert_eq!(members[0].stop_for(ABSENCE).await, Err(Failed(StopError::Unacknowledged)));
    assert_eq!(members[0].stop_for(ABSENCE).await, Err(Closed));

    let alone = network.builder("alone").start().await.unwrap();
    assert_eq!((alone.stop_for(ABSENCE).await, alone.is_closed()), (Ok(NoPeers), true));
}

#[tokio::test(start_paused = true)]
async fn a_stop_that_is_refused_or_withdrawn_leaves_the_member_running() {
    let members = virtual_cluster(&TestNetwork::new(1), 3).await;
    let swim = &members[0];
    let refused = |error| Err(Failed(StopError::Refused(error)));
    assert_eq!(swim.stop_for(Duration::ZERO).await, refused(SleepError::ZeroDuration));

    let (stop, _) =
        completes("both", async { tokio::join!(swim.stop_for(ABSENCE), swim.wake()) }).await;
    assert_eq!(stop, Err(Failed(StopError::Canceled)));
    // A later sleep is not mistaken for the stop.
    swim.sleep(5 * SECOND).await.unwrap();
    sleep(10 * SECOND).await;

    let (stop, leave) = tokio::join!(swim.stop_for(ABSENCE), swim.leave());
    assert_eq!((stop, leave), (Err(Failed(StopError::Canceled)), Ok(Acknowledged)));
    assert_eq!(swim.stop_for(ABSENCE).await, refused(SleepError::NotAlive));
    assert_eq!((swim.lifecycle(), swim.is_closed()), (Lifecycle::Left, false));
}

#[tokio::test(start_paused = true)]
async fn a_stop_continues_without_its_caller() {
    let members = virtual_cluster(&TestNetwork::new(1), 3).await;
    assert!(timeout(Duration::from_millis(1), members[0].stop_for(ABSENCE)).await.is_err());
    completes("the stop", members[0].closed()).await;
    assert!(members[1].member(members[0].id()).unwrap().asleep);
}

#[tokio::test(start_paused = true)]
async fn a_seed_that_returns_without_seeds_or_state_is_found_before_its_time_is_up() {
    for seed in 0..5 {
        let network = TestNetwork::new(seed);
        let members = virtual_cluster(&network, 4).await;
        sleep(ABSENCE).await;
        members[0].stop_for(10 * ABSENCE).await.unwrap();
        sleep(5 * SECOND).await;
        let returned = network.builder("m0").start().await.unwrap();
        sleep(20 * SECOND).await;
        assert_eq!(returned.live_count(), 4, "seed {seed}");
        assert!(listed(&members[1], returned.id()).unwrap().is_available());
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_line_of_a_stop_says_that_the_member_is_away() {
    let members = virtual_cluster(&TestNetwork::new(1), 2).await;
    sleep(5 * SECOND).await;
    let mut events = members[1].events();
    members[0].stop_for(ABSENCE).await.unwrap();
    let line = completes("an event", events.next()).await.unwrap().to_string();
    assert!(line.ends_with("has announced an absence"), "{line}");
}
