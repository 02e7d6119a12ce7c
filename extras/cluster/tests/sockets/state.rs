//! Per-node state, tested through the public API.

#[path = "../../examples/services.rs"]
#[allow(dead_code, reason = "the tests do not call its `main`")]
mod services;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::config::EntryOptions;
use swim_cluster::state::{Entry, EntryError, EntryWatch, UpdateError};
use swim_tokio::error::Closed;
use swim_tokio::{Changes, Label, NodeId, Status, Swim};

use tokio::time;

use crate::common::{
    Peer, builder, cluster, completes, eventually, fast, member, member_address, with_layers,
};

/// What has changed: members, keys, and values, or `None` for removed entries.
async fn next(watch: &mut EntryWatch) -> Vec<(NodeId, String, Option<Vec<u8>>)> {
    let changes = completes("a change", watch.changed()).await.expect("the member runs");
    let Changes { added, changed, removed, .. } = changes;
    let removed = removed.into_iter().map(|entry| (entry, true));
    let set = added.into_iter().chain(changed).map(|entry| (entry, false));
    let row = |(Entry { member, key, value, .. }, is_removed): (Entry, bool)| {
        (member, key.to_string(), (!is_removed).then(|| value.to_vec()))
    };
    removed.chain(set).map(row).collect()
}

/// The entries of a list, with the values as text.
fn rows(watch: &EntryWatch) -> Vec<(NodeId, String, String)> {
    let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
    watch.iter().map(|it| (it.member, it.key.to_string(), text(&it.value))).collect()
}

fn value(swim: &Cluster, member: NodeId, key: &str) -> Option<Arc<[u8]>> {
    swim.entries().get(member, key)
}

#[tokio::test]
async fn an_entry_is_at_all_members_until_it_is_removed() {
    let peers = cluster(3).await;
    let (owner, state) = (peers[0].id(), peers[0].swim.entries());
    state.update([("grpc", Some("10.0.0.7:5000")), ("load", Some("0.3"))]).await.unwrap();
    let have = |key, expected: Option<&[u8]>| {
        peers.iter().all(|peer| value(&peer.swim, owner, key).as_deref() == expected)
    };
    eventually("all have the entry", || have("grpc", Some(b"10.0.0.7:5000"))).await;
    assert!(have("load", Some(b"0.3")), "both together");
    let with: Vec<_> = peers[2].swim.entries().members_with("load");
    assert_eq!(with.iter().map(|(member, _)| member.id).collect::<Vec<_>>(), [owner]);
    state.remove("load").await.unwrap();
    eventually("the entry is gone", || have("load", None)).await;
    let entries = peers[1].swim.entries().list(owner, "g");
    assert_eq!(entries.iter().map(|(key, _)| &**key).collect::<Vec<_>>(), ["grpc"]);
}

#[tokio::test]
async fn an_entry_with_a_ttl_expires_unless_it_is_set_again() {
    let peers = cluster(2).await;
    let (owner, state) = (peers[0].id(), peers[0].swim.entries());
    let ttl = Duration::from_secs(1);
    for key in ["lease", "renewed", "kept"] {
        state.set_with_ttl(key, "a", ttl).await.unwrap();
    }
    eventually("it is there", || value(&peers[1].swim, owner, "lease").is_some()).await;
    state.set_with_ttl("renewed", "b", Duration::from_secs(3_600)).await.unwrap();
    state.set("kept", "b").await.unwrap();
    for peer in &peers {
        eventually("it ends", || value(&peer.swim, owner, "lease").is_none()).await;
    }
    time::sleep(ttl).await;
    for key in ["renewed", "kept"] {
        assert_eq!(value(&peers[1].swim, owner, key).as_deref(), Some(&b"b"[..]), "{key}");
    }
}

