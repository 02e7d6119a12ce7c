//! `swim-sim pauses`: measures how often paused processes are falsely declared dead.

use core::time::Duration;

use swim_protocol::Instant;
use swim_sim::{Failure, Link};

use crate::common_options::parse_duration;
use crate::metric_aggregation::Measurement;
use crate::testbed::{DetectionTracker, Testbed};
use crate::{Experiment, Trial};

/// How long to wait for death reports after a single pause.
const WAIT_AFTER_PAUSE: Duration = Duration::from_secs(30);
/// The range of read delays with `--late`.
const READ_DELAY: core::ops::Range<Duration> =
    Duration::from_millis(500)..Duration::from_millis(2_500);

/// Measure false deaths of processes that pause, for example for garbage collection or because
/// their virtual machine is suspended.
///
/// By default, one member pauses once. With --every, eight members (or the number given by
/// --paused) pause repeatedly, and one healthy member crashes halfway through the run.
#[derive(clap::Args)]
pub struct PauseExperiment {
    /// Length of a pause.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_duration)]
    pause: Duration,

    /// Suspend whole machines, like paused VMs, so that their hosts do not respond either.
    #[arg(long, conflicts_with_all = ["every", "late"])]
    machines: bool,

    /// Number of members that pause. [default: 1, or 8 with --every or --late]
    #[arg(long, value_name = "N")]
    paused: Option<usize>,

    /// Mean time between the starts of two pauses of a member.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    every: Option<Duration>,

    /// Instead of pausing, the members read each packet 0.5 to 2.5 s late, as on an overloaded
    /// host.
    #[arg(long, conflicts_with = "every")]
    late: bool,

    /// How long the members keep pausing (--every) or reading late (--late).
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    duration: Duration,
}

impl Experiment for PauseExperiment {
    /// With `--every`, one additional member crashes.
    fn faulty_node_count(&self) -> usize {
        self.paused_node_count() + usize::from(self.every.is_some())
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut testbed = Testbed::new_converged(trial, trial.scenario(Link::lan()))?;
        let paused = testbed.pick_faulty_nodes(self.paused_node_count());
        if let Some(every) = self.every {
            return self.run_repeated_pauses(testbed, &paused, every);
        }
        let duration = match self.late {
            true => self.duration,
            false => self.pause + WAIT_AFTER_PAUSE,
        };
        for &node in &paused {
            match self.late {
                true => testbed.cluster.delay_reads(node, READ_DELAY),
                false if self.machines => {
                    let until = testbed.now().saturating_add(self.pause);
                    testbed.cluster.power_off(node, until);
                }
                false => testbed.cluster.freeze(node, self.pause),
            }
        }
        testbed.run_for(duration)?;
        let declared_dead = testbed.count_declared_dead(|_| true, |node| paused.contains(&node));
        let declared_dead = Measurement::proportion(
            "paused members declared dead",
            declared_dead,
            paused.len() as u64,
        );
        Ok(testbed.finish_with_common_measurements(vec![declared_dead]))
    }
}

impl PauseExperiment {
    fn paused_node_count(&self) -> usize {
        let many = self.every.is_some() || self.late;
        self.paused.unwrap_or(if many { 8 } else { 1 })
    }

    fn run_repeated_pauses(
        &self,
        mut testbed: Testbed,
        paused: &[usize],
        every: Duration,
    ) -> Result<Vec<Measurement>, Failure> {
        let (start, halfway) = (testbed.now(), testbed.now().saturating_add(self.duration / 2));
        let pauses = self.schedule_pauses(&mut testbed, paused, every);
        let (before, after) = pauses.split_at(pauses.partition_point(|pause| pause.0 < halfway));
        let empty_tracker = DetectionTracker::new(&testbed, Vec::new());
        self.run_with_pauses(&mut testbed, empty_tracker, before, halfway)?;
        let victims = testbed.pick_faulty_nodes(1);
        victims.iter().for_each(|&victim| testbed.cluster.crash_host(victim));
        let tracker = DetectionTracker::new(&testbed, victims);
        let tracker = self.run_with_pauses(
            &mut testbed,
            tracker,
            after,
            start.saturating_add(self.duration),
        )?;
        let declared_dead =
            pauses.iter().filter(|pause| was_declared_dead(&testbed, **pause, &pauses)).count();
        let mut measurements = vec![Measurement::proportion(
            "pauses with a false death",
            declared_dead as u64,
            pauses.len() as u64,
        )];
        measurements.extend(Measurement::from_detection_times(&tracker.detection_times(&testbed)));
        Ok(testbed.finish_with_common_measurements(measurements))
    }

    /// Generates the pauses of all `paused` nodes, sorted by start time.
    fn schedule_pauses(
        &self,
        testbed: &mut Testbed,
        paused: &[usize],
        every: Duration,
    ) -> Vec<ScheduledPause> {
        let end = testbed.now().saturating_add(self.duration);
        let mut pauses = Vec::new();
        for &node in paused {
            let mut at = testbed.now().saturating_add(testbed.rng.duration_below(every));
            while at < end {
                pauses.push((at, node));
                at = at.saturating_add(testbed.rng.jittered(every).max(self.pause));
            }
        }
        pauses.sort_unstable();
        pauses
    }

    /// Runs the cluster until `end`, injecting the given pauses.
    fn run_with_pauses(
        &self,
        testbed: &mut Testbed,
        mut tracker: DetectionTracker,
        pauses: &[ScheduledPause],
        end: Instant,
    ) -> Result<DetectionTracker, Failure> {
        for &(at, node) in pauses {
            tracker.run_for(testbed, at.saturating_duration_since(testbed.now()))?;
            testbed.cluster.freeze(node, self.pause);
        }
        tracker.run_for(testbed, end.saturating_duration_since(testbed.now()))?;
        Ok(tracker)
    }
}

/// The start time of a pause, and the index of the paused node.
type ScheduledPause = (Instant, usize);

/// Returns whether any member declared the node dead between the start of this pause and the node's
/// next pause.
fn was_declared_dead(
    testbed: &Testbed,
    (start, node): ScheduledPause,
    pauses: &[ScheduledPause],
) -> bool {
    let next = pauses.iter().find(|other| other.1 == node && other.0 > start);
    let end = next.map_or(Instant::MAX, |next| next.0);
    testbed.deaths.iter().any(|death| death.subject == node && start <= death.at && death.at < end)
}
