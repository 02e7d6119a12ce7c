//! An agent that pauses repeatedly.

use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use simple_dns::TYPE;

use crate::discovery::query_dns;
use crate::launch::free_address;
use crate::machine::Machine;

#[test]
#[ignore = "takes six minutes"]
fn nightly_an_agent_that_stops_for_two_seconds_in_five_changes_dns_at_most_four_times() {
    let mut machine = Machine::new("flapping");
    let server = free_address();
    let seed = machine.start("dns", &["--dns", &server.to_string()]);
    for port in 1..=4 {
        let service = format!("web:{port} no-check");
        machine.start(&format!("web-{port}"), &["--join", &seed, "--service", &service]);
    }
    let flapping = Pid::from_child(machine.agents.last().unwrap());
    let instances = || query_dns(server, "web.service.swim.internal", TYPE::SRV).1.len();
    machine.wait_for_members("dns", 5);
    sleep(Duration::from_secs(5));
    assert_eq!(instances(), 4);

    let mut answers = vec![4];
    let mut observe = |seconds| {
        let end = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < end {
            answers.push(instances());
            answers.dedup();
            sleep(Duration::from_millis(10));
        }
    };
    for _ in 0..60 {
        kill_process(flapping, Signal::STOP).unwrap();
        observe(2);
        kill_process(flapping, Signal::CONT).unwrap();
        observe(3);
    }
    let stopped_at = Instant::now();
    println!("instances in the answer: {answers:?}");
    assert!(answers.len() <= 5 && answers.last() == Some(&3), "{answers:?}");
    assert!(machine.output(&["members", "--agent", "dns"]).contains("alive, flapping"));
    assert!(machine.output(&["why", "web-4", "--agent", "dns"]).contains("but flapping"));
    assert!(machine.output(&["services", "--agent", "dns"]).contains("its member is flapping"));
    assert!(machine.output(&["why", "web", "--agent", "dns"]).contains("3 of 4 instances"));

    while instances() < 4 {
        assert!(stopped_at.elapsed() < Duration::from_secs(65), "it never returns");
        sleep(Duration::from_millis(100));
    }
    println!("back after {:?}", stopped_at.elapsed());
}
