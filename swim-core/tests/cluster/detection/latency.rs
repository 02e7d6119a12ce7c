//! Failure detection times and false deaths in simulated clusters. Every loop over seeds prints its
//! measurements.

use std::collections::BTreeMap;
use std::time::Duration;

use swim_protocol::wire::{Message, Packet};
use swim_protocol::{Config, Event, Identity, Instant, Node, NodeId};
use swim_sim::{
    CheckLevel, Cluster, Failure, Link, Scenario, SimAddress, SimStorage, address, storage,
    test_rng_seeds,
};

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);
const MILLION: u64 = 1_000_000;

/// Creates a cluster of `count` nodes that converged ten seconds ago.
fn settled(scenario: Scenario, count: usize) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
    cluster.add_nodes(count);
    cluster.join_all(0);
    let met = cluster.run_until(SECOND * 60, Cluster::all_tables_complete)?;
    cluster.expect("all nodes converge within a minute", met.is_some())?;
    cluster.run_for(SECOND * 10)?;
    Ok(cluster)
}

const TABLE: SimStorage = storage::server(128, 0);

/// Returns the deaths reported since `start`, each with its delay from `start`.
fn deaths(cluster: &Cluster, start: Instant) -> Vec<(Duration, NodeId)> {
    let told = cluster.events().iter().filter(|heard| heard.at >= start);
    told.filter_map(|heard| match heard.event {
        Event::MemberDead { id, .. } => Some((heard.at.saturating_duration_since(start), id)),
        _ => None,
    })
    .collect()
}

/// Crashes one node and returns the times until the first and the last member report its death.
fn measure_crash_detection(name: &'static str, seed: u64) -> Result<(Duration, Duration), Failure> {
    let config = Config::lan().with_pause_tolerance(Duration::from_millis(1_500));
    let link = Link::lan().with_loss(10);
    let scenario = Scenario { config, link, ..Scenario::new(name, seed, TABLE) };
    let mut cluster = settled(scenario, 64)?;
    // Each seed crashes the node at a different point in the probe period.
    cluster.run_for(Duration::from_millis(seed * 379 % 1_000))?;
    let (victim, start) = (cluster.id(33), cluster.now());
    cluster.crash_host(33);
    cluster.run_for(SECOND * 15)?;
    let told = deaths(&cluster, start);
    cluster.expect("no other node is declared dead", told.iter().all(|&(_, id)| id == victim))?;
    cluster.expect(
        "there were no earlier deaths",
        cluster.run_summary().counts.deaths == told.len() as u64,
    )?;
    cluster.expect("every survivor knows", told.len() == 63)?;
    Ok((told[0].0, told[62].0))
}

#[test]
fn the_median_crash_detection_time_is_at_most_3_1_seconds() -> Outcome {
    let name = "the_median_crash_detection_time_is_at_most_3_1_seconds";
    let mut times = test_rng_seeds(1..41)
        .map(|seed| measure_crash_detection(name, seed))
        .collect::<Result<Vec<_>, _>>()?;
    times.sort_unstable();
    let median = times[times.len() / 2].0;
    let (least, most) = (times[0].0, times[times.len() - 1].0);
    let all = times.iter().map(|time| time.1).max();
    println!("first: {least:?} {median:?} {most:?}; all know at most after {all:?}");
    assert!(median <= Duration::from_millis(3_100), "{median:?}");
    // Detection must take at least the minimum suspicion timeout, because a pause of that length
    // must not cause a death.
    assert!(least >= Duration::from_millis(1_500), "{least:?}");
    Ok(())
}

#[test]
fn no_member_that_pauses_for_two_seconds_is_declared_dead_with_the_lan_preset() -> Outcome {
    let name = "no_member_that_pauses_for_two_seconds_is_declared_dead_with_the_lan_preset";
    for seed in test_rng_seeds(1..4) {
        let mut cluster = settled(Scenario::new(name, seed, TABLE), 32)?;
        for pause in 0..20 {
            cluster.freeze(pause, SECOND * 2);
            cluster.run_for(Duration::from_millis(7_210))?;
        }
        let report = cluster.run_summary();
        println!("{report}");
        cluster.expect("some were suspected", report.counts.suspicions > 0)?;
        cluster.expect("no node was declared dead", report.counts.deaths == 0)?;
        cluster.expect("and all see all", cluster.all_tables_complete())?;
    }
    Ok(())
}

