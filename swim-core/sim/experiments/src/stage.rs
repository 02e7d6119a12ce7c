//! A cluster on which an experiment is played, and what all experiments measure.

use core::time::Duration;
use std::collections::{BTreeSet, HashMap};

use swim_protocol::internals::Rng;
use swim_protocol::{Event, Instant, NodeId};
use swim_sim::{Checks, Cluster, Failure, Link, NodeEvent, Scenario, storage};

use crate::Trial;
use crate::reading::Reading;

/// Minimum running time before the experiment, until round trips are known.
const WARM_UP: Duration = Duration::from_secs(60);
/// Up to this many further probe intervals, so that each run starts at another time within a
/// period.
const PROBE_INTERVALS: u32 = 30;
/// How often events are collected, because the simulator stores a limited number.
const LISTEN_INTERVAL: Duration = Duration::from_secs(1);
/// How often the member tables are checked for a failed member.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum number of rows of a node.
const MEMBERS_MAX: usize = 1 << 16;
/// The maximum length of metadata.
const METADATA_LEN_MAX: usize = 32;
/// The maximum drift of clocks.
const DRIFT_PPM_MAX: u32 = 200;
/// Separates the random numbers of an experiment from those of its cluster.
const STREAM: u64 = 0xe0e0_0001;

/// A reported death.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Death {
    pub at: Instant,
    pub viewer: usize,
    pub about: usize,
}

/// A cluster, the members that the experiment disturbs, and what was reported about all of them.
pub(crate) struct Stage {
    pub cluster: Cluster,
    pub rng: Rng,
    ids: HashMap<NodeId, usize>,
    is_disturbed: Vec<bool>,
    /// In order.
    pub deaths: Vec<Death>,
    /// Reported suspicions of members whose process was running, even if it was slow or paused.
    false_suspicions: u64,
    window: Window,
}

/// The time in which traffic is measured.
#[derive(Clone, Copy, Default)]
struct Window {
    since: Instant,
    packets: u64,
    bytes: u64,
    /// Events that the simulator could not store.
    unheard: u64,
    /// Packets and bytes for each node and second. `None` while the window is open.
    rates: Option<(f64, f64)>,
}

impl Stage {
    /// A cluster whose members have known each other for a while.
    pub fn settled(trial: &Trial, scenario: Scenario) -> Result<Self, Failure> {
        let mut stage = Self::empty(trial, scenario);
        (0..trial.nodes).for_each(|_| _ = stage.add());
        stage.settle(trial)?;
        Ok(stage)
    }

    /// A cluster without nodes.
    pub fn empty(trial: &Trial, scenario: Scenario) -> Self {
        let mut cluster = Cluster::new(scenario);
        if let Some(trace) = trial.trace.take() {
            cluster.record(trace);
        }
        Self {
            cluster,
            rng: Rng::new(trial.seed ^ STREAM),
            ids: HashMap::new(),
            is_disturbed: Vec::new(),
            deaths: Vec::new(),
            false_suspicions: 0,
            window: Window::default(),
        }
    }

    /// Adds a node that knows no other node.
    pub fn add(&mut self) -> usize {
        self.add_with(MEMBERS_MAX, METADATA_LEN_MAX)
    }

    /// Adds `nodes` nodes. All join through the first one, `within` this time.
    pub fn join_all(&mut self, nodes: usize, within: Duration) -> Result<(), Failure> {
        let start = self.now();
        let seed = self.add();
        let mut moments: Vec<_> = (1..nodes).map(|_| self.rng.up_to(within)).collect();
        moments.sort_unstable();
        for moment in moments {
            self.run_to(start.after(moment))?;
            let joiner = self.add();
            self.cluster.join(joiner, seed);
        }
        Ok(())
    }

    /// Adds a node with a table of `rows` that knows no other node.
    pub fn add_with(&mut self, rows: usize, metadata_len_max: usize) -> usize {
        let id = self.cluster.random_id();
        let node = self.cluster.add_with(id, storage::server(rows, metadata_len_max));
        self.ids.insert(id, node);
        self.is_disturbed.push(false);
        node
    }

