//! `swim-sim regions`: a large cluster in eight regions, with crashes and a cut.

use core::time::Duration;

use swim_protocol::Instant;
use swim_sim::{Failure, Link, Scenario, Wan};

use crate::options::{Defaults, Profile, duration};
use crate::reading::Reading;
use crate::stage::Stage;
use crate::tables::run_until_correct;
use crate::{Experiment, Trial};

/// How often the member tables are checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// Time for the cluster to come to rest before traffic is counted.
const REST: Duration = Duration::from_secs(60);
/// How long a crashed member stays down.
const DOWN: Duration = Duration::from_secs(10);
/// Maximum wait for correct member tables.
const LIMIT: Duration = Duration::from_secs(300);
/// The region that is lost.
const LOST: usize = 3;

/// Traffic between regions if all of them are one cluster.
///
/// All nodes join through one of them within 10 s. Then there are four phases: nothing happens;
/// members crash, and return after 10 s; one of eight regions is cut off; it is back. Bytes are
/// those of all nodes together, without headers of UDP and IP. Packets and bytes per node are those
/// at rest.
#[derive(clap::Args)]
pub struct Regions {
    /// The length of each phase.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration)]
    phase: Duration,

    /// Members that crash in a minute of the second phase.
    #[arg(long, value_name = "N", default_value_t = 30)]
    crashes: u32,
}

/// Measures the bytes between regions over a time.
struct Crossing {
    since: Instant,
    before: u64,
}

impl Crossing {
    fn new(stage: &Stage) -> Self {
        Self { since: stage.now(), before: stage.cluster.network.bytes_between_regions() }
    }

    fn reading(&self, stage: &Stage, name: &'static str) -> Reading {
        let bytes = stage.cluster.network.bytes_between_regions() - self.before;
        let seconds = stage.now().since(self.since).as_secs_f64();
        Reading::mean(name, bytes as f64 / seconds.max(f64::MIN_POSITIVE))
    }
}

impl Experiment for Regions {
    fn defaults(&self) -> Defaults {
        Defaults { seeds: 3, profile: Profile::Wan, ..Defaults::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        let wan = Some(Wan::default());
        let mut stage = Stage::empty(trial, Scenario { wan, ..trial.scenario(Link::lan()) });
        let mut readings = join_all(&mut stage, trial.nodes)?;
        stage.run_for(REST)?;
        stage.open_window();
        let crossing = Crossing::new(&stage);
        stage.run_for(self.phase)?;
        readings.push(crossing.reading(&stage, "bytes/s between regions, at rest"));
        stage.close_window();
        let crossing = Crossing::new(&stage);
        self.churn(&mut stage)?;
        readings.push(crossing.reading(&stage, "bytes/s between regions, crashes"));
        stage.run_for(REST)?;
        readings.extend(self.lose_a_region(&mut stage)?);
        Ok(stage.finish(readings))
    }
}

fn join_all(stage: &mut Stage, nodes: usize) -> Result<Vec<Reading>, Failure> {
    let (start, crossing) = (stage.now(), Crossing::new(stage));
    stage.join_all(nodes, Duration::from_secs(10))?;
    let last = stage.now();
    let correct = run_until_correct(stage, start, LOOK_INTERVAL, LIMIT)?;
    Ok(vec![
        Reading::time("all views correct after the joins", correct.map(|at| at.since(last))),
        crossing.reading(stage, "bytes/s between regions, joins"),
    ])
}

impl Regions {
    /// Members crash at regular intervals, and return after some time.
    fn churn(&self, stage: &mut Stage) -> Result<(), Failure> {
        let crashes = self.phase.as_secs_f64() / 60.0 * f64::from(self.crashes);
        let interval = self.phase / (crashes as u32).max(1);
        let mut absent: Vec<(Instant, usize)> = Vec::new();
        for _ in 0..crashes as u32 {
            // The first node stays, because all others join through it.
            let member = 1 + stage.rng.below(stage.cluster.len() - 1);
            if stage.cluster.is_member(member) {
                stage.cluster.crash(member);
                absent.push((stage.now().after(DOWN.min(self.phase / 2)), member));
            }
            stage.run_for(interval)?;
            let now = stage.now();
            absent.extract_if(.., |(at, _)| *at <= now).for_each(|back| rejoin(stage, back.1));
        }
        absent.iter().for_each(|&(_, member)| rejoin(stage, member));
        Ok(())
    }

    fn lose_a_region(&self, stage: &mut Stage) -> Result<Vec<Reading>, Failure> {
        let is_lost = |node: usize| Wan::default().region(node) == LOST;
        let lost: Vec<_> = (0..stage.cluster.len()).filter(|&node| is_lost(node)).collect();
        let (cut, crossing) = (stage.now(), Crossing::new(stage));
        stage.cluster.network.partition(&[&lost]);
        stage.run_for(self.phase)?;
        let during = crossing.reading(stage, "bytes/s between regions, one lost");
        let known = stage.deaths.iter().filter(|death| death.at >= cut);
        let known = known.filter(|death| !is_lost(death.viewer) && is_lost(death.about));
        let known = known.map(|death| death.at.since(cut)).max();
        let (healed, crossing) = (stage.now(), Crossing::new(stage));
        stage.cluster.network.heal();
        let correct = run_until_correct(stage, healed, LOOK_INTERVAL, LIMIT)?;
        stage.run_to(healed.after(self.phase))?;
        Ok(vec![
            during,
            Reading::time("last report of a lost member", known),
            crossing.reading(stage, "bytes/s between regions, it is back"),
            Reading::time("all views correct after its return", correct.map(|at| at.since(healed))),
        ])
    }
}

/// Restarts a node, which joins through the first one.
fn rejoin(stage: &mut Stage, member: usize) {
    stage.cluster.restart(member);
    stage.cluster.join(member, 0);
}