/// Detection is probabilistic: all ten last-chance pings to a live member fail once in 850 times
/// (0.51^10). A single observer may therefore declare a false death in these runs, but the other
/// members must not adopt it.
#[test]
#[ignore = "slow"]
fn false_deaths_are_rare_at_thirty_percent_loss() -> Outcome {
    let name = "false_deaths_are_rare_at_thirty_percent_loss";
    let (mut false_deaths, mut suspicions) = (0, 0);
    for seed in test_rng_seeds(1..11) {
        let mut cluster = settled(Scenario::new(name, seed, TABLE), 64)?;
        let (start, before) = (cluster.now(), cluster.run_summary().counts);
        cluster.network.link = Link::lan().with_loss(300);
        cluster.run_for(SECOND * 600)?;
        let counts = cluster.run_summary().counts;
        let rate = (counts.bytes_sent - before.bytes_sent) / (64 * 600);
        println!("seed {seed}: {rate} B/s per node, {}", cluster.run_summary());
        cluster.expect("packets are lost", counts.lost > before.lost)?;
        let mut dead: Vec<_> = deaths(&cluster, start).into_iter().map(|(_, id)| id).collect();
        let told = dead.len();
        dead.sort_unstable();
        dead.dedup();
        cluster.expect("no other member adopts a false death", told == dead.len())?;
        cluster.network.link = Link::lan();
        let met = cluster.run_until(SECOND * 60, Cluster::all_tables_agree)?;
        cluster.expect("all views agree soon after", met.is_some())?;
        false_deaths += told;
        suspicions += cluster.sum_stat(|stats| stats.suspicions_raised);
    }
    println!("{false_deaths} false deaths after {suspicions} accusations");
    assert!(suspicions > 100, "the network was too good");
    assert!(false_deaths <= 1, "{false_deaths}");
    Ok(())
}

/// Nodes with clock drift on a zero-latency network that records all probe targets.
struct DriftingCluster {
    nodes: Vec<(Node<SimAddress, SimStorage>, i64)>,
    now: u64,
    /// The number of probes for each period and target.
    probes: BTreeMap<(u16, usize), u32>,
}

impl DriftingCluster {
    /// Creates `count` nodes that join through the first one. Their clocks drift by up to `ppm`.
    fn new(count: usize, ppm: i64, seed: u64) -> Self {
        let mut nodes: Vec<_> = (0..count)
            .map(|index| {
                let identity =
                    Identity::new(NodeId::new(index as u64 * 7 + 1), address(index as u32));
                let secret = (seed * 1_000 + index as u64).into();
                let storage = storage::server(128, 0);
                let node = Node::new(identity, Config::lan(), storage, secret, Instant::ZERO);
                let drift = (index as i64 * 7_919).rem_euclid(2 * ppm + 1) - ppm;
                (node.expect("a node"), drift)
            })
            .collect();
        for (node, _) in &mut nodes[1..] {
            node.add_seed(address(0), Instant::ZERO).expect("a seed");
        }
        Self { nodes, now: 0, probes: BTreeMap::new() }
    }

    fn run_to(&mut self, end: Duration) {
        while let Some((at, index)) = self.next_due().filter(|next| next.0 < micros(end)) {
            self.now = at;
            let now = self.local(at, index);
            self.nodes[index].0.handle_timeout(now);
            let mut talking = vec![index];
            while let Some(index) = talking.pop() {
                talking.extend(self.deliver(index));
            }
        }
    }

    /// Returns the deadline and the node index of the next timer.
    fn next_due(&self) -> Option<(u64, usize)> {
        let due = |(index, (node, _)): (usize, &(Node<_, _>, i64))| {
            let due = self.global(node.poll_timeout()?, index);
            Some((due.max(self.now), index))
        };
        self.nodes.iter().enumerate().filter_map(due).min()
    }

    /// Delivers all pending packets of node `from` and returns their receivers.
    fn deliver(&mut self, from: usize) -> Vec<usize> {
        let (mut buffer, mut heard) = ([0; 1_400], Vec::new());
        let now = self.local(self.now, from);
        while let Some(transmit) = self.nodes[from].0.poll_transmit(now, &mut buffer) {
            let to = usize::from(transmit.to.ip().octets()[3]);
            let bytes = &mut buffer[..transmit.len];
            let packet = Packet::<SimAddress>::parse(bytes).expect("a packet");
            if let Some(Message::Ping(_)) = packet.message {
                *self.probes.entry((packet.header.period, to)).or_default() += 1;
            }
            let now = self.local(self.now, to);
            self.nodes[to].0.handle_datagram(address(from as u32), bytes, now).expect("accepted");
            heard.push(to);
        }
        while self.nodes[from].0.poll_event().is_some() {}
        heard
    }

