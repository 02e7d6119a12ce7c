//! `swim-sim pauses`: false deaths of processes that pause.

use core::time::Duration;

use swim_protocol::Instant;
use swim_sim::{Failure, Link};

use crate::options::duration;
use crate::reading::Reading;
use crate::stage::{Failures, Stage};
use crate::{Experiment, Trial};

/// Maximum wait for reports of a death after a single pause.
const AFTERMATH: Duration = Duration::from_secs(30);
/// How late members read their packets with `--late`.
const LATE: core::ops::Range<Duration> = Duration::from_millis(500)..Duration::from_millis(2_500);

/// False deaths of processes that pause: garbage collection, a suspended virtual machine.
///
/// By default one member pauses once. With --every, eight members or those of --paused pause again
/// and again, and a healthy one crashes halfway.
#[derive(clap::Args)]
pub struct Pauses {
    /// Length of a pause.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pause: Duration,

    /// The whole machines stand still, like suspended virtual machines: their hosts do not answer.
    #[arg(long, conflicts_with_all = ["every", "late"])]
    machines: bool,

    /// Number of members that pause. [default: 1, or 8 with --every or --late]
    #[arg(long, value_name = "N")]
    paused: Option<usize>,

    /// Mean time between the starts of two pauses of a member.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    every: Option<Duration>,

    /// The members do not stop, but read each packet 0.5 to 2.5 s late, like on an overloaded host.
    #[arg(long, conflicts_with = "every")]
    late: bool,

    /// How long members pause again and again, or read late.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = duration)]
    duration: Duration,
}

impl Experiment for Pauses {
    /// With --every, one more crashes.
    fn affected(&self) -> usize {
        self.paused() + usize::from(self.every.is_some())
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        let mut stage = Stage::settled(trial, trial.scenario(Link::lan()))?;
        let paused = stage.disturb(self.paused());
        if let Some(every) = self.every {
            return self.run_repeatedly(stage, &paused, every);
        }
        let duration = match self.late {
            true => self.duration,
            false => self.pause + AFTERMATH,
        };
        for &node in &paused {
            match self.late {
                true => stage.cluster.delay_reads(node, LATE),
                false if self.machines => {
                    let until = stage.now().after(self.pause);
                    stage.cluster.switch_off(node, until);
                }
                false => stage.cluster.freeze(node, self.pause),
            }
        }
        stage.run_for(duration)?;
        let killed = stage.count_killed(|_| true, |node| paused.contains(&node));
        let killed = Reading::share("paused members declared dead", killed, paused.len() as u64);
        Ok(stage.finish(vec![killed]))
    }
}

impl Pauses {
    fn paused(&self) -> usize {
        let many = self.every.is_some() || self.late;
        self.paused.unwrap_or(if many { 8 } else { 1 })
    }

    fn run_repeatedly(
        &self,
        mut stage: Stage,
        paused: &[usize],
        every: Duration,
    ) -> Result<Vec<Reading>, Failure> {
        let (start, halfway) = (stage.now(), stage.now().after(self.duration / 2));
        let pauses = self.schedule(&mut stage, paused, every);
        let (before, after) = pauses.split_at(pauses.partition_point(|pause| pause.0 < halfway));
        let no_failures = Failures::new(&stage, Vec::new());
        self.play(&mut stage, no_failures, before, halfway)?;
        let victims = stage.disturb(1);
        victims.iter().for_each(|&victim| stage.cluster.crash(victim));
        let failures = Failures::new(&stage, victims);
        let failures = self.play(&mut stage, failures, after, start.after(self.duration))?;
        let killed = pauses.iter().filter(|pause| was_killed(&stage, **pause, &pauses)).count();
        let mut readings =
            vec![Reading::share("pauses with a false death", killed as u64, pauses.len() as u64)];
        readings.extend(Reading::detections(&failures.times(&stage)));
        Ok(stage.finish(readings))
    }

    /// All pauses, sorted by time.
    fn schedule(&self, stage: &mut Stage, paused: &[usize], every: Duration) -> Vec<Pause> {
        let end = stage.now().after(self.duration);
        let mut pauses = Vec::new();
        for &node in paused {
            let mut at = stage.now().after(stage.rng.up_to(every));
            while at < end {
                pauses.push((at, node));
                at = at.after(stage.rng.jittered(every).max(self.pause));
            }
        }
        pauses.sort_unstable();
        pauses
    }

    /// Lets time pass until `end`, with these pauses.
    fn play(
        &self,
        stage: &mut Stage,
        mut failures: Failures,
        pauses: &[Pause],
        end: Instant,
    ) -> Result<Failures, Failure> {
        for &(at, node) in pauses {
            failures.run_for(stage, at.since(stage.now()))?;
            stage.cluster.freeze(node, self.pause);
        }
        failures.run_for(stage, end.since(stage.now()))?;
        Ok(failures)
    }
}

/// The start of a pause, and its node.
type Pause = (Instant, usize);

/// Whether any member reported the death of the node between this pause and its next one.
fn was_killed(stage: &Stage, (start, node): Pause, pauses: &[Pause]) -> bool {
    let next = pauses.iter().find(|other| other.1 == node && other.0 > start);
    let end = next.map_or(Instant::MAX, |next| next.0);
    stage.deaths.iter().any(|death| death.about == node && start <= death.at && death.at < end)
}
