//! `swim-sim partial-views`: a mass failure in a cluster where every member table is smaller than
//! the cluster. This is the main experiment of HyParView (Leitão et al., DSN 2007, section 5.2).

use core::time::Duration;

use swim_sim::{Failure, Link};

use crate::common_options::{ExperimentDefaults, parse_duration};
use crate::metric_aggregation::Measurement;
use crate::overlay_graph::OverlayGraph;
use crate::testbed::Testbed;
use crate::{Experiment, Trial};

/// The interval between joins.
const JOIN_INTERVAL: Duration = Duration::from_millis(50);
/// How often the member tables are inspected.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of survivors that each publish one update.
const UPDATE_COUNT: usize = 10;
/// How long to wait for an update to spread. With full member tables, gossip reaches all members in
/// about a second.
const UPDATE_SPREAD_TIME: Duration = Duration::from_secs(10);
const NEW_METADATA: &[u8] = b"updated";

/// Measure recovery from a mass failure when every member table is smaller than the cluster.
///
/// All nodes join through one seed and run for a while. Then many hosts crash at once. The seed
/// crashes too, so that it cannot reconnect the survivors.
///
/// The overlay is the directed graph with an edge from each survivor to every survivor that it
/// lists as live. It is strongly connected if there is a path from every survivor to every other,
/// and weakly connected if such paths exist when edge direction is ignored. Stragglers are the
/// survivors outside the largest strongly connected component, and isolated survivors have no edges
/// at all. A row in a view is correct if its member is running. Hubs are the --rows members that
/// appear in the most views before the failure. Except for "first strongly connected", each
/// reported time is the time from which the condition holds until the end of the run.
///
/// Finally, ten survivors change their metadata. The "holders" of such an update are the survivors
/// that list its author ten seconds later.
#[derive(clap::Args)]
pub struct PartialViewsExperiment {
    /// Capacity of each member table, including the row of the local node.
    #[arg(long, value_name = "N", default_value_t = 32,
        value_parser = clap::value_parser!(u16).range(2..))]
    rows: u16,

    /// Percentage of members that crash.
    #[arg(long, value_name = "PERCENT", default_value_t = 50,
        value_parser = clap::value_parser!(u8).range(..100))]
    failed: u8,

    /// Time from the last join to the failure, during which the partial views mix.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    age: Duration,

    /// Time from the failure to the metadata updates.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_duration)]
    duration: Duration,
}

impl Experiment for PartialViewsExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { nodes: 1_000, seeds: 5, ..ExperimentDefaults::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut testbed = Testbed::empty(trial, trial.scenario(Link::lan()));
        let seed = self.build_cluster(&mut testbed, trial.nodes)?;
        let before = OverlayGraph::from_cluster(&testbed.cluster);
        self.crash_members(&mut testbed, seed);
        let after = OverlayGraph::from_cluster(&testbed.cluster);
        let to_hubs = before.top_in_degree_sum(self.rows.into());
        let mut measurements = vec![
            Measurement::proportion("edges to hubs", to_hubs as u64, before.edge_count() as u64),
            count_outside_largest_component("stragglers before the failure", &before),
            count_outside_largest_component("stragglers just after the failure", &after),
        ];
        testbed.start_measuring_traffic();
        measurements.extend(self.measure_recovery(&mut testbed)?);
        testbed.stop_measuring_traffic();
        measurements.extend(measure_metadata_spread(&mut testbed)?);
        Ok(testbed.finish_with_common_measurements(measurements))
    }
}

impl PartialViewsExperiment {
    /// Starts `nodes` nodes and lets their views mix. Returns the index of the seed node.
    fn build_cluster(&self, testbed: &mut Testbed, nodes: usize) -> Result<usize, Failure> {
        let rows = usize::from(self.rows);
        let seed = testbed.add_node_with_table_capacity(rows, NEW_METADATA.len());
        for _ in 1..nodes {
            let node = testbed.add_node_with_table_capacity(rows, NEW_METADATA.len());
            testbed.cluster.join(node, seed);
            testbed.run_for(JOIN_INTERVAL)?;
        }
        testbed.run_for(self.age)?;
        Ok(seed)
    }

