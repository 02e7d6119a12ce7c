//! An emulated board: a QEMU process, its console output and its console commands.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use swim_embassy::swim_protocol::NodeId;

use super::firmware::QEMU;
use super::lan::Port;
use super::watchdog::MAX_TEST;

/// Lifetime limit for a board, in case the test process is killed. No test runs this long.
const MAX_LIFE_SECONDS: u64 = MAX_TEST.as_secs() + 10;
/// How long a board may take to respond on a busy machine.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const EXIT_POLL: Duration = Duration::from_millis(10);

/// A running board, which is killed on drop.
pub struct Board {
    pub name: String,
    pub ip: Ipv4Addr,
    process: Child,
    console: ChildStdin,
    lines: Receiver<String>,
    /// All of its console output so far.
    log: Vec<String>,
}

/// The state of each member, as the firmware prints it: "alive", "suspect", "dead", "left".
pub type View = BTreeMap<NodeId, String>;

impl Board {
    /// Boots a board that joins a cluster through `seeds`.
    pub fn start(image: &Path, name: &str, port: &Port, seeds: &[SocketAddrV4]) -> Self {
        let mut arguments = vec![
            format!("ip={}", port.address.ip()),
            format!("port={}", port.address.port()),
            format!("name={name}"),
            format!("exit-after={MAX_LIFE_SECONDS}"),
        ];
        arguments.extend(seeds.iter().map(|seed| format!("join={seed}")));
        let arguments = arguments.iter().map(|argument| format!(",arg={argument}"));
        let semihosting = "enable=on,target=native,arg=board".to_owned();
        let mut process = Command::new(QEMU)
            .args(["-M", "mps2-an385", "-display", "none", "-monitor", "none", "-serial", "stdio"])
            .arg("-kernel")
            .arg(image)
            .arg("-semihosting-config")
            .arg(arguments.fold(semihosting, |all, argument| all + &argument))
            .args(["-netdev", &port.netdev("lan")])
            .args(["-net", &format!("nic,netdev=lan,macaddr={}", port.mac)])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("QEMU starts");
        let console = process.stdin.take().expect("piped");
        let lines = read_lines(process.stdout.take().expect("piped"));
        let (name, ip) = (name.to_owned(), *port.address.ip());
        Self { name, ip, process, console, lines, log: Vec::new() }
    }

    pub fn id(&self) -> NodeId {
        NodeId::from_name(&self.name)
    }

    /// Sends a console command.
    pub fn send_command(&mut self, command: &str) {
        writeln!(self.console, "{command}").expect("the board runs");
    }

    /// Returns the member statuses that the board currently reports.
    pub fn view(&mut self) -> View {
        let before = self.log.len();
        self.send_command("members");
        self.wait_for("members ");
        let members = self.log[before..].iter().filter(|line| line.starts_with("member "));
        members.map(|line| (id(line), value(line, "status").to_owned())).collect()
    }

    /// Returns the members that the board has ever reported as dead.
    pub fn dead(&mut self) -> Vec<NodeId> {
        self.members_with_event("dead")
    }

    /// Returns the members that the board has suspected, or heard reported as suspect.
    pub fn suspected(&mut self) -> Vec<NodeId> {
        self.members_with_event("suspected")
    }

    /// Returns the console output since the last [`clear_log`](Self::clear_log).
    pub fn log(&mut self) -> &[String] {
        self.read_pending_output();
        &self.log
    }

    pub fn clear_log(&mut self) {
        self.read_pending_output();
        self.log.clear();
    }

    fn members_with_event(&mut self, event: &str) -> Vec<NodeId> {
        let prefix = format!("event={event} ");
        self.log().iter().filter(|line| line.starts_with(&prefix)).map(|line| id(line)).collect()
    }

    /// Waits for the next unconsumed line that starts with `prefix`.
    pub fn wait_for(&mut self, prefix: &str) -> String {
        let deadline = Instant::now() + RESPONSE_TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let Ok(line) = self.lines.recv_timeout(left) else {
                panic!("{} never said {prefix:?}, but\n{}", self.name, self.log.join("\n"));
            };
            self.log.push(line.clone());
            if line.starts_with(prefix) {
                return line;
            }
        }
    }

    /// Powers the board off without warning. (On SIGTERM, QEMU would exit with code 0.)
    pub fn kill(mut self) {
        self.process.kill().expect("it runs");
        self.process.wait().expect("it was killed");
    }

    /// Waits for the firmware to exit, and returns its exit code and console output.
    pub fn wait_for_exit(mut self) -> (i32, Vec<String>) {
        let deadline = Instant::now() + RESPONSE_TIMEOUT;
        loop {
            if let Some(status) = self.process.try_wait().expect("a child") {
                self.read_remaining_output();
                return (status.code().expect("not killed"), std::mem::take(&mut self.log));
            }
            assert!(
                Instant::now() < deadline,
                "{} does not end\n{}",
                self.name,
                self.log.join("\n")
            );
            thread::sleep(EXIT_POLL);
        }
    }

    fn read_pending_output(&mut self) {
        self.log.extend(self.lines.try_iter());
    }

    fn read_remaining_output(&mut self) {
        self.log.extend(self.lines.iter());
    }
}

impl Drop for Board {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
        if thread::panicking() {
            self.read_pending_output();
            self.log.retain(|line| !line.starts_with("member "));
            eprintln!("{} said:\n{}", self.name, self.log.join("\n"));
        }
    }
}

fn read_lines(output: ChildStdout) -> Receiver<String> {
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            if sender.send(line.trim_end().to_owned()).is_err() {
                return;
            }
        }
    });
    lines
}

/// Returns the value of `key` in a line of `key=value` pairs.
pub fn value<'a>(line: &'a str, key: &str) -> &'a str {
    let mut pairs = line.split(' ').filter_map(|word| word.split_once('='));
    let pair = pairs.find(|(name, _)| *name == key);
    pair.unwrap_or_else(|| panic!("no {key} in {line:?}")).1
}

fn id(line: &str) -> NodeId {
    parse_id(value(line, "id")).unwrap_or_else(|| panic!("no id in {line:?}"))
}

/// Parses an ID as the firmware prints it.
pub fn parse_id(id: &str) -> Option<NodeId> {
    u64::from_str_radix(id, 16).ok().map(NodeId::new)
}
