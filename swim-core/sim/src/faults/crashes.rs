//! Crashes, kills and restarts processes.

use swim_protocol::Identity;

use crate::engine::cluster::Cluster;
use crate::engine::snapshot::decode_records;

impl Cluster {
    /// Crashes a process together with its host, so packets sent to it are silently lost.
    pub fn crash_host(&mut self, node: usize) {
        self.stop_process(node, false);
    }

    /// Kills a process but leaves its host running. The host responds to packets for the process
    /// with ICMP [port unreachable](swim_protocol::Node::handle_port_unreachable) errors, which
    /// can themselves be lost.
    pub fn kill_process(&mut self, node: usize) {
        self.stop_process(node, true);
    }

    /// Restarts a process with the same ID, crashing it first if it is running.
    /// The restarted node does not know any peers, so either call [`join`](Self::join) afterward or
    /// [restart it from a snapshot](Self::restart_from_snapshot) instead.
    pub fn restart(&mut self, node: usize) {
        self.crash_host(node);
        self.start_process(node);
    }

    /// Restarts a process from its last snapshot, with a higher incarnation and its saved peers.
    /// Crashes the process first if it is running. Without a snapshot, this is equivalent to
    /// [`restart`](Self::restart).
    #[doc(hidden)]
    pub fn restart_from_snapshot(&mut self, node: usize) {
        self.crash_host(node);
        let process = &self.processes[node];
        let mut identity = Identity::new(process.id, process.address);
        if let Some(incarnation) = self.saved_incarnation(node) {
            identity.epoch = incarnation.epoch().saturating_add(1);
        }
        self.start_with_identity(node, identity);
        self.checks.contacts.record_restore(node);
        self.checks.placement.record_restore(node);
        let process = &mut self.processes[node];
        process.restored = decode_records(&process.disk).collect();
        let records = process.restored.clone();
        self.with_node(node, |node, now| node.restore(records, now));
    }

    /// Gives the next process of a node the secret, and so the generation, of its latest one. A
    /// restart repeats a generation by chance once in 65,536 times.
    pub fn repeat_generation(&mut self, node: usize) {
        self.processes[node].repeats_secret = true;
    }
}
