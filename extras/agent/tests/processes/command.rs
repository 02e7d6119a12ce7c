//! The output and the exit status of the `swim` command.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Child, ChildStderr, ChildStdout, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc::Receiver;

use serde_json::Value;

use crate::launch::{
    TIMEOUT, free_address, lines_of, member_address, swim, swim_command, text, wait,
};

#[test]
fn a_wrong_command_line_is_reported_with_exit_status_2() {
    let long_name = "n".repeat(129);
    let long_tags = [format!("a={}", "v".repeat(255)), format!("b={}", "v".repeat(255))];
    for (args, reason) in [
        (&["agent", "--tag", "zone"][..], "expected KEY=VALUE"),
        (&["agent", "--tag", "=b"], "the key is empty"),
        (&["agent", "--tag", "a=1", "--tag", "a=2"], r#"the tag "a" is given twice"#),
        (&["agent", "--tag", &long_tags[0], "--tag", &long_tags[1]], "too long together"),
        (&["agent", "--name", &long_name], "the name is too long: 129 bytes, at most 128"),
        (&["agent", "--name", ""], "the name is empty"),
        (&["agent", "--profile", "warp"], "possible values: lan, lan-fast, wan, local"),
        (&["agent", "--pause-tolerance", "soon"], "expected a duration such as 250ms"),
        (&["agent", "--pause-tolerance", "2h"], "from 1ms to 1h"),
        (&["agent", "--bind", "localhost:0"], "expected IP or IP:PORT"),
        (&["agent", "--bind", ":7946"], "expected IP or IP:PORT"),
        (&["agent", "--advertise", "here:http"], "expected HOST or HOST:PORT"),
        (&["agent", "--join", "db-1:0"], "expected HOST or HOST:PORT"),
        (&["agent", "--seed", "db-1"], "`swim agent --join HOST`"),
        (&["kv"], "no key-value store"),
        (&["kv", "put", "a", "b"], "use `swim state`"),
        (&["state", "put", "a", "b"], "run a subcommand, check its name"),
        (&["state", "--agent", "b", "get", "x"], "put it before all options"),
        (&["state", "--json", "set", "a=1"], "put it before all options"),
        (&["dance"], "unrecognized subcommand 'dance'"),
    ] {
        let output = swim(args);
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{args:?}: {stderr}");
        assert!(stderr.contains(reason), "{args:?}: {stderr}");
        assert!(!stderr.contains(&long_name), "not all of a long name: {stderr}");
        assert!(output.stdout.is_empty(), "{args:?}");
    }
}

#[test]
fn a_port_in_use_is_reported_in_one_line_with_exit_status_1() {
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = udp.local_addr().unwrap().to_string();
    let output = swim(&["agent", "--no-control", "--bind", &address]);
    assert_eq!(output.status.code(), Some(1));
    let reason = format!("{address} is in use by another process");
    assert_eq!(text(&output.stderr), format!("swim: {reason}\n"));
}

#[test]
fn an_address_of_another_machine_is_reported_in_one_line_with_exit_status_1() {
    let output = swim(&["agent", "--bind", "192.0.2.1:7946", "--no-encryption", "--no-control"]);
    assert_eq!(output.status.code(), Some(1));
    let stderr = text(&output.stderr);
    assert!(stderr.starts_with("swim: cannot listen on 192.0.2.1:7946: "), "{stderr}");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
}

#[test]
fn the_cause_of_an_error_is_printed_once() {
    let tag = format!("a={}", "x".repeat(200));
    let args = ["agent", "--no-control", "--bind", "127.0.0.1:0", "--packet-size", "127"];
    let output = swim(&[&args[..], &["--tag", &tag]].concat());
    let stderr = text(&output.stderr);
    assert_eq!(stderr.matches("the metadata is too long").count(), 1, "{stderr}");
}

#[test]
fn completions_and_manual_pages_match_the_command_line() {
    for shell in ["bash", "zsh", "fish", "powershell"] {
        let script = text(&swim(&["completions", shell]).stdout);
        assert!(script.contains("pause-tolerance") && script.contains("monitor"), "{shell}");
    }
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("man");
    let _ = fs::remove_dir_all(&directory);
    fs::create_dir_all(&directory).unwrap();
    assert!(swim(&["man", directory.to_str().unwrap()]).status.success());
    let page = fs::read_to_string(directory.join("swim-members.1")).unwrap();
    assert!(page.contains("(RTT)"));
    assert_eq!(swim(&["man", "/no/such/directory"]).status.code(), Some(1));
}

#[test]
fn help_and_version_go_to_standard_output() {
    for args in [&["--help"][..], &["agent", "--help"], &["members", "--help"]] {
        let output = swim(args);
        assert_eq!(output.status.code(), Some(0), "{args:?}");
        assert!(text(&output.stdout).contains("Examples:"), "{args:?}");
    }
    let version = format!("swim {}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(text(&swim(&["--version"]).stdout), version);
}

#[test]
fn members_see_each_others_names_tags_joins_and_leaves() {
    let mut a = Agent::start("a", &[]);
    let seed = a.address.to_string();
    let mut b = Agent::start("b", &["--join", &seed, "--tag", "zone=eu"]);
    let joined = a.wait_for("member_joined");
    assert_eq!(joined["name"], "b");
    assert_eq!(joined["tags"]["zone"], "eu");
    assert_eq!(joined["address"], b.address.to_string());
    assert_eq!(b.wait_for("member_joined")["name"], "a");

    b.close_stdin();
    assert_eq!(a.wait_for("member_left")["name"], "b");
    assert_eq!(b.wait_for("left")["event"], "left");
    assert_eq!(b.wait_for_exit().code(), Some(0));
    a.close_stdin();
    assert_eq!(a.wait_for_exit().code(), Some(0));
}

#[cfg(unix)]
#[test]
fn an_agent_leaves_on_a_signal_with_exit_status_0() {
    for signal in ["-TERM", "-INT"] {
        let mut agent = Agent::start("a", &[]);
        let pid = agent.process.id().to_string();
        assert!(Command::new("kill").args([signal, &pid]).status().unwrap().success());
        agent.wait_for("left");
        assert_eq!(agent.wait_for_exit().code(), Some(0), "{signal}");
    }
}

#[test]
fn a_seed_that_does_not_resolve_is_reported_and_the_agent_continues() {
    let mut agent = Agent::start("a", &["--label", "db", "--join", "no-such-host.invalid:7946"]);
    let unresolved = agent.wait_for("seed_unresolved");
    assert_eq!(unresolved["seed"], "no-such-host.invalid:7946");
    assert!(unresolved["reason"].as_str().unwrap().starts_with("cannot resolve"), "{unresolved}");
    agent.close_stdin();
    agent.wait_for("left");
    assert_eq!(agent.wait_for_exit().code(), Some(0));
}

#[test]
#[ignore = "slow"]
fn an_unresponsive_seed_is_reported_and_retried() {
    let silent = UdpSocket::bind((free_address().ip(), 0)).unwrap();
    let seed = silent.local_addr().unwrap();
    let mut agent = Agent::start("a", &["--join", &seed.to_string()]);
    assert_eq!(agent.wait_for("seed_unresponsive")["seed"], seed.to_string());
    drop(silent);
    let mut late = Agent::start_on(seed, "b", &[]);
    assert_eq!(agent.wait_for("joined")["seed"], seed.to_string());
    for agent in [&mut agent, &mut late] {
        agent.close_stdin();
        assert_eq!(agent.wait_for_exit().code(), Some(0));
    }
}

#[cfg(unix)]
#[test]
fn an_agent_that_was_declared_dead_reports_its_refutation() {
    let mut a = Agent::start("a", &["--no-host-pings"]);
    let seed = a.address.to_string();
    let mut b = Agent::start("b", &["--join", &seed]);
    let joined = a.wait_for("member_joined");
    let pid = b.process.id().to_string();
    let signal = |name: &str| Command::new("kill").args([name, &pid]).status().unwrap().success();
    assert!(signal("-STOP"));
    a.wait_for("member_dead");
    assert!(signal("-CONT"));
    let refuted = b.wait_for("refuted");
    assert_eq!(
        (&refuted["epoch"], &refuted["generation"]),
        (&joined["epoch"], &joined["generation"])
    );
    assert!(refuted["incarnation"].as_u64() > joined["incarnation"].as_u64());
    for agent in [&mut a, &mut b] {
        agent.close_stdin();
        assert_eq!(agent.wait_for_exit().code(), Some(0));
    }
}

/// Returns the epoch at which a new member lists `agent`.
fn epoch_of(agent: &Agent) -> u64 {
    let mut observer = Agent::start("observer", &["--join", &agent.address.to_string()]);
    let epoch = observer.wait_for("member_joined")["epoch"].as_u64().unwrap();
    observer.close_stdin();
    assert_eq!(observer.wait_for_exit().code(), Some(0));
    epoch
}

#[test]
fn an_agent_with_a_data_directory_restarts_with_a_later_epoch() {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("state-of-agents");
    let _ = fs::remove_dir_all(&directory);
    let keeping = ["--data-dir", directory.to_str().unwrap()];
    let mut first = Agent::start("a", &keeping);
    let before = epoch_of(&first);
    first.process.kill().unwrap();
    first.wait_for_exit();
    let mut second = Agent::start("a", &keeping);
    assert!(epoch_of(&second) > before);
    second.close_stdin();
    assert_eq!(second.wait_for_exit().code(), Some(0));
}

#[cfg(unix)]
#[test]
#[ignore = "slow"]
fn a_paused_agent_suspects_no_member_and_learns_that_it_was_declared_dead() {
    let mut paused = Agent::start("a", &[]);
    let seed = paused.address.to_string();
    // A response of the host would delay the death.
    let mut other = Agent::start("b", &["--join", &seed, "--no-host-pings"]);
    paused.wait_for("member_joined");
    other.wait_for("member_joined");
    let pid = paused.process.id().to_string();
    let signal = |name: &str| Command::new("kill").args([name, &pid]).status().unwrap().success();
    assert!(signal("-STOP"));
    assert_eq!(other.wait_for("member_dead")["cause"], "silence");
    assert!(signal("-CONT"));

    let mut events = paused.events_until("declared_dead");
    paused.close_stdin();
    events.extend(paused.events_until("left"));
    assert!(!events.iter().any(|event| event == "member_suspected"), "{events:?}");
    assert_eq!(paused.wait_for_exit().code(), Some(0));
    other.close_stdin();
    assert_eq!(other.wait_for_exit().code(), Some(0));
}

#[test]
fn an_unusable_data_directory_is_reported_with_exit_status_1() {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("not-a-directory");
    fs::write(&file, "in the way").unwrap();
    let directory = file.join("state");
    let output =
        swim(&["agent", "--bind", "127.0.0.1:0", "--data-dir", directory.to_str().unwrap()]);
    let stderr = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.starts_with("swim: cannot save the state of this member in "), "{stderr}");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
}

#[test]
fn diagnostics_in_a_pipe_have_no_colors() {
    let mut agent = Agent::start("a", &["-v", "--join", "127.0.0.1:9"]);
    let mut line = String::new();
    agent.stderr.read_line(&mut line).unwrap();
    assert!(line.contains("joining") && !line.contains('\u{1b}'), "{line:?}");
    agent.close_stdin();
    agent.wait_for("left");
    assert_eq!(agent.wait_for_exit().code(), Some(0));
}

#[test]
fn rust_log_selects_targets_and_log_lines_stay_off_standard_output() {
    let output = run_with_rust_log("swim::daemon::sources=info,swim_tokio=info");
    let stderr = text(&output.stderr);
    assert!(
        stderr.contains(" INFO swim::daemon::sources::status_poller: joining 127.0.0.1:9"),
        "{stderr}"
    );
    assert!(stderr.contains(" INFO swim_tokio::"), "{stderr}");
    assert!(!text(&output.stdout).contains("INFO"));
}

#[test]
fn an_invalid_rust_log_is_reported_and_ignored() {
    let stderr = text(&run_with_rust_log("info,swim=loud").stderr);
    let report = r#"swim: ignoring RUST_LOG: invalid directive "swim=loud""#;
    assert!(stderr.starts_with(report), "{stderr}");
    assert!(!stderr.contains("INFO"), "{stderr}");
}

/// Runs an agent that leaves at once, because its standard input is closed.
fn run_with_rust_log(directives: &str) -> Output {
    let output = swim_command()
        .args(["agent", "--no-control", "--bind", "127.0.0.1:0", "--join", "127.0.0.1:9"])
        .arg("--leave-on-stdin-close")
        .env("RUST_LOG", directives)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    output
}

/// An agent on a free loopback port that leaves when its standard input is closed.
struct Agent {
    process: Child,
    address: SocketAddr,
    /// `None` once its lines are forwarded to `lines`.
    stdout: Option<BufReader<ChildStdout>>,
    lines: Option<Receiver<String>>,
    stderr: BufReader<ChildStderr>,
}

impl Agent {
    fn start(name: &str, args: &[&str]) -> Self {
        Self::start_on(member_address(), name, args)
    }

    fn start_on(bind: SocketAddr, name: &str, args: &[&str]) -> Self {
        let mut process = swim_command()
            .args([
                "agent",
                "--json",
                "--leave-on-stdin-close",
                "--profile",
                "local",
                "--no-control",
            ])
            .args(["--bind", &bind.to_string(), "--name", name])
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stdout = BufReader::new(process.stdout.take().unwrap());
        let stderr = BufReader::new(process.stderr.take().unwrap());
        let mut line = String::new();
        stdout.read_line(&mut line).unwrap();
        let listening: Value = serde_json::from_str(&line).unwrap();
        assert_eq!(listening["event"], "listening");
        assert_eq!(listening["name"], name);
        assert_eq!(listening["pid"], process.id());
        let address = listening["address"].as_str().unwrap().parse().unwrap();
        Self { process, address, stdout: Some(stdout), lines: None, stderr }
    }

    /// Returns the names of all events up to the given one.
    fn events_until(&mut self, event: &str) -> Vec<String> {
        let mut names = Vec::new();
        while names.last().is_none_or(|name| name != event) {
            names.push(self.next_line()["event"].as_str().unwrap().to_owned());
        }
        names
    }

    /// Reads until the given event. Fails if the output closes first.
    fn wait_for(&mut self, event: &str) -> Value {
        loop {
            let value = self.next_line();
            if value["event"] == event {
                return value;
            }
        }
    }

    fn next_line(&mut self) -> Value {
        if let Some(stdout) = self.stdout.take() {
            self.lines = Some(lines_of(stdout));
        }
        let lines = self.lines.as_ref().unwrap();
        let line = lines.recv_timeout(TIMEOUT).unwrap_or_else(|error| panic!("no line: {error}"));
        let value: Value = serde_json::from_str(&line).unwrap();
        assert!(value["t_ms"].is_u64() && value["unix_ms"].is_u64(), "{line}");
        value
    }

    fn close_stdin(&mut self) {
        drop(self.process.stdin.take());
    }

    fn wait_for_exit(&mut self) -> ExitStatus {
        wait(&mut self.process)
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        // The process has already exited, unless the test failed.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
