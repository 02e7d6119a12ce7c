//! What the runner does for the values of the cluster: bootstrapping, and making writes durable.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::{Event, Instant, Members, NodeId, Status};
use swim_state::{VALUES_CAPABILITY, WriteId};

use crate::options::Options;
use crate::shared::{Node, ValueError};

use super::Runner;

/// The shortest time between two checks whether to bootstrap. The state wakes the runner often
/// enough while it is not synchronised.
const BOOTSTRAP_INTERVAL: Duration = Duration::from_millis(10);
/// Added for each member, because a check reads the whole table.
const BOOTSTRAP_INTERVAL_PER_MEMBER: Duration = Duration::from_micros(20);
/// A write that no other member has acknowledged after this time is saved to disk at once.
const SAVE_DELAY: Duration = Duration::from_millis(100);
/// How long a leave waits until another member has this member's writes. Docker kills a process
/// 10 s after SIGTERM.
const LEAVE_ACK_TIME_MAX: Duration = Duration::from_secs(8);
const LEAVE_ACK_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum number of dead replicas to remember. One is enough to withhold acknowledgements.
const DEAD_REPLICAS_MAX: usize = 1_024;

/// The runner's state for the values.
#[derive(Debug)]
pub(super) struct ValuesDriver {
    bootstrap_delay: Duration,
    bootstrap_at: Instant,
    /// Whether a call has waited for synchronisation. Before that, a member that is alone does not
    /// bootstrap, because the program may be about to join a cluster.
    is_awaited: bool,
    /// Members with values that have died, and have neither left nor been removed. They may be
    /// behind a partition. The member table forgets them after some minutes.
    dead_replicas: BTreeSet<NodeId>,
    /// When the current leave was requested.
    pub leave_asked_at: Instant,
}

impl ValuesDriver {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            bootstrap_delay: options.entries.unwrap_or_default().bootstrap_delay,
            bootstrap_at: Instant::ZERO,
            is_awaited: false,
            dead_replicas: BTreeSet::new(),
            leave_asked_at: Instant::ZERO,
        }
    }

    pub(super) fn note(&mut self, event: &Event<SocketAddr>, node: &Node) {
        let Some(member) = event.member().and_then(|id| node.member(id)) else { return };
        if member.status != Status::Dead {
            self.dead_replicas.remove(&member.id);
        } else if member.capabilities & VALUES_CAPABILITY != 0
            && self.dead_replicas.len() < DEAD_REPLICAS_MAX
        {
            self.dead_replicas.insert(member.id);
        }
    }
}

impl Runner {
    /// Returns whether this member is synchronised.
    pub(super) fn await_synchronisation(&mut self) -> bool {
        self.values.is_awaited = true;
        self.bootstrap_if_due();
        self.shared.view.replica().is_none_or(|replica| replica.is_complete())
    }

    pub(super) fn bootstrap_if_due(&mut self) {
        let now = self.clock.now();
        let shared = Arc::clone(&self.shared);
        let Some(mut replica) = shared.view.replica() else { return };
        if replica.state.is_complete() {
            return self.seeds.end_search();
        }
        if now < self.values.bootstrap_at {
            return;
        }
        let count = u32::try_from(self.node.live_count()).unwrap_or(u32::MAX);
        let interval = BOOTSTRAP_INTERVAL + BOOTSTRAP_INTERVAL_PER_MEMBER.saturating_mul(count);
        self.values.bootstrap_at = now.after(interval);
        replica.awaits_bootstrap = replica.state.are_peers_unsynchronised(&*self.node, now);
        let awaits_former = self.data_writer.as_ref().is_some_and(|it| it.former.are_awaited(now));
        if self.node.is_alone() && (!self.values.is_awaited || awaits_former) {
            return;
        }
        let live = self.node.members().filter(|member| member.status.is_live());
        let members: BTreeSet<_> = live.filter_map(|member| member.address).collect();
        for lookup in self.seeds.search(&members, now) {
            self.lookups.start(lookup);
        }
        let seeds = self.seeds.count(&members);
        if !replica.has_foreign_file {
            replica.state.try_bootstrap(&*self.node, seeds, self.values.bootstrap_delay, now);
        } else if replica.state.is_cluster_new(seeds, now) {
            drop(replica);
            self.note_new_cluster();
        }
    }

    /// On an operator's command: waits neither for a synchronised member nor for dead ones.
    pub(super) fn bootstrap(&mut self) -> Result<(), ValueError> {
        if !self.shared.view.replica().ok_or(ValueError::SwitchedOff)?.state.is_complete() {
            self.note_new_cluster();
        }
        self.shared.view.replica().ok_or(ValueError::SwitchedOff)?.state.bootstrap();
        self.values.dead_replicas.clear();
        self.keep_state();
        Ok(())
    }

    pub(super) fn update_values(
        &mut self,
        changes: &[(String, Option<Vec<u8>>)],
    ) -> Result<(), ValueError> {
        let mut replica = self.shared.view.replica().ok_or(ValueError::SwitchedOff)?;
        // No other member would get it.
        if self.leave_at.is_some() || !self.is_alive() {
            return Err(ValueError::Leaving);
        }
        replica.update_values(changes, self.clock.now()).map_err(ValueError::Update)
    }

    /// Asks another member, or else the disk, to store all writes so far.
    pub(super) fn make_durable(&mut self) -> Result<WriteId, ValueError> {
        let now = self.clock.now();
        let has_live_replica = self.has_live_replica();
        let mut replica = self.shared.view.replica().ok_or(ValueError::SwitchedOff)?;
        let write = replica.request_ack(&self.node, now);
        if let Some(data_writer) = &mut self.data_writer {
            data_writer.save_values_by(if has_live_replica { now.after(SAVE_DELAY) } else { now });
        } else if !has_live_replica && self.values.dead_replicas.is_empty() {
            // The whole cluster is this process, so no write can outlive it.
            replica.note_durable(write);
        }
        Ok(write)
    }

    /// When to check again whether a leave may begin. `None` if it may now.
    pub(super) fn postpone_leave(&mut self, now: Instant) -> Option<Instant> {
        let has_live_replica = self.has_live_replica();
        let mut replica = self.shared.view.replica()?;
        replica.unconfirmed_at_leave = 0;
        let is_only_replica = !has_live_replica && self.values.dead_replicas.is_empty();
        if !self.is_alive() || is_only_replica || replica.are_writes_acknowledged() {
            return None;
        }
        if has_live_replica && now.since(self.values.leave_asked_at) < LEAVE_ACK_TIME_MAX {
            replica.request_ack(&self.node, now);
            return Some(now.after(LEAVE_ACK_INTERVAL));
        }
        replica.unconfirmed_at_leave = replica.values.unconfirmed(&replica.state, &*self.node);
        None
    }

    fn note_new_cluster(&mut self) {
        if let Some(data_writer) = &mut self.data_writer {
            data_writer.note_new_cluster();
        }
    }

    fn has_live_replica(&self) -> bool {
        Members::next_after(&*self.node, self.node.id(), VALUES_CAPABILITY).is_some()
    }
}
