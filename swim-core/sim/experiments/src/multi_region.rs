//! `swim-sim regions`: measures cross-region traffic in a cluster that spans eight regions, with
//! crashes and a partition.

use core::time::Duration;

use swim_protocol::Instant;
use swim_sim::{Failure, Link, Scenario, Wan};

use crate::common_options::{ExperimentDefaults, Profile, parse_duration};
use crate::metric_aggregation::Measurement;
use crate::testbed::Testbed;
use crate::wait_for_convergence::run_until_converged;
use crate::{Experiment, Trial};

/// How often the member tables are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the cluster is left to settle before traffic is measured.
const SETTLE_TIME: Duration = Duration::from_secs(60);
/// How long a crashed member stays down.
const DOWNTIME: Duration = Duration::from_secs(10);
/// The maximum time to wait for the member tables to converge.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(300);
/// The index of the region that is partitioned from the others.
const PARTITIONED_REGION: usize = 3;

/// Measure cross-region traffic when a single cluster spans eight regions.
///
/// All nodes join through one seed within 10 s. Four phases follow: the cluster is idle; members
/// crash and restart after 10 s; one region is partitioned from the others; the partition heals.
/// Cross-region byte counts are totals over all nodes and exclude UDP and IP headers. Packets and
/// bytes per node are measured in the idle phase.
#[derive(clap::Args)]
pub struct MultiRegionExperiment {
    /// The length of each phase.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_duration)]
    phase: Duration,

    /// Crashes per minute in the second phase.
    #[arg(long, value_name = "N", default_value_t = 30)]
    crashes: u32,
}

/// Measures the rate of cross-region traffic since its creation.
struct CrossRegionTrafficMeter {
    since: Instant,
    initial_bytes: u64,
}

impl CrossRegionTrafficMeter {
    fn new(testbed: &Testbed) -> Self {
        Self {
            since: testbed.now(),
            initial_bytes: testbed.cluster.network.bytes_between_regions(),
        }
    }

    fn measure_rate(&self, testbed: &Testbed, name: &'static str) -> Measurement {
        let bytes = testbed.cluster.network.bytes_between_regions() - self.initial_bytes;
        let seconds = testbed.now().saturating_duration_since(self.since).as_secs_f64();
        Measurement::mean(name, bytes as f64 / seconds.max(f64::MIN_POSITIVE))
    }
}

impl Experiment for MultiRegionExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { seeds: 3, profile: Profile::Wan, ..ExperimentDefaults::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let wan = Some(Wan::default());
        let mut testbed = Testbed::empty(trial, Scenario { wan, ..trial.scenario(Link::lan()) });
        let mut measurements = measure_initial_joins(&mut testbed, trial.nodes)?;
        testbed.run_for(SETTLE_TIME)?;
        testbed.start_measuring_traffic();
        let meter = CrossRegionTrafficMeter::new(&testbed);
        testbed.run_for(self.phase)?;
        measurements.push(meter.measure_rate(&testbed, "bytes/s between regions, at rest"));
        testbed.stop_measuring_traffic();
        let meter = CrossRegionTrafficMeter::new(&testbed);
        self.run_churn(&mut testbed)?;
        measurements.push(meter.measure_rate(&testbed, "bytes/s between regions, crashes"));
        testbed.run_for(SETTLE_TIME)?;
        measurements.extend(self.measure_region_partition(&mut testbed)?);
        Ok(testbed.finish_with_common_measurements(measurements))
    }
}

fn measure_initial_joins(testbed: &mut Testbed, nodes: usize) -> Result<Vec<Measurement>, Failure> {
    let (start, meter) = (testbed.now(), CrossRegionTrafficMeter::new(testbed));
    testbed.add_and_join_nodes(nodes, Duration::from_secs(10))?;
    let last = testbed.now();
    let converged_at = run_until_converged(testbed, start, POLL_INTERVAL, CONVERGENCE_TIMEOUT)?;
    Ok(vec![
        Measurement::from_duration(
            "all views correct after the joins",
            converged_at.map(|at| at.saturating_duration_since(last)),
        ),
        meter.measure_rate(testbed, "bytes/s between regions, joins"),
    ])
}

impl MultiRegionExperiment {
    /// Crashes random members at regular intervals, and restarts each after a short downtime.
    fn run_churn(&self, testbed: &mut Testbed) -> Result<(), Failure> {
        let crashes = self.phase.as_secs_f64() / 60.0 * f64::from(self.crashes);
        let interval = self.phase / (crashes as u32).max(1);
        let mut absent: Vec<(Instant, usize)> = Vec::new();
        for _ in 0..crashes as u32 {
            // Node 0 never crashes, because it is the seed for all other nodes.
            let member = 1 + testbed.rng.below(testbed.cluster.len() - 1);
            if testbed.cluster.is_running_member(member) {
                testbed.cluster.crash_host(member);
                absent.push((testbed.now().saturating_add(DOWNTIME.min(self.phase / 2)), member));
            }
            testbed.run_for(interval)?;
            let now = testbed.now();
            absent
                .extract_if(.., |(at, _)| *at <= now)
                .for_each(|back| restart_and_rejoin(testbed, back.1));
        }
        absent.iter().for_each(|&(_, member)| restart_and_rejoin(testbed, member));
        Ok(())
    }

    fn measure_region_partition(&self, testbed: &mut Testbed) -> Result<Vec<Measurement>, Failure> {
        let is_lost = |node: usize| Wan::default().region(node) == PARTITIONED_REGION;
        let lost: Vec<_> = (0..testbed.cluster.len()).filter(|&node| is_lost(node)).collect();
        let (partitioned_at, meter) = (testbed.now(), CrossRegionTrafficMeter::new(testbed));
        testbed.cluster.network.partition(&[&lost]);
        testbed.run_for(self.phase)?;
        let during = meter.measure_rate(testbed, "bytes/s between regions, one lost");
        let known = testbed.deaths.iter().filter(|death| death.at >= partitioned_at);
        let known = known.filter(|death| !is_lost(death.observer) && is_lost(death.subject));
        let known = known.map(|death| death.at.saturating_duration_since(partitioned_at)).max();
        let (healed, meter) = (testbed.now(), CrossRegionTrafficMeter::new(testbed));
        testbed.cluster.network.heal_partitions();
        let converged_at =
            run_until_converged(testbed, healed, POLL_INTERVAL, CONVERGENCE_TIMEOUT)?;
        testbed.run_until(healed.saturating_add(self.phase))?;
        Ok(vec![
            during,
            Measurement::from_duration("last report of a lost member", known),
            meter.measure_rate(testbed, "bytes/s between regions, it is back"),
            Measurement::from_duration(
                "all views correct after its return",
                converged_at.map(|at| at.saturating_duration_since(healed)),
            ),
        ])
    }
}

/// Restarts a node and has it join through node 0.
fn restart_and_rejoin(testbed: &mut Testbed, member: usize) {
    testbed.cluster.restart(member);
    testbed.cluster.join(member, 0);
}