#[tokio::test]
async fn a_watch_has_the_present_entries_first_and_then_the_changes() {
    let peers = cluster(2).await;
    let (id, state) = (peers[0].id(), peers[0].swim.entries());
    state.set("shard/1", "a").await.unwrap();
    state.set("other", "b").await.unwrap();
    eventually("it arrives", || value(&peers[1].swim, id, "other").is_some()).await;
    let mut watches = Vec::new();
    for peer in &peers {
        let mut watch = peer.swim.entries().watch("shard/").with_suspected();
        assert_eq!(next(&mut watch).await, [(id, "shard/1".into(), Some(b"a".to_vec()))]);
        watches.push(watch);
    }
    state.set("shard/2", "c").await.unwrap();
    for watch in &mut watches {
        assert_eq!(next(watch).await, [(id, "shard/2".into(), Some(b"c".to_vec()))]);
    }
    let mut nothing = peers[1].swim.entries().watch("none/").with_suspected();
    assert_eq!(next(&mut nothing).await, [], "at once, so that the list can be trusted");
    peers[1].swim.shutdown().await;
    assert_eq!(completes("the end", nothing.changed()).await, Err(Closed));
}

#[tokio::test]
async fn the_entries_of_a_restarted_member_replace_the_former_ones_without_a_gap() {
    // Probe so rarely that the death of the previous process goes unnoticed.
    let config = fast().with_probe_interval(Duration::from_secs(60));
    let seed = Peer::start(with_layers(member("seed").config(config))).await;
    let start = async |entries: &[(&str, &str)]| {
        let builder = member("db-1").seed(seed.addr());
        let add =
            |builder: swim_cluster::Builder, (key, value): &(&str, &str)| builder.entry(key, value);
        entries.iter().fold(Cluster::builder(builder), add).start().await.unwrap()
    };
    let former = start(&[("kept", "1"), ("gone", "2")]).await;
    let id = former.id();
    let mut watch = seed.swim.entries().watch("").with_suspected();
    let one = |key: &str, value: &str| (id, key.to_owned(), Some(value.as_bytes().to_vec()));
    completes("the entries", watch.wait_for(|entries| entries.len() == 2)).await.unwrap();
    assert_eq!(next(&mut watch).await, [one("gone", "2"), one("kept", "1")]);
    former.shutdown().await;
    let _present = start(&[("kept", "1"), ("new", "3")]).await;
    // Only what has changed.
    assert_eq!(next(&mut watch).await, [(id, "gone".into(), None), one("new", "3")]);
    assert_eq!(value(&seed.swim, id, "kept").as_deref(), Some(&b"1"[..]));
}

#[tokio::test]
async fn a_member_is_synchronized_when_it_has_what_the_others_had() {
    let peers = cluster(4).await;
    for peer in &peers {
        peer.swim.entries().set("long", vec![1; 200_000]).await.unwrap();
    }
    let alone = Peer::named("alone").await;
    completes("alone", alone.swim.entries().wait_synchronized()).await.unwrap();
    let everywhere = || {
        let has = |peer: &Peer| peers.iter().all(|it| value(&peer.swim, it.id(), "long").is_some());
        peers.iter().all(has)
    };
    eventually("the others are complete", everywhere).await;
    let newcomer = member("new").seed(peers[1].addr());
    let newcomer = Cluster::builder(newcomer).start().await.unwrap();
    completes("complete", newcomer.entries().wait_synchronized()).await.unwrap();
    assert!(peers.iter().all(|peer| value(&newcomer, peer.id(), "long").is_some()));
}

/// A seed that has left its cluster has no entries to give, but it may return.
#[tokio::test]
async fn a_new_member_whose_seed_is_leaving_is_not_synchronized() {
    let seed = Peer::named("seed").await;
    seed.swim.entries().set("grpc", "10.0.0.7:5000").await.unwrap();
    seed.swim.leave().await.unwrap();
    let newcomer = member("new").seed(seed.addr());
    let newcomer = Cluster::builder(newcomer).start().await.unwrap();
    let state = newcomer.entries();
    let early = tokio::time::timeout(Duration::from_secs(2), state.wait_synchronized()).await;
    assert!(early.is_err(), "{early:?}");
    seed.swim.rejoin().await.unwrap();
    completes("complete", state.wait_synchronized()).await.unwrap();
    assert_eq!(state.members_with("grpc").len(), 1);
}

