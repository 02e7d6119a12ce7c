//! Measures what it costs to tell all members of a change, and how long that takes.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::cluster::{Cluster, Input, Member};
use crate::network::Network;

/// The length of the warm-up, of the idle phase and of the busy phase. It is a multiple of the 30 s
/// between foca's periodic announcements, so that they cancel out.
const PHASE: Duration = Duration::from_secs(90);
/// The end of the busy phase has no new changes.
const DRAIN: Duration = Duration::from_secs(30);

struct Change {
    value: u64,
    made_at: Duration,
    last_learned_at: Duration,
    is_known_by: Vec<bool>,
}

/// Lets random members make `rate` changes per second in total, and prints the results.
pub fn run<M: Member>(rate: u32, network: Network, start: impl Fn(usize) -> M) {
    let hosts = network.host_count();
    let mut cluster = Cluster::new(network, start);
    cluster.run_until(PHASE, |_, _, _| {});
    let mut idle_bytes = 0;
    cluster.run_until(2 * PHASE, |_, output, _| idle_bytes += output.bytes_sent());

    let mut changes = schedule_changes(&mut cluster, hosts, rate);
    let mut busy_bytes = 0;
    cluster.run_until(3 * PHASE, |observer, output, now| {
        busy_bytes += output.bytes_sent();
        for &(host, value) in &output.changes {
            // A later value replaces those that the observer has missed.
            for change in changes[host].iter_mut().filter(|change| change.value <= value) {
                if !change.is_known_by[observer] {
                    change.is_known_by[observer] = true;
                    change.last_learned_at = now;
                }
            }
        }
    });

    let count = changes.iter().flatten().count();
    let complete = changes.iter().flatten().filter(|change| !change.is_known_by.contains(&false));
    let mut times = Vec::from_iter(complete.map(|change| change.last_learned_at - change.made_at));
    times.sort_unstable();
    println!("  bytes per member and change: {}", (busy_bytes - idle_bytes) / hosts / count);
    println!("  changes that missed a member: {} of {count}", count - times.len());
    for percentile in [50, 90] {
        if let Some(time) = times.get(count * percentile / 100) {
            println!("  known to all after, p{percentile}: {} ms", time.as_millis());
        }
    }
}

/// Schedules changes at random times of the busy phase, and returns those of each host.
fn schedule_changes(
    cluster: &mut Cluster<impl Member>,
    hosts: usize,
    rate: u32,
) -> Vec<Vec<Change>> {
    let mut rng = SmallRng::seed_from_u64(2);
    let mut changes = Vec::from_iter((0..hosts).map(|_| Vec::new()));
    for _ in 0..((PHASE - DRAIN) * rate).as_secs() {
        let made_at = 2 * PHASE + (PHASE - DRAIN).mul_f64(rng.random());
        let value = made_at.as_nanos() as u64;
        let host = rng.random_range(0..hosts);
        cluster.schedule(made_at, host, Input::Change(value));
        let is_known_by = (0..hosts).map(|observer| observer == host).collect();
        changes[host].push(Change { value, made_at, last_learned_at: made_at, is_known_by });
    }
    changes
}
