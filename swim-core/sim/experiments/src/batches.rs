//! `swim-sim batches`: how often simultaneous crashes make an application rebalance.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use swim_protocol::{ChangeBatch, Event, Instant};
use swim_sim::{Failure, Link, NodeEvent};

use crate::options::{Defaults, duration};
use crate::reading::Reading;
use crate::stage::Stage;
use crate::{Experiment, Trial};

/// The time after the crashes in which changes are counted, in seconds.
const WINDOW_SECONDS: u32 = 30;
/// A watch of `swim-tokio` without batching reports changes within this time together.
const SETTLE_TIME: Duration = Duration::from_millis(5);

/// How many changes of a list of healthy members an application sees when hosts crash at the same
/// time, with and without batching.
#[derive(clap::Args)]
pub struct Batches {
    /// Number of members that crash.
    #[arg(long, value_name = "N", default_value_t = 10)]
    crashed: usize,

    /// A batch is reported after this time without a change.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = duration)]
    quiet_period: Duration,

    /// A batch is reported at the latest this long after its first change.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    max_delay: Duration,

    /// The list keeps suspected members until they are declared dead.
    #[arg(long)]
    with_suspected: bool,
}

impl Experiment for Batches {
    fn defaults(&self) -> Defaults {
        Defaults { nodes: 100, ..Defaults::default() }
    }

    fn affected(&self) -> usize {
        self.crashed
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        let mut stage = Stage::settled(trial, trial.scenario(Link::lan()))?;
        let crashed_at = stage.now();
        for victim in stage.disturb(self.crashed) {
            stage.cluster.crash(victim);
        }
        let changes = self.list_changes(&mut stage)?;

        let reports = |batch| changes.values().map(move |times| report_times(batch, times));
        let mean_count = |batch| {
            reports(batch).map(|times| times.len()).sum::<usize>() as f64
                / changes.len().max(1) as f64
        };
        let plain = ChangeBatch::new(SETTLE_TIME, SETTLE_TIME);
        let batching = ChangeBatch::new(self.quiet_period, self.max_delay);
        let last = reports(batching).flatten().max().map(|at| at.since(crashed_at));
        Ok(stage.finish(vec![
            Reading::mean("changes of a plain watch", mean_count(plain)),
            Reading::mean("changes of a batching watch", mean_count(batching)),
            Reading::time("last batch", last),
        ]))
    }
}

impl Batches {
    /// Runs the cluster, and returns the times at which the list of each node has changed.
    fn list_changes(&self, stage: &mut Stage) -> Result<BTreeMap<usize, Vec<Instant>>, Failure> {
        let mut changes = BTreeMap::<_, Vec<_>>::new();
        let mut unlisted = BTreeSet::new();
        for _ in 0..WINDOW_SECONDS {
            for NodeEvent { at, node, event } in stage.step(Duration::from_secs(1))? {
                let has_changed = match event {
                    Event::MemberSuspected(id) | Event::MemberDead(id) => {
                        // A watch that lists suspects reports their new status too.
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

/// The times at which a watch reports changes that happen at these times.
fn report_times(mut batch: ChangeBatch, changes: &[Instant]) -> Vec<Instant> {
    let mut reports = Vec::new();
    for &at in changes {
        if let Some(due) = batch.poll_timeout().filter(|&due| due <= at) {
            reports.push(due);
            batch.clear();
        }
        batch.note_change(at);
    }
    reports.extend(batch.poll_timeout());
    reports
}
