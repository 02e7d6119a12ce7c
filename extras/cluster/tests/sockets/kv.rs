//! The KV store, tested through the public API.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use swim_cluster::encryption::{Key, KeyRing};
use swim_cluster::error::DataError;
use swim_cluster::state::{EntryError, KvError, KvUpdateError, UpdateError, Value};
use swim_cluster::swim_protocol::encryption::KEY_LEN;
use swim_cluster::{Label, Status};

use crate::common::{Peer, builder, cluster, completes, eventually, fast, remove_while_in_use};

fn value(peer: &Peer, key: &str) -> Option<String> {
    peer.swim.kv().get(key).map(|it| String::from_utf8_lossy(&it.value).into_owned())
}

fn directory(test: &str) -> PathBuf {
    std::env::temp_dir().join(format!("swim-values-{test}-{}", std::process::id()))
}

/// Starts a member that writes its files only at startup and at shutdown.
async fn saving(name: &str, directory: &Path) -> Peer {
    let data_dir = directory.to_owned();
    Peer::start(builder(name).data_dir(data_dir).data_interval(Duration::from_secs(3_600))).await
}

async fn stop(peer: Peer) {
    peer.swim.shutdown().await;
    completes("the runner", peer.task).await.unwrap();
}

#[tokio::test]
async fn a_value_outlives_its_writer_and_each_new_member_has_it() {
    let mut peers = cluster(3).await;
    let writer = peers[0].id();
    let before = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    peers[0].swim.kv().set("flag", "on").await.unwrap();
    eventually("all have it", || peers.iter().all(|it| value(it, "flag").is_some())).await;
    for number in 0..3 {
        stop(peers.remove(0)).await;
        let new_member = Peer::named(&format!("newcomer-{number}")).await;
        let values = new_member.swim.kv();
        assert!(!values.is_synchronized());
        new_member.swim.join_in_background(&[peers[1].addr()]).await;
        completes("complete", values.wait_synchronized()).await.unwrap();
        let flag = values.get("flag").expect("a complete member has the value");
        assert_eq!((&*flag.value, flag.writer), (&b"on"[..], writer));
        assert!(values.is_synchronized() && flag.time >= before);
        peers.push(new_member);
    }
    // The state entries that replicate the value are hidden.
    assert!(peers[2].swim.entries().watch("").is_empty());
}

#[tokio::test]
async fn a_watch_reports_each_update_whole() {
    let peers = cluster(2).await;
    let [writer, reader] = [0, 1].map(|at| peers[at].swim.kv());
    let mut flags = reader.watch("flags/");
    assert!(flags.changed().await.unwrap().is_empty());
    writer.update(["flags/a", "flags/b", "other"].map(|key| (key, Some("1")))).await.unwrap();
    let added = completes("the first update", flags.changed()).await.unwrap().added;
    assert_eq!(added.iter().map(|it| &*it.key).collect::<Vec<_>>(), ["flags/a", "flags/b"]);
    assert_eq!((&*flags.list(), &reader.list("flags/")), (&added[..], &added));
    writer.update([("flags/a", Some("2")), ("flags/b", None)]).await.unwrap();
    let changes = completes("the second update", flags.changed()).await.unwrap();
    assert_eq!((&*changes.changed[0].value, &changes.removed[..]), (&b"2"[..], &added[1..]));
    assert!(changes.changed[0].time > added[0].time);
    assert_eq!((reader.stats().values, reader.stats().tombstones), (2, 1));
    peers[1].swim.shutdown().await;
    assert!(completes("the watch", flags.changed()).await.is_err());
}

#[tokio::test]
async fn a_member_that_leaves_at_once_has_replicated_its_value() {
    let peers = cluster(2).await;
    peers[0].swim.kv().set("flag", "on").await.unwrap();
    // This change waits for the interval between two records.
    peers[0].swim.kv().update_unacknowledged([("last", Some("1"))]).await.unwrap();
    peers[0].swim.leave().await.unwrap();
    peers[0].swim.shutdown().await;
    eventually("the other has it", || value(&peers[1], "last").is_some()).await;
}

