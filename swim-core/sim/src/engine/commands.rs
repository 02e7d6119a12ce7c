//! The commands that an application or an operator gives to a simulated node.

use core::time::Duration;

use swim_protocol::error::AddSeedError;
use swim_protocol::{Instant, Node, Status};

use super::cluster::Cluster;
use crate::process::layer::LayeredNode;
use crate::scenario::SimNode;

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

    /// Makes a node announce a planned [sleep](Node::sleep), and returns whether it accepted the
    /// command. After [`Event::Asleep`](swim_protocol::Event::Asleep), the node only responds to
    /// incoming packets until it is [powered off](Self::power_off).
    pub fn sleep(&mut self, node: usize, duration: Duration) -> bool {
        self.checks.lists.record_node_fault(node, self.now);
        self.with_node(node, |node, now| node.sleep(duration, now).is_ok()) == Some(true)
    }

    /// Makes a node send the pending data of its layer, and then leave the cluster. Its process
    /// keeps running until it is crashed.
    pub fn leave(&mut self, node: usize) {
        self.checks.lists.record_node_fault(node, self.now);
        self.with_layered_node(node, |node, now| node.leave(now));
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
            let id = self.id(other);
            let listed = self.node(node).and_then(|node| node.member(id));
            let Some(dead) = listed.filter(|it| it.status == Status::Dead || it.withheld) else {
                continue;
            };
            let incarnation = Some(dead.incarnation);
            for process in self.processes.iter_mut().filter(|process| process.id == id) {
                process.removed_at = process.removed_at.max(incarnation);
            }
            self.with_node(node, |node, now| node.force_leave(id, now));
        }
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
