//! Measures the load of a fault that affects many hosts, and how soon the others report them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::cluster::{Cluster, Member, Output};
use crate::network::{Network, host_of};

const FAULT_AT: Duration = Duration::from_secs(30);
/// How long the reports may take.
const MAX_WAIT: Duration = Duration::from_secs(1_800);
const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// The hosts crash.
    Crash { percent: usize },
    /// The hosts reach only each other.
    Partition { percent: usize },
}

struct Results {
    /// The first affected host. All later ones are affected too, so the seeds are not.
    first_affected: usize,
    /// When each host sent each of its packets of the last second.
    recent_packets: Vec<VecDeque<Duration>>,
    peak_packets: usize,
    false_deaths: usize,
    /// The time until the first report, for each observer and host that it cannot reach.
    report_times: BTreeMap<(usize, usize), Duration>,
}

/// Runs a member from `start` on each host until all reports are in, and prints the results.
pub fn run<M: Member>(fault: Fault, network: Network, start: impl Fn(usize) -> M) {
    let hosts = network.host_count();
    let mut cluster = Cluster::new(network, start);
    cluster.run_until(FAULT_AT, |_, _, _| {});

    let (Fault::Crash { percent } | Fault::Partition { percent }) = fault;
    let first_affected = hosts - hosts * percent / 100;
    let mut expected = first_affected * (hosts - first_affected);
    match fault {
        Fault::Crash { .. } => (first_affected..hosts).for_each(|host| cluster.crash(host)),
        Fault::Partition { .. } => {
            cluster.partition(first_affected);
            expected *= 2;
        }
    }

    let mut results = Results {
        first_affected,
        recent_packets: vec![VecDeque::new(); hosts],
        peak_packets: 0,
        false_deaths: 0,
        report_times: BTreeMap::new(),
    };
    let mut end = FAULT_AT;
    while results.report_times.len() < expected && end < FAULT_AT + MAX_WAIT {
        end += SECOND;
        cluster.run_until(end, |host, output, now| results.record(host, output, now));
    }
    results.print(expected);
}

impl Results {
    fn record(&mut self, observer: usize, output: &Output, now: Duration) {
        let recent = &mut self.recent_packets[observer];
        while recent.front().is_some_and(|&at| at + SECOND <= now) {
            recent.pop_front();
        }
        recent.extend(output.packets.iter().map(|_| now));
        self.peak_packets = self.peak_packets.max(recent.len());

        for dead in output.deaths.iter().copied().map(host_of) {
            if (observer < self.first_affected) == (dead < self.first_affected) {
                self.false_deaths += 1;
            } else {
                self.report_times.entry((observer, dead)).or_insert(now - FAULT_AT);
            }
        }
    }

    fn print(self, expected: usize) {
        let mut times = Vec::from_iter(self.report_times.into_values());
        times.sort_unstable();
        println!("  most packets of one member in a second: {}", self.peak_packets);
        println!("  reports: {} of {expected}, and {} false ones", times.len(), self.false_deaths);
        for percentile in [50, 99, 100] {
            if let Some(time) = times.get((expected - 1) * percentile / 100) {
                println!("  reported after, p{percentile}: {time:.1?}");
            }
        }
    }
}
