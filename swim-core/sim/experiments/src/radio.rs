//! `swim-sim radio`: detection and traffic of boards on a slow radio link.

use core::time::Duration;

use swim_sim::{Failure, Link};

use crate::options::{Defaults, Profile, duration};
use crate::reading::{Reading, Value};
use crate::stage::{Failures, Stage};
use crate::tables::run_until_correct;
use crate::{Experiment, Trial};

/// How often the member tables are checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a board is down that returns after all others know of its death.
const DOWN: Duration = Duration::from_secs(60);
/// How long a board is down that returns before any other can notice.
const DOWN_UNNOTICED: Duration = Duration::from_secs(3);
/// Maximum wait until a board is declared dead or known again.
const LIMIT: Duration = Duration::from_secs(1_200);

/// Detection and traffic of boards on a radio with high loss.
///
/// Datagrams have 127 bytes and take 20 to 500 ms. Boards crash at regular intervals. Of three, the
/// first stays down, the second returns a minute after all others know of its death, and the third
/// restarts at once.
#[derive(clap::Args)]
pub struct Radio {
    /// Number of crashes.
    #[arg(long, value_name = "N", default_value_t = 9,
        value_parser = clap::value_parser!(u32).range(1..=1_000))]
    crashes: u32,

    /// Number of rows in the member table of a board.
    #[arg(long, value_name = "N", default_value_t = 32)]
    rows: usize,

    /// How long the boards are observed.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration)]
    duration: Duration,
}

impl Experiment for Radio {
    fn defaults(&self) -> Defaults {
        Defaults { nodes: 24, seeds: 20, loss_permille: 200, profile: Profile::Radio }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        let mut stage = Stage::empty(trial, trial.scenario(Link::radio()));
        (0..trial.nodes).for_each(|_| _ = stage.add_with(self.rows, 0));
        stage.settle(trial)?;
        let start = stage.now();
        let (mut detections, mut returns) = (Vec::new(), Vec::new());
        for turn in 0..self.crashes {
            for victim in stage.disturb(1) {
                stage.cluster.crash(victim);
                if turn % 3 == 2 {
                    stage.run_for(DOWN_UNNOTICED)?;
                } else {
                    let mut failures = Failures::new(&stage, vec![victim]);
                    failures.run_until_known(&mut stage, LIMIT)?;
                    detections.extend(failures.times(&stage));
                }
                if turn % 3 == 1 {
                    stage.run_for(DOWN)?;
                }
                if turn % 3 != 0 {
                    returns.push(bring_back(&mut stage, victim)?);
                }
            }
            // It can be later already, because each detection is waited for.
            stage.run_to(start.after(self.duration * (turn + 1) / self.crashes))?;
        }
        stage.close_window();
        let mut readings = Reading::detections(&detections).to_vec();
        readings.push(Reading { name: "return known by all", value: Value::Times(returns) });
        Ok(stage.finish(readings))
    }
}

/// Restarts a board, and waits until all others know it.
fn bring_back(stage: &mut Stage, board: usize) -> Result<Option<Duration>, Failure> {
    let others: Vec<_> = stage.healthy().collect();
    let seed = others[stage.rng.below(others.len())];
    stage.cluster.restart(board);
    stage.cluster.join(board, seed);
    let start = stage.now();
    let known = run_until_correct(stage, start, LOOK_INTERVAL, LIMIT)?;
    Ok(known.map(|at| at.since(start)))
}
