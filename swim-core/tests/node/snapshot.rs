//! Restarts from a `Snapshot`, and from what earlier releases have stored.

use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::driver::{SnapshotRecord, WaitingFor};
use swim_protocol::{Config, Instant, Label, Node, Snapshot};

/// The records of a node with a live, a dead and a departed peer, written by commit 9fcb9391.
const RELEASED_RECORDS: [&[u8]; 4] = [
    &[0, 157, 223, 152, 134, 238, 226, 153, 1, 128, 164, 167, 218, 6, 119, 28, 0],
    &[1, 206, 189, 173, 176, 146, 173, 213, 124, 0, 10, 0, 0, 2, 138, 62, 1, 242, 183, 3],
    &[1, 243, 158, 140, 186, 133, 144, 190, 78, 0, 10, 0, 0, 3, 138, 62, 0],
    &[2, 212, 150, 147, 240, 128, 209, 129, 28, 0, 10, 0, 0, 4, 138, 62],
];

/// The same state, as `swim-tokio` wrote it in that commit.
const RELEASED_JSON: &str = concat!(
    r#"{"epoch":1800000000,"peers":["#,
    r#"{"id":"9cf88057430f73","address":"10.0.0.3:7946","generation":null},"#,
    r#"{"id":"f95569260b5ece","address":"10.0.0.2:7946","generation":56306}],"#,
    r#""departed":[{"id":"3806880e04cb54","address":"10.0.0.4:7946","generation":null}]}"#,
);

#[test]
fn both_released_forms_give_the_same_whole_snapshot() {
    let decode = |bytes| postcard::from_bytes::<SnapshotRecord<SocketAddr>>(bytes).unwrap();
    let records = RELEASED_RECORDS.map(decode);
    let snapshot = Snapshot::from_iter(records);
    assert_eq!(snapshot, serde_json::from_str(RELEASED_JSON).unwrap());
    assert_eq!(serde_json::to_string(&snapshot).unwrap(), RELEASED_JSON);
    assert_eq!(Vec::from_iter(snapshot.records()), [records[2], records[1], records[3]]);
    assert_eq!(snapshot.next_epoch(), 1_800_000_001);
}

/// TOML has no null, so it omits the generation of a dead peer.
#[test]
fn a_released_snapshot_in_toml_equals_its_json() {
    let json = include_str!("stored/48e5ca09/snapshot.json");
    let snapshot: Snapshot<SocketAddr> =
        toml::from_str(include_str!("stored/48e5ca09/snapshot.toml")).unwrap();
    assert_eq!((snapshot.peers().count(), snapshot.departed().count()), (3, 1));
    assert_eq!(serde_json::to_string(&snapshot).unwrap(), json);
}

#[test]
fn released_configs_keep_their_labels_and_durations() {
    let changing: Config =
        toml::from_str(include_str!("stored/48e5ca09/config-changing-label.toml")).unwrap();
    assert_eq!(changing.label, Label::new("new"));
    assert_eq!(changing.also_accept_label, Some(Label::new("old")));
    assert_eq!(changing.pause_tolerance, Duration::from_millis(7_500));
    assert_eq!(changing.isolation_timeout, Duration::MAX);

    // Unlike a missing label, the empty one allows host names as seeds.
    let empty: Config =
        toml::from_str(include_str!("stored/48e5ca09/config-empty-label.toml")).unwrap();
    assert_eq!(empty, empty.with_label(Label::new("")));
    let none: Config =
        serde_json::from_str(include_str!("stored/48e5ca09/config-no-label.json")).unwrap();
    assert_eq!(none.label, empty.label);
    assert_ne!(none, none.with_label(Label::new("")));
}

#[test]
fn the_builder_restores_the_peers_and_an_epoch_that_is_ahead_of_the_clock() {
    let ahead = RELEASED_JSON.replace("1800000000", "4000000000");
    let saved: Snapshot<SocketAddr> = serde_json::from_str(&ahead).unwrap();
    let builder = Node::builder("m0", "10.0.0.1:7946".parse().unwrap()).restore(saved.clone());
    let node = builder.restore(Snapshot::default()).min_epoch(7).build(Instant::ZERO).unwrap();
    assert_eq!(node.incarnation().epoch(), 4_000_000_001);
    assert_eq!(node.waiting_for(), Some(WaitingFor::SavedPeer));

    let again: Snapshot<_> = node.snapshot().collect();
    assert!(again.peers().eq(saved.peers()) && again.departed().eq(saved.departed()));
}
