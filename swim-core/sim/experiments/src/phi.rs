//! `swim-sim phi`: detection time and mistake rate of a φ-accrual monitor, the two primary metrics
//! of Chen, Toueg and Aguilera ("On the Quality of Service of Failure Detectors", 2002).

use core::f64::consts::TAU;
use core::time::Duration;

use swim_protocol::internals::Rng;
use swim_protocol::{Instant, Monitor};
use swim_sim::{Failure, Link};

use crate::options::{Defaults, duration};
use crate::reading::Reading;
use crate::stage::Stage;
use crate::{Experiment, Trial};

const SUBJECT: usize = 0;
const OBSERVER: usize = 1;
/// The longest wait for the threshold after the crash, in intervals.
const DETECTION_INTERVALS_MAX: u32 = 600;

/// Detection time and mistakes of a phi-accrual monitor.
///
/// One member monitors another from a cold start, and after --duration the monitored host crashes.
/// A mistake is a silence that reaches the threshold although the member then responds.
#[derive(clap::Args)]
pub struct Phi {
    /// The interval of the monitor, from 20ms to 1m.
    #[arg(long, value_name = "TIME", default_value = "100ms", value_parser = interval)]
    interval: Duration,

    /// The level of phi that counts as a detection.
    #[arg(long, value_name = "PHI", default_value_t = 8,
        value_parser = clap::value_parser!(u8).range(1..=100))]
    threshold: u8,

    /// The time until the crash.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration)]
    duration: Duration,

    /// Latency in each direction, in addition to 0.25 to 0.75 ms.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration)]
    latency: Duration,

    /// Mean of a further, exponentially distributed delay of each packet.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration)]
    jitter: Duration,

    /// The monitored process pauses about every 10 s. The pauses are log-normal: the median is
    /// 80 ms, and one in 100 lasts 400 ms.
    #[arg(long, conflicts_with = "stalls")]
    pauses: bool,

    /// The observer stalls about once a minute, for 0.5 s on average (exponential).
    #[arg(long)]
    stalls: bool,
}

impl Experiment for Phi {
    fn defaults(&self) -> Defaults {
        Defaults { nodes: 8, seeds: 30, loss_permille: 0, ..Defaults::default() }
    }

    fn affected(&self) -> usize {
        2
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        let link = Link {
            latency_min: self.latency + Duration::from_micros(250),
            latency_max: self.latency + Duration::from_micros(750),
            jitter: self.jitter,
            ..Link::lan()
        };
        let mut stage = Stage::settled(trial, trial.scenario(link))?;
        stage.disturb_one(SUBJECT);
        if self.stalls {
            stage.disturb_one(OBSERVER);
        }
        stage.cluster.monitor(OBSERVER, SUBJECT, self.interval);

        // The crash must not be in phase with the pings.
        let observed = self.duration + stage.rng.up_to(self.interval * 10);
        let crash_at = stage.now().after(observed);
        self.run_with_pauses(&mut stage, crash_at)?;
        stage.close_window();
        stage.cluster.crash(SUBJECT);
        stage.run_for(self.interval * DETECTION_INTERVALS_MAX)?;

        let log = &stage.cluster.monitors(OBSERVER)[0];
        let hours = observed.as_secs_f64() / 3_600.0;
        let threshold = usize::from(self.threshold);
        let readings = vec![
            Reading::time("detection", log.reached_at(threshold).map(|at| at.since(crash_at))),
            Reading::mean("mistakes per hour", log.mistakes(threshold) as f64 / hours),
            Reading::mean("mistakes per hour at phi 1", log.mistakes(1) as f64 / hours),
            Reading::mean("mistakes per hour at phi 3", log.mistakes(3) as f64 / hours),
            Reading::mean("mistakes per hour at phi 5", log.mistakes(5) as f64 / hours),
        ];
        Ok(stage.finish(readings))
    }
}

impl Phi {
    /// Lets time pass until `end`, with the pauses or stalls that the options ask for.
    fn run_with_pauses(&self, stage: &mut Stage, end: Instant) -> Result<(), Failure> {
        if !self.pauses && !self.stalls {
            return stage.run_to(end);
        }
        loop {
            let rng = &mut stage.rng;
            let (node, gap, pause) = if self.pauses {
                (SUBJECT, exponential(10.0, rng), log_normal(0.08, 0.7, rng))
            } else {
                (OBSERVER, exponential(60.0, rng), exponential(0.5, rng))
            };
            if stage.now().after(gap + pause) >= end {
                return stage.run_to(end);
            }
            stage.run_for(gap)?;
            stage.cluster.freeze(node, pause);
            stage.run_for(pause)?;
        }
    }
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = duration(text)?;
    if !(Monitor::INTERVAL_MIN..=Monitor::INTERVAL_MAX).contains(&interval) {
        return Err(swim_protocol::InvalidInterval.to_string());
    }
    Ok(interval)
}

fn exponential(mean_secs: f64, rng: &mut Rng) -> Duration {
    whole_millis(-uniform(rng).ln() * mean_secs)
}

/// Uses the Box-Muller transform.
fn log_normal(median_secs: f64, sigma: f64, rng: &mut Rng) -> Duration {
    let normal = (-2.0 * uniform(rng).ln()).sqrt() * (TAU * uniform(rng)).cos();
    whole_millis(median_secs * (sigma * normal).exp())
}

/// A number between 0 and 1, both excluded.
fn uniform(rng: &mut Rng) -> f64 {
    (f64::from(rng.next_u32()) + 0.5) / (f64::from(u32::MAX) + 1.0)
}

/// Rounding hides the last bits, in which the math libraries of machines differ.
fn whole_millis(secs: f64) -> Duration {
    Duration::from_millis((secs * 1e3).ceil() as u64)
}
