//! The output and the exit status of `swim replay`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use swim_sim::{Cluster, Link, Scenario, storage};
use swim_trace::{AddressKind, Trace};

use crate::launch::{TIMEOUT, json_lines, lines_of, member_address, swim, text, wait};

/// A new empty directory.
fn directory(name: &str) -> PathBuf {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let _ = fs::remove_dir_all(&directory);
    fs::create_dir_all(&directory).unwrap();
    directory
}

fn path(directory: &Path, file: &str) -> String {
    directory.join(file).to_str().unwrap().to_owned()
}

#[test]
fn a_replay_shows_why_a_simulated_node_was_declared_dead() {
    let directory = directory("replay-simulated");
    let file = path(&directory, "crash.trace");
    record_a_crash(&file);

    let output = swim(&["replay", &file]);
    let shown = text(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    assert!(shown.contains(" packets, identical\n8 nodes, "), "{shown}");

    let lines = json_lines(&text(&swim(&["replay", &file, "--json"]).stdout));
    assert!(lines[0]["packets"].as_u64() > Some(100) && lines[0]["identical"] == true);
    let dead = lines.iter().find(|line| line["events"]["dead"].as_u64() == Some(7));
    let dead = &dead.expect("seven nodes declare the death")["id"];

    let member = dead.as_str().expect("an id");
    let output = swim(&["replay", &file, "--member", member, "--json"]);
    let lines = json_lines(&text(&output.stdout));
    let with = |text: &str| {
        let has = |line: &&Value| line["text"].as_str().is_some_and(|it| it.contains(text));
        lines.iter().filter(has).collect::<Vec<_>>()
    };
    let suspicion = with(" relays got no ack either (")[0];
    let accuser = suspicion["name"].as_str().expect("a name");
    let names_it = |line: &&Value| line["text"].as_str().is_some_and(|it| it.contains(accuser));
    assert!(with("suspected by ").iter().any(names_it), "{lines:#?}");
    let dead: BTreeSet<_> = with("dead").iter().map(|line| line["node"].as_u64()).collect();
    assert_eq!(dead.len(), 7, "{lines:#?}");

    let node = suspicion["node"].to_string();
    let output = swim(&["replay", &file, "--member", member, "--node", &node]);
    let shown = text(&output.stdout);
    assert!(shown.contains("no ack to direct pings, ") && shown.contains("dead"), "{shown}");
    let other = format!("node {}", if node == "0" { 1 } else { 0 });
    assert!(!shown.contains(&other), "{shown}");

    check_damaged(&directory, &file);
}

/// Records eight nodes with 10 % packet loss, of which one crashes.
fn record_a_crash(file: &str) {
    let scenario = Scenario {
        link: Link::lan().with_loss(100),
        ..Scenario::new("recorded_crash", 1, storage::server(16, 0))
    };
    let mut cluster = Cluster::new(scenario);
    let file = BufWriter::new(File::create(file).unwrap());
    let trace = Trace::new(file, AddressKind::SocketV4, 1 << 24).unwrap();
    cluster.enable_trace_recording(trace.clone());
    cluster.add_nodes(8);
    cluster.fill_tables();
    cluster.run_for(Duration::from_secs(5)).unwrap();
    cluster.crash_host(3);
    cluster.run_until(Duration::from_secs(60), Cluster::all_tables_complete).unwrap().unwrap();
    trace.close().unwrap();
}

/// The replay of a damaged trace reports the first difference.
fn check_damaged(directory: &Path, file: &str) {
    let (bytes, damaged) = (fs::read(file).unwrap(), path(directory, "damaged.trace"));
    let error = (bytes.len() / 2..).step_by(97).take(40).find_map(|offset| {
        let mut bytes = bytes.clone();
        bytes[offset] ^= 1;
        fs::write(&damaged, bytes).unwrap();
        let output = swim(&["replay", &damaged]);
        let error = text(&output.stderr);
        assert!(output.status.success() || output.status.code() == Some(1), "{error}");
        error.contains("a different packet: expected ").then_some(error)
    });
    let error = error.expect("one of the forty bytes belongs to a packet");
    assert!(error.contains(" after input ") && error.contains(", got "), "{error}");
}

/// An agent that records a trace.
struct Agent {
    process: Child,
    lines: std::sync::mpsc::Receiver<String>,
    address: String,
}

impl Agent {
    fn start(directory: &Path, name: &str, args: &[&str]) -> Self {
        let mut process = Command::new(env!("CARGO_BIN_EXE_swim"))
            .args(["agent", "--no-control", "--profile", "local", "--json", "--name", name])
            .args(["--bind", &member_address().to_string()])
            .args(["--leave-on-stdin-close", "--trace", &path(directory, name)])
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stdout = BufReader::new(process.stdout.take().unwrap());
        let mut first = String::new();
        stdout.read_line(&mut first).unwrap();
        let first: Value = serde_json::from_str(&first).unwrap();
        let address = first["address"].as_str().unwrap().to_owned();
        Self { process, lines: lines_of(stdout), address }
    }

    fn wait_for(&self, event: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let line = self.lines.recv_timeout(left).unwrap_or_else(|_| panic!("never: {event}"));
            if line.contains(event) {
                return;
            }
        }
    }

    fn leave(&mut self) {
        drop(self.process.stdin.take());
        assert!(wait(&mut self.process).success());
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Records two agents, of which the second one is killed.
fn record_a_kill(directory: &Path, args: &[&str]) {
    let mut observer = Agent::start(directory, "observer", args);
    let joining = [args, &["--join", &observer.address]].concat();
    let mut victim = Agent::start(directory, "victim", &joining);
    observer.wait_for("member_joined");
    victim.wait_for("member_joined");
    std::thread::sleep(std::time::Duration::from_millis(1_500));
    victim.process.kill().unwrap();
    wait(&mut victim.process);
    observer.wait_for("member_dead");
    observer.leave();
}

#[test]
fn a_replay_shows_why_an_agent_declared_another_one_dead() {
    let directory = directory("replay-agents");
    record_a_kill(&directory, &["--pause-tolerance", "500ms"]);
    for name in ["observer", "victim"] {
        let output = swim(&["replay", &path(&directory, name)]);
        assert_eq!(output.status.code(), Some(0), "{name}: {}", text(&output.stderr));
    }
    let output = swim(&["replay", &path(&directory, "observer"), "--member", "victim"]);
    let shown = text(&output.stdout);
    for part in [", identical\n", " joined\n", " declared dead, "] {
        assert!(shown.contains(part), "no {part:?} in {shown}");
    }
    let output = swim(&["replay", &path(&directory, "observer"), "--member", "unknown"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(
        text(&output.stderr).contains("no member in the trace has the name, id or address unknown")
    );
}

#[test]
fn a_replay_of_encrypted_packets_needs_the_key() {
    let directory = directory("replay-encrypted");
    let keys = path(&directory, "swim.keys");
    let id = text(&swim(&["keygen", "--out", &keys]).stdout).trim().to_owned();
    record_a_kill(&directory, &["--pause-tolerance", "500ms", "--key-file", &keys]);
    let file = path(&directory, "observer");
    let output = swim(&["replay", &file]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains(&format!("encrypted with key {id}")), "{id}");
    let args = ["replay", &file, "--key-file", &keys, "--member", "victim"];
    let output = swim(&args);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    assert!(text(&output.stdout).contains(" declared dead, "), "{}", text(&output.stdout));
}

#[test]
fn a_file_that_is_not_a_trace_is_rejected() {
    let directory = directory("replay-nothing");
    let file = path(&directory, "notes.txt");
    fs::write(&file, "some notes").unwrap();
    let output = swim(&["replay", &file]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("not a trace"), "{}", text(&output.stderr));
}
