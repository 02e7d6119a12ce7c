//! The KV store across a network partition, with six agents on separate machines.

use std::collections::BTreeMap;
use std::io::BufReader;
use std::process::Stdio;

use swim_protocol::internals::Rng;

use crate::launch::lines_of;
use crate::machine::{Machine, next};
use crate::network::{self, Network};

/// Agents 0 to 2 are on one side of the partition, and 3 to 5 on the other.
const AGENTS: usize = 6;
const PER_SIDE: usize = 3;

/// The number of the latest change of each key, and whether it has set the value to that number.
type Changes = BTreeMap<&'static str, (usize, bool)>;

struct Cluster {
    /// Owns the processes and their control sockets.
    commands: Machine,
    machines: Vec<network::Machine>,
    /// The index of each running agent in `commands`.
    running: BTreeMap<usize, usize>,
    is_partitioned: bool,
    /// The expected contents of the store on each side.
    expected: [Changes; 2],
    change_count: usize,
    _network: Network,
}

#[test]
#[ignore = "slow"]
fn the_later_write_wins_when_a_partition_heals() {
    let Some(mut cluster) = Cluster::new("values-cut") else { return };
    for key in ["flag", "mode", "gone", "left"] {
        cluster.change(1, key, true);
    }
    cluster.set_partitioned(true);
    for agent in ["m0", "m4"] {
        cluster.commands.wait_for_members(agent, PER_SIDE);
    }
    for (agent, key) in [(0, "flag"), (4, "mode"), (0, "left"), (4, "flag"), (0, "mode")] {
        cluster.change(agent, key, true);
    }
    cluster.change(4, "gone", false);
    // The other side never gets the entries of this writer.
    cluster.kill(4);
    cluster.commands.wait_for_members("m3", PER_SIDE - 1);
    cluster.set_partitioned(false);
    assert_eq!(cluster.expected_at(0), "flag=8 left=7 mode=9");
    cluster.start(4);
}

/// `SWIM_SEED=7` selects different faults.
#[test]
#[ignore = "slow"]
fn each_key_has_its_last_write_after_random_kills_restarts_and_partitions() {
    let Some(mut cluster) = Cluster::new("values-chaos") else { return };
    let seed = std::env::var("SWIM_SEED").ok().and_then(|text| text.parse().ok());
    let mut rng = Rng::new(seed.unwrap_or(1));
    for _ in 0..60 {
        let agent = rng.below(AGENTS);
        let neighbors = cluster.running.keys().filter(|it| *it / PER_SIDE == agent / PER_SIDE);
        let is_last = neighbors.count() == 1;
        match rng.below(10) {
            _ if !cluster.running.contains_key(&agent) => cluster.start(agent),
            0..6 => cluster.change(agent, ["a", "b", "c", "d"][rng.below(4)], rng.below(4) > 0),
            6..9 if !is_last => cluster.kill(agent),
            _ => cluster.set_partitioned(!cluster.is_partitioned),
        }
        // Vary the delay, so that faults occur both while and after the others detect the previous
        // ones.
        std::thread::sleep(std::time::Duration::from_millis(rng.below(1_500) as u64));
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
            expected: Default::default(),
            change_count: 0,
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

    /// Starts an agent, whose first response must contain the values of its side.
    fn start(&mut self, agent: usize) {
        self.spawn(agent);
        assert_eq!(self.commands.values(&format!("m{agent}")), self.expected_at(agent), "m{agent}");
    }

    /// Every second agent saves its values.
    fn spawn(&mut self, agent: usize) {
        let mut command = self.machines[agent].command(env!("CARGO_BIN_EXE_swim"));
        command.args(["agent", "--json", "--leave-on-stdin-close", "--profile", "local"]);
        command.args(["--name", &format!("m{agent}")]);
        for seed in 1..=AGENTS {
            command.args(["--join", &format!("10.0.0.{seed}")]);
        }
        if agent % 2 == 1 {
            command.arg("--data-dir").arg(self.commands.runtime.join("data"));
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

    fn change(&mut self, agent: usize, key: &'static str, is_set: bool) {
        self.change_count += 1;
        let value = format!("{key}={}", self.change_count);
        let change = if is_set { ["set", &value] } else { ["delete", key] };
        self.commands.output(&["kv", change[0], change[1], "--agent", &format!("m{agent}")]);
        for (side, expected) in self.expected.iter_mut().enumerate() {
            if !self.is_partitioned || side == agent / PER_SIDE {
                expected.insert(key, (self.change_count, is_set));
            }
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
        if !is_partitioned {
            let [mut latest, other] = self.expected.clone();
            for (key, change) in other {
                let known = latest.entry(key).or_insert(change);
                *known = change.max(*known);
            }
            self.expected = [latest.clone(), latest];
        }
        self.wait_for_all();
    }

    fn wait_for_all(&self) {
        for agent in self.running.keys() {
            self.commands.wait_for_values(&format!("m{agent}"), &self.expected_at(*agent));
        }
    }

    fn expected_at(&self, agent: usize) -> String {
        let set = self.expected[agent / PER_SIDE].iter().filter(|(_, (_, is_set))| *is_set);
        set.map(|(key, (number, _))| format!("{key}={number}")).collect::<Vec<_>>().join(" ")
    }
}
