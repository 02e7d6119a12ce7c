//! A service whose members have died stays down.

use crate::launch::{json_lines, text, wait_for_value, wait_until};
use crate::machine::Machine;

#[test]
fn an_outage_does_not_return_when_the_replacement_is_withdrawn() {
    let mut machine = Machine::new("outage-ended");
    let data = machine.runtime.join("data");
    let seed = machine.start("seed", &[]);
    let options = ["--join", &seed, "--data-dir", data.to_str().unwrap()];
    machine.start("web-1", &["--join", &seed, "--service", "web:1 no-check"]);
    machine.start("lb", &options);
    let services =
        |machine: &Machine| text(&machine.swim(&["services", "--json", "--agent", "lb"]).stdout);
    wait_for_value(|| services(&machine), |it| it.contains("web-1"));
    machine.kill(1);
    wait_for_value(|| services(&machine), |it| it.contains(r#""lost":"dead""#));
    // The restart forgets the member, as ten minutes would.
    machine.restart_last("lb", &options);
    machine.output(&["service", "add", "web:2 no-check", "--agent", "seed"]);
    wait_for_value(|| services(&machine), |it| it.contains("seed"));
    machine.output(&["service", "remove", "web", "--agent", "seed"]);
    wait_for_value(|| services(&machine), String::is_empty);
}

#[test]
fn an_outage_survives_restarts_until_any_agent_removes_the_host() {
    let mut machine = Machine::new("outage");
    let data = machine.runtime.join("data");
    let seed = machine.start("seed", &[]);
    let options = ["--join", &seed, "--data-dir", data.to_str().unwrap()];
    machine.start("web-1", &["--join", &seed, "--service", "web:1 no-check tag=blue"]);
    machine.start("lb", &options);
    wait_until(|| machine.swim(&["why", "web", "--agent", "lb"]).status.success());
    machine.kill(1);
    machine.wait_until("lb", "dead", 1);
    let why = |machine: &Machine| text(&machine.swim(&["why", "web", "--agent", "lb"]).stdout);
    let services = |machine: &Machine| machine.output(&["services", "--json", "--agent", "lb"]);
    for _ in 0..2 {
        wait_for_value(|| why(&machine), |why| why.contains("All of its members are dead: web-1."));
        let [lost] = &json_lines(&services(&machine))[..] else { panic!("one instance") };
        assert!(lost["lost"] == "dead" && lost["tags"][0] == "blue", "{lost}");
        machine.restart_last("lb", &options);
    }
    machine.wait_for_members("seed", 2);
    machine.output(&["remove", "web-1", "--agent", "seed"]);
    wait_for_value(|| services(&machine), String::is_empty);
}
