//! Moves nodes to other addresses, and makes their addresses misleading.

use crate::engine::cluster::{Cluster, view};

impl Cluster {
    /// Gives a node a new address. The change applies immediately if the node is running, and
    /// otherwise at its next start. Does nothing if the node is frozen.
    pub fn change_address(&mut self, node: usize) {
        if self.processes[node].is_frozen() {
            return;
        }
        if self.node(node).is_some() {
            self.checks.oracle.allow_false_deaths();
            self.checks.lists.record_move(&view!(self), node);
        }
        let address = self.hosts.allocate_address(node, &mut self.network);
        self.processes[node].address = address;
        self.with_node(node, |node, now| node.set_address(address, now));
    }

    /// Makes a node send from a second address instead of the one that it advertises. It receives
    /// packets at both.
    #[doc(hidden)]
    pub fn make_multi_homed(&mut self, node: usize) {
        self.processes[node].is_multi_homed = true;
    }

    /// Drops what `senders` send to the advertised address of `node`, but not to its other ports.
    /// The checks of lists do not know this fault.
    #[doc(hidden)]
    pub fn firewall_port(&mut self, node: usize, senders: &[usize]) {
        self.processes[node].firewalled_from = senders.into();
    }

    /// [Restarts](Self::restart) a process on a new port. Its host reports the old port as closed.
    #[doc(hidden)]
    pub fn restart_on_another_port(&mut self, node: usize) {
        self.kill_process(node);
        self.processes[node].address = self.hosts.allocate_port(node, &mut self.network);
        self.start_process(node);
    }

    /// Crashes both nodes and reassigns the address of `former` to `node`, as happens with
    /// short-lived containers. `former` gets a new address at its next start.
    #[doc(hidden)]
    pub fn take_over_address(&mut self, node: usize, former: usize) {
        self.crash_host(node);
        self.crash_host(former);
        if node == former {
            return;
        }
        let address = self.processes[former].address;
        self.processes[former].lost_addresses.push(address);
        self.processes[former].address = self.hosts.allocate_address(former, &mut self.network);
        self.processes[node].address = address;
        self.hosts.reassign(node, address);
    }
}
