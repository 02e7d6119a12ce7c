//! `swim views` and `swim lead`. `tests/lead.py` runs them under random faults.

use std::fs;
use std::io::BufReader;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::Value;
use swim_tokio::NodeId;

use crate::launch::{TIMEOUT, lines_of, text, wait};
use crate::machine::Machine;

/// Notes any process of an earlier run that is still alive. Then starts a child, and a daemon that
/// ignores SIGTERM, and appends `NAME ROLE TOKEN SUPERVISOR` to the file `runs`.
const FORKING_SCRIPT: &str = r#"
    for pid in $(cat pids); do kill -0 $pid 2>/dev/null && echo $pid >> survivors; done
    sleep 600 &
    echo $$ $! >> pids
    (trap '' TERM; setsid sleep 600 & echo $! >> pids)
    echo $0 $SWIM_ROLE $SWIM_FENCING_TOKEN $PPID >> runs
    [ $0 = last ] && exit 7
    wait
"#;

#[test]
fn views_require_keys_a_data_directory_and_the_option() {
    let mut machine = Machine::new("views-refused");
    let keys = key_file(&machine);
    let agent = ["agent", "--bind", "127.0.0.1:0", "--views"];
    assert!(machine.failure(&agent, 2).contains("--views needs --key-file"));
    let with_keys = [&agent[..], &["--key-file", &keys]].concat();
    assert!(machine.failure(&with_keys, 2).contains("--views needs --data-dir"));
    let lenient = [&with_keys[..], &["--encryption", "send"]].concat();
    assert!(machine.failure(&lenient, 2).contains("--encryption require"));

    machine.start("plain", &[]);
    for command in [&["views"][..], &["lead", "job", "--", "true"]] {
        assert!(machine.failure(command, 1).contains("start the agent with --views"));
    }
    let config = machine.runtime.join("swim.toml");
    fs::write(&config, "views = \"non-voter\"").unwrap();
    machine.start("b", &["--key-file", &keys, "--config", config.to_str().unwrap()]);
    assert!(machine.failure(&["views", "bootstrap", "--agent", "b"], 1).contains("may not vote"));
    let invalid = ["lead", "--agent", "b", "two words", "--", "true"];
    assert!(machine.failure(&invalid, 1).contains("a role must have"));
    let mistyped = ["lead", "--agent", "b", "job", "--", "no-such-program"];
    assert!(machine.failure(&mistyped, 1).contains("cannot run no-such-program"));
}

#[test]
fn a_second_bootstrap_needs_force_and_a_damaged_file_makes_a_new_voter() {
    let mut machine = Machine::new("views-bootstrap");
    start_voter(&mut machine);
    assert!(machine.failure(&["views"], 1).contains("swim views bootstrap"));
    let first = json(&machine, &["views", "bootstrap"])["number"].as_u64().unwrap();
    assert!(machine.failure(&["views", "bootstrap"], 1).contains("--force"));
    let forced = json(&machine, &["views", "bootstrap", "--force"])["number"].as_u64().unwrap();
    assert!(forced > first);
    let metrics = machine.request("a", "GET /metrics HTTP/1.1\r\nHost: swim\r\n\r\n");
    assert!(metrics.contains(&format!("\nswim_view_number {forced}\n")), "{metrics}");

    machine.kill(0);
    start_voter(&mut machine);
    assert!(machine.failure(&["views", "bootstrap"], 1).contains("already exists"));
    wait_for_log(&mut machine, "the voters are a");

    machine.kill(1);
    let file = voter_file(&machine, "views");
    let mut content = fs::read(&file).unwrap();
    content[20] ^= 1;
    fs::write(&file, content).unwrap();
    start_voter(&mut machine);
    wait_for_log(&mut machine, "the saved votes are damaged");
    assert_eq!(json(&machine, &["views"])["number"], Value::Null);
}

#[test]
fn an_agent_reports_a_failing_disk_and_its_recovery() {
    let mut machine = Machine::new("views-disk");
    // Not even root can write a file over a directory.
    let obstacle = voter_file(&machine, "views.new");
    fs::create_dir_all(&obstacle).unwrap();
    start_voter(&mut machine);
    wait_for_log(&mut machine, "this agent does not vote");
    assert_eq!(json(&machine, &["views"])["disk"], "failed");
    fs::remove_dir(&obstacle).unwrap();
    machine.output(&["views", "bootstrap"]);
    assert_eq!(json(&machine, &["views"])["disk"], "healthy");
}

