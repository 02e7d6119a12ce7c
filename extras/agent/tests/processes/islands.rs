//! Two separate clusters of agents, and a joining agent with a seed in each.

#![cfg(unix)]

use std::thread;
use std::time::{Duration, Instant};

use crate::launch::Agent;

/// Maximum time from the start of the joining agent until all agents know each other.
const LIMIT: Duration = Duration::from_secs(20);

#[test]
fn a_joining_agent_with_a_seed_in_each_merges_two_clusters() {
    for size in [1, 2, 5] {
        merge_clusters(size, Duration::ZERO);
    }
}

#[test]
#[ignore = "takes minutes, and checks times"]
fn nightly_a_joining_agent_merges_two_clusters_of_any_age_in_time() {
    for age in [0, 3, 14, 60].map(Duration::from_secs) {
        let taken = thread::scope(|scope| {
            let clusters =
                [1, 2, 3, 5, 20].map(|size| scope.spawn(move || merge_clusters(size, age)));
            clusters.map(|cluster| cluster.join().unwrap())
        });
        assert!(taken.iter().all(|taken| *taken <= LIMIT), "{age:?} old: {taken:?}");
    }
}

/// Starts two clusters of `size` agents, and an agent that joins both. Returns the time until all
/// agents know each other.
fn merge_clusters(size: usize, age: Duration) -> Duration {
    let mut agents: Vec<Agent> = ["a", "b"].iter().flat_map(|side| grow(side, size)).collect();
    let in_one_cluster: Vec<usize> = agents.iter().map(|_| size).collect();
    wait_until_known(&mut agents, &in_one_cluster);
    thread::sleep(age);
    let seeds = [0, size].map(|first| agents[first].address.clone());
    let start = Instant::now();
    agents.push(Agent::start("newcomer", &seeds));
    let all: Vec<usize> = agents.iter().map(|_| 2 * size + 1).collect();
    wait_until_known(&mut agents, &all);
    let taken = start.elapsed();
    println!("{size} and {size} members, {age:?} old: merged after {:.2} s", taken.as_secs_f64());
    taken
}

fn grow(side: &str, size: usize) -> Vec<Agent> {
    let first = Agent::start(&format!("{side}-0"), &[]);
    let seed = [first.address.clone()];
    let others = (1..size).map(|nth| Agent::start(&format!("{side}-{nth}"), &seed));
    let others: Vec<Agent> = others.collect();
    [first].into_iter().chain(others).collect()
}

/// Waits until each agent knows this many members, including itself.
fn wait_until_known(agents: &mut [Agent], counts: &[usize]) {
    for (agent, &count) in agents.iter_mut().zip(counts) {
        agent.wait_until(|members| members.len() + 1 >= count);
    }
}
