//! Observability of an agent: metrics, health probes, and its log.

#![cfg(unix)]

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use swim_cluster::Cluster;
use swim_tokio::Swim;

use crate::launch::{
    TIMEOUT, free_address, json_lines, lines_of, member_address, text, wait, wait_until,
};
use crate::machine::{Machine, next};

impl Machine {
    /// The response to a request without a body: its head and its body.
    pub fn get(&self, agent: &str, path: &str) -> (String, String) {
        let head = format!("GET {path} HTTP/1.1\r\nhost: swim\r\n\r\n");
        let response = self.request(agent, &head);
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.to_owned(), body.to_owned())
    }

    fn wait_for_status(&self, agent: &str, path: &str, status: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.get(agent, path).0.starts_with(&format!("HTTP/1.1 {status} ")) {
            assert!(Instant::now() < deadline, "{:?}", self.get(agent, path));
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Checks that each sample follows the type of its family, and returns the samples.
fn samples(metrics: &str) -> Vec<(&str, f64)> {
    let (mut families, mut current) = (BTreeSet::new(), "");
    let mut samples = Vec::new();
    for line in metrics.lines() {
        let words: Vec<_> = line.splitn(4, ' ').collect();
        match words[..] {
            ["#", "HELP", family, help] => {
                assert!(families.insert(family) && help.ends_with('.'), "{line}");
                current = family;
            }
            ["#", "TYPE", family, _] => assert_eq!(family, current),
            [name, value] => {
                assert!(name.starts_with(current), "{line}");
                samples.push((name, value.parse().unwrap()));
            }
            _ => panic!("{line}"),
        }
    }
    samples
}

/// Does nothing if Prometheus is not installed.
fn check_with_promtool(metrics: &str) {
    let mut promtool = Command::new("promtool");
    promtool.args(["check", "metrics"]).stdin(Stdio::piped());
    let mut promtool = match promtool.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn() {
        Err(error) if error.kind() == ErrorKind::NotFound => return,
        promtool => promtool.unwrap(),
    };
    promtool.stdin.take().unwrap().write_all(metrics.as_bytes()).unwrap();
    let output = promtool.wait_with_output().unwrap();
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
}

#[test]
fn metrics_have_all_counters() {
    let machine = Machine::pair("metrics");
    let (head, metrics) = machine.get("a", "/metrics");
    assert!(head.contains("text/plain; version=0.0.4"), "{head}");
    check_with_promtool(&metrics);
    let values = samples(&metrics);
    let value = |name: &str| values.iter().find(|(it, _)| *it == name).map(|(_, value)| *value);
    assert_eq!(value("swim_members{status=\"alive\"}"), Some(2.0));
    assert_eq!(value("swim_members{status=\"dead\"}"), Some(0.0));
    assert!(value("swim_sent_bytes_total") > Some(0.0), "{metrics}");
    assert!(value("process_start_time_seconds") > Some(1e9), "{metrics}");

    let info = machine.output(&["info", "--json", "--agent", "a"]);
    let info: serde_json::Value = serde_json::from_str(&info).unwrap();
    let counters = info["counters"].as_object().unwrap().len();
    assert_eq!(values.iter().filter(|(name, _)| name.ends_with("_total")).count(), counters);
}

/// Dashboards and alerts refer to metrics by name, so none may disappear by accident.
#[test]
fn metrics_keep_their_names() {
    let mut machine = Machine::new("metric-names");
    machine.start("a", &[]);
    let (_, metrics) = machine.get("a", "/metrics");
    let families = metrics.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let names: BTreeSet<_> = families.filter_map(|family| family.split(' ').next()).collect();
    let expected: BTreeSet<_> = include_str!("metric_names.txt").lines().collect();
    let differences: Vec<_> = names.symmetric_difference(&expected).collect();
    assert!(differences.is_empty(), "metric_names.txt differs in {differences:?}");
}

#[test]
fn an_agent_is_ready_when_it_is_a_member() {
    let mut machine = Machine::new("ready");
    let silent = free_address().to_string();
    machine.start("a", &["--join", &silent]);
    let seed = machine.start("b", &[]);
    let (head, reason) = machine.get("a", "/readyz");
    assert!(head.starts_with("HTTP/1.1 503 ") && reason.contains(&silent), "{head} {reason}");
    machine.wait_for_status("a", "/healthz", "200");
    machine.wait_for_status("b", "/readyz", "200");

    machine.output(&["join", &seed, "--agent", "a"]);
    machine.wait_for_status("a", "/readyz", "200");
}

#[test]
fn an_agent_that_is_ready_has_the_entries_of_the_others() {
    let mut machine = Machine::new("ready-state");
    let seed = machine.start("a", &[]);
    let plan = machine.runtime.join("plan");
    fs::write(&plan, vec![0; 1_000_000]).unwrap();
    machine.output(&["state", "set", "plan", "--file", plan.to_str().unwrap()]);
    for name in ["b", "c", "d"] {
        machine.start(name, &["--join", &seed]);
        while !machine.get(name, "/readyz").0.starts_with("HTTP/1.1 200 ") {}
        assert!(machine.get(name, "/v1/state-value/plan?member=a").1.len() == 1_000_000, "{name}");
    }
}

#[test]
fn an_agent_that_no_seed_admits_and_a_last_survivor_are_isolated() {
    let mut machine = Machine::new("isolated");
    let isolated = |machine: &Machine, agent| {
        let info = machine.output(&["info", "--json", "--agent", agent]);
        json_lines(&info)[0]["isolated"].clone()
    };
    machine.start("outside", &["--join", "127.0.0.1:9"]);
    assert_eq!(isolated(&machine, "outside"), true);
    let seed = machine.start("a", &[]);
    machine.start("b", &["--join", &seed]);
    machine.wait_for_members("a", 2);
    assert_eq!(isolated(&machine, "a"), false);
    machine.kill(2);
    machine.wait_until("a", "dead", 1);
    assert_eq!(isolated(&machine, "a"), true);
}

#[test]
fn the_monitor_shows_the_log_from_before_its_start_and_then_events() {
    let mut machine = Machine::pair("log");
    machine.kill(1);
    machine.wait_until("a", "dead", 1);
    let monitor = ["monitor", "--log-level", "debug", "--json", "--agent", "a"];
    let mut monitor = machine.command(&monitor).spawn().unwrap();
    let lines = lines_of(BufReader::new(monitor.stdout.take().unwrap()));
    let reason = loop {
        let line = next(&lines, "log");
        if line["text"].as_str().unwrap().contains("port unreachable") {
            break line;
        }
    };
    assert_eq!(reason["level"], "debug");
    machine.output(&["leave", "--agent", "a"]);
    next(&lines, "left");
    wait(&mut monitor);
}

/// Attack: subscribing to events without reading them, to exhaust memory. Such clients lose events,
/// and are told how many.
///
/// Without a shared limit, each monitor could retain many large events. These events are six times
/// as long in JSON.
#[cfg(target_os = "linux")]
#[test]
fn monitors_that_do_not_read_share_a_memory_limit() {
    /// Each of three members sends two events, because a single sender would have to wait for
    /// buffer space.
    const EVENTS: u64 = 6;
    const MAX_MEMORY: u64 = 200 << 10; // KiB
    let mut machine = Machine::new("unread-events");
    let seed = machine.start("a", &[]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let programs = ["b", "c", "d"].map(|name| {
        let program =
            Cluster::builder(Swim::builder(name).bind(member_address()).seed(&*seed)).start();
        runtime.block_on(program).unwrap()
    });
    machine.wait_for_members("a", 4);
    let mut monitors = Vec::new();
    for _ in 0..32 {
        // One at a time, because the agent closes connections that send no request within 2 s.
        let mut monitor = machine.connect("a");
        monitor.write_all(b"GET /v1/events HTTP/1.1\r\nhost: swim\r\n\r\n").unwrap();
        // The response starts once the client has subscribed.
        monitor.read_exact(&mut [0; 12]).unwrap();
        monitors.push(monitor);
    }
    let payload = vec![1; 1 << 20];
    for program in &programs {
        for _ in 0..2 {
            while runtime.block_on(program.broadcast_event("x", &payload)).is_err() {
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    }
    // Messages from one member arrive in order.
    for program in &programs {
        let ping = async || program.query("name=a", "ping", "").await.unwrap().next().await;
        while runtime.block_on(ping()).is_none() {}
    }
    let status = fs::read_to_string(format!("/proc/{}/status", machine.agents[0].id())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    let peak: u64 = peak.trim().trim_end_matches(" kB").parse().unwrap();
    // The other monitors use up the budget for large events. This monitor still gets small ones.
    let reader = monitors.pop().unwrap();
    machine.output(&["leave", "--agent", "a"]);
    let lines = BufReader::new(reader).lines().map(Result::unwrap);
    let events = lines.filter_map(|line| line.strip_prefix("data: ").map(str::to_owned));
    let events: Vec<Value> = events.map(|event| serde_json::from_str(&event).unwrap()).collect();
    let missed: u64 = events.iter().filter_map(|event| event["missed"].as_u64()).sum();
    let read = events.iter().filter(|event| event["event"] == "user_event").count() as u64;
    println!("{peak} KiB, {missed} of {EVENTS} events were missed");
    assert_eq!(read + missed, EVENTS);
    assert!(missed > 0 && events.last().unwrap()["event"] == "left", "{missed}");
    assert!(peak < MAX_MEMORY, "{peak} KiB");
}

#[test]
fn an_agent_on_loopback_says_why_it_does_not_reach_another_machine() {
    let mut machine = Machine::new("on-loopback");
    // Reserved for documentation. The system sends nothing there from loopback.
    let (_, events) = machine.start_and_read("a", &["--join", "192.0.2.1"]);
    let event = next(&events, "seed_send_failed");
    assert!(
        event["reason"].as_str().unwrap().contains("bound to the loopback address 127.0.0.1:"),
        "{event}"
    );
    let warning = text(&machine.swim(&["members"]).stderr);
    assert!(
        warning.contains("the agent is isolated") && warning.contains("192.0.2.1"),
        "{warning}"
    );
    assert!(machine.failure(&["state", "find", "grpc"], 1).contains("192.0.2.1"));
}

#[test]
fn an_agent_whose_cluster_responds_or_that_is_the_first_is_not_isolated() {
    let machine = Machine::pair("not-isolated");
    let mut alone = Machine::new("first");
    alone.start("a", &[]);
    for machine in [machine, alone] {
        // Until the agent is synchronized, it says that its list is partial.
        wait_until(|| machine.swim(&["services", "--agent", "a"]).status.success());
        assert_eq!(text(&machine.swim(&["members", "--agent", "a"]).stderr), "");
    }
}
