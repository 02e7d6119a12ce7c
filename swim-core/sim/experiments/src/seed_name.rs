//! `swim-sim seed-name`: measures how two clusters with a common seed merge, and what revisiting
//! the seed costs.

use core::time::Duration;

use swim_sim::{Cluster, Failure, Link, Scenario, VIRTUAL_ADDRESS};
use swim_state::{EntryUpdate, Limits};

use crate::common_options::ExperimentDefaults;
use crate::metric_aggregation::Measurement;
use crate::testbed::Testbed;
use crate::{Experiment, Trial};

const NAME: &str = "peers";
/// The key that each half writes.
const KEYS: [&str; 2] = ["first", "second"];
/// Long enough for the frequent revisits after a join to end.
const SETTLING_TIME: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(600);
/// How long lookups and join requests are counted after the merge.
const IDLE_TIME: Duration = Duration::from_secs(60);

/// Measure how two clusters merge once their common seed name leads to both.
///
/// Each half of the nodes first resolves the name to its own members, and writes a value.
#[derive(clap::Args)]
pub struct SeedNameExperiment {
    /// Resolve the name to a load balancer instead of to all members.
    #[arg(long)]
    virtual_address: bool,

    /// Respond to each lookup with this many random records.
    #[arg(long, value_name = "N")]
    records: Option<usize>,
}

impl Experiment for SeedNameExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { nodes: 20, seeds: 20, ..ExperimentDefaults::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let scenario = Scenario { state: Some(Limits::default()), ..trial.scenario(Link::lan()) };
        let mut testbed = Testbed::empty(trial, scenario);
        testbed.cluster.dns.max_records = self.records;
        let nodes: Vec<_> = (0..trial.nodes).map(|_| testbed.add_node()).collect();
        for (half, key) in nodes.chunks(trial.nodes.div_ceil(2)).zip(KEYS) {
            start_separate_cluster(&mut testbed.cluster, half, key)?;
        }
        testbed.run_for(SETTLING_TIME)?;

        let mut records: Vec<_> = nodes.iter().map(|&it| testbed.cluster.address(it)).collect();
        if self.virtual_address {
            testbed.cluster.set_backends(records);
            records = vec![VIRTUAL_ADDRESS];
        }
        testbed.cluster.dns.set_records(NAME, records);
        let mut elapsed = Duration::ZERO;
        while !is_merged(&testbed.cluster) && elapsed < TIMEOUT {
            testbed.run_for(POLL_INTERVAL)?;
            elapsed += POLL_INTERVAL;
        }

        let count =
            |cluster: &Cluster| [cluster.dns.lookups(), cluster.sum_stat(|it| it.joins_sent)];
        let before = count(&testbed.cluster);
        testbed.start_measuring_traffic();
        testbed.run_for(IDLE_TIME)?;
        let after = count(&testbed.cluster);
        let [lookups, joins] =
            [0, 1].map(|it| (after[it] - before[it]) as f64 / IDLE_TIME.as_secs_f64());
        Ok(testbed.finish_with_common_measurements(vec![
            Measurement::from_duration("merged", (elapsed < TIMEOUT).then_some(elapsed)),
            Measurement::mean("lookups per second", lookups),
            Measurement::mean("joins per second", joins),
        ]))
    }
}

fn start_separate_cluster(
    cluster: &mut Cluster,
    nodes: &[usize],
    key: &str,
) -> Result<(), Failure> {
    cluster.fill_tables_of(nodes);
    let records: Vec<_> = nodes.iter().map(|&node| cluster.address(node)).collect();
    for &node in nodes {
        cluster.dns.set_records_for(node, NAME, records.clone());
        cluster.join_name(node, NAME);
        cluster.with_replica(node, |replica, _, _| replica.bootstrap());
    }
    let written = cluster.update_kv(nodes[0], &[EntryUpdate { key, value: Some(b"value") }]);
    cluster.expect("a value is written", written.is_ok())
}

/// Returns whether every node has the members and the values of both halves.
fn is_merged(cluster: &Cluster) -> bool {
    let mut replicas = cluster.live_nodes().filter_map(|node| cluster.replica(node));
    replicas.all(|replica| KEYS.iter().all(|key| replica.kv().get(key).is_some()))
        && cluster.all_tables_complete()
}