#[test]
fn no_process_of_a_command_is_left_when_the_next_leader_starts() {
    let mut machine = Machine::new("lead");
    start_voter(&mut machine);
    machine.output(&["views", "bootstrap"]);
    fs::write(machine.runtime.join("pids"), "").unwrap();
    let first_index = machine.agents.len();
    start_lead(&mut machine, "0");
    wait_for_run(&machine, 1);
    for name in ["1", "2", "last"] {
        start_lead(&mut machine, name);
        wait_for_log(&mut machine, "waiting for the lease");
    }
    let report = machine.output(&["views"]);
    assert!(
        report.contains("leader a (holds the lease)") && report.contains("lease    4s"),
        "{report}"
    );
    kill_process_group(Pid::from_child(&machine.agents[first_index]), Signal::KILL).unwrap();

    wait_for_run(&machine, 2);
    let second = &mut machine.agents[first_index + 1];
    kill_process(Pid::from_child(second), Signal::TERM).unwrap();
    assert_eq!(wait(second).code(), Some(143));

    let run = wait_for_run(&machine, 3);
    let supervisor = Pid::from_raw(run[3].parse().unwrap()).unwrap();
    kill_process(supervisor, Signal::KILL).unwrap();

    assert_eq!(wait(machine.agents.last_mut().unwrap()).code(), Some(7));
    assert_eq!(read(&machine, "survivors"), "");
    let runs = runs(&machine);
    let names: Vec<_> = runs.iter().map(|run| &run[0]).take(4).collect();
    assert_eq!(names, ["0", "1", "2", "last"]);
    assert!(runs.iter().all(|run| run[1] == "job"), "{runs:?}");
    let tokens = runs.iter().map(|run| run[2].parse::<u64>().unwrap());
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{runs:?}");
    // The third candidate campaigns again, but has to wait for a lease duration.
    for pid in read(&machine, "pids").split_whitespace().take(4 * 3) {
        assert!(!fs::exists(format!("/proc/{pid}")).unwrap(), "{pid} is alive");
    }
}

fn key_file(machine: &Machine) -> String {
    let path = machine.runtime.join("keys").to_str().unwrap().to_owned();
    if !fs::exists(&path).unwrap() {
        machine.output(&["keygen", "--out", &path]);
    }
    path
}

fn start_voter(machine: &mut Machine) {
    let keys = key_file(machine);
    let directory = machine.runtime.join("data");
    machine.start(
        "a",
        &[
            "--views",
            "-v",
            "--lease-duration=4s",
            "--key-file",
            &keys,
            "--data-dir",
            directory.to_str().unwrap(),
        ],
    );
}

fn voter_file(machine: &Machine, extension: &str) -> PathBuf {
    machine.runtime.join(format!("data/{}.{extension}", NodeId::from_name("a")))
}

/// Waits until the process that was started last logs `message`.
fn wait_for_log(machine: &mut Machine, message: &str) {
    let stderr = machine.agents.last_mut().unwrap().stderr.take().unwrap();
    let lines = lines_of(BufReader::new(stderr));
    while !lines.recv_timeout(TIMEOUT).expect(message).contains(message) {}
    // Keep the pipe open for later messages.
    std::thread::spawn(move || lines.iter().for_each(drop));
}

/// The output of a command, whatever its exit status.
fn json(machine: &Machine, args: &[&str]) -> Value {
    let output = machine.swim(&[args, &["--json"]].concat());
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", text(&output.stderr)))
}

fn start_lead(machine: &mut Machine, name: &str) {
    let args = ["lead", "job", "--stop-timeout", "100ms", "--", "sh", "-c", FORKING_SCRIPT, name];
    let mut lead = machine.command(&args);
    lead.current_dir(&machine.runtime).process_group(0);
    machine.agents.push(lead.spawn().unwrap());
}

/// Waits until the command has been started `count` times, and returns the fields logged by that
/// run.
fn wait_for_run(machine: &Machine, count: usize) -> Vec<String> {
    let deadline = Instant::now() + TIMEOUT;
    while runs(machine).len() < count {
        assert!(Instant::now() < deadline, "{:?}", runs(machine));
        std::thread::sleep(Duration::from_millis(20));
    }
    runs(machine).swap_remove(count - 1)
}

fn runs(machine: &Machine) -> Vec<Vec<String>> {
    let words = |line: &str| line.split(' ').map(str::to_owned).collect();
    read(machine, "runs").lines().map(words).collect()
}

fn read(machine: &Machine, file: &str) -> String {
    fs::read_to_string(machine.runtime.join(file)).unwrap_or_default()
}
