//! Fuzzes snapshot decoding and restarting a node from a snapshot.

use core::net::SocketAddr;
use std::collections::BTreeSet;

use swim_protocol::driver::{MAX_SNAPSHOT_RECORD_LEN, SavedPeers, SnapshotRecord};
use swim_protocol::storage::Growable;
use swim_protocol::storage::MAX_LOST_PEERS;
use swim_protocol::{Address, Config, Identity, Instant, Node, NodeId};

/// The maximum number of calls to `add_saved_peers` that a node needs to contact all saved peers.
const MAX_INPUTS: usize = 8;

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
    let mut members = Vec::new();
    while let Ok((record, rest)) = postcard::take_from_bytes::<SnapshotRecord<A>>(bytes) {
        bytes = rest;
        check_round_trip(record);
        match record {
            SnapshotRecord::Local { id, incarnation } => {
                identity.id = id;
                identity.epoch = incarnation.epoch().saturating_add(1);
            }
            SnapshotRecord::Member { id, address } => members.push((id, address)),
        }
    }
    let node = Node::new(identity, Config::lan(), Growable::new(16, 0), 1, now);
    let mut node = node.expect("a node starts with any snapshot");
    let known: BTreeSet<_> = members.iter().map(|(id, _)| *id).collect();
    let mut saved_peers = SavedPeers::new(members, 1, now);
    (0..MAX_INPUTS).for_each(|_| node.seeds_mut().add_saved_peers(&mut saved_peers, now));
    let mut kept = node.snapshot();
    let local = kept.next().expect("the snapshot starts with the local node");
    check_round_trip(local);
    let same = matches!(local, SnapshotRecord::Local { id, incarnation }
        if (id, incarnation) == (identity.id, node.incarnation()));
    assert!(same, "{local:?} of {identity:?}");
    let mut count = 0;
    for record in kept {
        check_round_trip(record);
        let is_known = matches!(record, SnapshotRecord::Member { id, .. } if known.contains(&id));
        assert!(is_known, "unknown record {record:?}");
        count += 1;
    }
    assert!(count <= known.len().min(MAX_LOST_PEERS));
}

/// Checks that a record fits in a maximum-size buffer and deserializes unchanged.
pub(super) fn check_round_trip<A: Address>(record: SnapshotRecord<A>) {
    let mut buffer = [0; MAX_SNAPSHOT_RECORD_LEN];
    let bytes = postcard::to_slice(&record, &mut buffer).expect("a record fits");
    assert_eq!(postcard::from_bytes(bytes), Ok(record));
}
