//! Counts the runs that have put each guarantee to the test.
//!
//! A check whose premise never holds passes with any core. So an oracle records its guarantee only
//! where a wrong core would have failed, and a long search requires a share of such runs.

use core::fmt;
use std::collections::BTreeMap;

use swim_protocol::encryption::MAX_KEYS;

use crate::engine::cluster::Cluster;
use crate::rule;

/// The guarantees that schedules check, with their numbers. The ninth has a test of its own.
const GUARANTEES: [(u8, &str); 10] = [
    (1, rule::RECORDS_MOVE_FORWARD),
    (2, rule::EVENTS_ADD_UP),
    (3, rule::BYSTANDERS_ARE_SAFE),
    (4, rule::SHORT_FAULTS_KILL_NO_MEMBER),
    (5, rule::CRASHES_ARE_REPORTED),
    (6, rule::ISOLATION_IS_NOTICED),
    (7, rule::A_LEAVE_IS_NOT_A_DEATH),
    (8, rule::TABLES_CONVERGE),
    (10, rule::COST_IS_BOUNDED),
    (12, rule::ABSENCE_KEEPS_ITS_PLACE),
];

/// The capacities that schedules must exceed, and how a finished run shows that it has.
const CAPACITIES: [(&str, IsExceeded); 9] = [
    ("rows for members", |it| it.sum_stat(|stats| stats.members_replaced) > 0),
    ("rows for tombstones", |it| it.sum_stat(|stats| stats.evicted) > 0),
    ("metadata", |it| it.sum_stat(|stats| stats.metadata_too_long) > 0),
    ("lost peers", |it| it.sum_stat(|stats| stats.lost_peers_full) > 0),
    ("probes", |it| it.sum_stat(|stats| stats.probes_skipped) > 0),
    ("relayed probes", |it| it.sum_stat(|stats| stats.relays_rejected) > 0),
    ("served syncs", |it| it.sum_stat(|stats| stats.busy_sent) > 0),
    ("seeds", |it| it.was_seed_list_full),
    ("keys", |it| it.keys_used() > MAX_KEYS),
];

type IsExceeded = fn(&Cluster) -> bool;

/// What a number of runs have checked and measured. `Display` prints a table.
#[derive(Debug, Default)]
pub struct Coverage {
    runs: usize,
    runs_by_rule: BTreeMap<&'static str, usize>,
    runs_by_capacity: [usize; CAPACITIES.len()],
    /// In probe intervals, so that presets can be compared.
    settling_times: Vec<f64>,
}

impl Coverage {
    /// Adds a run that has passed.
    pub fn add(&mut self, cluster: &Cluster) {
        self.runs += 1;
        let merges =
            cluster.checks.oracle.has_compared_records().then_some(&rule::RECORDS_MOVE_FORWARD);
        for rule in cluster.checks.covered_rules.iter().chain(merges) {
            *self.runs_by_rule.entry(rule).or_default() += 1;
        }
        for (runs, (_, is_exceeded)) in self.runs_by_capacity.iter_mut().zip(CAPACITIES) {
            *runs += usize::from(is_exceeded(cluster));
        }
        let interval = cluster.scenario.config.probe_interval;
        self.settling_times.extend(cluster.settling_time.map(|it| it.div_duration_f64(interval)));
    }

    /// Returns the names of the guarantees that less than `percent` of the runs have checked.
    pub fn guarantees_below(&self, percent: usize) -> Vec<&'static str> {
        let names = GUARANTEES.iter().map(|&(_, name)| name);
        names.filter(|name| self.runs_of(name) * 100 < self.runs * percent).collect()
    }

    /// Returns the names of the capacities that no run has exceeded.
    pub fn untested_capacities(&self) -> Vec<&'static str> {
        let capacities = CAPACITIES.iter().zip(self.runs_by_capacity);
        capacities.filter(|&(_, runs)| runs == 0).map(|(&(name, _), _)| name).collect()
    }

    /// Returns the percentage of runs in which the longer limits of a backoff never applied.
    pub fn ordinary_percent(&self) -> usize {
        (self.runs - self.runs_of(rule::CONGESTION_BACKOFF)) * 100 / self.runs.max(1)
    }

    fn runs_of(&self, rule: &str) -> usize {
        self.runs_by_rule.get(rule).copied().unwrap_or(0)
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Of {} schedules that passed, each guarantee was checked in:", self.runs)?;
        for (number, name) in GUARANTEES {
            let runs = self.runs_of(name);
            let percent = runs * 100 / self.runs.max(1);
            writeln!(f, "{number:4}. {name:28} {runs:7} {percent:4}%")?;
        }
        writeln!(f, "The ordinary time limits applied throughout {}%.", self.ordinary_percent())?;
        writeln!(f, "Each capacity was exceeded in:")?;
        for ((name, _), runs) in CAPACITIES.iter().zip(self.runs_by_capacity) {
            writeln!(f, "      {name:28} {runs:7}")?;
        }
        let mut times = self.settling_times.clone();
        times.sort_by(f64::total_cmp);
        let Some(max) = times.last() else { return Ok(()) };
        let [median, p99] = [50, 99].map(|percent| times[times.len() * percent / 100]);
        writeln!(f, "Probe intervals to settle: median {median:.1}, p99 {p99:.1}, max {max:.1}")
    }
}
