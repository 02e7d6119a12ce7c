//! Takes snapshots, and contacts the peers from the snapshot of a previous run.

use std::collections::BTreeMap;
use std::time::Duration;

use swim_protocol::driver::{SavedPeers, SnapshotRecord};

use crate::random::RandomSource;
use crate::shared::{Snapshot, Update};

use super::Runner;

/// How long a restored member stays alone before it reports that.
const SILENCE_BEFORE_REPORT: Duration = Duration::from_secs(3);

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
        if !self.saved_peers.is_empty() {
            self.saved_peers_check_at = Some(self.clock.now() + SILENCE_BEFORE_REPORT);
        }
        self.contact_saved_peers();
    }

    pub(super) fn contact_saved_peers(&mut self) {
        if !self.saved_peers.is_empty() {
            self.node.add_saved_peers(&mut self.saved_peers, self.clock.now());
        }
        let is_due = self.saved_peers_check_at.take_if(|at| *at <= self.clock.now()).is_some();
        if is_due && self.node.is_alone() {
            self.publish_update(Update::SavedPeersUnresponsive);
        }
    }
}
