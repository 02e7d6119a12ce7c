//! Counts the runs that have put each guarantee to the test.
//!
//! A check whose premise never holds passes with any core. So an oracle records its guarantee only
//! where a wrong core would have failed, and a long search requires a share of such runs.

use core::fmt;
use std::collections::BTreeMap;

use super::cluster::Cluster;
use super::rule;

/// The guarantees that schedules check, with their numbers. The ninth has a test of its own.
const GUARANTEES: [(u8, &str); 9] = [
    (1, rule::RECORDS_MOVE_FORWARD),
    (2, rule::EVENTS_ADD_UP),
    (3, rule::BYSTANDERS_ARE_SAFE),
    (4, rule::SHORT_FAULTS_KILL_NO_MEMBER),
    (5, rule::CRASHES_ARE_REPORTED),
    (6, rule::ISOLATION_IS_NOTICED),
    (7, rule::A_LEAVE_IS_NOT_A_DEATH),
    (8, rule::TABLES_CONVERGE),
    (10, rule::COST_IS_BOUNDED),
];

/// What a number of runs have checked and measured. `Display` prints a table.
#[derive(Debug, Default)]
pub struct Coverage {
    runs: usize,
    runs_by_rule: BTreeMap<&'static str, usize>,
    /// In probe intervals, so that presets can be compared.
    settling_times: Vec<f64>,
}

impl Coverage {
    /// Adds a run that has passed.
    pub fn add(&mut self, cluster: &Cluster) {
        self.runs += 1;
        let merges = cluster.oracle.has_compared_records().then_some(&rule::RECORDS_MOVE_FORWARD);
        for rule in cluster.covered_rules.iter().chain(merges) {
            *self.runs_by_rule.entry(rule).or_default() += 1;
        }
        let interval = cluster.scenario.config.probe_interval;
        self.settling_times.extend(cluster.settling_time.map(|it| it.div_duration_f64(interval)));
    }

    /// Returns the names of the guarantees that less than `percent` of the runs have checked.
    pub fn guarantees_below(&self, percent: usize) -> Vec<&'static str> {
        let names = GUARANTEES.iter().map(|&(_, name)| name);
        names.filter(|name| self.runs_of(name) * 100 < self.runs * percent).collect()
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
            writeln!(f, "{number:4}. {name:28} {runs:7} {percent:4} %")?;
        }
        let mut times = self.settling_times.clone();
        times.sort_by(f64::total_cmp);
        let Some(max) = times.last() else { return Ok(()) };
        let [median, p99] = [50, 99].map(|percent| times[times.len() * percent / 100]);
        writeln!(f, "Probe intervals to settle: median {median:.1}, p99 {p99:.1}, max {max:.1}")
    }
}
