//! `swim-sim flaps`: gray failures, and how often they change lists of healthy members.

use core::time::Duration;
use std::collections::{BTreeSet, HashMap};

use swim_protocol::{Event, Node, NodeId};
use swim_sim::{Failure, Link, NodeEvent, Scenario, SimAddress, SimStorage, Wan};

use crate::options::{Defaults, duration};
use crate::reading::Reading;
use crate::stage::{Failures, Stage};
use crate::{Experiment, Trial};

/// How often events are compared with the member tables.
const STEP: Duration = Duration::from_millis(50);
/// How often the healthy members and the cap are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const MINUTE: Duration = Duration::from_secs(60);
/// Maximum wait for a recovery or a death.
const MAX_WAIT: Duration = Duration::from_secs(300);
/// Only this many healthy members keep a list, because each change reads a whole member table.
const MAX_OBSERVERS: usize = 32;
/// The minimum read delay of a slow member.
const MIN_DELAY: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_secs(5);
const LOSS_PERMILLE: u16 = 800;

/// How often slow, pausing or lossy members enter and leave the healthy lists of other members.
///
/// Suspicions, deaths and changes are counted for one faulty member at one healthy observer.
#[derive(clap::Args)]
pub struct Flaps {
    /// What is wrong with the members.
    #[arg(long, value_enum, default_value = "slow")]
    fault: Fault,

    /// Number of members with the fault.
    #[arg(long, value_name = "N", default_value_t = 1)]
    faulty: usize,

    /// The longest read delay of a slow member, or how long a repeated fault is on and then off.
    /// [default: 2.5s, or 20s]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    time: Option<Duration>,

    /// How long the fault lasts.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration)]
    duration: Duration,

    /// What happens afterwards.
    #[arg(long, value_enum, default_value = "recover")]
    then: Then,

