//! The commands that an application or an operator gives to a simulated node.

use swim_protocol::error::AddSeedError;
use swim_protocol::{Instant, Node, Status};

use super::cluster::Cluster;
use crate::process::layer::LayeredNode;
use crate::rule;
use crate::scenario::SimNode;
use crate::violation::require;

impl Cluster {
    /// Makes `node` join the cluster through `seed`. Returns `false` if the node is down or frozen.
    pub fn join(&mut self, node: usize, seed: usize) -> bool {
        let seed = self.processes[seed].address;
        let outcome = self.with_node(node, |node, now| node.add_seed(seed, now));
        self.was_seed_list_full |= outcome == Some(Err(AddSeedError::TooManySeeds));
        let accepted = outcome == Some(Ok(())) && self.node(node).map(Node::address) != Some(seed);
        if accepted {
            self.processes[node].seeds.insert(seed);
        }
        accepted
    }

    /// Makes all other nodes join the cluster through `seed`.
    pub fn join_all(&mut self, seed: usize) {
        for node in (0..self.processes.len()).filter(|&node| node != seed) {
            self.join(node, seed);
        }
    }

    /// Makes a node that has left rejoin the cluster.
    pub fn rejoin(&mut self, node: usize) {
        if let Some(observers) = &mut self.checks.observers
            && self.processes[node].is_responsive()
        {
            observers.record_rejoin(node);
        }
        self.with_node(node, |node, now| node.rejoin(now));
    }

    /// Sets a node's metadata, and returns whether the node accepted the command. Unchanged
    /// metadata is gossiped at a new incarnation too, so that a test can cause an update with it.
    pub fn set_metadata(&mut self, node: usize, metadata: &[u8]) -> bool {
        let result = self.with_node(node, |node, now| {
            if metadata == node.local().metadata {
                node.announce_metadata_again(now);
            }
            node.set_metadata(metadata, now)
        });
        result == Some(Ok(()))
    }

    /// Calls `force_leave` for every member that `node` lists as dead, as a cleanup job would.
    pub fn remove_dead_members(&mut self, node: usize) {
        for other in 0..self.len() {
            let listed = self.node(node).and_then(|node| node.member(self.id(other)));
            if listed.is_some_and(|it| it.status == Status::Dead || it.withheld) {
                self.remove(node, other);
            }
        }
    }

    /// Calls `force_leave` on `node` for `target`, if it lists that member. Returns whether the
    /// node accepted the command.
    pub fn remove(&mut self, node: usize, target: usize) -> bool {
        let id = self.id(target);
        let Some(remover) = self.node(node).filter(|_| self.is_responsive(node)) else {
            return false;
        };
        let Some(listed) = remover.member(id) else { return false };
        let (is_absent, incarnation) = (listed.asleep && id != remover.id(), listed.incarnation);
        let may_accept = listed.status != Status::Alive || listed.withheld || is_absent;
        for process in self.processes.iter_mut().filter(|it| it.id == id && may_accept) {
            process.removed_at = process.removed_at.max(Some(incarnation));
        }
        let is_accepted =
            self.with_node(node, |node, now| node.force_leave(id, now)) == Some(Ok(()));
        let expected = "an absent member can be removed";
        let outcome = require(rule::ABSENCE_KEEPS_ITS_PLACE, expected, is_accepted || !is_absent);
        self.record_first_violation(node, outcome);
        is_accepted
    }

    /// Runs `method` on a node and then polls the node's output. Returns `None` without running
    /// `method` if the process is down or frozen.
    pub fn with_node<R>(
        &mut self,
        node: usize,
        method: impl FnOnce(&mut SimNode, Instant) -> R,
    ) -> Option<R> {
        self.with_layered_node(node, |layered, now| method(&mut layered.node, now))
    }

    pub(crate) fn with_layered_node<R>(
        &mut self,
        node: usize,
        method: impl FnOnce(&mut LayeredNode, Instant) -> R,
    ) -> Option<R> {
        let process = &mut self.processes[node];
        if !process.is_responsive() {
            return None;
        }
        let now = process.clock.to_local_time(self.now);
        let result = method(process.node.as_mut()?, now);
        let outcome = self.drain_output(node).and_then(|()| self.check_and_schedule_deadline(node));
        self.record_first_violation(node, outcome);
        Some(result)
    }
}
