//! Readiness: a ready agent lists the services of the running agents, despite kills and partitions.

#[cfg(target_os = "linux")]
mod partitions;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::launch::{TIMEOUT, json_lines, member_address};
use crate::machine::{Machine, next};

impl Machine {
    /// Returns the names of the services that an agent lists as soon as it is ready.
    fn services_when_ready(&self, agent: &str) -> BTreeSet<String> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let response = self.request(agent, "GET /readyz HTTP/1.0\r\n\r\n");
            if response.contains("200 OK") {
                break;
            }
            assert!(Instant::now() < deadline, "{agent}: {response}");
            std::thread::sleep(Duration::from_millis(20));
        }
        let instances = json_lines(&self.output(&["services", "--json", "--agent", agent]));
        // A service that is down is listed with the instances that it has lost.
        let reachable = instances.iter().filter(|it| it["lost"].is_null());
        reachable.map(|it| it["service"].as_str().unwrap().to_owned()).collect()
    }
}

#[test]
#[ignore = "slow"]
fn each_new_agent_lists_the_running_services_while_its_seeds_are_killed() {
    let mut machine = Machine::new("ready-killed");
    let mut addresses = Vec::new();
    let mut running = BTreeSet::new();
    for index in 0..12usize {
        // The six most recently started agents, including the one that is about to be killed.
        let seeds = addresses.iter().skip(index.saturating_sub(6));
        let mut args: Vec<_> = seeds.flat_map(|seed: &String| ["--join", seed]).collect();
        if index >= 6 {
            machine.kill(index - 6);
            running.remove(&format!("m{}", index - 6));
        }
        let name = format!("m{index}");
        let service = format!("{name}:80 no-check");
        args.extend(["--service", &service]);
        let address = machine.start(&name, &args);
        addresses.push(address);
        running.insert(name.clone());
        // The killed agent's service remains until its death is detected.
        let listed = machine.services_when_ready(&name);
        assert!(listed.is_superset(&running), "{name}: {listed:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_majority_of_the_saved_members_becomes_ready_after_all_agents_were_killed() {
    let mut machine = Machine::new("ready-saved");
    let data = machine.runtime.join("data");
    let saving = ["--data-dir", data.to_str().unwrap(), "--data-interval", "10ms"];
    let names = ["a", "b", "c"];
    let addresses = names.map(|_| member_address().to_string());
    for (name, address) in names.iter().zip(&addresses) {
        machine.start_on(address, name, &[&saving[..], &["--join", &addresses[0]]].concat());
        machine.services_when_ready(name);
        machine.output(&["service", "add", &format!("{name}:80 no-check"), "--agent", name]);
    }
    for name in names {
        machine.wait_for_members(name, names.len());
    }
    // The member list is saved in the background.
    std::thread::sleep(Duration::from_secs(2));
    for index in 0..names.len() {
        machine.kill(index);
    }

    let (_, events) = machine.start_on(&addresses[0], "a", &saving);
    next(&events, "not_ready");
    machine.start_on(&addresses[1], "b", &saving);
    for name in ["a", "b"] {
        assert_eq!(Vec::from_iter(machine.services_when_ready(name)), ["a", "b"], "{name}");
    }
    machine.start("d", &["--join", &addresses[0]]);
    assert_eq!(Vec::from_iter(machine.services_when_ready("d")), ["a", "b"]);
}

#[test]
fn an_agent_without_its_seeds_is_not_ready_until_it_is_bootstrapped() {
    let mut machine = Machine::new("bootstrap");
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let (_, lines) =
        machine.start_and_read("a", &["--join", &silent.local_addr().unwrap().to_string()]);
    let reports_ready = || {
        let get = |path| machine.request("a", &format!("GET {path} HTTP/1.0\r\n\r\n"));
        [
            get("/readyz").contains("200 OK"),
            get("/metrics").contains("\nswim_ready 1\n"),
            machine
                .output(&["info"])
                .lines()
                .any(|line| line.split_whitespace().eq(["ready", "yes"])),
        ]
    };
    assert_eq!(reports_ready(), [false; 3]);
    assert!(next(&lines, "not_ready")["reason"].as_str().unwrap().contains("`swim bootstrap`"));
    let error = machine.failure(&["services"], 1);
    assert!(error.contains("has not received the services"), "{error}");
    assert_eq!(machine.output(&["bootstrap"]), "bootstrapped; live members: 1\n");
    assert_eq!(reports_ready(), [true; 3]);
    next(&lines, "ready");
    machine.output(&["services"]);
}
