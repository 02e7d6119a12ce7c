//! What an application sees when two processes have one ID.

use std::net::SocketAddr;
use std::time::Duration;

use swim_tokio::error::{CallError, SeedErrorKind, SyncError};
use swim_tokio::testing::TestNetwork;
use swim_tokio::unstable::{IdHolder, SwimExt};
use swim_tokio::{Builder, Event, Lifecycle, Swim};
use tokio::time::{Instant, sleep, timeout};

use crate::common::{Failure, event, join, last_error};

const SECOND: Duration = Duration::from_secs(1);
const MAX_HANDOVER: Duration = IdHolder::<SocketAddr>::MAX_HANDOVER;

async fn cluster<const N: usize>(network: &TestNetwork, names: [&str; N]) -> [Swim; N] {
    let mut members = Vec::new();
    for name in names {
        members.push(network.builder(name).seed(names[0]).start().await.unwrap());
    }
    sleep(20 * SECOND).await;
    members.try_into().unwrap()
}

/// A test network has one host for each name, so the second process only shares the ID.
fn twin(network: &TestNetwork, of: &Swim) -> Builder {
    network.builder("twin").id(of.id())
}

/// Cuts `d` off for 6 s and replaces it. Returns `a`, `c`, the old `d` and its replacement.
async fn replace_member(network: &TestNetwork) -> [Swim; 4] {
    let [a, _, c, old] = cluster(network, ["a", "b", "c", "d"]).await;
    let mut events = old.events();
    network.partition(["d"]);
    sleep(5 * SECOND).await;
    let new = twin(network, &old).seed("a").start().await.unwrap();
    sleep(SECOND).await;
    network.heal();
    event(&mut events, Event::IdLost { other_address: new.local_addr() }).await;
    [a, c, old, new]
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_member_that_has_lost_its_id_owns_nothing() {
    let [a, c, old, new] = replace_member(&TestNetwork::new(1)).await;
    let watch = old.watch(|_| true);
    for _ in 0..2 {
        assert_eq!((old.lifecycle(), old.is_synchronized()), (Lifecycle::IdLost, false));
        assert_eq!(old.id_holder().unwrap().address, new.local_addr());
        assert_ne!(timeout(SECOND, old.wait_synchronized()).await, Ok(Ok(())));
        assert_eq!((watch.len(), watch.owner("key"), old.live_count()), (0, None, 1));
        c.shutdown().await;
        sleep(600 * SECOND).await;
    }
    assert_eq!(a.watch(|_| true).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_takes_its_id_back_works_again() {
    let [a, _, old, new] = replace_member(&TestNetwork::new(1)).await;
    let (watch, mut events) = (old.watch(|_| true), old.events());
    sleep(60 * SECOND).await;
    new.leave().await.unwrap();
    event(&mut events, Event::IdRegained { other_address: new.local_addr() }).await;
    assert_eq!(timeout(5 * SECOND, old.wait_synchronized()).await, Ok(Ok(())));
    assert_eq!((old.lifecycle(), old.id_holder(), watch.len()), (Lifecycle::Alive, None, 4));
    assert_eq!(join(&old, ["a"]).await[0].1, Ok(a.id()));
    assert_eq!(a.member(old.id()).unwrap().address, Some(old.local_addr()));
    old.leave().await.unwrap();
    assert_eq!(old.lifecycle(), Lifecycle::Left);
}

#[tokio::test(start_paused = true)]
async fn joining_with_the_id_of_a_member_reports_the_conflict_at_once() {
    let network = TestNetwork::new(2);
    let [_, db] = cluster(&network, ["a", "db"]).await;
    let duplicate = twin(&network, &db).start().await.unwrap();
    let holder = db.local_addr();
    let message =
        format!("the node at {holder} has this member's ID; stop it, or use another name");
    let conflict = Failure::new(SeedErrorKind::Rejected, message);
    for _ in 0..2 {
        let results = timeout(SECOND, join(&duplicate, ["a"])).await.unwrap();
        assert_eq!(results[0].1, Err(conflict.clone()));
    }
    assert_eq!(last_error(&duplicate), Some(conflict));
    assert_eq!(db.lifecycle(), Lifecycle::Alive);

    db.leave().await.unwrap();
    assert_eq!(timeout(5 * SECOND, duplicate.wait_synchronized()).await, Ok(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn waiting_for_the_member_list_fails_once_the_holder_is_staying() {
    let network = TestNetwork::new(3);
    let [_, db] = cluster(&network, ["a", "db"]).await;
    let duplicate = twin(&network, &db).seed("a").start().await.unwrap();
    let started_at = Instant::now();
    let result = timeout(MAX_HANDOVER + 3 * SECOND, duplicate.wait_synchronized()).await;
    assert_eq!(result, Ok(Err(CallError::Failed(SyncError::IdLost))));
    assert_eq!(duplicate.id_holder().unwrap().address, db.local_addr());
    assert!(started_at.elapsed() >= MAX_HANDOVER);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn silence_ends_the_wait_but_neither_confirms_the_holder_nor_returns_the_id() {
    let network = TestNetwork::new(4);
    let [_, db] = cluster(&network, ["a", "db"]).await;
    let duplicate = twin(&network, &db).seed("a").start().await.unwrap();
    sleep(5 * SECOND).await;
    network.partition(["twin"]);
    assert!(timeout(115 * SECOND, duplicate.wait_synchronized()).await.is_err());
    let result = timeout(10 * SECOND, duplicate.wait_synchronized()).await;
    assert_eq!(result, Ok(Err(CallError::Failed(SyncError::IdLost))));
    assert_eq!(duplicate.id_holder().unwrap().address, db.local_addr());
    sleep(600 * SECOND).await;
    let holder = duplicate.id_holder().unwrap();
    assert!(holder.confirmed_at <= holder.lost_at + 5 * SECOND);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_replacement_is_listed_soon_after_its_predecessor_has_left() {
    for seed in 0..10 {
        let network = TestNetwork::new(seed);
        let [a, old] = cluster(&network, ["a", "db"]).await;
        let new = twin(&network, &old).seed("a").start().await.unwrap();
        sleep(2 * SECOND).await;
        old.leave().await.unwrap();
        old.shutdown().await;

        let address = new.local_addr();
        let watch = a.watch(move |member| member.address == Some(address));
        let listed = timeout(5 * SECOND, watch.wait_for(|list| list.len() == 1)).await;
        assert!(listed.is_ok(), "seed {seed}");
    }
}

/// Starts `count` members and a replacement for each. The first `seeds` of both kinds are the seeds
/// of the replacements. Returns the old and the new processes.
async fn overlap(network: &TestNetwork, count: usize, seeds: usize) -> [Vec<Swim>; 2] {
    let [mut old, mut new] = [Vec::new(), Vec::new()];
    for number in 0..count {
        old.push(network.builder(&format!("old{number}")).seed("old0").start().await.unwrap());
    }
    sleep(5 * SECOND).await;
    for (number, member) in old.iter().enumerate() {
        let names = (0..seeds).flat_map(|it| [format!("old{it}"), format!("new{it}")]);
        let builder = network.builder(&format!("new{number}")).id(member.id());
        new.push(builder.seeds(names.map(|it| network.address(&it))).start().await.unwrap());
        sleep(SECOND * 3 / 10).await;
    }
    sleep(5 * SECOND).await;
    [old, new]
}

async fn assert_one_cluster_and_stop(members: &[Swim]) {
    for member in members {
        assert_eq!((member.is_synchronized(), member.watch(|_| true).len()), (true, members.len()));
        member.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn replacements_take_over_within_seconds_when_all_members_leave() {
    for (count, seeds) in [(2, 2), (5, 1), (5, 5), (12, 3), (12, 12)] {
        let [old, new] = overlap(&TestNetwork::new(5), count, seeds).await;
        for member in old {
            tokio::spawn(async move {
                member.leave().await.unwrap();
                member.shutdown().await;
            });
        }
        sleep(SECOND / 10).await;
        assert!(new.iter().all(|it| it.lifecycle() == Lifecycle::Alive), "{count}, {seeds}");
        sleep(5 * SECOND).await;
        assert_one_cluster_and_stop(&new).await;
    }
}

#[tokio::test(start_paused = true)]
async fn replacements_form_a_cluster_after_all_members_have_crashed() {
    for (count, seeds) in [(2, 2), (5, 1), (5, 5)] {
        let [old, new] = overlap(&TestNetwork::new(6), count, seeds).await;
        for member in old {
            member.shutdown().await;
        }
        sleep(75 * SECOND).await;
        assert_one_cluster_and_stop(&new).await;
    }
}
