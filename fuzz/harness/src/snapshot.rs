//! Fuzzes snapshot decoding and restarting a node from a snapshot.

use core::net::SocketAddr;
use std::collections::BTreeSet;

use swim_protocol::driver::{MAX_SNAPSHOT_RECORD_LEN, SnapshotRecord};
use swim_protocol::storage::Growable;
use swim_protocol::{Address, Config, Identity, Instant, Node, NodeId};

/// Decodes `bytes` as the records of a snapshot. Each record must survive a serialization round
/// trip, and a node must be able to start from the records and save them again.
///
/// # Panics
///
/// Panics if an invariant is violated.
pub fn fuzz_snapshot_restore(bytes: &[u8]) {
    check_restart_from_snapshot(bytes, SocketAddr::from(([10, 0, 0, 1], 7_946)));
    check_restart_from_snapshot(bytes, 1u16);
}

fn check_restart_from_snapshot<A: Address>(mut bytes: &[u8], address: A) {
    let (mut identity, now) = (Identity::new(NodeId::new(1), address), Instant::ZERO);
    let mut records = Vec::new();
    while let Ok((record, rest)) = postcard::take_from_bytes::<SnapshotRecord<A>>(bytes) {
        bytes = rest;
        check_round_trip(record);
        if let SnapshotRecord::Local { id, incarnation } = record {
            identity.id = id;
            identity.epoch = incarnation.epoch().saturating_add(1);
        }
        records.push(record);
    }
    let node = Node::new(identity, Config::lan(), Growable::new(16, 0), 1, now);
    let mut node = node.expect("a node starts with any snapshot");
    let mut known: BTreeSet<_> = records.iter().filter_map(peer_id).collect();
    known.remove(&identity.id);
    node.restore(records, now);
    assert_eq!(node.is_synchronized(), known.is_empty());
    let mut kept = node.snapshot();
    let local = kept.next().expect("the snapshot starts with the local node");
    check_round_trip(local);
    let same = matches!(local, SnapshotRecord::Local { id, incarnation }
        if (id, incarnation) == (identity.id, node.incarnation()));
    assert!(same, "{local:?} of {identity:?}");
    for record in kept {
        check_round_trip(record);
        assert!(peer_id(&record).is_some_and(|id| known.remove(&id)), "unknown record {record:?}");
    }
    assert!(known.is_empty(), "these peers are not saved again: {known:?}");
}

fn peer_id<A>(record: &SnapshotRecord<A>) -> Option<NodeId> {
    match *record {
        SnapshotRecord::Member { id, .. } | SnapshotRecord::Departed { id, .. } => Some(id),
        _ => None,
    }
}

/// Checks that a record fits in a maximum-size buffer and deserializes unchanged.
pub(super) fn check_round_trip<A: Address>(record: SnapshotRecord<A>) {
    let mut buffer = [0; MAX_SNAPSHOT_RECORD_LEN];
    let bytes = postcard::to_slice(&record, &mut buffer).expect("a record fits");
    assert_eq!(postcard::from_bytes(bytes), Ok(record));
}
