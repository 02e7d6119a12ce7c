//! The testbed on which experiments run, and the measurements common to all experiments.

use core::time::Duration;
use std::collections::{BTreeSet, HashMap};

use swim_protocol::internals::Rng;
use swim_protocol::{Event, Instant, NodeId};
use swim_sim::{CheckLevel, Cluster, Failure, Link, NodeEvent, Scenario, SimStorage, storage};

use crate::Trial;
use crate::metric_aggregation::Measurement;

/// The minimum warm-up time before an experiment starts, so that the nodes have RTT estimates.
const WARM_UP: Duration = Duration::from_secs(60);
/// The warm-up is extended by a random time of up to this many probe intervals, so that each run
/// starts at a different point in the probe period.
const MAX_EXTRA_WARM_UP_INTERVALS: u32 = 30;
/// How often events are collected. The simulator buffers only a limited number of events.
const EVENT_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the member tables are checked for a failed member.
const TABLE_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The capacity of each node's member table.
const MAX_MEMBERS: usize = 1 << 16;
/// The maximum length of a node's metadata, in bytes.
const MAX_METADATA_LEN: usize = 32;
/// The maximum clock drift, in parts per million.
const MAX_DRIFT_PPM: u32 = 200;
/// XORed with the seed so that an experiment's random numbers are independent of the cluster's.
const RNG_STREAM: u64 = 0xe0e0_0001;

/// A `MemberDead` event: `observer` declared `subject` dead.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeathReport {
    pub at: Instant,
    pub observer: usize,
    pub subject: usize,
}

/// A simulated cluster under test. It tracks which nodes are faulty, and records death reports,
/// false suspicions and traffic.
pub struct Testbed {
    /// The cluster.
    pub cluster: Cluster,
    /// The random numbers of the experiment, which are independent of the cluster's.
    pub rng: Rng,
    ids: HashMap<NodeId, usize>,
    is_faulty: Vec<bool>,
    /// All death reports so far, in chronological order.
    pub(crate) deaths: Vec<DeathReport>,
    /// The number of suspicions of members whose process was running, even if it was slow or
    /// paused.
    false_suspicions: u64,
    window: TrafficWindow,
}

/// The time window in which traffic is measured, with the counter values at its start.
#[derive(Clone, Copy, Default)]
struct TrafficWindow {
    since: Instant,
    packets: u64,
    bytes: u64,
    /// The number of events that the simulator dropped because its buffer was full.
    dropped_events: u64,
    /// The packets and bytes sent per node per second, or `None` while the window is open.
    rates: Option<(f64, f64)>,
}

impl Testbed {
    /// Creates a testbed with a converged cluster that has finished its warm-up.
    pub fn new_converged(trial: &Trial, scenario: Scenario) -> Result<Self, Failure> {
        let mut testbed = Self::empty(trial, scenario);
        (0..trial.nodes).for_each(|_| _ = testbed.add_node());
        testbed.warm_up(trial)?;
        Ok(testbed)
    }

    /// Creates a testbed without any nodes.
    pub fn empty(trial: &Trial, scenario: Scenario) -> Self {
        let mut cluster = Cluster::new(scenario);
        if let Some(matrix) = &trial.rtt_matrix {
            cluster.network.set_rtt_matrix(matrix.clone());
        }
        Self {
            cluster,
            rng: Rng::new(trial.seed ^ RNG_STREAM),
            ids: HashMap::new(),
            is_faulty: Vec::new(),
            deaths: Vec::new(),
            false_suspicions: 0,
            window: TrafficWindow::default(),
        }
    }

    /// Adds a node that has not joined the cluster yet, and returns its index.
    pub fn add_node(&mut self) -> usize {
        self.add_node_with_storage(storage::server(MAX_MEMBERS, MAX_METADATA_LEN))
    }

    /// Adds `nodes` nodes. The first is the seed, and the others join through it at random times
    /// spread over `within`.
    pub fn add_and_join_nodes(&mut self, nodes: usize, within: Duration) -> Result<(), Failure> {
        let start = self.now();
        let seed = self.add_node();
        let mut moments: Vec<_> = (1..nodes).map(|_| self.rng.duration_below(within)).collect();
        moments.sort_unstable();
        for moment in moments {
            self.run_until(start.saturating_add(moment))?;
            let joiner = self.add_node();
            self.cluster.join(joiner, seed);
        }
        Ok(())
    }

    /// Like [`add_node`](Self::add_node), but with the given storage.
    pub fn add_node_with_storage(&mut self, storage: SimStorage) -> usize {
        let id = self.cluster.random_id();
        let node = self.cluster.add_node_with_storage(id, storage);
        self.ids.insert(id, node);
        self.is_faulty.push(false);
        node
    }

