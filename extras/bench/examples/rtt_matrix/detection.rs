//! Measures a failure detector: first the mistakes and traffic of a healthy cluster, and then how
//! soon the members report hosts that crash one after another.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use crate::cluster::{Cluster, Member, Output};
use crate::network::{Network, host_of};

const HEALTHY_PHASE: Range<Duration> = Duration::from_secs(120)..Duration::from_secs(600);
const CRASHING_HOSTS: Range<usize> = 10..20;
const CRASH_INTERVAL: Duration = Duration::from_secs(30);
const END: Duration = Duration::from_secs(1_100);

#[derive(Default)]
struct Results {
    falsely_dead: BTreeSet<SocketAddr>,
    bytes_sent: usize,
    /// The time until the first report, for each surviving observer and crashed host.
    detection_times: BTreeMap<(usize, usize), Duration>,
}

/// Runs a member from `start` on each host, and prints the results.
pub fn run<M: Member>(network: Network, start: impl Fn(usize) -> M) {
    let hosts = network.host_count();
    let mut cluster = Cluster::new(network, start);
    let mut results = Results::default();
    let mut record = |host, output: &Output, now| results.record(host, output, now);
    for host in CRASHING_HOSTS {
        cluster.run_until(crash_time(host), &mut record);
        cluster.crash(host);
    }
    cluster.run_until(END, record);
    results.print(hosts);
}

fn crash_time(host: usize) -> Duration {
    if !CRASHING_HOSTS.contains(&host) {
        return Duration::MAX;
    }
    HEALTHY_PHASE.end + CRASH_INTERVAL * (host - CRASHING_HOSTS.start) as u32
}

impl Results {
    fn record(&mut self, observer: usize, output: &Output, now: Duration) {
        if HEALTHY_PHASE.contains(&now) {
            self.falsely_dead.extend(&output.deaths);
            self.bytes_sent += output.bytes_sent();
        }
        if CRASHING_HOSTS.contains(&observer) {
            return;
        }
        for dead in output.deaths.iter().copied().map(host_of) {
            if let Some(time) = now.checked_sub(crash_time(dead)) {
                self.detection_times.entry((observer, dead)).or_insert(time);
            }
        }
    }

    fn print(self, hosts: usize) {
        let seconds = (HEALTHY_PHASE.end - HEALTHY_PHASE.start).as_secs() as usize;
        println!("members falsely reported dead: {} of {hosts}", self.falsely_dead.len());
        println!("bytes per member and second: {}", self.bytes_sent / hosts / seconds);
        let mut times = Vec::from_iter(self.detection_times.into_values());
        times.sort_unstable();
        let expected = (hosts - CRASHING_HOSTS.len()) * CRASHING_HOSTS.len();
        println!("crash reports: {} of {expected}", times.len());
        for percentile in [50, 99] {
            if let Some(time) = times.get(times.len() * percentile / 100) {
                println!("crash reported after, p{percentile}: {time:.1?}");
            }
        }
    }
}
