//! Assigns the simulated addresses to the hosts of the nodes.

use crate::network::Network;
use crate::scenario::{SimAddress, address, address_number};

/// For each simulated address, the index of the node whose host owns it.
#[derive(Debug, Default)]
pub(crate) struct Hosts(Vec<Option<usize>>);

impl Hosts {
    /// Returns the node whose host owns `address`, which may be the node's current port or an
    /// earlier one.
    pub fn owner(&self, address: SimAddress) -> Option<usize> {
        self.0.get(address_number(address).wrapping_sub(1)).copied().flatten()
    }

    /// Replaces all addresses of a node's host with a new one.
    pub fn allocate_address(&mut self, node: usize, network: &mut Network) -> SimAddress {
        self.release_addresses(node);
        self.allocate_port(node, network)
    }

    /// Allocates an additional address for a node's host, which models a new port.
    pub fn allocate_port(&mut self, node: usize, network: &mut Network) -> SimAddress {
        let number = network.allocate_address(node, self.0.len() as u32);
        if self.0.len() < number as usize {
            self.0.resize(number as usize, None);
        }
        self.0[number as usize - 1] = Some(node);
        address(number)
    }

    /// Replaces all addresses of a node's host with one that another host has had.
    pub fn reassign(&mut self, node: usize, address: SimAddress) {
        self.release_addresses(node);
        self.0[address_number(address) - 1] = Some(node);
    }

    fn release_addresses(&mut self, node: usize) {
        for host in self.0.iter_mut().filter(|host| **host == Some(node)) {
            *host = None;
        }
    }
}
