//! Takes snapshots, and contacts the peers from the snapshot of a previous run.

use std::collections::BTreeMap;

use swim_protocol::driver::{SavedPeers, SnapshotRecord};

use crate::random::RandomSource;
use crate::shared::Snapshot;

use super::Runner;

impl Runner {
    pub(crate) fn snapshot(&self) -> Snapshot {
        let known = self.node.snapshot().filter_map(|record| match record {
            SnapshotRecord::Local { .. } => None,
            SnapshotRecord::Member { id, address } => Some((id, address)),
        });
        // Saved peers that have not responded yet must survive another restart.
        let peers: BTreeMap<_, _> = self.saved_peers.iter().chain(known).collect();
        Snapshot::new(self.node.incarnation().epoch(), peers)
    }

    pub(crate) fn restore_peers(&mut self, snapshot: &Snapshot) {
        self.update_address_for_first_route(snapshot.peers().map(|(_, address)| address));
        let seed = RandomSource::new(self.shared.test_seed).next_u64();
        self.saved_peers = SavedPeers::new(snapshot.peers(), seed, self.clock.now());
        self.contact_saved_peers();
    }

    pub(super) fn contact_saved_peers(&mut self) {
        if !self.saved_peers.is_empty() {
            self.node.add_saved_peers(&mut self.saved_peers, self.clock.now());
        }
    }
}
