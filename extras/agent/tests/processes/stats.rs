//! `swim stats` with real agents. `tests/stats.py` compares its statistics with a packet capture.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::launch::text;
use crate::machine::Machine;

fn stats(machine: &Machine) -> Value {
    let output = machine.output(&["stats", "--json", "--timeout", "10s", "--agent", "a"]);
    serde_json::from_str(&output).unwrap()
}

#[test]
fn a_pause_is_a_false_positive_and_a_crash_with_a_restart_is_not() {
    let mut machine = Machine::new("stats");
    let seed = machine.start("a", &[]);
    assert_eq!(stats(&machine)["agents"]["responded"], 1);
    machine.start("b", &["--join", &seed]);
    machine.start("c", &["--join", &seed]);
    machine.wait_for_members("a", 3);
    machine.wait_for_members("b", 3);

    machine.kill(2);
    machine.wait_until("a", "dead", 1);
    machine.wait_until("b", "dead", 1);
    machine.start("c", &["--join", &seed]);
    for agent in ["a", "b", "c"] {
        machine.wait_for_members(agent, 3);
    }
    let report = stats(&machine);
    assert_eq!(report["agents"]["responded"], 3, "{report}");
    assert!(report["traffic"]["membership"]["bytes_per_second"].as_f64() > Some(0.0), "{report}");
    let death = &report["deaths"]["slowest"];
    assert_eq!(death["member"], "c", "{report}");
    assert_eq!((&death["observers"], &death["possible_observers"]), (&json!(2), &json!(2)));

    let b = Pid::from_child(&machine.agents[1]);
    kill_process(b, Signal::STOP).unwrap();
    let output = machine.swim(&["stats", "--timeout", "200ms", "--agent", "a"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stdout).contains("\nNo response: b"), "{}", text(&output.stdout));
    machine.wait_until("a", "suspect,dead", 1);
    kill_process(b, Signal::CONT).unwrap();
    machine.wait_for_members("a", 3);
    let request = "GET /metrics/cluster HTTP/1.1\r\nhost: swim\r\nconnection: close\r\n\r\n";
    let metrics = machine.request("a", request);
    assert!(metrics.contains("swim_cluster_member_false_suspicions{member=\"b\"} "), "{metrics}");
}
