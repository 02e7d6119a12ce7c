//! `swim phi` and `--monitor`, with a member whose process is stopped.

use std::fs;
use std::io::BufReader;
use std::process::Command;

use serde_json::Value;

use crate::launch::{TIMEOUT, lines_of, wait, wait_until};
use crate::machine::{Machine, next};

#[test]
fn the_command_prints_phi_until_a_stopped_member_reaches_the_level() {
    let machine = Machine::pair("phi");
    assert!(machine.failure(&["phi", "c", "--agent", "a"], 1).contains("no member is named"));
    assert!(machine.failure(&["phi", "a", "--agent", "a"], 1).contains("cannot monitor itself"));
    machine.failure(&["phi", "b", "--until", "NaN", "--agent", "a"], 2);

    let args = ["phi", "b", "--until", "100", "--json", "--agent", "a"];
    let mut command = machine.command(&args).spawn().unwrap();
    let lines = lines_of(BufReader::new(command.stdout.take().unwrap()));
    let first: Value = serde_json::from_str(&lines.recv_timeout(TIMEOUT).unwrap()).unwrap();
    assert!(first["phi"].as_f64().unwrap() < 100.0, "{first}");
    assert!(first["phi_8_after_ms"].as_u64().unwrap() >= 200, "{first}");
    signal(&machine, 1, "-STOP");
    assert!(wait(&mut command).success());
    let last: Value = serde_json::from_str(&lines.iter().last().unwrap()).unwrap();
    assert_eq!(last["phi"], 100.0);
}

#[test]
fn a_configured_monitor_has_a_gauge_and_runs_handlers() {
    let mut machine = Machine::new("monitored");
    let (file, log) = (machine.runtime.join("swim.toml"), machine.runtime.join("log"));
    // The threshold is high, so that only the stopped process reaches it on a busy machine.
    let settings = format!(
        "monitor = ['a', 'b', 'never \"there\"']
         monitor-threshold = 100
         monitor-interval = '50ms'
         handlers-without-key = true
         on = ['member-unresponsive,member-responsive=echo $SERF_EVENT $(cut -f1) >>{}']",
        log.display()
    );
    fs::write(&file, settings).unwrap();
    let (seed, events) = machine.start_and_read("a", &["--config", file.to_str().unwrap()]);
    assert_eq!(gauges(&machine).len(), 2, "the agent does not monitor itself");
    assert!(gauges(&machine).contains(&r#"swim_phi{member="never \"there\""} 100"#.to_owned()));
    machine.start("b", &["--join", &seed]);
    wait_until(|| gauges(&machine).contains(&r#"swim_phi{member="b"} 0"#.to_owned()));

    signal(&machine, 1, "-STOP");
    assert_eq!(next(&events, "member_unresponsive")["name"], "b");
    assert!(gauges(&machine).contains(&r#"swim_phi{member="b"} 100"#.to_owned()));
    signal(&machine, 1, "-CONT");
    assert_eq!(next(&events, "member_responsive")["name"], "b");
    let expected = "member-unresponsive b\nmember-responsive b\n";
    wait_until(|| fs::read_to_string(&log).is_ok_and(|text| text.starts_with(expected)));
}

#[test]
fn invalid_monitor_options_are_usage_errors() {
    let machine = Machine::new("monitor-usage");
    machine.failure(&["agent", "--monitor", "b", "--monitor-interval", "0s"], 2);
    machine.failure(&["agent", "--monitor", "b", "--monitor-threshold", "101"], 2);
    let too_many = [&["agent"][..], &["--monitor", "b"].repeat(17)].concat();
    assert!(machine.failure(&too_many, 2).contains("more than 16 times"));
}

fn signal(machine: &Machine, agent: usize, signal: &str) {
    let pid = machine.agents[agent].id().to_string();
    assert!(Command::new("kill").args([signal, &pid]).status().unwrap().success());
}

/// The samples of `swim_phi` at the agent `a`.
fn gauges(machine: &Machine) -> Vec<String> {
    let metrics = machine.request("a", "GET /metrics HTTP/1.1\r\nhost: swim\r\n\r\n");
    metrics.lines().filter(|line| line.starts_with("swim_phi{")).map(str::to_owned).collect()
}
