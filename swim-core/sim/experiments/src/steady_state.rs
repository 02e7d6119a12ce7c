//! `swim-sim loss` and `swim-sim idle`: steady-state experiments in which no member fails.

use core::time::Duration;

use swim_sim::{Failure, Link};

use crate::common_options::{ExperimentDefaults, parse_duration};
use crate::metric_aggregation::Measurement;
use crate::testbed::Testbed;
use crate::{Experiment, Trial};

/// Measure false deaths and traffic under high packet loss on every link.
///
/// By default, 30% of packets are lost for ten minutes. No member fails.
#[derive(clap::Args)]
pub struct PacketLossExperiment {
    /// How long the cluster is observed.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_duration)]
    duration: Duration,
}

impl Experiment for PacketLossExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { loss_permille: 300, seeds: 5, ..ExperimentDefaults::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut testbed = Testbed::new_converged(trial, trial.scenario(Link::lan()))?;
        testbed.run_for(self.duration)?;
        Ok(testbed.finish_with_common_measurements(Vec::new()))
    }
}

/// Measure the traffic of an idle cluster, optionally with metadata changes.
#[derive(clap::Args)]
pub struct IdleExperiment {
    /// Metadata changes per second across the whole cluster. Each change sets 8 bytes.
    #[arg(long, value_name = "RATE", default_value_t = 0.0, value_parser = parse_rate)]
    changes: f64,

    /// How long traffic is measured.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_duration)]
    duration: Duration,
}

/// The maximum time that gossip needs to spread a change.
const SPREAD_TIME: Duration = Duration::from_secs(10);
/// Upper limit of `--changes`.
const MAX_RATE: f64 = 1_000.0;

fn parse_rate(text: &str) -> Result<f64, String> {
    let rate = text.parse().ok().filter(|rate| (0.0..=MAX_RATE).contains(rate));
    rate.ok_or_else(|| format!("expected a number from 0 to {MAX_RATE}"))
}

impl Experiment for IdleExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { loss_permille: 0, seeds: 3, ..ExperimentDefaults::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut testbed = Testbed::new_converged(trial, trial.scenario(Link::lan()))?;
        if self.changes > 0.0 {
            self.run_with_metadata_changes(&mut testbed, SPREAD_TIME)?;
        }
        testbed.start_measuring_traffic();
        self.run_with_metadata_changes(&mut testbed, self.duration)?;
        testbed.stop_measuring_traffic();
        let packets = testbed.packet_rate_per_node() * trial.nodes as f64;
        // For comparison: one heartbeat from every member to every other, in each probe interval.
        let heartbeats =
            (trial.nodes * (trial.nodes - 1)) as f64 / trial.config.probe_interval.as_secs_f64();
        Ok(testbed.finish_with_common_measurements(vec![
            Measurement::mean("packets per second, all nodes", packets),
            Measurement::mean("packets per second, all-to-all heartbeats", heartbeats),
        ]))
    }
}

impl IdleExperiment {
    /// Runs the cluster for `duration`, changing the metadata of a random node at regular
    /// intervals.
    fn run_with_metadata_changes(
        &self,
        testbed: &mut Testbed,
        duration: Duration,
    ) -> Result<(), Failure> {
        let end = testbed.now().saturating_add(duration);
        let changes = (self.changes * duration.as_secs_f64()) as u32;
        for _ in 0..changes {
            testbed.run_for(duration / changes)?;
            let changed = testbed.rng.below(testbed.cluster.len());
            let metadata = testbed.rng.next_u64().to_le_bytes();
            testbed.cluster.set_metadata(changed, &metadata);
        }
        testbed.run_until(end)
    }
}
