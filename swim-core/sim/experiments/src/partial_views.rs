//! `swim-sim partial-views`: a mass failure in a cluster where every member table is smaller than
//! the cluster. This is the main experiment of HyParView (Leitão et al., DSN 2007, section 5.2).

use core::time::Duration;

use swim_sim::{Failure, Link};

use crate::options::{Defaults, duration};
use crate::overlay::Overlay;
use crate::reading::Reading;
use crate::stage::Stage;
use crate::{Experiment, Trial};

/// The time between two joins.
const JOIN_INTERVAL: Duration = Duration::from_millis(50);
/// How often the member tables are inspected.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of survivors that each publish one update.
const UPDATES: usize = 10;
/// How long an update may spread. With full tables, gossip reaches all members in about a second.
const UPDATE_TIME: Duration = Duration::from_secs(10);
const NEW_METADATA: &[u8] = b"updated";

/// Recovery from a mass failure when every member table is smaller than the cluster.
///
/// All nodes join through one seed, and run for a while. Then many hosts crash at once, including
/// the seed, so that it cannot reconnect the others. The overlay is the directed graph with an edge
/// from each survivor to each survivor that it lists as live. It is strongly connected if there is
/// a path from every survivor to every other, and weakly connected if that holds when edges can be
/// followed in both directions. Stragglers are outside of the largest strongly connected component,
/// and isolated survivors have no edge at all. A row of a view is correct if its member is running.
/// Except for "first", a time is that from which a condition holds until the end. Hubs are the
/// --rows members that most views contain before the failure.
///
/// Finally, ten survivors change their metadata. The holders of such an update are the survivors
/// that list its author ten seconds later.
#[derive(clap::Args)]
pub struct PartialViews {
    /// Rows in each member table, including the node's own.
    #[arg(long, value_name = "N", default_value_t = 32,
        value_parser = clap::value_parser!(u16).range(2..))]
    rows: u16,

    /// Members that crash, in percent.
    #[arg(long, value_name = "PERCENT", default_value_t = 50,
        value_parser = clap::value_parser!(u8).range(..100))]
    failed: u8,

    /// Time from the last join to the failure, in which the views mix.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = duration)]
    age: Duration,

    /// Time from the failure to the updates.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration)]
    duration: Duration,
}

impl Experiment for PartialViews {
    fn defaults(&self) -> Defaults {
        Defaults { nodes: 1_000, seeds: 5, ..Defaults::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        let mut stage = Stage::empty(trial, trial.scenario(Link::lan()));
        let seed = self.build_cluster(&mut stage, trial.nodes)?;
        let before = Overlay::of(&stage.cluster);
        self.crash_members(&mut stage, seed);
        let after = Overlay::of(&stage.cluster);
        let to_hubs = before.edges_to_most_listed(self.rows.into());
        let mut readings = vec![
            Reading::share("edges to hubs", to_hubs as u64, before.edges() as u64),
            stragglers("stragglers before the failure", &before),
            stragglers("stragglers just after the failure", &after),
        ];
        stage.open_window();
        readings.extend(self.watch_recovery(&mut stage)?);
        stage.close_window();
        readings.extend(publish_updates(&mut stage)?);
        Ok(stage.finish(readings))
    }
}

impl PartialViews {
    /// Returns the seed.
    fn build_cluster(&self, stage: &mut Stage, nodes: usize) -> Result<usize, Failure> {
        let rows = usize::from(self.rows);
        let seed = stage.add_with(rows, NEW_METADATA.len());
        for _ in 1..nodes {
            let node = stage.add_with(rows, NEW_METADATA.len());
            stage.cluster.join(node, seed);
            stage.run_for(JOIN_INTERVAL)?;
        }
        stage.run_for(self.age)?;
        Ok(seed)
    }