    /// The members are in eight regions. Use --profile wan.
    #[arg(long)]
    regions: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Fault {
    /// They read each packet at least 0.5 s late.
    Slow,
    /// They pause for 5 s, repeatedly.
    Pauses,
    /// All their input is lost, on and off.
    FlipFlop,
    /// They are partitioned from the others, on and off.
    Partition,
    /// They lose 80 % of their input.
    LossyIn,
    /// They lose 80 % of their output.
    LossyOut,
    /// They lose 80 % of both.
    Lossy,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Then {
    /// The fault ends.
    Recover,
    /// Their hosts crash.
    Crash,
    /// Their processes are killed.
    Kill,
    /// The host of a healthy member crashes.
    CrashHealthy,
}

impl Experiment for Flaps {
    fn defaults(&self) -> Defaults {
        Defaults { nodes: 32, seeds: 5, ..Defaults::default() }
    }

    fn affected(&self) -> usize {
        self.faulty + usize::from(self.then == Then::CrashHealthy)
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        let wan = self.regions.then(Wan::default);
        let mut stage = Stage::settled(trial, Scenario { wan, ..trial.scenario(Link::lan()) })?;
        let faulty = stage.disturb(self.faulty);
        let mut lists = Lists::new(&stage, &faulty);
        let mut readings = self.run_fault(&mut stage, &faulty, &mut lists)?;

        let victims = match self.then {
            Then::Recover => {
                self.set_fault(&mut stage, &faulty, false);
                let time = lists.await_all(&mut stage)?.map(|time| time + self.time_since_fault());
                readings.push(Reading::time("back in all lists", time));
                return Ok(stage.finish(readings));
            }
            Then::CrashHealthy => stage.disturb(1),
            Then::Crash | Then::Kill => faulty,
        };
        for &victim in &victims {
            match self.then {
                Then::Kill => stage.cluster.kill(victim),
                _ => stage.cluster.crash(victim),
            }
        }
        let mut failures = Failures::new(&stage, victims);
        failures.run_until_known(&mut stage, MAX_WAIT)?;
        readings.extend(Reading::detections(&failures.times(&stage)));
        Ok(stage.finish(readings))
    }
}

impl Flaps {
    /// Runs for the duration of the fault. Traffic is measured after its first minute.
    fn run_fault(
        &self,
        stage: &mut Stage,
        faulty: &[usize],
        lists: &mut Lists,
    ) -> Result<Vec<Reading>, Failure> {
        let mut is_on = false;
        let mut toggle_at = Duration::ZERO;
        let mut early_suspicions = 0;
        let mut unstable = BTreeSet::new();
        let mut max_removed: f64 = 0.0;
        let mut elapsed = Duration::ZERO;
        while elapsed < self.duration {
            if elapsed >= toggle_at {
                is_on = !is_on;
                toggle_at = if self.repeats() { elapsed + self.time() } else { Duration::MAX };
                self.set_fault(stage, faulty, is_on);
            }
            lists.step(stage)?;
            elapsed += STEP;
            if elapsed <= MINUTE {
                early_suspicions = lists.suspicions;
            }
            if elapsed == MINUTE && self.duration > MINUTE {
                stage.open_window();
            }
            if elapsed.as_millis().is_multiple_of(SAMPLE_INTERVAL.as_millis()) {
                let node = |number| stage.cluster.node(number);
                let is_unstable =
                    |&number: &_| node(number).is_some_and(|it| it.local().is_unstable());
                unstable.extend(stage.healthy().filter(is_unstable));
                let observers = lists.observers.iter().copied().filter_map(node);
                max_removed = observers.map(share_removed).fold(max_removed, f64::max);
            }
        }
        stage.close_window();

        let pairs = (lists.observers.len() * faulty.len()).max(1) as f64;
        let later_minutes = self.duration.saturating_sub(MINUTE).max(STEP).div_duration_f64(MINUTE);
        let later_suspicions = (lists.suspicions - early_suspicions) as f64 / later_minutes;
        let healthy = stage.healthy().count() as u64;
        Ok(vec![
            Reading::mean("suspicions in the first minute", early_suspicions as f64 / pairs),
            Reading::mean("suspicions in a later minute", later_suspicions / pairs),
            Reading::mean("deaths", lists.deaths as f64 / pairs),
            Reading::mean("changes of a list", lists.changes as f64 / pairs),
            Reading::share("healthy members unstable", unstable.len() as u64, healthy),
            Reading::mean("largest share removed from a list", max_removed),
        ])
    }

    fn repeats(&self) -> bool {
        matches!(self.fault, Fault::Pauses | Fault::FlipFlop | Fault::Partition)
    }

    /// For how long a repeating fault has been off when its duration ends.
    fn time_since_fault(&self) -> Duration {
        if !self.repeats() {
            return Duration::ZERO;
        }
        let cycle_micros = (2 * self.time()).as_micros().max(1);
        let since_start = self.duration.as_micros().saturating_sub(1) % cycle_micros + 1;
        let on_time = if self.fault == Fault::Pauses { PAUSE } else { self.time() };
        Duration::from_micros(since_start as u64).saturating_sub(on_time)
    }

    fn time(&self) -> Duration {
        let default = if self.fault == Fault::Slow { 2_500 } else { 20_000 };
        self.time.unwrap_or(Duration::from_millis(default))
    }

    fn set_fault(&self, stage: &mut Stage, faulty: &[usize], is_on: bool) {
        let cluster = &mut stage.cluster;
        let usual = cluster.network.link;
        let link = if is_on { usual.losing(LOSS_PERMILLE) } else { usual };
        for &node in faulty {
            match (self.fault, is_on) {
                (Fault::Slow, true) => {
                    cluster.delay_reads(node, MIN_DELAY..self.time().max(MIN_DELAY + STEP));
                }
                (Fault::Slow, false) => cluster.end_read_delay(node),
                (Fault::Pauses, true) => cluster.freeze(node, PAUSE),
                (Fault::Pauses, false) => {}
                (Fault::FlipFlop, true) => cluster.network.drop_inbound(node),
                (Fault::FlipFlop, false) => cluster.network.clear_faults(node),
                (Fault::Partition, true) => return cluster.network.partition(&[faulty]),
                (Fault::Partition, false) => return cluster.network.heal(),
                (Fault::LossyIn | Fault::LossyOut | Fault::Lossy, _) => {
                    for other in 0..cluster.len() {
                        if self.fault != Fault::LossyOut {
                            cluster.network.set_link(other, node, link);
                        }
                        if self.fault != Fault::LossyIn {
                            cluster.network.set_link(node, other, link);
                        }
                    }
                }
            }
        }
    }
}

/// The share of the responsive members that a node excludes from its list of all members.
fn share_removed(node: &Node<SimAddress, SimStorage>) -> f64 {
    let responsive = node.members().filter(|member| node.health(member).is_responsive()).count();
    let listed = node.healthy_members(|_| true).count();
    (responsive - listed) as f64 / responsive.max(1) as f64
}

/// The faulty members in the lists of the observers.
struct Lists {
    observers: BTreeSet<usize>,
    faulty: HashMap<NodeId, usize>,
    /// Pairs of an observer and a faulty member.
    unlisted: BTreeSet<(usize, usize)>,
    suspicions: u64,
    deaths: u64,
    changes: u64,
}

impl Lists {
    fn new(stage: &Stage, faulty: &[usize]) -> Self {
        Self {
            observers: stage.healthy().take(MAX_OBSERVERS).collect(),
            faulty: faulty.iter().map(|&node| (stage.cluster.id(node), node)).collect(),
            unlisted: BTreeSet::new(),
            suspicions: 0,
            deaths: 0,
            changes: 0,
        }
    }

    /// Runs until all observers list all faulty members. Returns how long that took.
    fn await_all(&mut self, stage: &mut Stage) -> Result<Option<Duration>, Failure> {
        let mut waited = Duration::ZERO;
        while !self.unlisted.is_empty() && waited < MAX_WAIT {
            self.step(stage)?;
            waited += STEP;
        }
        Ok(self.unlisted.is_empty().then_some(waited))
    }

    fn step(&mut self, stage: &mut Stage) -> Result<(), Failure> {
        let mut changed = BTreeSet::new();
        for NodeEvent { node: observer, event, .. } in stage.step(STEP)? {
            if self.faulty.is_empty() || !self.observers.contains(&observer) {
                continue;
            }
            changed.insert(observer);
            let Some(&about) = event.member().and_then(|id| self.faulty.get(&id)) else { continue };
            match event {
                Event::MemberSuspected(_) => self.suspicions += 1,
                Event::MemberDead(_) => self.deaths += 1,
                _ => continue,
            }
            // The table would not show a suspicion that was refuted within this step.
            self.set_listed((observer, about), false);
        }
        for observer in changed {
            let Some(node) = stage.cluster.node(observer) else { continue };
            let listed: BTreeSet<_> = node.healthy_members(|_| true).map(|it| it.id).collect();
            for (id, about) in self.faulty.clone() {
                self.set_listed((observer, about), listed.contains(&id));
            }
        }
        Ok(())
    }

    fn set_listed(&mut self, pair: (usize, usize), is_listed: bool) {
        let has_changed =
            if is_listed { self.unlisted.remove(&pair) } else { self.unlisted.insert(pair) };
        self.changes += u64::from(has_changed);
    }
}
