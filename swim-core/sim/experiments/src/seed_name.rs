//! `swim-sim seed-name`: measures how two clusters with a common seed merge, and what revisiting
//! the seed costs.

use core::time::Duration;

use swim_sim::{Cluster, Failure, Link, VIRTUAL_ADDRESS};

use crate::common_options::ExperimentDefaults;
use crate::metric_aggregation::Measurement;
use crate::testbed::Testbed;
use crate::{Experiment, Trial};

const NAME: &str = "peers";
/// Long enough for the frequent revisits after a join to end.
const SETTLING_TIME: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(600);
/// How long lookups and join requests are counted after the merge.
const IDLE_TIME: Duration = Duration::from_secs(60);

/// Measure how two clusters merge once their common seed name leads to both.
///
/// Each half of the nodes first resolves the name to its own members.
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
        let mut testbed = Testbed::empty(trial, trial.scenario(Link::lan()));
        for half in Self::add_halves(&mut testbed, trial) {
            testbed.cluster.fill_tables_of(&half);
            half.iter().for_each(|&node| Self::join_half(&mut testbed.cluster, node, &half));
        }
        self.measure_merge(testbed, Cluster::all_tables_complete)
    }
}

impl SeedNameExperiment {
    /// Adds the nodes, and returns their two halves.
    pub fn add_halves(testbed: &mut Testbed, trial: &Trial) -> [Vec<usize>; 2] {
        let mut first: Vec<_> = (0..trial.nodes).map(|_| testbed.add_node()).collect();
        let second = first.split_off(trial.nodes.div_ceil(2));
        [first, second]
    }

    /// Makes `node` join through the seed name, which leads only to the nodes in `half`.
    pub fn join_half(cluster: &mut Cluster, node: usize, half: &[usize]) {
        let records = half.iter().map(|&node| cluster.address(node)).collect();
        cluster.dns.set_records_for(node, NAME, records);
        cluster.join_name(node, NAME);
    }

    /// Lets the name lead to all nodes, and measures the time until `is_merged` returns `true`.
    pub fn measure_merge(
        &self,
        mut testbed: Testbed,
        is_merged: fn(&Cluster) -> bool,
    ) -> Result<Vec<Measurement>, Failure> {
        testbed.cluster.dns.max_records = self.records;
        testbed.run_for(SETTLING_TIME)?;

        let mut records: Vec<_> =
            (0..testbed.cluster.len()).map(|it| testbed.cluster.address(it)).collect();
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
