//! `swim-sim outage`: measures what applications see when a few members lose all others.

use core::time::Duration;

use swim_protocol::Node;
use swim_sim::{Failure, Link};

use crate::common_options::{ExperimentDefaults, parse_duration};
use crate::metric_aggregation::Measurement;
use crate::testbed::Testbed;
use crate::{Experiment, Trial};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum time to wait for the lists to become right.
const TIMEOUT: Duration = Duration::from_secs(600);
/// How long deaths are still counted after the lists have become right.
const AFTERMATH: Duration = Duration::from_secs(20);

/// Measure the healthy lists of a few members that lose all others.
///
/// By default, the hosts of all other members crash.
#[derive(clap::Args)]
pub struct OutageExperiment {
    /// Number of members that lose all others.
    #[arg(long, value_name = "N", default_value_t = 1)]
    survivors: usize,

    /// Let the other members run, and take the link to them down for this time. Times are then
    /// measured from the end of the outage.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    link_down: Option<Duration>,
}

impl Experiment for OutageExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { nodes: 20, seeds: 20, ..ExperimentDefaults::default() }
    }

    fn faulty_node_count(&self) -> usize {
        self.survivors
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut testbed = Testbed::new_converged(trial, trial.scenario(Link::lan()))?;
        let lost = testbed.pick_faulty_nodes(trial.nodes - self.survivors);
        if let Some(duration) = self.link_down {
            testbed.cluster.network.partition(&[&lost]);
            testbed.run_for(duration)?;
            testbed.cluster.network.heal_partitions();
        } else {
            lost.iter().for_each(|&node| testbed.cluster.crash_host(node));
        }

        let start = testbed.now();
        let mut lists_right_after = None;
        let mut tables_right_after = None;
        while lists_right_after.and(tables_right_after).is_none() {
            let elapsed = testbed.now().saturating_duration_since(start);
            if elapsed >= TIMEOUT {
                break;
            }
            if are_healthy_lists_right(&testbed) {
                lists_right_after.get_or_insert(elapsed);
            }
            if testbed.cluster.all_tables_complete() {
                tables_right_after.get_or_insert(elapsed);
            }
            testbed.run_for(POLL_INTERVAL)?;
        }
        testbed.stop_measuring_traffic();
        testbed.run_for(AFTERMATH)?;

        let wrongly_dead = testbed.count_declared_dead(
            |observer| testbed.is_healthy(observer),
            |member| testbed.cluster.is_running_member(member),
        );
        Ok(testbed.finish_with_common_measurements(vec![
            Measurement::from_duration("healthy lists right", lists_right_after),
            Measurement::from_duration("all views correct", tables_right_after),
            Measurement::mean("running members reported dead", wrongly_dead as f64),
        ]))
    }
}

/// Returns whether every running member lists exactly the running members as healthy.
fn are_healthy_lists_right(testbed: &Testbed) -> bool {
    let cluster = &testbed.cluster;
    let nodes: Vec<_> = cluster.live_nodes().filter_map(|node| cluster.node(node)).collect();
    let mut running: Vec<_> = nodes.iter().copied().map(Node::id).collect();
    running.sort_unstable();
    nodes.iter().all(|node| {
        let mut listed: Vec<_> = node.healthy_members(|_| true).map(|member| member.id).collect();
        listed.sort_unstable();
        listed == running
    })
}
