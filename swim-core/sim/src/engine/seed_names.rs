//! Seeds that are not the address of one member: DNS names, and a load balancer's virtual address.

use core::net::Ipv4Addr;
use core::time::Duration;
use std::collections::BTreeMap;

use swim_protocol::{Instant, Layered};

use super::cluster::Cluster;
use crate::scenario::SimAddress;

/// The address of the load balancer. See [`Cluster::set_backends`].
pub const VIRTUAL_ADDRESS: SimAddress = SimAddress::new(Ipv4Addr::new(172, 16, 0, 1), 7_946);

/// How long the load balancer remembers an idle flow, as in Linux.
const FLOW_TIMEOUT: Duration = Duration::from_secs(120);

/// The name server of a simulated cluster. It responds without delay.
#[derive(Debug, Default)]
pub struct NameServer {
    records: BTreeMap<String, Vec<SimAddress>>,
    /// For each name, the nodes that get other records than the rest.
    overrides: BTreeMap<String, BTreeMap<usize, Vec<SimAddress>>>,
    /// If set, each response has a random sample of at most this many records.
    pub max_records: Option<usize>,
    /// Whether a name without records does not exist. By default, its lookups fail.
    pub denies_names: bool,
    lookups: u64,
}

#[derive(Debug, Default)]
pub(crate) struct LoadBalancer {
    backends: Vec<SimAddress>,
    /// The backend for each source address, and when the flow expires.
    flows: BTreeMap<SimAddress, (SimAddress, Instant)>,
}

impl NameServer {
    /// Sets the records that all nodes get for `name`. Without records, its lookups fail.
    pub fn set_records(&mut self, name: &str, records: Vec<SimAddress>) {
        self.overrides.remove(name);
        self.records.insert(name.to_owned(), records);
    }

    /// Gives one node other records, like a stale cache, until [`set_records`](Self::set_records).
    pub fn set_records_for(&mut self, node: usize, name: &str, records: Vec<SimAddress>) {
        self.overrides.entry(name.to_owned()).or_default().insert(node, records);
    }

    /// Returns the number of lookups so far.
    pub fn lookups(&self) -> u64 {
        self.lookups
    }
}

#[doc(hidden)]
impl Cluster {
    /// Makes `node` join through a name. Returns `false` if the node is down or frozen.
    pub fn join_name(&mut self, node: usize, name: &str) -> bool {
        self.with_node(node, |node, now| node.add_seed_name(name, now).is_ok()) == Some(true)
    }

    /// Sets the addresses behind [`VIRTUAL_ADDRESS`]. Each new flow goes to a random one of them,
    /// and keeps its backend until it has been idle for two minutes.
    pub fn set_backends(&mut self, backends: Vec<SimAddress>) {
        self.load_balancer.backends = backends;
    }

    /// Responds to the lookups that a node asks for.
    pub(crate) fn resolve_names(&mut self, index: usize) {
        let process = &mut self.processes[index];
        let now = process.clock.to_local_time(self.now);
        let Some(Layered { node, .. }) = &mut process.node else { return };
        while let Some(name) = node.poll_lookup() {
            self.dns.lookups += 1;
            let own = self.dns.overrides.get(&name).and_then(|nodes| nodes.get(&index));
            let mut records = own.or(self.dns.records.get(&name)).cloned().unwrap_or_default();
            while self.dns.max_records.is_some_and(|max| records.len() > max) {
                records.swap_remove(self.rng.below(records.len()));
            }
            let has_response = !records.is_empty() || self.dns.denies_names;
            node.handle_lookup(&name, has_response.then_some(&records), now);
        }
    }

    /// Returns the backend for a packet to [`VIRTUAL_ADDRESS`], if there is one.
    pub(crate) fn pick_backend(
        &mut self,
        from: SimAddress,
        is_new_port: bool,
    ) -> Option<SimAddress> {
        let LoadBalancer { backends, flows } = &mut self.load_balancer;
        let backend = match flows.get(&from) {
            Some(&(backend, expiry)) if !is_new_port && self.now < expiry => backend,
            _ => *backends.get(self.rng.below(backends.len()))?,
        };
        flows.insert(from, (backend, self.now.saturating_add(FLOW_TIMEOUT)));
        Some(backend)
    }
}
