//! Random bytes as a snapshot.

use core::net::SocketAddr;
use std::collections::BTreeSet;

use crate::snapshot::records;
use swim_protocol::storage::Growable;
use swim_protocol::{
    Address, Config, Identity, Instant, LOST_PEERS_MAX, Node, NodeId, SNAPSHOT_RECORD_LEN_MAX,
    SavedPeers, SnapshotRecord,
};

/// Maximum number of inputs until a node has contacted all saved peers.
const INPUTS_MAX: usize = 8;

/// Reads random bytes as the records of a snapshot. Each record must survive a round trip, and a
/// node must start with them and save them again.
///
/// # Panics
///
/// An invariant is violated.
pub fn snapshot(bytes: &[u8]) {
    restart_from(bytes, SocketAddr::from(([10, 0, 0, 1], 7_946)));
    restart_from(bytes, 1u16);
}

fn restart_from<A: Address>(bytes: &[u8], address: A) {
    let (mut identity, now) = (Identity::new(NodeId::new(1), address), Instant::ZERO);
    let mut members = Vec::new();
    for record in records::<A>(bytes) {
        check_round_trip(record);
        match record {
            SnapshotRecord::Local { id, incarnation, grace_period } => {
                (identity.id, identity.grace_period) = (id, grace_period);
                identity.incarnation = incarnation.next();
            }
            SnapshotRecord::Member { id, address } => members.push((id, address)),
        }
    }
    let node = Node::new(identity, Config::lan(), Growable::new(16, 0), 1, now);
    let mut node = node.expect("a node starts with any snapshot");
    let known: BTreeSet<_> = members.iter().map(|(id, _)| *id).collect();
    let mut saved_peers = SavedPeers::new(members, 1, now);
    (0..INPUTS_MAX).for_each(|_| node.add_saved_peers(&mut saved_peers, now));
    let mut kept = node.snapshot();
    let local = kept.next().expect("the node itself");
    check_round_trip(local);
    let same = matches!(local, SnapshotRecord::Local { id, incarnation, .. }
        if (id, incarnation) == (identity.id, identity.incarnation));
    assert!(same, "{local:?} of {identity:?}");
    let mut count = 0;
    for record in kept {
        check_round_trip(record);
        let is_known = matches!(record, SnapshotRecord::Member { id, .. } if known.contains(&id));
        assert!(is_known, "unknown record {record:?}");
        count += 1;
    }
    assert!(count <= known.len().min(LOST_PEERS_MAX));
}

/// A record fits into the buffer, and is read back unchanged.
pub(super) fn check_round_trip<A: Address>(record: SnapshotRecord<A>) {
    let mut buffer = [0; SNAPSHOT_RECORD_LEN_MAX];
    let bytes = postcard::to_slice(&record, &mut buffer).expect("a record fits");
    assert_eq!(postcard::from_bytes(bytes), Ok(record));
}