    fn local(&self, at: u64, index: usize) -> Instant {
        Instant::from_micros(at * self.rate(index) / MILLION)
    }

    /// Returns the earliest global time at which the clock of node `index` reads `local`.
    fn global(&self, local: Instant, index: usize) -> u64 {
        (local.as_micros() * MILLION).div_ceil(self.rate(index))
    }

    fn rate(&self, index: usize) -> u64 {
        MILLION.saturating_add_signed(self.nodes[index].1)
    }
}

fn micros(duration: Duration) -> u64 {
    duration.as_micros() as u64
}

#[test]
fn clock_drift_does_not_disturb_the_probe_order() {
    const COUNT: usize = 48;
    for seed in test_rng_seeds(1..4) {
        let mut drifting = DriftingCluster::new(COUNT, 200, seed);
        drifting.run_to(SECOND * 30);
        assert!(drifting.nodes.iter().all(|(node, _)| node.live_count() == COUNT));
        let first = drifting.nodes[0].0.stats().probes;
        drifting.probes.clear();
        drifting.run_to(SECOND * 630);
        assert!(drifting.nodes.iter().all(|(node, _)| node.live_count() == COUNT));
        let sent: u64 = drifting.nodes.iter().map(|(node, _)| node.stats().probes).sum();
        assert!(sent / COUNT as u64 - first >= 599, "all nodes probe once a second");
        let periods: Vec<u16> = drifting.probes.keys().map(|&(period, _)| period).collect();
        let (least, most) = (periods[0] + 2, periods[periods.len() - 1] - 2);
        let (mut exact, mut all) = (0u32, 0);
        for period in least..=most {
            for member in 0..COUNT {
                let probes = drifting.probes.get(&(period, member)).copied().unwrap_or(0);
                (exact, all) = (exact + u32::from(probes == 1), all + 1);
            }
        }
        println!("seed {seed}: {exact} of {all} exactly once, {} periods", most - least + 1);
        assert!(most - least >= 590, "periods last as long as probe intervals");
        assert!(f64::from(exact) > 0.99 * f64::from(all), "{exact} of {all}");
    }
}

/// This includes members that missed the gossip. `SWIM_SEED=1..2001` kills one process per seed.
#[test]
fn all_members_detect_a_killed_process_within_three_seconds() -> Outcome {
    let name = "all_members_detect_a_killed_process_within_three_seconds";
    let mut times = Vec::new();
    for seed in test_rng_seeds(1..101) {
        let members = [8, 16, 32, 64][seed as usize % 4];
        let link = Link::lan().with_loss(10);
        let mut cluster = Cluster::new(Scenario {
            checks: CheckLevel::Light,
            link,
            ..Scenario::new(name, seed, TABLE)
        });
        cluster.add_nodes(members);
        cluster.fill_tables();
        cluster.run_for(SECOND * 10 + Duration::from_millis(seed * 379 % 1_000))?;
        let (victim, start) = (cluster.id(3), cluster.now());
        cluster.kill_process(3);
        cluster.run_for(SECOND * 15)?;
        let told = deaths(&cluster, start);
        cluster.expect("no other node is declared dead", told.iter().all(|it| it.1 == victim))?;
        cluster.expect("every survivor knows", told.len() == members - 1)?;
        let suspicion = Event::MemberSuspected(victim);
        let failover = cluster.events().iter().filter(|it| it.event == suspicion);
        let failover: Vec<_> = failover.map(|it| it.at.saturating_duration_since(start)).collect();
        cluster.expect("every survivor fails over", failover.len() == members - 1)?;
        let delay = told[members - 2].0 - failover[0];
        cluster.expect("the death follows", (SECOND * 5..SECOND * 8).contains(&delay))?;
        times.push(failover[members - 2]);
    }
    times.sort_unstable();
    let late = times.iter().filter(|&&time| time > SECOND * 3).count();
    println!("median {:?}, all {:?}, {late} late", times[times.len() / 2], times.last());
    assert!(late <= times.len() / 1_000, "{late} of {}", times.len());
    Ok(())
}