#[tokio::test]
async fn invalid_changes_are_rejected_with_the_reason() {
    let peer = Peer::named("a").await;
    let error = peer.swim.kv().set("plan", vec![0; 1 << 20]).await.unwrap_err();
    assert!(matches!(error, KvError::Update(KvUpdateError::TooLong { .. })));
    assert!(error.to_string().ends_with("the maximum is 1048576"), "{error}");
    let reserved = Err(EntryError::Update(UpdateError::ReservedKey));
    assert_eq!(peer.swim.entries().set("=flag", "on").await, reserved);
    let values = Peer::start(builder("b").entry_options(None)).await.swim.kv();
    assert_eq!(values.set("flag", "on").await, Err(KvError::Disabled));
    assert_eq!(values.wait_synchronized().await, Err(KvError::Disabled));
    assert!(values.watch("").is_empty());
}

#[tokio::test]
async fn values_survive_the_stop_of_all_and_a_removed_one_does_not_return() {
    let directory = directory("stop");
    let [a, b] = [saving("a", &directory.join("a")).await, saving("b", &directory.join("b")).await];
    b.join(&a).await;
    a.swim.kv().update([("flag", Some("on")), ("old", Some("1"))]).await.unwrap();
    eventually("b has them", || value(&b, "old").is_some()).await;
    stop(b).await;
    a.swim.kv().remove("old").await.unwrap();
    stop(a).await;
    let b = saving("b", &directory.join("b")).await;
    assert_eq!(value(&b, "old").as_deref(), Some("1"));
    let a = saving("a", &directory.join("a")).await;
    b.join(&a).await;
    eventually("it is gone", || value(&b, "old").is_none()).await;
    for peer in [a, b] {
        assert_eq!([value(&peer, "flag"), value(&peer, "old")], [Some("on".to_owned()), None]);
        stop(peer).await;
    }
    fs::remove_dir_all(directory).unwrap();
}

#[tokio::test]
async fn a_corrupt_kv_snapshot_is_moved_aside() {
    let directory = directory("damaged");
    let peer = saving("a", &directory).await;
    let path = directory.join(format!("{}.values", peer.id()));
    peer.swim.kv().set("flag", "on").await.unwrap();
    stop(peer).await;
    let good = fs::read(&path).unwrap();
    let mut without_versions = b"swim-values 1\n1234".to_vec();
    without_versions.extend(crc32fast::hash(&without_versions).to_le_bytes());
    for damaged in [&good[..good.len() - 1], b"", b"swim-values 2\n1234", &without_versions] {
        fs::write(&path, damaged).unwrap();
        let peer = saving("a", &directory).await;
        let Some(DataError::KvSnapshotIgnored { moved_to, .. }) =
            peer.swim.diagnostics().data_error()
        else {
            panic!("{damaged:?} is not reported");
        };
        assert_eq!((&fs::read(moved_to).unwrap()[..], value(&peer, "flag")), (damaged, None));
        stop(peer).await;
    }
    // A member without entries leaves the file as it is.
    fs::write(&path, &good).unwrap();
    let data_dir = directory.clone();
    stop(Peer::start(builder("a").data_dir(data_dir).entry_options(None)).await).await;
    assert_eq!(fs::read(&path).unwrap(), good);
    fs::remove_dir_all(directory).unwrap();
}

/// Otherwise a cluster whose values never change would distrust its files after each restart.
#[tokio::test]
async fn a_kv_snapshot_that_the_others_confirm_gets_a_new_timestamp() {
    let directory = directory("refreshed");
    let peer = saving("a", &directory).await;
    let path = directory.join(format!("{}.values", peer.id()));
    peer.swim.kv().set("flag", "on").await.unwrap();
    stop(peer).await;
    let first = fs::read(&path).unwrap();
    stop(saving("a", &directory).await).await;
    assert_eq!(fs::read(&path).unwrap(), first, "it had no contact");

    let peer = saving("a", &directory).await;
    let other = Peer::start(builder("b")).await;
    other.swim.join([peer.swim.advertised_addr()]).await;
    other.swim.kv().watch("").wait_for(|values| values.len() == 1).await.unwrap();
    peer.swim.kv().wait_synchronized().await.unwrap();
    stop(peer).await;
    assert_ne!(fs::read(&path).unwrap(), first);
    fs::remove_dir_all(directory).unwrap();
}

#[tokio::test]
async fn a_member_that_leaves_replicates_its_changes_and_accepts_no_more() {
    let peers = cluster(2).await;
    let values = peers[0].swim.kv();
    values.set("long", vec![1; 300_000]).await.unwrap();
    peers[0].swim.leave().await.unwrap();
    assert!(peers[1].swim.kv().get("long").is_some() || values.unconfirmed_at_leave() > 0);
    assert_eq!(values.set("late", "1").await, Err(swim_cluster::state::KvError::Leaving));
}

