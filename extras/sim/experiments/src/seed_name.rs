//! `seed-name`: measures how two clusters with a common seed merge their members and entries.

use swim_experiments::{
    Experiment, ExperimentDefaults, Measurement, SeedNameExperiment, Testbed, Trial,
};
use swim_extras_sim::{Layers, Replication};
use swim_sim::{Cluster, Failure, Link};
use swim_state::{EntryUpdate, State};

/// The key that one member of each half sets.
const KEYS: [&str; 2] = ["first", "second"];

/// Measure how two clusters merge once their common seed name leads to both.
///
/// Each half of the nodes first resolves the name to its own members, and sets an entry.
#[derive(clap::Args)]
pub struct SeedNameWithEntries {
    #[command(flatten)]
    membership: SeedNameExperiment,
}

impl Experiment for SeedNameWithEntries {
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
                cluster.with_replica(node, |replica, _| replica.bootstrap());
            }
            let written =
                cluster.update_state(half[0], &[EntryUpdate { key, value: Some(b"value") }]);
            cluster.expect("an entry is set", written.is_ok())?;
        }
        self.membership.measure_merge(testbed, is_merged)
    }
}

/// Returns whether every node has the members and the entries of both halves.
fn is_merged(cluster: &Cluster) -> bool {
    let mut replicas = cluster.live_nodes().filter_map(|node| cluster.replica(node));
    replicas.all(|replica| KEYS.iter().all(|key| has_key(replica.state(), key)))
        && cluster.all_tables_complete()
}

fn has_key(state: &State, key: &str) -> bool {
    state.members().any(|member| state.get(member, key).is_some())
}