#[tokio::test]
async fn local_entries_count_while_the_member_is_in_its_cluster() {
    let peer = Peer::named("server").await;
    let (id, state) = (peer.id(), peer.swim.entries());
    state.set("grpc", "1").await.unwrap();
    let mut watch = state.watch("").with_suspected();
    let set = [(id, "grpc".to_owned(), Some(b"1".to_vec()))];
    assert_eq!(next(&mut watch).await, set);
    peer.swim.leave().await.unwrap();
    assert!(state.members_with("grpc").is_empty());
    assert_eq!(next(&mut watch).await, [(id, "grpc".into(), None)]);
    peer.swim.rejoin().await.unwrap();
    assert_eq!(next(&mut watch).await, set);
}

#[tokio::test]
async fn a_watch_that_is_read_late_has_missed_nothing() {
    let peers = cluster(2).await;
    let state = peers[0].swim.entries();
    let mut watches =
        [&peers[0], &peers[1]].map(|peer| peer.swim.entries().watch("job/").with_suspected());
    for round in 0..10 {
        let keys: Vec<_> = (0..1_000).map(|job| format!("job/{round}/{job}")).collect();
        state.update(keys.iter().map(|key| (key, Some("")))).await.unwrap();
        state.update(keys[1..].iter().map(|key| (key, None::<&str>))).await.unwrap();
    }
    state.set("last", "").await.unwrap();
    eventually("all is there", || value(&peers[1].swim, peers[0].id(), "last").is_some()).await;
    for watch in &mut watches {
        let changes = next(watch).await;
        let keys: Vec<_> = changes.iter().map(|(_, key, _)| &**key).collect();
        assert_eq!(keys, (0..10).map(|round| format!("job/{round}/0")).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn what_does_not_fit_is_an_error_and_changes_nothing() {
    let limits = EntryOptions::default().with_max_local_len(1_000).with_max_remote_len(2_000);
    let peer = Peer::start(builder("small").entry_options(Some(limits))).await;
    let state = peer.swim.entries();
    state.set("a", "1").await.unwrap();
    let changes = [("a", Some(vec![0u8; 10])), ("b", Some(vec![0; 1_000]))];
    assert_eq!(state.validate_update(&changes[..1]), Ok(()));
    let too_long = state.validate_update(&changes);
    assert_eq!(state.update(changes).await, too_long);
    assert!(matches!(
        too_long,
        Err(EntryError::Update(UpdateError::TooLong { max_len: 1_000, .. }))
    ));
    for key in ["", &"k".repeat(256)] {
        let wrong = state.set(key, "").await;
        assert_eq!(wrong, Err(EntryError::Update(UpdateError::KeyLength { len: key.len() })));
    }
    assert_eq!(value(&peer.swim, peer.id(), "a").as_deref(), Some(&b"1"[..]));
    // A member whose entries are too large for this member is reported.
    let long = Peer::named("long").await;
    long.swim.entries().set("plan", vec![7; 5_000]).await.unwrap();
    long.join(&peer).await;
    eventually("it is refused", || state.rejected_members().iter().any(|(id, _)| *id == long.id()))
        .await;
    let off = Peer::start(builder("off").entry_options(None)).await;
    off.join(&peer).await;
    assert_eq!(off.swim.entries().set("a", "1").await, Err(EntryError::Disabled));
    assert_eq!(off.swim.entries().wait_synchronized().await, Err(EntryError::Disabled));
}

#[tokio::test]
async fn a_client_always_has_a_healthy_service() {
    let config = fast().with_label(Label::new("services"));
    let seed = Peer::start(with_layers(member("client").config(config))).await;
    let start = async |name: &str| {
        let (bind, seed) = (member_address(), seed.addr());
        services::join_and_register(name, bind, seed.into(), "10.0.0.7:5000").await.unwrap()
    };
    let (first, second) = (start("api-1").await, start("api-2").await);
    let has = |count| services::healthy_instances(&seed.swim, "api").len() == count;
    eventually("both serve", || has(2)).await;
    first.entries().set("api/health", "failing").await.unwrap();
    eventually("one is left out", || has(1)).await;
    assert_eq!(services::healthy_instances(&seed.swim, "api")[0].0, second.id());
    second.shutdown().await;
    eventually("none is left", || has(0)).await;
}

/// A list that follows the changes has all servers again, whatever happened to them.
#[tokio::test]
async fn entries_of_a_member_count_while_it_lives() {
    let seed = Peer::named("client").await;
    let start = async |name: &str, port: u16, value: &str| {
        let builder = Swim::builder(name).bind(("127.0.0.1", port)).seed(seed.addr());
        Cluster::builder(builder.config(fast())).entry("grpc", value).start().await.unwrap()
    };
    let mut watch = seed.swim.entries().watch("grpc").with_suspected();
    assert_eq!(next(&mut watch).await, []);
    let server = start("server", 0, "10.0.0.1:5000").await;
    let (id, port) = (server.id(), server.local_addr().port());
    let set = |value: &str| [(id, "grpc".to_owned(), Some(value.as_bytes().to_vec()))];
    assert_eq!(next(&mut watch).await, set("10.0.0.1:5000"));

    server.leave().await.unwrap();
    assert_eq!(next(&mut watch).await, [(id, "grpc".into(), None)], "it left");
    assert!(seed.swim.entries().members_with("grpc").is_empty());
    server.rejoin().await.unwrap();
    assert_eq!(next(&mut watch).await, set("10.0.0.1:5000"), "the same entry as before");

    server.shutdown().await;
    assert_eq!(next(&mut watch).await, [(id, "grpc".into(), None)], "it died");
    assert_eq!(value(&seed.swim, id, "grpc").as_deref(), Some(&b"10.0.0.1:5000"[..]), "by its id");
    let _server = start("server", port, "10.0.0.2:5000").await;
    assert_eq!(next(&mut watch).await, set("10.0.0.2:5000"), "not the entry of its former run");
    assert_eq!(rows(&watch), [(id, "grpc".into(), "10.0.0.2:5000".into())]);
}

#[tokio::test]
async fn a_new_member_synchronizes_at_each_of_its_starts() {
    starts_complete(20).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_new_member_synchronizes_at_each_of_two_hundred_starts() {
    starts_complete(200).await;
}

async fn starts_complete(count: usize) {
    let peers = cluster(3).await;
    for peer in &peers {
        peer.swim.entries().set("grpc", "10.0.0.7:5000").await.unwrap();
    }
    for start in 0..count {
        let newcomer = member(&format!("new-{start}"));
        let newcomer =
            Cluster::builder(newcomer.seed(peers[start % 3].addr())).start().await.unwrap();
        completes("complete", newcomer.entries().wait_synchronized()).await.unwrap();
        assert_eq!(newcomer.entries().members_with("grpc").len(), 3, "start {start}");
        newcomer.shutdown().await;
    }
}

/// A server that is started, killed, restarted and asked to leave.
struct Server {
    name: &'static str,
    running: Option<Cluster>,
    value: Option<String>,
}

impl Server {
    async fn act(&mut self, action: u8, step: usize, seed: std::net::SocketAddr) {
        match self.running.take() {
            Some(swim) if action == 0 => {
                swim.shutdown().await;
                self.value = None;
            }
            Some(swim) if action == 1 => {
                swim.leave().await.unwrap();
                swim.shutdown().await;
                self.value = None;
            }
            Some(swim) => {
                // With an equal value in one of three cases.
                let value = format!("value {}", step / 3);
                swim.entries().set("grpc", &value).await.unwrap();
                (self.running, self.value) = (Some(swim), Some(value));
            }
            None => {
                let swim = member(self.name).seed(seed);
                let swim = Cluster::builder(swim).entry("grpc", "as before").start().await.unwrap();
                (self.running, self.value) = (Some(swim), Some("as before".to_owned()));
            }
        }
    }
}

#[tokio::test]
async fn what_a_watch_was_told_adds_up_to_what_a_query_returns() {
    histories(1..3).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn what_a_watch_was_told_adds_up_after_many_histories() {
    histories(3..15).await;
}

/// In many clusters at once, because a history mostly waits.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes an hour"]
async fn nightly_what_a_watch_was_told_adds_up_after_ten_thousand_histories() {
    const CLUSTERS: u64 = 20;
    const EACH: u64 = 500;
    let begin = |cluster| tokio::spawn(histories(cluster * EACH..(cluster + 1) * EACH));
    for cluster in (0..CLUSTERS).map(begin).collect::<Vec<_>>() {
        cluster.await.unwrap();
    }
}

async fn histories(seeds: std::ops::Range<u64>) {
    let client = Peer::named("client").await;
    for seed in seeds {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut watch = client.swim.entries().watch("grpc").with_suspected();
        let told = Arc::new(std::sync::Mutex::new(BTreeMap::new()));
        let list = Arc::clone(&told);
        let follow = tokio::spawn(async move {
            while let Ok(Changes { added, changed, removed, .. }) = watch.changed().await {
                let mut list = list.lock().unwrap();
                removed.iter().for_each(|entry| assert!(list.remove(&entry.member).is_some()));
                added.iter().for_each(|entry| assert!(!list.contains_key(&entry.member)));
                list.extend(added.into_iter().chain(changed).map(|it| (it.member, it.value)));
            }
        });
        let mut servers = ["a", "b", "c"].map(|name| Server { name, running: None, value: None });
        for step in 0..12 {
            let server = &mut servers[random.usize(0..3)];
            server.act(random.u8(0..4), step, client.addr()).await;
            tokio::time::sleep(std::time::Duration::from_millis(random.u64(0..60))).await;
        }
        let expected = || {
            let entries = servers.iter().filter_map(|server| {
                Some((NodeId::from_name(server.name), Arc::from(server.value.as_ref()?.as_bytes())))
            });
            entries.collect::<BTreeMap<NodeId, Arc<[u8]>>>()
        };
        let query = || {
            let entries = client.swim.entries().members_with("grpc").into_iter();
            entries.map(|(member, value)| (member.id, value)).collect::<BTreeMap<_, _>>()
        };
        eventually("the query is right", || query() == expected()).await;
        eventually("the watch was told the same", || *told.lock().unwrap() == query()).await;
        follow.abort();
        for server in servers {
            if let Some(swim) = server.running {
                swim.leave().await.unwrap();
                swim.shutdown().await;
            }
        }
        eventually("all are gone", || query().is_empty()).await;
    }
}

#[tokio::test]
async fn members_that_miss_a_seed_do_not_make_each_other_synchronized() {
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let [a, b] = [Peer::named("a").await, Peer::named("b").await];
    for (peer, other) in [(&a, &b), (&b, &a)] {
        peer.swim.add_seeds(&[silent.local_addr().unwrap(), other.addr()]).await.unwrap();
    }
    assert!(
        time::timeout(Duration::from_secs(5), a.swim.entries().wait_synchronized()).await.is_err()
    );
    assert!(a.sees(b.id(), Status::Alive) && !b.swim.entries().is_synchronized());
    a.swim.bootstrap().await.unwrap();
    completes("the other one", b.swim.entries().wait_synchronized()).await.unwrap();
}

#[tokio::test]
async fn a_thread_that_reads_in_a_loop_does_not_starve_the_member() {
    // The member's task takes the lock a few dozen times for a change.
    const MAX_READS: usize = 1_000;
    let peer = Peer::start(builder("busy").entry("key", "1")).await;
    let (entries, id) = (peer.swim.entries(), peer.id());
    let flags = std::sync::Arc::new((AtomicBool::new(false), AtomicBool::new(false)));
    let (reader_entries, reader_flags) = (entries.clone(), std::sync::Arc::clone(&flags));
    let reader = std::thread::spawn(move || {
        let (is_done, is_reading) = &*reader_flags;
        (0..MAX_READS).any(|_| {
            reader_entries.for_each(id, "", |_, _| {
                is_reading.store(true, SeqCst);
                std::thread::sleep(Duration::from_millis(5));
            });
            is_done.load(SeqCst)
        })
    });
    eventually("the reader runs", || flags.1.load(SeqCst)).await;
    entries.set("key", "2").await.unwrap();
    flags.0.store(true, SeqCst);
    assert!(reader.join().unwrap(), "the change has waited for all reads");
}