    /// Fills all member tables, and waits. The measurement starts afterwards.
    pub fn settle(&mut self, trial: &Trial) -> Result<(), Failure> {
        self.cluster.fill_tables();
        let longer = self.rng.up_to(trial.config.probe_interval * PROBE_INTERVALS);
        self.cluster.run_for(WARM_UP + longer)?;
        self.cluster.take_events();
        self.open_window();
        Ok(())
    }

    /// Lets time pass, and collects events.
    pub fn run_for(&mut self, duration: Duration) -> Result<(), Failure> {
        let end = self.now().after(duration);
        while self.now() < end {
            let left = end.since(self.now());
            self.step(left.min(LISTEN_INTERVAL))?;
        }
        Ok(())
    }

    /// Lets at most [`LISTEN_INTERVAL`] pass, and returns the events of that time.
    pub fn step(&mut self, duration: Duration) -> Result<Vec<NodeEvent>, Failure> {
        self.cluster.run_for(duration)?;
        let events = self.cluster.take_events();
        self.count_events(&events);
        Ok(events)
    }

    /// Lets time pass until `end`.
    pub fn run_to(&mut self, end: Instant) -> Result<(), Failure> {
        self.run_for(end.since(self.now()))
    }

    pub fn now(&self) -> Instant {
        self.cluster.now()
    }

    /// Starts to count traffic.
    pub fn open_window(&mut self) {
        let counts = self.cluster.report().counts;
        self.window = Window {
            since: self.now(),
            packets: counts.sent,
            bytes: counts.bytes_sent,
            unheard: counts.unheard,
            rates: None,
        };
    }

    /// Stops to count traffic. Divides it by the number of nodes that run now.
    pub fn close_window(&mut self) {
        let counts = self.cluster.report().counts;
        let seconds = self.now().since(self.window.since).as_secs_f64();
        let node_seconds = seconds * self.cluster.live_nodes().count() as f64;
        let rate = |count: u64| count as f64 / node_seconds.max(f64::MIN_POSITIVE);
        let (packets, bytes) =
            (counts.sent - self.window.packets, counts.bytes_sent - self.window.bytes);
        self.window.rates = Some((rate(packets), rate(bytes)));
    }

    /// What each running node has sent in the window so far.
    pub fn bytes_per_node(&self) -> f64 {
        let bytes = self.cluster.report().counts.bytes_sent - self.window.bytes;
        bytes as f64 / self.cluster.live_nodes().count().max(1) as f64
    }

    /// Selects up to `count` random healthy nodes for a fault. At least one node stays healthy.
    pub fn disturb(&mut self, count: usize) -> Vec<usize> {
        let mut healthy: Vec<_> = self.healthy().collect();
        let count = count.min(healthy.len().saturating_sub(1));
        let mut chosen = Vec::with_capacity(count);
        for _ in 0..count {
            let node = healthy.swap_remove(self.rng.below(healthy.len()));
            self.is_disturbed[node] = true;
            chosen.push(node);
        }
        chosen
    }

    /// Notes that a node has a fault.
    pub fn disturb_one(&mut self, node: usize) {
        self.is_disturbed[node] = true;
    }

    /// The nodes without a fault.
    pub fn healthy(&self) -> impl Iterator<Item = usize> {
        (0..self.is_disturbed.len()).filter(|&node| !self.is_disturbed[node])
    }

    pub fn is_healthy(&self, node: usize) -> bool {
        !self.is_disturbed[node]
    }

    /// Whether one node lists another as live.
    pub fn sees(&self, viewer: usize, node: usize) -> bool {
        self.cluster.status(viewer, node).is_some_and(|status| status.is_live())
    }

    /// The number of different members that any of these viewers reported dead.
    pub fn count_killed(
        &self,
        viewers: impl Fn(usize) -> bool,
        members: impl Fn(usize) -> bool,
    ) -> u64 {
        let killed = self.deaths.iter().filter(|death| viewers(death.viewer));
        killed
            .map(|death| death.about)
            .filter(|&about| members(about))
            .collect::<BTreeSet<_>>()
            .len() as u64
    }

    /// The mean rate at which a node sent packets. Zero until the window is closed.
    pub fn packets_per_node_and_second(&self) -> f64 {
        self.window.rates.map_or(0.0, |(packets, _)| packets)
    }

