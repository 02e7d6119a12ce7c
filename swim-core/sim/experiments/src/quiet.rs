//! Clusters in which no member fails.

use core::time::Duration;

use swim_sim::{Failure, Link};

use crate::options::{Defaults, duration};
use crate::reading::Reading;
use crate::stage::Stage;
use crate::{Experiment, Trial};

/// False deaths and traffic with high packet loss on every link.
///
/// By default 30 % for ten minutes. No member fails.
#[derive(clap::Args)]
pub struct Loss {
    /// How long it lasts.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration)]
    duration: Duration,
}

impl Experiment for Loss {
    fn defaults(&self) -> Defaults {
        Defaults { loss_permille: 300, seeds: 5, ..Defaults::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        let mut stage = Stage::settled(trial, trial.scenario(Link::lan()))?;
        stage.run_for(self.duration)?;
        Ok(stage.finish(Vec::new()))
    }
}

/// Traffic of a cluster at rest, or with changes of metadata only.
#[derive(clap::Args)]
pub struct Idle {
    /// Changes of 8 bytes of metadata per second, in the whole cluster.
    #[arg(long, value_name = "RATE", default_value_t = 0.0, value_parser = rate)]
    changes: f64,

    /// How long traffic is measured.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = duration)]
    duration: Duration,
}

/// Maximum time for the gossip of a change.
const SPREAD_TIME: Duration = Duration::from_secs(10);
/// Upper limit of `--changes`.
const RATE_MAX: f64 = 1_000.0;

fn rate(text: &str) -> Result<f64, String> {
    let rate = text.parse().ok().filter(|rate| (0.0..=RATE_MAX).contains(rate));
    rate.ok_or_else(|| format!("expected a number from 0 to {RATE_MAX}"))
}

impl Experiment for Idle {
    fn defaults(&self) -> Defaults {
        Defaults { loss_permille: 0, seeds: 3, ..Defaults::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        let mut stage = Stage::settled(trial, trial.scenario(Link::lan()))?;
        if self.changes > 0.0 {
            self.change_for(&mut stage, SPREAD_TIME)?;
        }
        stage.open_window();
        self.change_for(&mut stage, self.duration)?;
        stage.close_window();
        let packets = stage.packets_per_node_and_second() * trial.nodes as f64;
        Ok(stage.finish(vec![Reading::mean("packets per second, all nodes", packets)]))
    }
}

impl Idle {
    /// Lets time pass, with changes at regular intervals.
    fn change_for(&self, stage: &mut Stage, duration: Duration) -> Result<(), Failure> {
        let end = stage.now().after(duration);
        let changes = (self.changes * duration.as_secs_f64()) as u32;
        for _ in 0..changes {
            stage.run_for(duration / changes)?;
            let changed = stage.rng.below(stage.cluster.len());
            let metadata = stage.rng.next_u64().to_le_bytes();
            stage.cluster.set_metadata(changed, &metadata);
        }
        stage.run_to(end)
    }
}
