//! What an application sees during failures and recovery, in virtual time and without ICMP. Set
//! `SWIM_SEED=0..100` to run more seeds.

use std::ops::Range;
use std::time::Duration;

use swim_protocol::unstable::MemberExt;
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Config, MemberInfo, MemberWatch, Swim};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

fn seeds() -> Range<u64> {
    swim_test_support::test_rng_seeds(1..2)
}

/// Starts a cluster whose members are called `n0`, `n1` and so on.
async fn start(seed: u64, count: usize, config: Config) -> (TestNetwork, Vec<Swim>) {
    println!("seed {seed}");
    let network = TestNetwork::new(seed);
    let mut members = Vec::new();
    for number in 0..count {
        let builder = network.builder(&format!("n{number}")).config(config);
        members.push(builder.seed("n0").start().await.unwrap());
    }
    sleep(15 * SECOND).await;
    (network, members)
}

async fn shut_down(members: &[Swim]) {
    for member in members {
        member.shutdown().await;
    }
}

/// Asserts that every watch lists `len` members throughout the next 30 s.
async fn assert_lists_stay(watches: impl IntoIterator<Item = MemberWatch>, len: usize) {
    let mut changes = JoinSet::new();
    for watch in watches {
        changes.spawn(async move { watch.wait_for(|it| it.len() != len).await.unwrap().len() });
    }
    let change = timeout(30 * SECOND, changes.join_next()).await;
    assert!(change.is_err(), "a list of {len} members changed: {change:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_healing_partition_removes_no_member_that_was_always_reachable() {
    for seed in seeds() {
        for seconds in [3, 60] {
            let (network, members) = start(seed, 10, Config::lan()).await;
            network.partition(["n8", "n9"]);
            sleep(seconds * SECOND).await;
            network.heal();
            assert_lists_stay(members[..8].iter().map(|it| it.watch(is_in_majority)), 8).await;
            assert!(members.iter().all(|it| it.live_count() == 10));
            shut_down(&members).await;
        }
    }
}

fn is_in_majority(member: &MemberInfo) -> bool {
    !matches!(member.name(), Some("n8" | "n9"))
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_list_survives_the_end_of_isolation() {
    for seed in seeds() {
        let config = Config::lan().with_isolation_timeout(Duration::MAX);
        let (network, members) = start(seed, 10, config).await;
        network.partition(["n3"]);
        sleep(240 * SECOND).await;
        network.heal();
        assert_lists_stay([members[3].watch(|_| true)], 10).await;
        assert!(!members[3].is_isolated());
        shut_down(&members).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_survivor_with_a_zero_timeout_takes_over_within_20_s() {
    for seed in seeds() {
        let config = Config::lan().with_isolation_timeout(Duration::ZERO);
        let (_network, members) = start(seed, 6, config).await;
        shut_down(&members[1..]).await;
        sleep(20 * SECOND).await;
        let survivor = &members[0];
        assert_eq!(survivor.watch(|_| true).len(), 1);
        assert!(survivor.is_isolated());
        survivor.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_mute_member_knows_that_it_is_isolated() {
    for seed in seeds() {
        let (network, members) = start(seed, 5, Config::lan()).await;
        for other in ["n1", "n2", "n3", "n4"] {
            network.block("n0", other);
        }
        for _ in 0..6 {
            sleep(20 * SECOND).await;
            assert_eq!(members[1].live_count(), 4, "the others have failed over");
            assert!(members[0].is_isolated());
        }
        shut_down(&members).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_synchronized_member_has_the_complete_list_despite_loss() {
    for seed in seeds() {
        let (network, mut members) = start(seed, 20, Config::lan()).await;
        network.set_loss(0.2);
        for number in 20..30 {
            let new = network.builder(&format!("n{number}")).seed("n0").start().await.unwrap();
            new.wait_synchronized().await.unwrap();
            assert!(members[..20].iter().all(|it| new.member(it.id()).is_some()));
            members.push(new);
        }
        shut_down(&members).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_excludes_a_member_that_keeps_pausing() {
    let network = TestNetwork::new(1);
    let a = network.builder("a").start().await.unwrap();
    network.builder("b").seed("a").start().await.unwrap();
    let (c, runner) = network.builder("c").seed("a").build().await.unwrap();
    let mut runner = Box::pin(runner.run());
    for _ in 0..5 {
        // The member is paused while its runner is not polled.
        sleep(4 * SECOND).await;
        timeout(6 * SECOND, &mut runner).await.unwrap_err();
    }
    let member = a.member(c.id()).unwrap();
    assert!(member.flapping && member.health().is_responsive());
    assert_eq!(a.watch(|_| true).len(), 2);
}