/// A member with this key. It saves its values if it has a directory.
async fn with_key(key: u8, name: &str, directory: Option<&Path>) -> Peer {
    let keys = KeyRing::new(Key::new([key; KEY_LEN]));
    let mut builder = builder(name).keys(keys);
    if let Some(directory) = directory {
        builder = builder.data_dir(directory.join(name));
    }
    Peer::start(builder).await
}

#[tokio::test]
async fn an_acknowledged_write_is_at_another_member() {
    let peers = cluster(2).await;
    for number in 0..100 {
        let key = format!("key/{number}");
        peers[0].swim.kv().set(&key, "x").await.unwrap();
        assert!(value(&peers[1], &key).is_some(), "{key}");
    }
}

#[tokio::test]
async fn a_write_is_not_acknowledged_while_the_other_replica_is_dead() {
    let [a, b] = [Peer::named("a").await, Peer::named("b").await];
    b.join(&a).await;
    let (values, other) = (a.swim.kv(), b.id());
    values.set("flag", "old").await.unwrap();
    stop(b).await;
    eventually("it is dead", || a.sees(other, Status::Dead)).await;
    assert_eq!(values.set("flag", "new").await, Err(KvError::NotAcknowledged));
    assert_eq!(value(&a, "flag").as_deref(), Some("new"));
    a.swim.remove(other).await.unwrap();
    values.set("flag", "newer").await.unwrap();
}

#[tokio::test]
async fn a_write_of_a_member_that_is_alone_is_on_disk_or_fails() {
    let directory = directory("alone");
    let a = saving("a", &directory).await;
    a.swim.kv().set("flag", "on").await.unwrap();
    let file = fs::read(directory.join(format!("{}.values", a.id()))).unwrap();
    assert_eq!(Value::decode_snapshot(&file).unwrap(), a.swim.kv().list(""));
    remove_while_in_use(&directory).await;
    assert_eq!(
        a.swim.kv().set("flag", "off").await,
        Err(KvError::NotSaved(std::io::ErrorKind::NotFound))
    );
}

#[tokio::test]
async fn a_write_that_a_peer_has_acknowledged_is_saved_before_the_regular_interval() {
    let directory = directory("acknowledged");
    let (a, b) = (saving("a", &directory).await, Peer::named("b").await);
    b.join(&a).await;
    let path = directory.join(format!("{}.values", a.id()));
    for key in ["first", "second"] {
        a.swim.kv().set(key, "on").await.unwrap();
        let saved = || Value::decode_snapshot(&fs::read(&path).ok()?).ok();
        eventually("it is saved", || saved() == Some(a.swim.kv().list(""))).await;
    }
    stop(a).await;
    fs::remove_dir_all(directory).unwrap();
}

#[tokio::test]
async fn members_that_miss_a_seed_do_not_make_each_other_synchronized() {
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let [a, b] = [Peer::named("a").await, Peer::named("b").await];
    for (peer, other) in [(&a, &b), (&b, &a)] {
        peer.swim.join_in_background(&[silent.local_addr().unwrap(), other.addr()]).await;
    }
    assert_eq!(a.swim.kv().set("flag", "on").await, Err(KvError::NotSynchronized));
    assert!(a.sees(b.id(), Status::Alive) && !b.swim.kv().is_synchronized());
    assert_eq!(value(&a, "flag"), None);
    a.swim.bootstrap().await.unwrap();
    completes("the other one", b.swim.kv().wait_synchronized()).await.unwrap();
}

#[tokio::test]
async fn saved_values_of_another_cluster_are_moved_aside() {
    let directory = directory("foreign");
    let mover = with_key(1, "mover", Some(&directory)).await;
    mover.swim.kv().update([("db", Some("staging")), ("debug", Some("on"))]).await.unwrap();
    stop(mover).await;
    let old = with_key(2, "old", Some(&directory)).await;
    old.swim.kv().wait_synchronized().await.unwrap();
    let mover = with_key(2, "mover", Some(&directory)).await;
    mover.join(&old).await;
    completes("complete", mover.swim.kv().wait_synchronized()).await.unwrap();
    assert_eq!([value(&old, "db"), value(&mover, "db")], [None, None]);
    let Some(DataError::ForeignKvSnapshot { moved_to, .. }) = mover.swim.diagnostics().data_error()
    else {
        panic!("the file is not reported");
    };
    stop(mover).await;
    assert_eq!(Value::decode_snapshot(&fs::read(moved_to).unwrap()).unwrap().len(), 2);
    stop(old).await;
    fs::remove_dir_all(directory).unwrap();
}

