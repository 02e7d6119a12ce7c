//! Measures a failure detector: first the mistakes and traffic of a healthy cluster, and then how
//! soon the members report hosts that crash one after another.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::network::{Network, address_of, host_of};

const START_SPREAD: Duration = Duration::from_millis(200);
const HEALTHY_PHASE: Range<Duration> = Duration::from_secs(120)..Duration::from_secs(600);
const CRASHING_HOSTS: Range<usize> = 10..20;
const CRASH_INTERVAL: Duration = Duration::from_secs(30);
const END: Duration = Duration::from_secs(1_100);
/// The length of the IPv4 and UDP headers.
const HEADERS_LEN: usize = 28;

/// The state machine of either library.
pub trait Member {
    fn handle(&mut self, input: Input, now: Duration) -> Output;
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Input {
    Packet { from: SocketAddr, bytes: Vec<u8> },
    Timeout,
}

#[derive(Default)]
pub struct Output {
    pub packets: Vec<(SocketAddr, Vec<u8>)>,
    pub deaths: Vec<SocketAddr>,
    pub deadline: Option<Duration>,
}

#[derive(Default)]
struct Results {
    falsely_dead: BTreeSet<SocketAddr>,
    bytes_sent: usize,
    /// The time until the first report, for each surviving observer and crashed host.
    detection_times: BTreeMap<(usize, usize), Duration>,
}

/// Runs a member from `start` on each host, and prints the results.
pub fn run<M: Member>(network: Network, start: impl Fn(usize) -> M) {
    let mut rng = SmallRng::seed_from_u64(1);
    let mut members: Vec<_> = (0..network.host_count()).map(start).collect();
    let mut deadlines = Vec::new();
    let mut queue = BinaryHeap::new();
    for host in 0..members.len() {
        let at = START_SPREAD.mul_f64(rng.random());
        deadlines.push(Some(at));
        queue.push(Reverse((at, host, Input::Timeout)));
    }
    let mut results = Results::default();
    while let Some(Reverse((now, host, input))) = queue.pop()
        && now < END
    {
        if now >= crash_time(host) {
            continue;
        }
        // A timer stays in the queue when its deadline changes.
        if input == Input::Timeout && deadlines[host].take_if(|at| *at <= now).is_none() {
            continue;
        }
        let output = members[host].handle(input, now);
        results.record(host, &output, now);
        // Nothing listens at the port to which swim sends its host pings.
        for (to, bytes) in output.packets {
            if to == address_of(host_of(to))
                && let Some(latency) = network.send(host, host_of(to), now, &mut rng)
            {
                let packet = Input::Packet { from: address_of(host), bytes };
                queue.push(Reverse((now + latency, host_of(to), packet)));
            }
        }
        if deadlines[host] != output.deadline {
            deadlines[host] = output.deadline;
            queue.extend(output.deadline.map(|at| Reverse((at.max(now), host, Input::Timeout))));
        }
    }
    results.print(members.len());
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
            for (_, bytes) in &output.packets {
                self.bytes_sent += HEADERS_LEN + bytes.len();
            }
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
