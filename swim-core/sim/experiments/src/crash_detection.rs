//! `swim-sim crash`: measures how long it takes to detect crashed members.

use core::time::Duration;

use swim_sim::{BurstLoss, Failure, Link, Wan};

use crate::metric_aggregation::Measurement;
use crate::testbed::{DetectionTracker, Testbed};
use crate::{Experiment, Trial};

/// How long traffic is measured after the crash.
const TRAFFIC_WINDOW: Duration = Duration::from_secs(30);
/// The maximum time to wait for the crashes to be detected.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(300);

/// Measure how long it takes to detect crashed members.
///
/// By default, the host of one member crashes and stops responding.
#[derive(clap::Args)]
pub struct CrashExperiment {
    /// Number of members that crash at the same time.
    #[arg(long, value_name = "N", default_value_t = 1)]
    crashed: usize,

    /// Kill only the processes, so that their hosts respond with ICMP port unreachable.
    #[arg(long)]
    processes: bool,

    /// Spread the members over eight regions with RTTs of 20 to 328 ms. Use with --profile wan.
    #[arg(long)]
    regions: bool,

    /// Burst loss, in permille of all datagrams. During a burst, which lasts half a second on
    /// average, four out of five datagrams from one region or node to another are lost.
    #[arg(long, value_name = "PERMILLE", default_value_t = 0,
        value_parser = clap::value_parser!(u16).range(..=800))]
    burst: u16,
}

impl Experiment for CrashExperiment {
    fn faulty_node_count(&self) -> usize {
        self.crashed
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let burst = (self.burst > 0).then_some(BurstLoss::with_mean_loss(self.burst));
        let mut scenario = trial.scenario(Link { burst, ..Link::lan() });
        scenario.wan = self.regions.then(Wan::default);
        let mut testbed = Testbed::new_converged(trial, scenario)?;
        let victims = testbed.pick_faulty_nodes(self.crashed);
        for &victim in &victims {
            match self.processes {
                true => testbed.cluster.kill_process(victim),
                false => testbed.cluster.crash_host(victim),
            }
        }
        let mut tracker = DetectionTracker::new(&testbed, victims);
        testbed.start_measuring_traffic();
        tracker.run_for(&mut testbed, TRAFFIC_WINDOW)?;
        testbed.stop_measuring_traffic();
        tracker.run_until_detected(&mut testbed, DETECTION_TIMEOUT)?;
        let measurements = Measurement::from_detection_times(&tracker.detection_times(&testbed));
        Ok(testbed.finish_with_common_measurements(measurements.to_vec()))
    }
}
