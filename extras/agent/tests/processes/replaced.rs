//! Agents that are paused, replaced by an agent with the same name, and then resumed.

#![cfg(unix)]

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use crate::launch::Agent;

/// Maximum time until one of two agents with the same name gives it up.
const LIMIT: Duration = Duration::from_secs(10);

#[test]
fn a_replacement_keeps_its_name_when_the_paused_agent_continues() {
    replace(Duration::from_secs(1));
}

#[test]
#[ignore = "takes minutes, and checks times"]
fn nightly_fifty_replacements_keep_their_names_after_pauses_of_any_length() {
    for pause in [0, 1, 4, 8, 20].map(Duration::from_secs) {
        let taken = thread::scope(|scope| {
            let runs = [(); 10].map(|()| scope.spawn(move || replace(pause)));
            runs.map(|run| run.join().unwrap())
        });
        println!("paused for {pause:?} after the replacement: {taken:?}");
        assert!(taken.iter().all(|taken| *taken <= LIMIT), "{pause:?}: {taken:?}");
    }
}

/// Resumes a paused agent `pause` after its replacement was admitted. Returns the time until the
/// paused agent lost its name.
fn replace(pause: Duration) -> Duration {
    let first = Agent::start("b", &[]);
    let seed = [first.address.clone()];
    let mut others = [first, Agent::start("c", &seed), Agent::start("d", &seed)];
    let mut replaced = Agent::start("a", &seed);
    others.iter_mut().for_each(|agent| agent.wait_until(|members| members.len() == 3));
    signal(&replaced, "-STOP");
    let mut replacement = Agent::start("a", &seed);
    let address = replacement.address.clone();
    let is_replaced =
        |members: &std::collections::BTreeMap<String, String>| members.get("a") == Some(&address);
    others.iter_mut().for_each(|agent| agent.wait_until(is_replaced));
    thread::sleep(pause);
    let start = Instant::now();
    signal(&replaced, "-CONT");
    replaced.wait_for_name_loss();
    let taken = start.elapsed();
    assert_eq!(replacement.process.try_wait().unwrap(), None);
    assert!(others.iter_mut().all(|agent| is_replaced(agent.members())));
    taken
}

fn signal(agent: &Agent, name: &str) {
    let pid = agent.process.id().to_string();
    assert!(Command::new("kill").args([name, &pid]).status().unwrap().success());
}
