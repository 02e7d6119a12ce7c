//! Clusters whose members are in four regions, far from each other.
//!
//! `cargo test -p swim-agent regions -- --ignored --nocapture` prints how long the members take to
//! detect crashes.

#![cfg(target_os = "linux")]

use std::thread;
use std::time::{Duration, Instant};

use swim_cluster::Cluster;
use swim_tokio::Swim;
use swim_tokio::swim_protocol::Config;

use crate::network::delayed_link::DelayedLink;
use crate::network::{Agent, Machine, Network};

/// The one-way delays between adjacent regions. RTTs range from 40 to 250 ms.
const DELAYS: [Duration; 3] =
    [Duration::from_millis(20), Duration::from_millis(30), Duration::from_millis(75)];
/// Each machine has an agent of each cluster, so that one crash of a machine is measured in all.
const CLUSTERS: usize = 5;
const PORT: usize = 7946;
/// Longer than the agents take to measure the RTTs to all regions.
const SETTLE_TIME: Duration = Duration::from_secs(15);
/// The maximum and the median time until all members know of a crash.
const DETECTED: Duration = Duration::from_secs(30);
const DETECTED_MEDIAN: Duration = Duration::from_secs(10);
/// Far longer than a join takes, even on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "slow"]
fn members_in_distant_regions_detect_crashes_and_declare_no_live_member_dead() {
    let Some(mut regions) = Regions::new(4, CLUSTERS) else { return };
    thread::sleep(SETTLE_TIME);

    let switch_off = |host: &Host| host.machine.power_off();
    let switched_off = [0, 1, 2, 3].map(|region| regions.crash(region, switch_off)).concat();
    let kill = |host: &Host| host.agents.iter().for_each(|agent| agent.signal("-KILL"));
    let killed = regions.crash(0, kill);

    check("crashed hosts", &switched_off);
    check("killed processes", &killed);
}

#[test]
#[ignore = "slow"]
fn the_nearest_members_are_those_of_the_nearest_regions() {
    let Some(regions) = Regions::new(2, 1) else { return };
    let machine = regions.networks[0].machine("10.0.0.100/16");
    let observe = || {
        machine.enter();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(wait_until_sorted(regions.hosts.len()));
    };
    thread::scope(|scope| scope.spawn(observe).join().expect("they are sorted"));
}