    fn crash_members(&self, stage: &mut Stage, seed: usize) {
        let count = stage.cluster.len() * usize::from(self.failed) / 100;
        let Some(others) = count.checked_sub(1) else { return };
        stage.disturb_one(seed);
        stage.cluster.crash(seed);
        for victim in stage.disturb(others) {
            stage.cluster.crash(victim);
        }
    }

    fn watch_recovery(&self, stage: &mut Stage) -> Result<Vec<Reading>, Failure> {
        let start = stage.now();
        let mut weak_since = None;
        let mut first_strong = None;
        let mut almost_strong_since = None;
        let mut clean_since = None;
        let mut late_samples = 0;
        let mut late_strong_samples = 0;
        let overlay = loop {
            let elapsed = stage.now().since(start);
            let overlay = Overlay::of(&stage.cluster);
            let component = overlay.largest_strong_component();
            let is_weak = overlay.largest_weak_component() == overlay.len();
            let is_strong = component == overlay.len();
            let is_almost_strong = component * 100 >= overlay.len() * 99;
            let is_clean = overlay.edges() >= overlay.stale_edges() * 19;
            weak_since = is_weak.then(|| weak_since.unwrap_or(elapsed));
            first_strong = first_strong.or(is_strong.then_some(elapsed));
            almost_strong_since = is_almost_strong.then(|| almost_strong_since.unwrap_or(elapsed));
            clean_since = is_clean.then(|| clean_since.unwrap_or(elapsed));
            // Views keep rotating, so strong connectivity comes and goes even after the recovery.
            if elapsed >= self.duration / 2 {
                late_samples += 1;
                late_strong_samples += u64::from(is_strong);
            }
            if elapsed >= self.duration {
                break overlay;
            }
            stage.run_for(SAMPLE_INTERVAL)?;
        };
        let survivors = overlay.len() as f64;
        Ok(vec![
            Reading::time("weakly connected", weak_since),
            Reading::time("99 % strongly connected", almost_strong_since),
            Reading::time("first strongly connected", first_strong),
            Reading::time("views 95 % correct", clean_since),
            Reading::share("strongly connected in second half", late_strong_samples, late_samples),
            stragglers("stragglers at the end", &overlay),
            Reading::mean("isolated survivors", overlay.isolated() as f64),
            Reading::mean("survivors in no view", overlay.unlisted() as f64),
            Reading::mean("survivors per view", overlay.edges() as f64 / survivors),
            Reading::mean("failed members per view", overlay.stale_edges() as f64 / survivors),
        ])
    }
}

fn stragglers(name: &'static str, overlay: &Overlay) -> Reading {
    Reading::mean(name, (overlay.len() - overlay.largest_strong_component()) as f64)
}

fn publish_updates(stage: &mut Stage) -> Result<[Reading; 2], Failure> {
    let survivors: Vec<_> = stage.healthy().collect();
    let mut candidates = survivors.clone();
    let mut authors = Vec::new();
    while authors.len() < UPDATES && !candidates.is_empty() {
        let author = candidates.swap_remove(stage.rng.below(candidates.len()));
        let is_accepted = stage.cluster.set_metadata(author, NEW_METADATA);
        stage.cluster.expect("a survivor can change its metadata", is_accepted)?;
        authors.push(author);
    }
    stage.run_for(UPDATE_TIME)?;
    let mut holders = 0;
    let mut reached = 0;
    for &author in &authors {
        let id = stage.cluster.id(author);
        for &viewer in survivors.iter().filter(|&&viewer| viewer != author) {
            let Some(row) = stage.cluster.node(viewer).and_then(|node| node.member(id)) else {
                continue;
            };
            holders += u64::from(row.status.is_live());
            reached += u64::from(row.status.is_live() && row.metadata == NEW_METADATA);
        }
    }
    let others = (authors.len() * (survivors.len() - 1)) as u64;
    Ok([
        Reading::share("survivors with an update", reached, others),
        Reading::share("holders with an update", reached, holders),
    ])
}
