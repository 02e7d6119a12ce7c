//! `swim why` explains a member's status, for each way in which a member can fail.

#![cfg(unix)]

use std::process::Stdio;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::launch::{TIMEOUT, json_lines, text};
use crate::machine::Machine;

impl Machine {
    /// Waits until agent `a` reaches this diagnosis for a member.
    fn wait_for_diagnosis(&self, member: &str, diagnosis: &str) -> Value {
        self.wait_for_history(member, diagnosis, "")
    }

    /// Also waits until the last history entry contains `text`, because a status change is visible
    /// slightly before its reason is in the history.
    fn wait_for_history(&self, member: &str, diagnosis: &str, text: &str) -> Value {
        self.wait_for_history_at("a", member, diagnosis, text)
    }

    fn wait_for_history_at(&self, agent: &str, member: &str, diagnosis: &str, text: &str) -> Value {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let why = self.output(&["why", member, "--agent", agent, "--json"]);
            let why = json_lines(&why).remove(0);
            if why["diagnosis"] == diagnosis && last(&why).contains(text) {
                return why;
            }
            assert!(Instant::now() < deadline, "{agent}: not {diagnosis}, {text:?}: {why:#}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Returns the last entry of a history, or an empty string.
fn last(why: &Value) -> &str {
    why["history"].as_array().unwrap().last().map_or("", |entry| entry["text"].as_str().unwrap())
}

#[test]
fn killed_restarted_and_departed_members_are_told_apart() {
    let mut machine = Machine::pair("why-killed");
    machine.wait_for_diagnosis("b", "no_problem");
    machine.signal(1, "KILL");
    let killed = machine.wait_for_history("b", "process_exited", "port unreachable");
    assert_eq!(killed["status"], "dead");
    let text = machine.output(&["why", "b", "--agent", "a"]);
    assert!(text.starts_with("b at 127.0.0.1:") && text.contains(": dead since "), "{text}");
    assert!(text.contains("process has exited") && text.contains("restart the process"), "{text}");

    let info = json_lines(&machine.output(&["info", "--agent", "a", "--json"])).remove(0);
    machine.start("b", &["--join", info["address"].as_str().unwrap()]);
    machine.wait_for_diagnosis("b", "restarted");
    machine.output(&["leave", "--agent", "b"]);
    let left = machine.wait_for_history("b", "left", "left");
    assert!(last(&left).starts_with("left, reported by b"), "{left:#}");
}

/// Gossip tells of a closed port only if three members have found it, so the size matters.
#[test]
fn every_agent_names_the_closed_port_of_a_suspect_and_of_a_dead_member() {
    for survivors in [&["a", "b"][..], &["a", "b", "c", "d", "e"]] {
        let mut machine = Machine::new("why-closed");
        let patient = ["--pause-tolerance", "5s"];
        let seed = machine.start("killed", &patient);
        for name in survivors {
            machine.start(name, &[&patient[..], &["--join", &seed]].concat());
        }
        survivors.iter().for_each(|name| machine.wait_for_members(name, survivors.len() + 1));
        machine.kill(0);
        for name in survivors {
            let why = machine.wait_for_history_at(name, "killed", "port_closed", "");
            assert_eq!(why["status"], "suspect");
            assert!(why["history"].to_string().contains("port unreachable"), "{why:#}");
        }
        for name in survivors {
            let why = machine.wait_for_history_at(name, "killed", "process_exited", "");
            assert_eq!(why["status"], "dead");
        }
    }
}

#[test]
fn two_live_members_with_one_address_name_each_other() {
    let mut machine = Machine::new("why-shared");
    let patient = ["--pause-tolerance", "10m"];
    let seed = machine.start("a", &patient);
    let options = [&patient[..], &["--join", &seed]].concat();
    let address = machine.start("b", &options);
    machine.wait_for_members("a", 2);
    machine.kill(1);
    let _events = machine.start_on(&address, "c", &options);
    for (member, other) in [("b", "c"), ("c", "b")] {
        let why = machine.wait_for_diagnosis(member, "address_shared");
        let advice = why["advice"].as_str().unwrap();
        assert!(advice.starts_with(&format!("If {other} is running too")), "{advice}");
    }
    machine.wait_for_diagnosis("a", "no_problem");
}

#[test]
fn a_stopped_process_does_not_respond_and_returns_as_the_same_process() {
    let machine = Machine::pair("why-stopped");
    machine.signal(1, "STOP");
    machine.wait_for_history("b", "process_hung", "did not refute");
    machine.signal(1, "CONT");
    machine.wait_for_diagnosis("b", "returned");
    let self_report = machine.output(&["why", "b", "--agent", "b"]);
    assert!(self_report.contains("stalled"), "{self_report}");
}

#[test]
fn a_member_that_pauses_is_suspected_and_returns() {
    let mut machine = Machine::new("why-paused");
    let patient = ["--pause-tolerance", "30s", "--join"];
    let seed = machine.start("a", &patient[..2]);
    machine.start("b", &[&patient[..], &[&seed]].concat());
    machine.wait_for_members("a", 2);
    machine.signal(1, "STOP");
    machine.wait_for_diagnosis("b", "paused");
    machine.signal(1, "CONT");
    let stalled = machine.wait_for_diagnosis("b", "stalled");
    assert!(stalled["advice"].as_str().unwrap().starts_with("Check the load"), "{stalled:#}");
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

/// Both sides of a partition diagnose it.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "slow"]
fn a_member_without_a_network_does_not_respond_and_knows_that_it_is_isolated() {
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
    let partitioned = machine.wait_for_diagnosis("c", "no_response");
    assert!(
        partitioned["advice"].as_str().unwrap().contains("Check if 10.0.0.3 is reachable"),
        "{partitioned:#}"
    );
    let deadline = Instant::now() + TIMEOUT;
    while !machine
        .output(&["why", "a", "--agent", "c"])
        .contains("No member responds to this agent")
    {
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
    hosts[0].power_off();
    let deadline = Instant::now() + TIMEOUT;
    let warning = || text(&machine.swim(&["members", "--agent", "a"]).stderr);
    while !warning().contains("this machine cannot send to b at 10.0.0.2:7946: network") {
        assert!(Instant::now() < deadline, "{}", warning());
        std::thread::sleep(Duration::from_millis(20));
    }
}
