//! The service catalog across a network partition, with six agents on separate machines.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufReader;
use std::process::Stdio;
use std::time::{Duration, Instant};

use swim_protocol::internals::Rng;

use crate::launch::{TIMEOUT, lines_of};
use crate::machine::{Machine, next};
use crate::network::{self, Network};

/// Agents 0 to 2 are on one side of the partition, and 3 to 5 on the other.
const AGENTS: usize = 6;
const PER_SIDE: usize = 3;

struct Cluster {
    /// Owns the processes and their control sockets.
    commands: Machine,
    machines: Vec<network::Machine>,
    /// The index of each running agent in `commands`.
    running: BTreeMap<usize, usize>,
    is_partitioned: bool,
    /// The services that are registered on each agent.
    services: [BTreeSet<String>; AGENTS],
    _network: Network,
}

#[test]
#[ignore = "slow"]
fn the_changes_of_both_sides_spread_when_a_partition_heals() {
    let Some(mut cluster) = Cluster::new("ready-cut") else { return };
    for agent in [1, 5] {
        cluster.toggle_service(agent, "old");
    }
    cluster.set_partitioned(true);
    for agent in ["m0", "m4"] {
        cluster.commands.wait_for_members(agent, PER_SIDE);
    }
    for (agent, name) in [(0, "new"), (3, "new"), (4, "new"), (5, "old")] {
        cluster.toggle_service(agent, name);
    }
    // The other side never gets the service of this agent.
    cluster.kill(4);
    cluster.commands.wait_for_members("m3", PER_SIDE - 1);
    cluster.set_partitioned(false);
    assert_eq!(Vec::from_iter(cluster.expected_at(0)), ["new-0", "new-3", "old-1"]);
    cluster.start(4);
}

/// `SWIM_SEED=7` selects different faults.
#[test]
#[ignore = "slow"]
fn agents_list_the_reachable_services_after_random_kills_restarts_and_partitions() {
    let Some(mut cluster) = Cluster::new("ready-chaos") else { return };
    let seed = std::env::var("SWIM_SEED").ok().and_then(|text| text.parse().ok());
    let mut rng = Rng::new(seed.unwrap_or(1));
    for _ in 0..60 {
        let agent = rng.below(AGENTS);
        let neighbors = cluster.running.keys().filter(|it| *it / PER_SIDE == agent / PER_SIDE);
        let is_last = neighbors.count() == 1;
        match rng.below(10) {
            _ if !cluster.running.contains_key(&agent) => cluster.start(agent),
            0..6 => cluster.toggle_service(agent, ["a", "b", "c", "d"][rng.below(4)]),
            6..9 if !is_last => cluster.kill(agent),
            _ => cluster.set_partitioned(!cluster.is_partitioned),
        }
        // Vary the delay, so that faults occur both while and after the others detect the previous
        // ones.
        std::thread::sleep(Duration::from_millis(rng.below(1_500) as u64));
    }
    cluster.set_partitioned(false);
}

impl Cluster {
    fn new(test: &str) -> Option<Self> {
        let network = Network::new()?;
        let machines = (1..=AGENTS).map(|it| network.machine(&format!("10.0.0.{it}/24")));
        let mut cluster = Self {
            commands: Machine::new(test),
            machines: machines.collect(),
            running: BTreeMap::new(),
            is_partitioned: false,
            services: Default::default(),
            _network: network,
        };
        for agent in 0..AGENTS {
            cluster.spawn(agent);
        }
        for agent in 0..AGENTS {
            cluster.commands.wait_for_members(&format!("m{agent}"), AGENTS);
        }
        cluster.wait_for_all();
        Some(cluster)
    }

    /// Starts an agent, whose first response must contain the services of its side.
    fn start(&mut self, agent: usize) {
        self.spawn(agent);
        let listed = self.commands.services_when_ready(&format!("m{agent}"));
        // The services of a killed agent remain until its death is detected.
        assert!(listed.is_superset(&self.expected_at(agent)), "m{agent}: {listed:?}");
        self.wait_for_all();
    }

    /// Every second agent saves its services.
    fn spawn(&mut self, agent: usize) {
        let mut command = self.machines[agent].command(env!("CARGO_BIN_EXE_swim"));
        command.args(["agent", "--json", "--leave-on-stdin-close", "--profile", "local"]);
        command.args(["--name", &format!("m{agent}")]);
        // By default, the last agent on its side would keep listing the other side indefinitely.
        command.args(["--isolation-timeout", "1s"]);
        for seed in 1..=AGENTS {
            command.args(["--join", &format!("10.0.0.{seed}")]);
        }
        if agent % 2 == 1 {
            command.arg("--data-dir").arg(self.commands.runtime.join("data"));
        } else {
            self.services[agent].clear();
        }
        command.env("XDG_RUNTIME_DIR", &self.commands.runtime);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let lines = lines_of(BufReader::new(process.stdout.take().unwrap()));
        self.running.insert(agent, self.commands.agents.len());
        self.commands.agents.push(process);
        next(&lines, "listening");
        // An agent exits if its output is closed.
        std::thread::spawn(move || lines.iter().count());
    }

    fn kill(&mut self, agent: usize) {
        self.commands.kill(self.running.remove(&agent).unwrap());
    }

    /// Registers a service, or deregisters it if it exists.
    fn toggle_service(&mut self, agent: usize, name: &str) {
        let service = format!("{name}-{agent}");
        let target = format!("--agent=m{agent}");
        if self.services[agent].remove(&service) {
            self.commands.output(&["service", "remove", &service, &target]);
        } else {
            self.commands.output(&["service", "add", &format!("{service}:80 no-check"), &target]);
            self.services[agent].insert(service);
        }
        self.wait_for_all();
    }

    fn set_partitioned(&mut self, is_partitioned: bool) {
        self.is_partitioned = is_partitioned;
        for (agent, machine) in self.machines.iter().enumerate() {
            machine.run("nft flush ruleset");
            if is_partitioned {
                let others = ["10.0.0.4-10.0.0.6", "10.0.0.1-10.0.0.3"][agent / PER_SIDE];
                machine.run(&format!(
                    "nft add table ip cut
                     nft add chain ip cut in '{{ type filter hook input priority 0; }}'
                     nft add rule ip cut in ip saddr {others} drop"
                ));
            }
        }
        self.wait_for_all();
    }

    fn wait_for_all(&self) {
        let deadline = Instant::now() + TIMEOUT;
        for &agent in self.running.keys() {
            let expected = self.expected_at(agent);
            loop {
                let listed = self.commands.services_when_ready(&format!("m{agent}"));
                if listed == expected {
                    break;
                }
                assert!(Instant::now() < deadline, "m{agent}: {listed:?}, not {expected:?}");
                std::thread::sleep(Duration::from_millis(20));
            }
        }
    }

    /// Returns the services of the running agents that `agent` can reach.
    fn expected_at(&self, agent: usize) -> BTreeSet<String> {
        let mut expected = BTreeSet::new();
        for &other in self.running.keys() {
            if !self.is_partitioned || other / PER_SIDE == agent / PER_SIDE {
                expected.extend(self.services[other].iter().cloned());
            }
        }
        expected
    }
}
