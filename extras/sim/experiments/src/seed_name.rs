//! `seed-name`: measures how two clusters with a common seed merge their members and their values.

use swim_experiments::{
    Experiment, ExperimentDefaults, Measurement, SeedNameExperiment, Testbed, Trial,
};
use swim_extras_sim::{Layers, Replication};
use swim_sim::{Cluster, Failure, Link};
use swim_state::EntryUpdate;

/// The key that each half writes.
const KEYS: [&str; 2] = ["first", "second"];

/// Measure how two clusters merge once their common seed name leads to both.
///
/// Each half of the nodes first resolves the name to its own members, and writes a value.
#[derive(clap::Args)]
pub struct SeedNameWithValues {
    #[command(flatten)]
    membership: SeedNameExperiment,
}

impl Experiment for SeedNameWithValues {
    fn defaults(&self) -> ExperimentDefaults {
        self.membership.defaults()
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut testbed = Testbed::empty(trial, trial.scenario(Link::lan()));
        Layers::default().with_state().install(&mut testbed.cluster);
        let halves = SeedNameExperiment::add_halves(&mut testbed, trial);
        let cluster = &mut testbed.cluster;
        for (half, key) in halves.iter().zip(KEYS) {
            cluster.fill_tables_of(half);
            for &node in half {
                SeedNameExperiment::join_half(cluster, node, half);
                cluster.with_replica(node, |replica, _, _| replica.bootstrap());
            }
            let written = cluster.update_kv(half[0], &[EntryUpdate { key, value: Some(b"value") }]);
            cluster.expect("a value is written", written.is_ok())?;
        }
        self.membership.measure_merge(testbed, is_merged)
    }
}

/// Returns whether every node has the members and the values of both halves.
fn is_merged(cluster: &Cluster) -> bool {
    let mut replicas = cluster.live_nodes().filter_map(|node| cluster.replica(node));
    replicas.all(|replica| KEYS.iter().all(|key| replica.kv().get(key).is_some()))
        && cluster.all_tables_complete()
}