#[tokio::test]
async fn a_cluster_whose_key_was_replaced_while_stopped_keeps_the_values_of_a_late_member() {
    let directory = directory("new-key");
    let [a, b] =
        [with_key(1, "a", Some(&directory)).await, with_key(1, "b", Some(&directory)).await];
    b.join(&a).await;
    a.swim.kv().set("early", "1").await.unwrap();
    completes("b is synchronized", b.swim.kv().wait_synchronized()).await.unwrap();
    stop(a).await;
    b.swim.kv().set("late", "2").await.unwrap();
    stop(b).await;
    let a = with_key(2, "a", Some(&directory)).await;
    a.swim.bootstrap().await.unwrap();
    assert_eq!(value(&a, "early").as_deref(), Some("1"));
    let b = with_key(2, "b", Some(&directory)).await;
    b.join(&a).await;
    eventually("it has arrived", || value(&a, "late").is_some()).await;
    assert_eq!(a.swim.kv().list("").len(), 2);
    stop(a).await;
    stop(b).await;
    fs::remove_dir_all(directory).unwrap();
}

#[tokio::test]
async fn a_volume_keeps_its_values_under_a_new_name() {
    let directory = directory("volume");
    for (name, former, new) in [("a", None, "1"), ("b", Some("1"), "2"), ("a", Some("2"), "3")] {
        let peer = saving(name, &directory).await;
        assert_eq!(value(&peer, "db").as_deref(), former);
        peer.swim.kv().set("db", new).await.unwrap();
        stop(peer).await;
        // File times have a granularity of some milliseconds.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    fs::remove_dir_all(directory).unwrap();
}

#[tokio::test]
async fn members_without_a_disk_wait_for_the_saved_values_when_the_key_is_replaced() {
    let directory = directory("diskless");
    let a = with_key(1, "a", Some(&directory)).await;
    a.swim.kv().set("db", "db-7").await.unwrap();
    stop(a).await;
    let [a, b] = [with_key(2, "a", Some(&directory)).await, with_key(2, "b", None).await];
    a.swim.join_in_background(&[b.addr()]).await;
    b.swim.join_in_background(&[a.addr()]).await;
    completes("complete", b.swim.kv().wait_synchronized()).await.unwrap();
    assert_eq!(value(&b, "db").as_deref(), Some("db-7"));
    stop(a).await;
    fs::remove_dir_all(directory).unwrap();
}

#[tokio::test]
async fn saved_values_with_another_label_do_not_enter_a_new_cluster() {
    let directory = directory("label");
    let a = saving("a", &directory).await;
    a.swim.kv().set("db", "staging").await.unwrap();
    stop(a).await;
    let config = fast().with_label(Label::new("production"));
    let a = Peer::start(builder("a").data_dir(directory.clone()).config(config)).await;
    a.swim.bootstrap().await.unwrap();
    assert_eq!(value(&a, "db"), None);
    assert!(matches!(a.swim.diagnostics().data_error(), Some(DataError::ForeignKvSnapshot { .. })));
    stop(a).await;
    fs::remove_dir_all(directory).unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn saved_members_recover_without_their_seed_only_if_they_were_synchronized() {
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut restarted = Vec::new();
    for was_synchronized in [false, true] {
        let directory = directory(&format!("recovery-{was_synchronized}"));
        for is_first_run in [true, false] {
            let [a, b] = [saving("a", &directory).await, saving("b", &directory).await];
            for (peer, other) in [(&a, &b), (&b, &a)] {
                peer.swim.join_in_background([silent.local_addr().unwrap(), other.addr()]).await;
            }
            eventually("they meet", || a.swim.live_count() == 2).await;
            if !is_first_run {
                restarted.push([a, b]);
                break;
            }
            if was_synchronized {
                a.swim.bootstrap().await.unwrap();
            }
            stop(a).await;
            stop(b).await;
        }
    }
    tokio::time::sleep(Duration::from_secs(22)).await;
    eventually("they recover", || restarted[1].iter().all(|it| it.swim.kv().is_synchronized()))
        .await;
    assert!(restarted[0].iter().all(|it| !it.swim.kv().is_synchronized()));
}
