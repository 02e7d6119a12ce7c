//! Test harness that runs swim agents on this machine and reads process output.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use serde_json::Value;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, Question, TYPE};

pub use swim_test_support::{free_address, member_address};

/// Far longer than any step of a test takes, so that only a hang reaches it.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the path of the `swim` binary next to the `swim-serf` under test. The binary belongs to
/// another package, so the first call builds it.
pub fn swim_program() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| {
        let folder = Path::new(env!("CARGO_BIN_EXE_swim-serf")).parent().unwrap();
        let name = folder.file_name().unwrap().to_str().unwrap();
        let profile = if name == "debug" { "dev" } else { name };
        let status = Command::new(env!("CARGO"))
            .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."))
            // These are the targets of `cargo test` with its features, so nothing is built twice.
            .args(["build", "--bins", "--examples", "--profile", profile, "--target-dir"])
            .arg(folder.parent().unwrap())
            .status();
        assert!(status.unwrap().success(), "swim cannot be built");
        folder.join("swim")
    })
}

/// The agents of one test, and the directory of their sockets.
pub struct Machine {
    pub runtime: PathBuf,
    pub agents: Vec<Child>,
}

impl Machine {
    /// Socket paths have a length limit, so the directory is not inside the build directory.
    pub fn new(test: &str) -> Self {
        let runtime = std::env::temp_dir().join(format!("swim-{test}-{}", std::process::id()));
        fs::create_dir_all(&runtime).unwrap();
        Self { runtime, agents: Vec::new() }
    }

    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(swim_program());
        command.args(args).env("XDG_RUNTIME_DIR", &self.runtime);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Runs a command to completion.
    pub fn swim(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }

    /// Returns the standard output of a command that must succeed.
    pub fn output(&self, args: &[&str]) -> String {
        let output = self.swim(args);
        assert_eq!(output.status.code(), Some(0), "{args:?}: {}", text(&output.stderr));
        text(&output.stdout)
    }

    /// Returns the standard error of a command that must fail with `status`.
    pub fn failure(&self, args: &[&str], status: i32) -> String {
        let output = self.swim(args);
        assert_eq!(output.status.code(), Some(status), "{args:?}: {}", text(&output.stderr));
        text(&output.stderr)
    }

    /// Starts an agent, and returns its address.
    pub fn start(&mut self, name: &str, args: &[&str]) -> String {
        let bind = member_address().to_string();
        let agent = ["agent", "--json", "--profile", "local", "--bind", &bind, "--name"];
        let mut process = self.command(&agent).arg(name).args(args).spawn().unwrap();
        let lines = lines_of(BufReader::new(process.stdout.take().unwrap()));
        self.agents.push(process);
        next(&lines, "listening")["address"].as_str().unwrap().to_owned()
    }

    pub fn wait_for_members(&self, agent: &str, count: usize) {
        self.wait_until(agent, "alive", count);
    }

    /// Waits until an agent lists `count` members with the given status.
    pub fn wait_until(&self, agent: &str, status: &str, count: usize) {
        let deadline = Instant::now() + TIMEOUT;
        let members = ["members", "--status", status, "--json", "--agent", agent];
        while self.output(&members).lines().count() != count {
            assert!(Instant::now() < deadline, "{}", self.output(&members));
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for agent in &mut self.agents {
            let _ = agent.kill();
            let _ = agent.wait();
        }
        let _ = fs::remove_dir_all(&self.runtime);
    }
}

/// Reads lines until the given event appears, and returns it.
pub fn next(lines: &Receiver<String>, event: &str) -> Value {
    loop {
        let line = lines.recv_timeout(TIMEOUT).unwrap_or_else(|error| panic!("{event}: {error}"));
        let line: Value = serde_json::from_str(&line).unwrap();
        if line["event"] == event {
            return line;
        }
    }
}

/// Waits for a process to exit.
pub fn wait(process: &mut Child) -> ExitStatus {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(status) = process.try_wait().unwrap() {
            return status;
        }
        assert!(Instant::now() < deadline, "the process did not exit");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Forwards lines, so that reading can time out.
pub fn lines_of(output: impl BufRead + Send + 'static) -> Receiver<String> {
    let (sender, receiver) = channel();
    std::thread::spawn(move || {
        for line in output.lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    receiver
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Resolves a name to its IPv4 addresses.
pub fn addresses_in_dns(server: SocketAddr, name: &str) -> Vec<IpAddr> {
    let mut request = Packet::new_query(7);
    let name = Name::new(name).unwrap();
    request.questions.push(Question::new(name, TYPE::A.into(), CLASS::IN.into(), false));
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.send_to(&request.build_bytes_vec().unwrap(), server).unwrap();
    let mut answer = [0; 2_048];
    let len = socket.recv(&mut answer).unwrap();
    let answer = Packet::parse(&answer[..len]).unwrap();
    let addresses = answer.answers.iter().map(|record| match &record.rdata {
        RData::A(address) => Ipv4Addr::from(address.address).into(),
        other => panic!("{other:?}"),
    });
    addresses.collect()
}
