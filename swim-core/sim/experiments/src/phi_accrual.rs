//! `swim-sim phi`: detection time and mistake rate of a φ-accrual monitor, the two primary metrics
//! of Chen, Toueg and Aguilera ("On the Quality of Service of Failure Detectors", 2002).

use core::f64::consts::TAU;
use core::time::Duration;

use swim_protocol::internals::Rng;
use swim_protocol::{Instant, Monitor};
use swim_sim::{Failure, Link};

use crate::common_options::{ExperimentDefaults, parse_duration};
use crate::metric_aggregation::Measurement;
use crate::testbed::Testbed;
use crate::{Experiment, Trial};

const SUBJECT: usize = 0;
const OBSERVER: usize = 1;
/// The maximum time to wait for φ to reach the threshold after the crash, in monitor intervals.
const MAX_DETECTION_INTERVALS: u32 = 600;

/// Measure the detection time and mistake rate of a phi-accrual monitor.
///
/// One member monitors another from a cold start, and the monitored host crashes after --duration.
/// A mistake is a false positive: phi reaches the threshold, but the member then responds.
#[derive(clap::Args)]
pub struct PhiAccrualExperiment {
    /// Ping interval of the monitor, from 20ms to 1m.
    #[arg(long, value_name = "TIME", default_value = "100ms", value_parser = parse_ping_interval)]
    interval: Duration,

    /// Value of phi at which the member counts as failed.
    #[arg(long, value_name = "PHI", default_value_t = 8,
        value_parser = clap::value_parser!(u8).range(1..=100))]
    threshold: u8,

    /// Time until the monitored host crashes.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    duration: Duration,

    /// One-way latency, added to the base latency of 0.25 to 0.75 ms.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = parse_duration)]
    latency: Duration,

    /// Mean of an additional, exponentially distributed delay for each packet.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = parse_duration)]
    jitter: Duration,

    /// Pause the monitored process about every 10 s. Pause lengths are log-normal, with a median of
    /// 80 ms and a 99th percentile of 400 ms.
    #[arg(long, conflicts_with = "stalls")]
    pauses: bool,

    /// Stall the observer about once a minute. Stall lengths are exponential, with a mean of 0.5 s.
    #[arg(long)]
    stalls: bool,
}

impl Experiment for PhiAccrualExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults {
            nodes: 8,
            seeds: 30,
            loss_permille: 0,
            ..ExperimentDefaults::default()
        }
    }

    fn faulty_node_count(&self) -> usize {
        2
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let link = Link {
            min_latency: self.latency + Duration::from_micros(250),
            max_latency: self.latency + Duration::from_micros(750),
            jitter: self.jitter,
            ..Link::lan()
        };
        let mut testbed = Testbed::new_converged(trial, trial.scenario(link))?;
        testbed.mark_faulty(SUBJECT);
        if self.stalls {
            testbed.mark_faulty(OBSERVER);
        }
        testbed.cluster.add_phi_monitor(OBSERVER, SUBJECT, self.interval);

        // Randomize the crash time so that it is not in phase with the pings.
        let observed = self.duration + testbed.rng.duration_below(self.interval * 10);
        let crash_at = testbed.now().saturating_add(observed);
        self.run_with_pauses(&mut testbed, crash_at)?;
        testbed.stop_measuring_traffic();
        testbed.cluster.crash_host(SUBJECT);
        testbed.run_for(self.interval * MAX_DETECTION_INTERVALS)?;

        let log = &testbed.cluster.phi_monitors(OBSERVER)[0];
        let hours = observed.as_secs_f64() / 3_600.0;
        let threshold = usize::from(self.threshold);
        let measurements = vec![
            Measurement::from_duration(
                "detection",
                log.threshold_reached_at(threshold)
                    .map(|at| at.saturating_duration_since(crash_at)),
            ),
            Measurement::mean("mistakes per hour", log.false_positives(threshold) as f64 / hours),
            Measurement::mean("mistakes per hour at phi 1", log.false_positives(1) as f64 / hours),
            Measurement::mean("mistakes per hour at phi 3", log.false_positives(3) as f64 / hours),
            Measurement::mean("mistakes per hour at phi 5", log.false_positives(5) as f64 / hours),
        ];
        Ok(testbed.finish_with_common_measurements(measurements))
    }
}

impl PhiAccrualExperiment {
    /// Runs the cluster until `end`, injecting the pauses or stalls that the options request.
    fn run_with_pauses(&self, testbed: &mut Testbed, end: Instant) -> Result<(), Failure> {
        if !self.pauses && !self.stalls {
            return testbed.run_until(end);
        }
        loop {
            let rng = &mut testbed.rng;
            let (node, gap, pause) = if self.pauses {
                (SUBJECT, sample_exponential(10.0, rng), sample_log_normal(0.08, 0.7, rng))
            } else {
                (OBSERVER, sample_exponential(60.0, rng), sample_exponential(0.5, rng))
            };
            if testbed.now().saturating_add(gap + pause) >= end {
                return testbed.run_until(end);
            }
            testbed.run_for(gap)?;
            testbed.cluster.freeze(node, pause);
            testbed.run_for(pause)?;
        }
    }
}

fn parse_ping_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_duration(text)?;
    if !(Monitor::MIN_INTERVAL..=Monitor::MAX_INTERVAL).contains(&interval) {
        return Err(swim_protocol::error::InvalidInterval.to_string());
    }
    Ok(interval)
}

fn sample_exponential(mean_secs: f64, rng: &mut Rng) -> Duration {
    round_up_to_millis(-sample_uniform(rng).ln() * mean_secs)
}

/// Samples a log-normally distributed duration, using the Box-Muller transform.
fn sample_log_normal(median_secs: f64, sigma: f64, rng: &mut Rng) -> Duration {
    let normal = (-2.0 * sample_uniform(rng).ln()).sqrt() * (TAU * sample_uniform(rng)).cos();
    round_up_to_millis(median_secs * (sigma * normal).exp())
}

/// Samples uniformly from the open interval (0, 1).
fn sample_uniform(rng: &mut Rng) -> f64 {
    (f64::from(rng.next_u32()) + 0.5) / (f64::from(u32::MAX) + 1.0)
}

/// Rounds up to whole milliseconds. Rounding keeps runs reproducible across platforms, whose math
/// libraries differ in the last bits of floating-point results.
fn round_up_to_millis(secs: f64) -> Duration {
    Duration::from_millis((secs * 1e3).ceil() as u64)
}
