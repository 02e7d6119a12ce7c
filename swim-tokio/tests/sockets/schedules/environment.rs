//! What all processes share: the network, DNS, their disks, and the history of the run.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swim_test_support::schedules::trace;
use swim_tokio::net::{Resolver, Seed};
use swim_tokio::testing::TestNetwork;
use swim_tokio::{NodeId, Snapshot};
use tokio::time::{Instant, sleep};

use super::millis;
use super::schedule::{Host, MAX_HOSTS, Schedule, Target};

const SERVICE: &str = "service";

pub struct Environment {
    pub network: TestNetwork,
    /// The hosts behind [`Target::Service`].
    pub records: Arc<Mutex<Vec<Host>>>,
    /// The saved state of each member, which moves with it to another host.
    pub disks: [RefCell<Snapshot>; MAX_HOSTS],
    /// Whether anything has happened that can make a member suspect another.
    pub has_faults: Cell<bool>,
    /// Whether a process has had a table that may not hold the cluster.
    pub has_small_tables: Cell<bool>,
    /// The members that have left or been removed at any time.
    pub departed: RefCell<Vec<NodeId>>,
    /// Whether each host has started a process, and has not asked it to leave.
    pub is_responsive: [Cell<bool>; MAX_HOSTS],
    started_at: Instant,
}

impl Environment {
    pub fn new(schedule: &Schedule) -> Self {
        let network = TestNetwork::new(schedule.rng_seed);
        network.set_delay(millis(1)..=millis(schedule.delay_ms));
        // Addresses are assigned on first use, and must not change while a schedule shrinks.
        for host in 0..MAX_HOSTS {
            network.address(&host_name(host));
        }
        Self {
            network,
            records: Arc::new(Mutex::new(vec![0, 1, 2])),
            disks: Default::default(),
            has_faults: Cell::new(false),
            has_small_tables: Cell::new(false),
            departed: RefCell::default(),
            is_responsive: Default::default(),
            started_at: Instant::now(),
        }
    }

    pub fn address(&self, host: Host) -> SocketAddr {
        self.network.address(&host_name(host))
    }

    pub fn seeds(&self, targets: &[Target]) -> Vec<Seed> {
        targets.iter().map(|&target| self.seed(target)).collect()
    }

    pub fn seed(&self, target: Target) -> Seed {
        match target {
            Target::Address(host) => self.address(host).into(),
            Target::Name(host) => host_name(host).into(),
            Target::Service => SERVICE.into(),
        }
    }

    /// Unlike the network's own resolver, this one can be slow.
    pub fn resolver(&self, delay: Duration) -> Resolver {
        let network = self.network.clone();
        let records = Arc::clone(&self.records);
        Resolver::new(move |name, _| {
            let addresses = if name == SERVICE {
                let hosts = records.lock().unwrap();
                hosts.iter().map(|&host| network.address(&host_name(host))).collect()
            } else {
                vec![network.address(&name)]
            };
            async move {
                sleep(delay).await;
                if addresses.is_empty() { Err(ErrorKind::NotFound.into()) } else { Ok(addresses) }
            }
        })
    }

    pub fn log(&self, line: fmt::Arguments<'_>) {
        trace(|| format!("{:9.3} s  {line}", self.started_at.elapsed().as_secs_f64()));
    }
}

pub fn host_name(host: Host) -> String {
    format!("h{host}")
}

pub fn member_id(name: Host) -> NodeId {
    NodeId::from_name(&host_name(name))
}
