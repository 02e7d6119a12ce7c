//! `swim-sim radio`: measures detection time and traffic of embedded devices on a slow radio link.

use core::time::Duration;

use swim_sim::{Failure, Link};

use crate::common_options::{ExperimentDefaults, Profile, parse_duration};
use crate::metric_aggregation::{MeasuredValue, Measurement};
use crate::testbed::{DetectionTracker, Testbed};
use crate::wait_for_convergence::run_until_converged;
use crate::{Experiment, Trial};

/// How often the member tables are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a device stays down after all other members have declared it dead.
const LONG_DOWNTIME: Duration = Duration::from_secs(60);
/// The downtime of a device that restarts before any other member can notice the crash.
const SHORT_DOWNTIME: Duration = Duration::from_secs(3);
/// The maximum time to wait until a device is declared dead, or is listed again after its restart.
const MAX_WAIT: Duration = Duration::from_secs(1_200);

/// Measure detection time and traffic of embedded devices on a lossy radio link.
///
/// Datagrams are limited to 114 bytes and take 20 to 500 ms. Devices crash at regular intervals. Of
/// every three that crash, the first stays down, the second restarts a minute after all others have
/// declared it dead, and the third restarts almost immediately.
#[derive(clap::Args)]
pub struct RadioExperiment {
    /// Number of crashes.
    #[arg(long, value_name = "N", default_value_t = 9,
        value_parser = clap::value_parser!(u32).range(1..=1_000))]
    crashes: u32,

    /// Capacity of each device's member table.
    #[arg(long, value_name = "N", default_value_t = 32)]
    rows: usize,

    /// How long the cluster is observed.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    duration: Duration,
}

impl Experiment for RadioExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { nodes: 24, seeds: 20, loss_permille: 200, profile: Profile::Radio }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut testbed = Testbed::empty(trial, trial.scenario(Link::radio()));
        (0..trial.nodes).for_each(|_| {
            _ = testbed.add_node_with_storage(swim_sim::storage::server(self.rows, 0))
        });
        testbed.warm_up(trial)?;
        let start = testbed.now();
        let (mut detections, mut rejoin_times) = (Vec::new(), Vec::new());
        for round in 0..self.crashes {
            for victim in testbed.pick_faulty_nodes(1) {
                testbed.cluster.crash_host(victim);
                if round % 3 == 2 {
                    testbed.run_for(SHORT_DOWNTIME)?;
                } else {
                    let mut tracker = DetectionTracker::new(&testbed, vec![victim]);
                    tracker.run_until_detected(&mut testbed, MAX_WAIT)?;
                    detections.extend(tracker.detection_times(&testbed));
                }
                if round % 3 == 1 {
                    testbed.run_for(LONG_DOWNTIME)?;
                }
                if round % 3 != 0 {
                    rejoin_times.push(measure_rejoin_time(&mut testbed, victim)?);
                }
            }
            // The time of the next crash may already have passed, because the loop waits until each
            // crash is detected.
            testbed.run_until(start.saturating_add(self.duration * (round + 1) / self.crashes))?;
        }
        testbed.stop_measuring_traffic();
        let mut measurements = Measurement::from_detection_times(&detections).to_vec();
        measurements.push(Measurement {
            name: "return known by all",
            value: MeasuredValue::Times(rejoin_times),
        });
        Ok(testbed.finish_with_common_measurements(measurements))
    }
}

/// Restarts a device and runs until all other members list it again. Returns the elapsed time, or
/// `None` on timeout.
fn measure_rejoin_time(testbed: &mut Testbed, device: usize) -> Result<Option<Duration>, Failure> {
    let others: Vec<_> = testbed.healthy_nodes().collect();
    let seed = others[testbed.rng.below(others.len())];
    testbed.cluster.restart(device);
    testbed.cluster.join(device, seed);
    let start = testbed.now();
    let converged_at = run_until_converged(testbed, start, POLL_INTERVAL, MAX_WAIT)?;
    Ok(converged_at.map(|at| at.saturating_duration_since(start)))
}
