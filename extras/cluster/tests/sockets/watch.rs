//! Watches of live members, and the example that uses one.

#[path = "../../examples/cache_router.rs"]
#[allow(dead_code, reason = "the tests do not call its `main`")]
mod cache_router;

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use cache_router::CacheShard;
use swim_cluster::error::Closed;
use swim_cluster::{MemberWatch, Swim};

use crate::common::{completes, eventually, fast, member_address};

async fn member(name: &str, role: &str, seed: Option<&Swim>) -> Swim {
    let seed = seed.map(|it| it.advertised_addr());
    let builder = Swim::builder(name).bind(member_address()).config(fast()).tag("role", role);
    builder.join_all(seed).start().await.expect("it starts")
}

fn names(caches: &MemberWatch) -> Vec<String> {
    let mut names: Vec<_> = caches.iter().map(|it| it.display_name().to_string()).collect();
    names.sort_unstable();
    names
}

async fn until(caches: &mut MemberWatch, expected: &[&str]) {
    let changes = async {
        while names(caches) != expected {
            caches.changed().await.expect("it runs");
        }
        caches.take_changes();
    };
    completes("the expected members", changes).await;
}

/// Whether a change is reported without waiting.
async fn has_changed(caches: &mut MemberWatch) -> bool {
    let mut changed = pin!(caches.changed());
    let polled = poll_fn(|context| Poll::Ready(changed.as_mut().poll(context).is_ready()));
    polled.await
}

#[tokio::test]
async fn a_watch_follows_the_members_that_pass_its_filter() {
    let first = member("cache-1", "cache", None).await;
    let mut caches = first.watch(|member| member.tag("role") == Some("cache")).with_suspected();
    assert_eq!(names(&caches), ["cache-1"], "the member itself");

    let second = member("cache-2", "cache", Some(&first)).await;
    until(&mut caches, &["cache-1", "cache-2"]).await;

    let other = member("db-1", "db", Some(&first)).await;
    eventually("db-1 is known", || first.member(other.id()).is_some()).await;
    assert!(!has_changed(&mut caches).await, "db-1 does not pass the filter");

    other.set_tag("role", "cache").await.expect("a valid tag");
    until(&mut caches, &["cache-1", "cache-2", "db-1"]).await;
    first.set_tag("role", "spare").await.expect("a valid tag");
    until(&mut caches, &["cache-2", "db-1"]).await;
    second.shutdown().await;
    until(&mut caches, &["db-1"]).await;
    other.leave().await.expect("it leaves");
    until(&mut caches, &[]).await;

    first.shutdown().await;
    assert_eq!(completes("the watch", caches.changed()).await, Err(Closed));
}

#[test]
fn the_part_for_raft_in_the_guide_is_that_of_the_example() {
    let guide = include_str!("../../../docs/consensus.md");
    assert!(guide.contains(include_str!("../../../raft-kv/src/voter_management.rs")));
    assert!(guide.contains(include_str!("../../../raft-kv/src/leader_monitor.rs")));
}

#[tokio::test]
async fn the_next_cache_responds_for_one_that_has_failed() {
    let first = member("cache-1", "cache", None).await;
    let others = [
        member("cache-2", "cache", Some(&first)).await,
        member("cache-3", "cache", Some(&first)).await,
    ];
    others.iter().for_each(|swim| _ = tokio::spawn(CacheShard::new(swim.clone()).serve_lookups()));
    let mut caches = first.watch(|member| member.tag("role") == Some("cache")).with_suspected();
    until(&mut caches, &["cache-1", "cache-2", "cache-3"]).await;
    let cache = CacheShard::new(first.clone());
    others[0].shutdown().await;
    // The list still has the member that has failed.
    let is_of = |key: &String, rank: usize, of: &Swim| caches.owners(key, 2)[rank].id == of.id();
    let keys = (0..).map(|key: u32| key.to_string());
    let key = { keys }.find(|key| is_of(key, 0, &others[0]) && is_of(key, 1, &others[1])).unwrap();
    for how in ["loaded", "cached"] {
        let answer = completes("an answer", cache.look_up(&caches, &key)).await;
        assert_eq!(answer, format!("{key}: {how} by {}", others[1].advertised_addr()));
    }
}
