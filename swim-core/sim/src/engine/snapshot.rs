//! Saves snapshots of simulated nodes, and reads them.

use swim_protocol::driver::{MAX_SNAPSHOT_RECORD_LEN, SnapshotRecord};
use swim_protocol::{Address, Incarnation, NodeId};

use super::cluster::{Cluster, view};
use crate::scenario::SimAddress;

type Record = SnapshotRecord<SimAddress>;

#[doc(hidden)]
impl Cluster {
    /// Saves a snapshot of a running node, as a driver does periodically.
    pub fn save_snapshot(&mut self, node: usize) {
        self.checks.placement.record_snapshot(&view!(self), node);
        let process = &mut self.processes[node];
        let Some(running) = &process.node else { return };
        self.checks.contacts.record_snapshot(node);
        let mut buffer = [0; MAX_SNAPSHOT_RECORD_LEN];
        process.disk.clear();
        for record in running.snapshot() {
            if let Ok(bytes) = postcard::to_slice(&record, &mut buffer) {
                process.disk.extend_from_slice(bytes);
            }
        }
    }

    /// Returns the incarnation in a node's last snapshot.
    pub fn saved_incarnation(&self, node: usize) -> Option<Incarnation> {
        decode_records::<SimAddress>(&self.processes[node].disk).find_map(|record| match record {
            Record::Local { incarnation, .. } => Some(incarnation),
            _ => None,
        })
    }

    /// Returns the members in a node's last snapshot, except those that had left.
    pub fn saved_members(&self, node: usize) -> Vec<NodeId> {
        let records = decode_records::<SimAddress>(&self.processes[node].disk);
        let members = records.filter_map(|record| match record {
            Record::Member { id, .. } => Some(id),
            _ => None,
        });
        members.collect()
    }
}

/// Decodes the records of a snapshot, stopping at the first invalid record.
pub(crate) fn decode_records<A: Address>(
    mut bytes: &[u8],
) -> impl Iterator<Item = SnapshotRecord<A>> {
    core::iter::from_fn(move || {
        let (record, rest) = postcard::take_from_bytes(bytes).ok()?;
        bytes = rest;
        Some(record)
    })
}