    /// Fills all member tables, runs the warm-up, and then starts measuring traffic.
    pub fn warm_up(&mut self, trial: &Trial) -> Result<(), Failure> {
        self.cluster.fill_tables();
        let extra =
            self.rng.duration_below(trial.config.probe_interval * MAX_EXTRA_WARM_UP_INTERVALS);
        self.cluster.run_for(WARM_UP + extra)?;
        self.cluster.take_events();
        self.start_measuring_traffic();
        Ok(())
    }

    /// Runs the cluster for `duration`, collecting its events.
    pub fn run_for(&mut self, duration: Duration) -> Result<(), Failure> {
        let end = self.now().saturating_add(duration);
        while self.now() < end {
            let left = end.saturating_duration_since(self.now());
            self.step_and_take_events(left.min(EVENT_POLL_INTERVAL))?;
        }
        Ok(())
    }

    /// Runs the cluster for `duration`, which must not exceed a second, and returns the events that
    /// occurred.
    pub fn step_and_take_events(&mut self, duration: Duration) -> Result<Vec<NodeEvent>, Failure> {
        self.cluster.run_for(duration)?;
        let events = self.cluster.take_events();
        self.tally_events(&events);
        Ok(events)
    }

    /// Runs the cluster until `end`.
    pub fn run_until(&mut self, end: Instant) -> Result<(), Failure> {
        self.run_for(end.saturating_duration_since(self.now()))
    }

    /// Returns the simulation time.
    pub fn now(&self) -> Instant {
        self.cluster.now()
    }

    /// Starts measuring traffic.
    pub fn start_measuring_traffic(&mut self) {
        let counts = self.cluster.run_summary().counts;
        self.window = TrafficWindow {
            since: self.now(),
            packets: counts.sent,
            bytes: counts.bytes_sent,
            dropped_events: counts.events_dropped,
            rates: None,
        };
    }

    /// Stops measuring traffic, and computes per-node rates from the number of nodes that are
    /// currently running.
    pub fn stop_measuring_traffic(&mut self) {
        let counts = self.cluster.run_summary().counts;
        let seconds = self.now().saturating_duration_since(self.window.since).as_secs_f64();
        let node_seconds = seconds * self.cluster.live_nodes().count() as f64;
        let rate = |count: u64| count as f64 / node_seconds.max(f64::MIN_POSITIVE);
        let (packets, bytes) =
            (counts.sent - self.window.packets, counts.bytes_sent - self.window.bytes);
        self.window.rates = Some((rate(packets), rate(bytes)));
    }

    /// Returns the mean number of bytes sent per running node since traffic measurement started.
    pub fn bytes_sent_per_node(&self) -> f64 {
        let bytes = self.cluster.run_summary().counts.bytes_sent - self.window.bytes;
        bytes as f64 / self.cluster.live_nodes().count().max(1) as f64
    }

    /// Picks up to `count` random healthy nodes and marks them as faulty. At least one node stays
    /// healthy.
    pub fn pick_faulty_nodes(&mut self, count: usize) -> Vec<usize> {
        let mut healthy: Vec<_> = self.healthy_nodes().collect();
        let count = count.min(healthy.len().saturating_sub(1));
        let mut chosen = Vec::with_capacity(count);
        for _ in 0..count {
            let node = healthy.swap_remove(self.rng.below(healthy.len()));
            self.is_faulty[node] = true;
            chosen.push(node);
        }
        chosen
    }

    /// Marks `node` as faulty.
    pub fn mark_faulty(&mut self, node: usize) {
        self.is_faulty[node] = true;
    }

    /// Returns the nodes that are not marked as faulty.
    pub fn healthy_nodes(&self) -> impl Iterator<Item = usize> {
        (0..self.is_faulty.len()).filter(|&node| !self.is_faulty[node])
    }

    /// Returns whether `node` is not marked as faulty.
    pub fn is_healthy(&self, node: usize) -> bool {
        !self.is_faulty[node]
    }

    /// Returns whether `observer` lists `node` as live.
    pub fn lists_as_live(&self, observer: usize, node: usize) -> bool {
        self.cluster.status_seen_by(observer, node).is_some_and(|status| status.is_live())
    }

    /// Returns the number of distinct nodes that were declared dead. Only counts nodes selected by
    /// the `members` predicate, and death reports from nodes selected by the `observers` predicate.
    pub fn count_declared_dead(
        &self,
        observers: impl Fn(usize) -> bool,
        members: impl Fn(usize) -> bool,
    ) -> u64 {
        let reports = self.deaths.iter().filter(|death| observers(death.observer));
        reports
            .map(|death| death.subject)
            .filter(|&subject| members(subject))
            .collect::<BTreeSet<_>>()
            .len() as u64
    }

    /// Returns the mean number of packets sent per node per second, or zero if traffic is still
    /// being measured.
    pub fn packet_rate_per_node(&self) -> f64 {
        self.window.rates.map_or(0.0, |(packets, _)| packets)
    }