    fn crash_members(&self, testbed: &mut Testbed, seed: usize) {
        let count = testbed.cluster.len() * usize::from(self.failed) / 100;
        let Some(others) = count.checked_sub(1) else { return };
        testbed.mark_faulty(seed);
        testbed.cluster.crash_host(seed);
        for victim in testbed.pick_faulty_nodes(others) {
            testbed.cluster.crash_host(victim);
        }
    }

    fn measure_recovery(&self, testbed: &mut Testbed) -> Result<Vec<Measurement>, Failure> {
        let start = testbed.now();
        let mut weak_since = None;
        let mut first_strong = None;
        let mut almost_strong_since = None;
        let mut clean_since = None;
        let mut late_samples = 0;
        let mut late_strong_samples = 0;
        let overlay = loop {
            let elapsed = testbed.now().saturating_duration_since(start);
            let overlay = OverlayGraph::from_cluster(&testbed.cluster);
            let component = overlay.largest_strong_component_size();
            let is_weak = overlay.largest_weak_component_size() == overlay.len();
            let is_strong = component == overlay.len();
            let is_almost_strong = component * 100 >= overlay.len() * 99;
            let is_clean = overlay.edge_count() >= overlay.stale_row_count() * 19;
            weak_since = is_weak.then(|| weak_since.unwrap_or(elapsed));
            first_strong = first_strong.or(is_strong.then_some(elapsed));
            almost_strong_since = is_almost_strong.then(|| almost_strong_since.unwrap_or(elapsed));
            clean_since = is_clean.then(|| clean_since.unwrap_or(elapsed));
            // Nodes keep replacing the members in their partial views, so the overlay is not always
            // strongly connected even after it has recovered.
            if elapsed >= self.duration / 2 {
                late_samples += 1;
                late_strong_samples += u64::from(is_strong);
            }
            if elapsed >= self.duration {
                break overlay;
            }
            testbed.run_for(SAMPLE_INTERVAL)?;
        };
        let survivors = overlay.len() as f64;
        Ok(vec![
            Measurement::from_duration("weakly connected", weak_since),
            Measurement::from_duration("99 % strongly connected", almost_strong_since),
            Measurement::from_duration("first strongly connected", first_strong),
            Measurement::from_duration("views 95 % correct", clean_since),
            Measurement::proportion(
                "strongly connected in second half",
                late_strong_samples,
                late_samples,
            ),
            count_outside_largest_component("stragglers at the end", &overlay),
            Measurement::mean("isolated survivors", overlay.isolated_count() as f64),
            Measurement::mean("survivors in no view", overlay.zero_in_degree_count() as f64),
            Measurement::mean("survivors per view", overlay.edge_count() as f64 / survivors),
            Measurement::mean(
                "failed members per view",
                overlay.stale_row_count() as f64 / survivors,
            ),
        ])
    }
}

fn count_outside_largest_component(name: &'static str, overlay: &OverlayGraph) -> Measurement {
    Measurement::mean(name, (overlay.len() - overlay.largest_strong_component_size()) as f64)
}

fn measure_metadata_spread(testbed: &mut Testbed) -> Result<[Measurement; 2], Failure> {
    let survivors: Vec<_> = testbed.healthy_nodes().collect();
    let mut candidates = survivors.clone();
    let mut authors = Vec::new();
    while authors.len() < UPDATE_COUNT && !candidates.is_empty() {
        let author = candidates.swap_remove(testbed.rng.below(candidates.len()));
        let is_accepted = testbed.cluster.set_metadata(author, NEW_METADATA);
        testbed.cluster.expect("a survivor can change its metadata", is_accepted)?;
        authors.push(author);
    }
    testbed.run_for(UPDATE_SPREAD_TIME)?;
    let mut holders = 0;
    let mut reached = 0;
    for &author in &authors {
        let id = testbed.cluster.id(author);
        for &viewer in survivors.iter().filter(|&&viewer| viewer != author) {
            let Some(row) = testbed.cluster.node(viewer).and_then(|node| node.member(id)) else {
                continue;
            };
            holders += u64::from(row.status.is_live());
            reached += u64::from(row.status.is_live() && row.metadata == NEW_METADATA);
        }
    }
    let others = (authors.len() * (survivors.len() - 1)) as u64;
    Ok([
        Measurement::proportion("survivors with an update", reached, others),
        Measurement::proportion("holders with an update", reached, holders),
    ])
}
