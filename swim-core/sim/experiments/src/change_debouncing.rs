//! `swim-sim batches`: measures how often simultaneous crashes make an application rebalance.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use swim_protocol::{Event, Instant};
use swim_sim::{Failure, Link, NodeEvent};

use crate::common_options::{ExperimentDefaults, parse_duration};
use crate::metric_aggregation::Measurement;
use crate::testbed::Testbed;
use crate::{Experiment, Trial};

/// How long membership changes are counted after the crashes, in seconds.
const WINDOW_SECONDS: u32 = 30;
/// Even without batching, a `swim-tokio` watch coalesces changes that occur within this interval.
const SETTLE_TIME: Duration = Duration::from_millis(5);

/// Measure how many updates to the list of healthy members an application sees when several hosts
/// crash at once, with and without batching.
#[derive(clap::Args)]
pub struct BatchingExperiment {
    /// Number of members that crash.
    #[arg(long, value_name = "N", default_value_t = 10)]
    crashed: usize,

    /// Report a batch once there has been no change for this long.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_duration)]
    quiet_period: Duration,

    /// Maximum delay between the first change in a batch and its report.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
    max_delay: Duration,

    /// Keep suspected members in the list until they are declared dead.
    #[arg(long)]
    with_suspected: bool,
}

/// A batch is due after a quiet period, or a maximum delay after its first change.
#[derive(Clone, Copy)]
struct Batching {
    quiet_period: Duration,
    max_delay: Duration,
}

impl Experiment for BatchingExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { nodes: 100, ..ExperimentDefaults::default() }
    }

    fn faulty_node_count(&self) -> usize {
        self.crashed
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut testbed = Testbed::new_converged(trial, trial.scenario(Link::lan()))?;
        let crashed_at = testbed.now();
        for victim in testbed.pick_faulty_nodes(self.crashed) {
            testbed.cluster.crash_host(victim);
        }
        let changes = self.run_and_record_change_times(&mut testbed)?;

        let reports = |batch| changes.values().map(move |times| batched_report_times(batch, times));
        let mean_count = |batch| {
            reports(batch).map(|times| times.len()).sum::<usize>() as f64
                / changes.len().max(1) as f64
        };
        let plain = Batching { quiet_period: SETTLE_TIME, max_delay: SETTLE_TIME };
        let batching = Batching { quiet_period: self.quiet_period, max_delay: self.max_delay };
        let last =
            reports(batching).flatten().max().map(|at| at.saturating_duration_since(crashed_at));
        Ok(testbed.finish_with_common_measurements(vec![
            Measurement::mean("changes of a plain watch", mean_count(plain)),
            Measurement::mean("changes of a batching watch", mean_count(batching)),
            Measurement::from_duration("last batch", last),
        ]))
    }
}

impl BatchingExperiment {
    /// Runs the cluster and returns, for each node, the times at which its member list changed.
    fn run_and_record_change_times(
        &self,
        testbed: &mut Testbed,
    ) -> Result<BTreeMap<usize, Vec<Instant>>, Failure> {
        let mut changes = BTreeMap::<_, Vec<_>>::new();
        let mut unlisted = BTreeSet::new();
        for _ in 0..WINDOW_SECONDS {
            for NodeEvent { at, node, event } in
                testbed.step_and_take_events(Duration::from_secs(1))?
            {
                let has_changed = match event {
                    Event::MemberSuspected(id) | Event::MemberDead { id, .. } => {
                        // A watch that includes suspects also reports when their status changes.
                        unlisted.insert((node, id)) || self.with_suspected
                    }
                    Event::MemberRecovered(id) | Event::MemberJoined(id) => {
                        unlisted.remove(&(node, id))
                    }
                    _ => false,
                };
                if has_changed {
                    changes.entry(node).or_default().push(at);
                }
            }
        }
        Ok(changes)
    }
}

/// Returns the times at which a watch that uses `batch` would report the given `changes`.
fn batched_report_times(batch: Batching, changes: &[Instant]) -> Vec<Instant> {
    let mut reports = Vec::new();
    let mut latest_report_at = Instant::ZERO;
    for &at in changes {
        // A change that comes before the last batch is due postpones that batch.
        let is_batch_open = reports.pop_if(|due| *due > at).is_some();
        if !is_batch_open {
            latest_report_at = at.saturating_add(batch.max_delay);
        }
        reports.push(at.saturating_add(batch.quiet_period).min(latest_report_at));
    }
    reports
}