    /// Appends the measurements common to all experiments to `measurements` and returns the list.
    /// Stops measuring traffic if the measurement is still running.
    pub fn finish_with_common_measurements(
        mut self,
        mut measurements: Vec<Measurement>,
    ) -> Vec<Measurement> {
        if self.window.rates.is_none() {
            self.stop_measuring_traffic();
        }
        let report = self.cluster.run_summary();
        let (packets, bytes) = self.window.rates.unwrap_or_default();
        measurements.extend([
            Measurement::mean("false deaths", report.false_deaths as f64),
            Measurement::mean("false suspicions", self.false_suspicions as f64),
            Measurement::mean("packets per node and second", packets),
            Measurement::mean("bytes per node and second", bytes),
        ]);
        let dropped_events = report.counts.events_dropped - self.window.dropped_events;
        if dropped_events > 0 {
            measurements.push(Measurement::mean("events not counted", dropped_events as f64));
        }
        measurements
    }

    fn tally_events(&mut self, events: &[NodeEvent]) {
        for &NodeEvent { at, node: observer, ref event } in events {
            let subject = event.member().and_then(|id| self.ids.get(&id).copied());
            match (event, subject) {
                (Event::MemberDead { .. }, Some(subject)) => {
                    self.deaths.push(DeathReport { at, observer, subject });
                }
                (Event::MemberSuspected(_), Some(subject)) => {
                    self.false_suspicions += u64::from(self.cluster.node(subject).is_some());
                }
                _ => {}
            }
        }
    }
}

impl Trial {
    /// Returns the scenario for this trial, with the trial's packet loss applied to `link`.
    pub fn scenario(&self, link: Link) -> Scenario {
        let storage = storage::server(MAX_MEMBERS, MAX_METADATA_LEN);
        Scenario {
            config: self.config,
            link: link.with_loss(self.loss_permille),
            max_drift_ppm: MAX_DRIFT_PPM,
            checks: CheckLevel::Light,
            false_deaths_forbidden: false,
            ..Scenario::new("experiment", self.seed, storage)
        }
    }
}

/// Tracks when the cluster detects a set of members that failed at the same time.
pub(crate) struct DetectionTracker {
    since: Instant,
    victims: Vec<usize>,
    /// For each failed member, the time by which all healthy nodes had detected the failure.
    detected_at: Vec<Option<Instant>>,
}

impl DetectionTracker {
    /// Starts tracking `victims`, which fail at the current time.
    pub fn new(testbed: &Testbed, victims: Vec<usize>) -> Self {
        Self { since: testbed.now(), detected_at: vec![None; victims.len()], victims }
    }

    /// Runs the cluster for `duration`, recording detections.
    pub fn run_for(&mut self, testbed: &mut Testbed, duration: Duration) -> Result<(), Failure> {
        let end = testbed.now().saturating_add(duration);
        while testbed.now() < end {
            self.step_and_record_detections(testbed, end)?;
        }
        Ok(())
    }

    /// Runs until all healthy members have detected every failure, or until `limit` has passed
    /// since the failures.
    pub fn run_until_detected(
        &mut self,
        testbed: &mut Testbed,
        limit: Duration,
    ) -> Result<(), Failure> {
        let end = self.since.saturating_add(limit);
        while testbed.now() < end && !self.detected_at.iter().all(Option::is_some) {
            self.step_and_record_detections(testbed, end)?;
        }
        Ok(())
    }

    /// Returns, for each victim, the time to first detection and the time to full dissemination.
    pub fn detection_times(&self, testbed: &Testbed) -> Vec<[Option<Duration>; 2]> {
        let since = |moment: Instant| moment.saturating_duration_since(self.since);
        let times = |(&victim, &detected_at): (&usize, &Option<Instant>)| {
            let first = death_report_times(testbed, victim, self.since).next();
            [first.map(since), detected_at.map(since)]
        };
        self.victims.iter().zip(&self.detected_at).map(times).collect()
    }

    fn step_and_record_detections(
        &mut self,
        testbed: &mut Testbed,
        end: Instant,
    ) -> Result<(), Failure> {
        let now = testbed.now();
        testbed.run_for(end.saturating_duration_since(now).min(TABLE_POLL_INTERVAL))?;
        for (&victim, detected_at) in self.victims.iter().zip(&mut self.detected_at) {
            if detected_at.is_none()
                && testbed.healthy_nodes().all(|observer| !testbed.lists_as_live(observer, victim))
            {
                *detected_at = Some(death_report_times(testbed, victim, now).last().unwrap_or(now));
            }
        }
        Ok(())
    }
}

/// Returns the times at which `victim` was declared dead, starting at `since`.
fn death_report_times(
    testbed: &Testbed,
    victim: usize,
    since: Instant,
) -> impl Iterator<Item = Instant> {
    let first = testbed.deaths.partition_point(|death| death.at < since);
    testbed.deaths[first..]
        .iter()
        .filter(move |death| death.subject == victim)
        .map(|death| death.at)
}
