//! A model that works with or without a layer, so that the tests of a layer can include it too.

pub mod endurance;

use swim_sim::{Cluster, Failure, Setup};

/// Returns the cluster of `setup`, for the test `name`.
pub fn formed(name: &'static str, setup: Setup) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::new(setup.scenario(name));
    setup.add_members(&mut cluster)?;
    Ok(cluster)
}