/// Joins, and waits until `Cluster::nearest` returns the `others` in the order of their regions.
async fn wait_until_sorted(others: usize) {
    let observer = Swim::builder("observer").config(Config::wan()).seed("10.0.0.1");
    let swim = Cluster::builder(observer).start().await.expect("it starts");
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut found = Vec::new();
        for member in swim.nearest(others, |_| true).await.expect("it runs") {
            let rtt = swim.rtt(member.id).await.expect("it runs");
            found.push((member.name().map(region_of), rtt));
        }
        let is_measured = found.iter().all(|(_, rtt)| rtt.is_some());
        if found.len() == others && is_measured && found.is_sorted_by_key(|(region, _)| *region) {
            println!("regions and round trips: {found:?}");
            return check_rtts(&found);
        }
        assert!(Instant::now() < deadline, "{found:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Checks that no RTT is shorter than the link delays from the first region and back. Each packet
/// can be up to a millisecond early on each link.
fn check_rtts(found: &[(Option<usize>, Option<Duration>)]) {
    for (region, rtt) in found {
        let delays = &DELAYS[..region.expect("a name")];
        let shortest: Duration = delays.iter().map(|it| 2 * (*it - Duration::from_millis(1))).sum();
        assert!(*rtt >= Some(shortest), "{found:?}");
    }
}

/// The region of a host, from its name: `2-1` is the first one in region 2.
fn region_of(name: &str) -> usize {
    name.split('-').next().and_then(|region| region.parse().ok()).expect("a region")
}

/// Four networks in a row, with delays between them.
struct Regions {
    networks: Vec<Network>,
    hosts: Vec<Host>,
    /// The names of the hosts that have crashed.
    crashed: Vec<String>,
    _links: Vec<DelayedLink>,
}

/// A machine with an agent of each cluster. All have the name of the machine.
struct Host {
    name: String,
    machine: Machine,
    agents: Vec<Agent>,
}

/// Time from a crash until the first member reported it, and until all had.
#[derive(Clone, Copy, Debug)]
struct Detection {
    first: Duration,
    all: Duration,
}

impl Regions {
    /// Starts the agents, and waits until they know each other. Returns `None` if the system does
    /// not support namespaces or cannot delay packets.
    fn new(hosts_per_region: usize, clusters: usize) -> Option<Self> {
        if !DelayedLink::is_available() {
            return None;
        }
        let networks: Option<Vec<_>> = (0..=DELAYS.len()).map(|_| Network::new()).collect();
        let networks = networks?;
        let pairs = networks.windows(2).zip(DELAYS);
        let links = pairs.map(|(pair, delay)| DelayedLink::new(&pair[0], &pair[1], delay));
        let _links = links.collect();
        let mut hosts = Vec::new();
        for (region, network) in networks.iter().enumerate() {
            let numbers = 1..=hosts_per_region;
            hosts.extend(numbers.map(|number| Host::start(network, region, number, clusters)));
        }
        let regions = Self { networks, hosts, crashed: Vec::new(), _links };
        regions.wait_until_joined();
        Some(regions)
    }

    fn wait_until_joined(&self) {
        for host in &self.hosts {
            for other in self.hosts.iter().filter(|other| other.name != host.name) {
                for agent in &host.agents {
                    let met = agent.wait_for_member("member_joined", &other.name, TIMEOUT);
                    assert!(met.is_some(), "{} does not know {}", host.name, other.name);
                }
            }
        }
    }

    /// Crashes the last host of a region, or its agents. Returns how long each cluster took to
    /// detect it.
    fn crash(&mut self, region: usize, crash: fn(&Host)) -> Vec<Detection> {
        let last = self.hosts.iter().rposition(|host| region_of(&host.name) == region);
        let host = self.hosts.remove(last.expect("a host"));
        self.crashed.push(host.name.clone());
        let crashed_at = Instant::now();
        crash(&host);
        let clusters = 0..host.agents.len();
        let detections = clusters.map(|it| self.wait_until_detected(it, &host.name, crashed_at));
        let detections = detections.collect();
        self.check_deaths();
        detections
    }

    fn wait_until_detected(&self, cluster: usize, crashed: &str, at: Instant) -> Detection {
        let times = self.hosts.iter().map(|host| {
            let agent = &host.agents[cluster];
            let report = agent.wait_for_member("member_dead", crashed, DETECTED);
            assert!(report.is_some(), "{} does not declare {crashed} dead", host.name);
            let reported_at = agent.time_of("member_dead", crashed).expect("as before");
            reported_at.checked_duration_since(at).expect("not before the crash")
        });
        let times: Vec<Duration> = times.collect();
        let [first, all] = [times.iter().min(), times.iter().max()].map(|it| *it.expect("hosts"));
        Detection { first, all }
    }

    /// Checks that all members that were declared dead have crashed.
    fn check_deaths(&self) {
        for host in &self.hosts {
            for event in host.agents.iter().flat_map(Agent::events) {
                let is_death = event["event"] == "member_dead";
                let is_true = self.crashed.iter().any(|crashed| event["name"] == **crashed);
                assert!(!is_death || is_true, "{} reports {event}", host.name);
            }
        }
    }
}

impl Host {
    fn start(network: &Network, region: usize, number: usize, clusters: usize) -> Self {
        let name = format!("{region}-{number}");
        let machine = network.machine(&format!("10.0.{region}.{number}/16"));
        // The agents share this limit, and a killed one is detected sooner by "port unreachable".
        machine.run("echo 0 > /proc/sys/net/ipv4/icmp_ratelimit");
        let start = |cluster| {
            let port = PORT + cluster;
            let [bind, seed] = [format!("0.0.0.0:{port}"), format!("10.0.0.1:{port}")];
            machine.agent(&name, &["--profile", "wan", "--bind", &bind, "--join", &seed])
        };
        let agents = (0..clusters).map(start).collect();
        Self { name, machine, agents }
    }
}

/// Prints how long the detections took, and checks them.
fn check(what: &str, detections: &[Detection]) {
    let sorted = |time: fn(&Detection) -> Duration| {
        let mut times: Vec<Duration> = detections.iter().map(time).collect();
        times.sort();
        times
    };
    let [first, all] = [sorted(|it| it.first), sorted(|it| it.all)];
    println!("{what}, known to the first member after {first:.1?}, to all after {all:.1?}");
    assert!(all[all.len() / 2] <= DETECTED_MEDIAN, "half of them take longer: {all:?}");
    assert!(all.iter().all(|time| *time <= DETECTED), "{all:?}");
}
