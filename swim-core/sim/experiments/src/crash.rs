//! `swim-sim crash`: the time until members that crash are detected.

use core::time::Duration;

use swim_sim::{Burst, Failure, Link, Wan};

use crate::reading::Reading;
use crate::stage::{Failures, Stage};
use crate::{Experiment, Trial};

/// The time after the crash in which traffic is measured.
const WINDOW: Duration = Duration::from_secs(30);
/// Maximum wait for the detection.
const LIMIT: Duration = Duration::from_secs(300);

/// Time until members that crash are detected.
///
/// By default the host of one member crashes, and answers nothing from then on.
#[derive(clap::Args)]
pub struct Crash {
    /// Number of members that crash at the same time.
    #[arg(long, value_name = "N", default_value_t = 1)]
    crashed: usize,

    /// Only the processes end. Their hosts answer with ICMP port unreachable.
    #[arg(long)]
    processes: bool,

    /// The members are in eight regions, with round trips of 20 to 328 ms between them. Use
    /// --profile wan.
    #[arg(long)]
    regions: bool,

    /// Datagrams lost in bursts, in permille of all. In a burst, four of five datagrams from one
    /// region or node to another are lost, for half a second on average.
    #[arg(long, value_name = "PERMILLE", default_value_t = 0,
        value_parser = clap::value_parser!(u16).range(..=800))]
    burst: u16,
}

impl Experiment for Crash {
    fn affected(&self) -> usize {
        self.crashed
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        let burst = (self.burst > 0).then_some(Burst::losing(self.burst));
        let mut scenario = trial.scenario(Link { burst, ..Link::lan() });
        scenario.wan = self.regions.then(Wan::default);
        let mut stage = Stage::settled(trial, scenario)?;
        let victims = stage.disturb(self.crashed);
        for &victim in &victims {
            match self.processes {
                true => stage.cluster.kill(victim),
                false => stage.cluster.crash(victim),
            }
        }
        let mut failures = Failures::new(&stage, victims);
        stage.open_window();
        failures.run_for(&mut stage, WINDOW)?;
        stage.close_window();
        failures.run_until_known(&mut stage, LIMIT)?;
        let readings = Reading::detections(&failures.times(&stage));
        Ok(stage.finish(readings.to_vec()))
    }
}
