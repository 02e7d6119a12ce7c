//! `swim why` names the reason for the status of a member, for each way in which one can fail.

#![cfg(unix)]

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::launch::{TIMEOUT, json_lines, text};
use crate::machine::Machine;

impl Machine {
    /// Waits until agent a comes to this conclusion about a member.
    fn wait_for_conclusion(&self, member: &str, conclusion: &str) -> Value {
        self.wait_for_history(member, conclusion, "")
    }

    /// Also waits until the last entry of the history has this text. A change of status is known a
    /// moment before its reason is in the history.
    fn wait_for_history(&self, member: &str, conclusion: &str, text: &str) -> Value {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let why = self.output(&["why", member, "--agent", "a", "--json"]);
            let why = json_lines(&why).remove(0);
            if why["conclusion"] == conclusion && last(&why).contains(text) {
                return why;
            }
            assert!(Instant::now() < deadline, "not {conclusion}, {text:?}: {why:#}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn signal(&self, agent: usize, name: &str) {
        let pid = self.agents[agent].id().to_string();
        assert!(Command::new("kill").args(["-s", name, &pid]).status().unwrap().success());
    }
}

/// The last entry of a history, or an empty text.
fn last(why: &Value) -> &str {
    why["history"].as_array().unwrap().last().map_or("", |entry| entry["text"].as_str().unwrap())
}

#[test]
fn killed_restarted_and_departed_members_are_told_apart() {
    let mut machine = Machine::pair("why-killed");
    machine.wait_for_conclusion("b", "no_problem");
    machine.signal(1, "KILL");
    let killed = machine.wait_for_history("b", "process_ended", "port unreachable");
    assert_eq!(killed["status"], "dead");
    let text = machine.output(&["why", "b", "--agent", "a"]);
    assert!(text.starts_with("b at 127.0.0.1:") && text.contains(": dead since "), "{text}");
    assert!(text.contains("Its process has ended") && text.contains("start it again"), "{text}");

    let info = json_lines(&machine.output(&["info", "--agent", "a", "--json"])).remove(0);
    machine.start("b", &["--join", info["address"].as_str().unwrap()]);
    machine.wait_for_conclusion("b", "restarted");
    machine.output(&["leave", "--agent", "b"]);
    let left = machine.wait_for_history("b", "left", "left");
    assert!(last(&left).starts_with("left, reported by b"), "{left:#}");
}

#[test]
fn a_stopped_process_does_not_answer_and_returns_as_the_same_process() {
    let machine = Machine::pair("why-stopped");
    machine.signal(1, "STOP");
    machine.wait_for_history("b", "process_hangs", "did not refute");
    machine.signal(1, "CONT");
    machine.wait_for_conclusion("b", "returned");
    let own = machine.output(&["why", "b", "--agent", "b"]);
    assert!(own.contains("stood still"), "{own}");
}

#[test]
fn a_member_that_pauses_is_suspected_and_returns() {
    let mut machine = Machine::new("why-paused");
    let patient = ["--pause-tolerance", "30s", "--join"];
    let seed = machine.start("a", &patient[..2]);
    machine.start("b", &[&patient[..], &[&seed]].concat());
    machine.wait_for_members("a", 2);
    machine.signal(1, "STOP");
    machine.wait_for_conclusion("b", "paused");
    machine.signal(1, "CONT");
    let stalled = machine.wait_for_conclusion("b", "stalled");
    assert!(stalled["advice"].as_str().unwrap().starts_with("Look at the load"), "{stalled:#}");
}

#[test]
fn unknown_names_are_errors() {
    let mut machine = Machine::new("why-unknown");
    machine.start("Zürich / 1%", &[]);
    machine.start("a", &[]);
    let why = |name| ["why", name, "--agent", "Zürich / 1%"];
    let known = machine.output(&why("Zürich / 1%"));
    assert!(known.starts_with("\"Zürich / 1%\" at 127.0.0.1:"), "{known}");
    assert!(machine.failure(&why("x"), 1).contains("see `swim members`"));
}

/// Both sides of a cut name it.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "slow"]
fn a_member_without_a_network_does_not_answer_and_knows_that_it_is_isolated() {
    let Some(network) = crate::network::Network::new() else { return };
    let mut machine = Machine::new("why-cut");
    let hosts = [1, 2, 3].map(|host| network.machine(&format!("10.0.0.{host}/24")));
    for (host, name) in hosts.iter().zip(["a", "b", "c"]) {
        let mut agent = host.command(env!("CARGO_BIN_EXE_swim"));
        agent.args(["agent", "--profile", "local", "--join", "10.0.0.1", "--name", name]);
        agent.env("XDG_RUNTIME_DIR", &machine.runtime).stdin(Stdio::null()).stdout(Stdio::null());
        machine.agents.push(agent.spawn().unwrap());
        while !machine.socket(name).exists() {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    machine.wait_for_members("a", 3);
    machine.wait_for_members("c", 3);
    network.disconnect(&hosts[2]);
    let cut = machine.wait_for_conclusion("c", "no_answer");
    assert!(cut["advice"].as_str().unwrap().contains("Check if 10.0.0.3 answers"), "{cut:#}");
    let deadline = Instant::now() + TIMEOUT;
    while !machine.output(&["why", "a", "--agent", "c"]).contains("No member answers this agent") {
        assert!(Instant::now() < deadline);
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "slow"]
fn a_machine_that_cannot_send_says_so_beside_its_members() {
    let Some(network) = crate::network::Network::new() else { return };
    let mut machine = Machine::new("why-no-route");
    let hosts = [1, 2].map(|host| network.machine(&format!("10.0.0.{host}/24")));
    for (host, name) in hosts.iter().zip(["a", "b"]) {
        let mut agent = host.command(env!("CARGO_BIN_EXE_swim"));
        agent.args(["agent", "--profile", "local", "--join", "10.0.0.1", "--name", name]);
        agent.env("XDG_RUNTIME_DIR", &machine.runtime).stdin(Stdio::null()).stdout(Stdio::null());
        machine.agents.push(agent.spawn().unwrap());
        while !machine.socket(name).exists() {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    machine.wait_for_members("a", 2);
    hosts[0].switch_off();
    let deadline = Instant::now() + TIMEOUT;
    let warning = || text(&machine.swim(&["members", "--agent", "a"]).stderr);
    while !warning().contains("this machine cannot send to b at 10.0.0.2:7946: network") {
        assert!(Instant::now() < deadline, "{}", warning());
        std::thread::sleep(Duration::from_millis(20));
    }
}