    /// What was measured, with the figures of all experiments. Traffic is that of the window, which
    /// ends now if it is still open.
    pub fn finish(mut self, mut readings: Vec<Reading>) -> Vec<Reading> {
        if self.window.rates.is_none() {
            self.close_window();
        }
        let report = self.cluster.report();
        let (packets, bytes) = self.window.rates.unwrap_or_default();
        readings.extend([
            Reading::mean("false deaths", report.false_deaths as f64),
            Reading::mean("false suspicions", self.false_suspicions as f64),
            Reading::mean("packets per node and second", packets),
            Reading::mean("bytes per node and second", bytes),
        ]);
        let unheard = report.counts.unheard - self.window.unheard;
        if unheard > 0 {
            readings.push(Reading::mean("events not counted", unheard as f64));
        }
        readings
    }

    fn count_events(&mut self, events: &[NodeEvent]) {
        for &NodeEvent { at, node: viewer, ref event } in events {
            let about = event.member().and_then(|id| self.ids.get(&id).copied());
            match (event, about) {
                (Event::MemberDead(_), Some(about)) => {
                    self.deaths.push(Death { at, viewer, about });
                }
                (Event::MemberSuspected(_), Some(about)) => {
                    self.false_suspicions += u64::from(self.cluster.node(about).is_some());
                }
                _ => {}
            }
        }
    }
}

impl Trial {
    /// The cluster of this run, on a network with the loss of this run.
    pub(crate) fn scenario(&self, link: Link) -> Scenario {
        let storage = storage::server(MEMBERS_MAX, METADATA_LEN_MAX);
        Scenario {
            config: self.config,
            link: link.losing(self.loss_permille),
            drift_ppm_max: DRIFT_PPM_MAX,
            checks: Checks::Light,
            false_deaths_forbidden: false,
            ..Scenario::new("experiment", self.seed, storage)
        }
    }
}

/// Members that fail at the same time, and when the others know.
pub(crate) struct Failures {
    since: Instant,
    victims: Vec<usize>,
    /// When the last healthy node stopped to list each of them as live.
    known: Vec<Option<Instant>>,
}

impl Failures {
    /// These members fail now.
    pub fn new(stage: &Stage, victims: Vec<usize>) -> Self {
        Self { since: stage.now(), known: vec![None; victims.len()], victims }
    }

    /// Lets time pass.
    pub fn run_for(&mut self, stage: &mut Stage, duration: Duration) -> Result<(), Failure> {
        let end = stage.now().after(duration);
        while stage.now() < end {
            self.step(stage, end)?;
        }
        Ok(())
    }

    /// Lets time pass until all members know of all failures, but no longer than `limit` after the
    /// failures.
    pub fn run_until_known(&mut self, stage: &mut Stage, limit: Duration) -> Result<(), Failure> {
        let end = self.since.after(limit);
        while stage.now() < end && !self.known.iter().all(Option::is_some) {
            self.step(stage, end)?;
        }
        Ok(())
    }

    /// The times until any member reported each failure, and until all knew.
    pub fn times(&self, stage: &Stage) -> Vec<[Option<Duration>; 2]> {
        let since = |moment: Instant| moment.since(self.since);
        let times = |(&victim, &known): (&usize, &Option<Instant>)| {
            let first = deaths_of(stage, victim, self.since).next();
            [first.map(since), known.map(since)]
        };
        self.victims.iter().zip(&self.known).map(times).collect()
    }

    fn step(&mut self, stage: &mut Stage, end: Instant) -> Result<(), Failure> {
        let now = stage.now();
        stage.run_for(end.since(now).min(LOOK_INTERVAL))?;
        for (&victim, known) in self.victims.iter().zip(&mut self.known) {
            if known.is_none() && stage.healthy().all(|viewer| !stage.sees(viewer, victim)) {
                *known = Some(deaths_of(stage, victim, now).last().unwrap_or(now));
            }
        }
        Ok(())
    }
}

/// The times of the reports of a death since a moment.
fn deaths_of(stage: &Stage, victim: usize, since: Instant) -> impl Iterator<Item = Instant> {
    let first = stage.deaths.partition_point(|death| death.at < since);
    stage.deaths[first..].iter().filter(move |death| death.about == victim).map(|death| death.at)
}
