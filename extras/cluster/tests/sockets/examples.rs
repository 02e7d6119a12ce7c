//! The examples.

#[path = "../../examples/cache_router.rs"]
#[allow(dead_code, reason = "the tests do not call its `main`")]
mod cache_router;

use cache_router::CacheShard;
use swim_cluster::Cluster;
use swim_tokio::Swim;

use crate::common::{completes, fast, member_address};

async fn member(name: &str, role: &str, seed: Option<&Cluster>) -> Cluster {
    let seed = seed.map(|it| it.address());
    let builder = Swim::builder(name).bind(member_address()).config(fast()).tag("role", role);
    Cluster::builder(builder.seeds(seed)).start().await.expect("it starts")
}

#[tokio::test]
async fn the_next_cache_responds_for_one_that_has_failed() {
    let first = member("cache-1", "cache", None).await;
    let others = [
        member("cache-2", "cache", Some(&first)).await,
        member("cache-3", "cache", Some(&first)).await,
    ];
    others.iter().for_each(|swim| _ = tokio::spawn(CacheShard::new(swim.clone()).serve_lookups()));
    let caches = first.watch(|member| member.tag("role") == Some("cache")).with_suspected();
    completes("three caches", caches.wait_for(|it| it.len() == 3)).await.unwrap();
    let cache = CacheShard::new(first.clone());
    others[0].shutdown().await;
    // The list still has the member that has failed.
    let is_of = |key: &String, rank: usize, of: &Cluster| caches.owners(key, 2)[rank].id == of.id();
    let keys = (0..).map(|key: u32| key.to_string());
    let key = { keys }.find(|key| is_of(key, 0, &others[0]) && is_of(key, 1, &others[1])).unwrap();
    for how in ["loaded", "cached"] {
        let answer = completes("an answer", cache.look_up(&caches, &key)).await;
        assert_eq!(answer, format!("{key}: {how} by {}", others[1].address()));
    }
}
