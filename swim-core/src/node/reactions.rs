//! What reacts to what.
//!
//! Components do not call each other. Each returns what it has found, and this file passes that on
//! to the others. The order within a reaction decides the order of packets and random numbers.

use crate::address::Address;
use crate::node::anti_entropy::sync_schedule::SyncPeer;
use crate::node::anti_entropy::{AntiEntropy, SyncContext, SyncFindings};
use crate::node::joining::initial_sync::SyncInput;
use crate::node::joining::{JoinFinding, WelcomeFinding};
use crate::node::packets::context::PacketContext;
use crate::node::{Lifecycle, Node};
use crate::storage::Storage;
use crate::time::Instant;
use crate::wire::{TableCoverage, Welcome};

impl<A: Address, S: Storage> Node<A, S> {
    /// Reacts to a welcome. After an admission, this node fetches the table of its seed.
    pub(super) fn react_to_welcome(&mut self, welcome: Welcome, context: &PacketContext<'_, A>) {
        if welcome.table == TableCoverage::Partial {
            self.partial_view.record_partial_peer();
        }
        let is_converged = self.sync.sessions().is_converged();
        match self.join.handle_welcome(&mut self.core, welcome, context, is_converged) {
            WelcomeFinding::None => {}
            WelcomeFinding::SourceFound => self.sync.schedule(self.core.now),
            WelcomeFinding::Admitted => {
                self.record_contact(context);
                self.join.expect_seed_table(&self.core, welcome, context.packet.header.sender);
                if self.sync.sessions().may_start_session(self.core.now) {
                    let seed = SyncPeer::sender_of(context, welcome.cookie);
                    let (sync, mut cx) = self.sync_with_context();
                    sync.maybe_start_sync(&mut cx, seed, welcome.members);
                } else {
                    self.join.seeds_mut().defer_sync(welcome.seq);
                    self.sync.schedule(self.core.now);
                }
            }
        }
    }

    /// Reacts to a change of this node's address, of its claim to its ID, or of its readiness.
    pub(super) fn react_to_join(&mut self, finding: JoinFinding) {
        match finding {
            JoinFinding::None => {}
            JoinFinding::Moved => self.raise_incarnation(self.core.incarnation()),
            JoinFinding::RivalGone(rival) => {
                self.raise_incarnation(rival);
                if self.core.is_alone() {
                    self.reconnect.start_burst(&mut self.core);
                }
            }
            JoinFinding::IdLost => {
                self.enter(Lifecycle::IdLost);
                // The layers can no longer flush, and regaining the ID would cancel the leave.
                if self.flush.is_leave_pending() {
                    self.begin_leave(self.core.now);
                }
            }
            JoinFinding::IdFree => self.become_member(self.core.now),
            JoinFinding::StartedAlone => self.stop_withholding(Instant::MAX),
        }
    }

    /// Reacts to what anti-entropy has found out about the table.
    pub(super) fn react_to_sync(&mut self, findings: SyncFindings<A>) {
        if let Some(members) = findings.peer_members {
            self.join.step_initial_sync(&self.core, SyncInput::Reported { members });
        }
        if findings.may_list_departed {
            self.start_sweep();
        }
        if let Some(peer) = findings.synced_with {
            self.join.record_table_synced(
                &mut self.core,
                peer,
                self.sync.sessions().is_converged(),
            );
        }
        if let Some(peer) = findings.still_differs_from {
            let (sync, mut cx) = self.sync_with_context();
            sync.reconcile_with(&mut cx, peer);
        }
    }

    pub(super) fn sync_with_context(&mut self) -> (&mut AntiEntropy<A, S>, SyncContext<'_, A, S>) {
        (&mut self.sync, SyncContext { core: &mut self.core, rtt: &self.detector.rtt_estimator })
    }
}
