//! Many members on one machine, and what they have received.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use crate::network::{Machine, Network};

use super::member::{ADDRESSES, PROGRAM};

/// Far longer than any step takes, even on a machine that runs other tests too.
const TIMEOUT: Duration = Duration::from_secs(400);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The port of the first process.
const FIRST_PORT: usize = 20_000;

/// A machine with a process for each member.
pub struct Cluster {
    machine: Machine,
    pub processes: Vec<Process>,
    _network: Network,
}

impl Cluster {
    /// Starts the members, and waits until they know each other. Returns `None` if namespaces are
    /// unavailable.
    pub fn start(count: usize) -> Option<Self> {
        let network = Network::new()?;
        let machine = network.machine("10.0.0.1/24");
        let processes = (0..count).map(|number| Process::start(&machine, number)).collect();
        let cluster = Self { machine, processes, _network: network };
        cluster.wait_until_joined();
        Some(cluster)
    }

    pub fn wait_until_joined(&self) {
        let count = self.processes.len();
        wait_for("all know all", || self.processes.iter().all(|it| it.log().members == count));
    }

    /// Drops one in ten packets from now on.
    pub fn lose_packets(&self) {
        self.machine.run(
            "nft add table inet loss
             nft add chain inet loss in '{ type filter hook input priority 0; }'
             nft add rule inet loss in meta l4proto udp numgen random mod 10 == 0 drop",
        );
    }

    /// Kills a process. It can be started again.
    pub fn kill(&mut self, number: usize) {
        self.processes[number].stop();
    }

    pub fn restart(&mut self, number: usize) {
        self.processes[number] = Process::start(&self.machine, number);
    }
}

/// A message that has arrived. Times are in microseconds.
#[derive(Debug)]
pub struct Arrival {
    pub number: u64,
    pub len: u64,
    pub sent: u64,
    pub arrived: u64,
}

/// What a process has printed.
#[derive(Debug, Default)]
pub struct Log {
    pub started: u64,
    members: usize,
    /// By the ID of the sender.
    pub arrivals: BTreeMap<String, Vec<Arrival>>,
    /// The message bytes that the process has sent, and the bytes that it has received as
    /// duplicates.
    pub counters: Option<(u64, u64)>,
    /// Lines that no process should print.
    pub others: Vec<String>,
}

impl Log {
    fn read(&mut self, line: &str) {
        let (kind, rest) = line.split_once(' ').unwrap_or((line, ""));
        match kind {
            "started" => self.started = rest.parse().expect("a time"),
            "members" => self.members = rest.parse().expect("a number"),
            "counters" => {
                let (sent, again) = rest.split_once(' ').expect("two numbers");
                let number = |text: &str| text.parse().expect("a number");
                self.counters = Some((number(sent), number(again)));
            }
            "message" => {
                let (from, numbers) = rest.split_once(' ').expect("a sender");
                let numbers = numbers.split(' ').map(|number| number.parse().expect("a number"));
                let [number, len, sent, arrived] = numbers.collect::<Vec<_>>()[..] else {
                    panic!("{line}")
                };
                let arrivals = self.arrivals.entry(from.to_owned()).or_default();
                arrivals.push(Arrival { number, len, sent, arrived });
            }
            // Output of the test harness.
            "" | "running" | "test" => {}
            _ => self.others.push(line.to_owned()),
        }
    }
}

/// A member, and what it has printed.
pub struct Process {
    pub name: String,
    child: Child,
    log: Arc<Mutex<Log>>,
}

impl Process {
    fn start(machine: &Machine, number: usize) -> Self {
        let address = |number| format!("127.0.0.1:{}", FIRST_PORT + number);
        let (name, seed) = (address(number), address(usize::from(number == 0)));
        let mut command = machine.command(env::current_exe().expect("a path"));
        command.args(["--exact", PROGRAM, "--ignored", "--nocapture"]);
        command.env(ADDRESSES, format!("{name} {seed}"));
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("nsenter starts");
        let log = Arc::new(Mutex::new(Log::default()));
        let (lines, written) = (child.stdout.take().expect("piped"), Arc::clone(&log));
        thread::spawn(move || {
            for line in BufReader::new(lines).lines().map_while(Result::ok) {
                written.lock().expect("valid lines").read(&line);
            }
        });
        Self { name, child, log }
    }

    /// Writes a line to its standard input.
    pub fn command(&mut self, command: &str) {
        let stdin = self.child.stdin.as_mut().expect("piped");
        writeln!(stdin, "{command}").expect("it runs");
    }

    pub fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().expect("valid lines")
    }

    /// Returns the CPU time that the process has used.
    pub fn cpu_time(&self) -> Duration {
        let threads = fs::read_dir(format!("/proc/{}/task", self.child.id())).expect("it runs");
        let used = threads.map(|thread| {
            let path = thread.expect("readable").path().join("schedstat");
            let stat = fs::read_to_string(path).unwrap_or_default();
            stat.split(' ').next().and_then(|nanos| nanos.parse().ok()).unwrap_or(0)
        });
        Duration::from_nanos(used.sum())
    }

    fn stop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Waits until a condition holds.
pub fn wait_for(what: &str, is_true: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_true() {
        assert!(Instant::now() < deadline, "never: {what}");
        thread::sleep(POLL_INTERVAL);
    }
}
