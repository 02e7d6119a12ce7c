//! Members that were partitioned while others left or were removed. Soon after the partition heals,
//! all tables must list the same statuses.

use std::time::Duration;

use swim_protocol::Status;
use swim_sim::{CheckLevel, Cluster, Failure, Link, Scenario, storage, test_rng_seeds};

const SECOND: Duration = Duration::from_secs(1);
/// The member that dies and is then removed.
const DEAD: usize = 1;
const LEAVER: usize = 2;
const PARTITIONED: usize = 3;

/// Returns the time from the end of a partition of `partition_time` until all tables list the same
/// statuses.
fn measure_repair_time(
    name: &'static str,
    seed: u64,
    partition_time: Duration,
) -> Result<Duration, Failure> {
    let scenario = Scenario::new(name, seed, storage::server(64, 0));
    let scenario =
        Scenario { checks: CheckLevel::Light, link: Link::lan().with_loss(10), ..scenario };
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(4 + (seed % 9) as usize);
    cluster.join_all(0);
    cluster.run_for(SECOND * 20)?;
    cluster.crash_host(DEAD);
    let is = |cluster: &Cluster, node: usize, status| {
        cluster.statuses_seen_by_peers(node).all(|(_, known)| known == Some(status))
    };
    let died = cluster.run_until(SECOND * 30, |cluster| is(cluster, DEAD, Status::Dead))?;
    cluster.expect("the death is known", died.is_some())?;
    cluster.network.partition(&[&[PARTITIONED]]);
    cluster.run_for(partition_time / 4)?;
    let id = cluster.id(DEAD);
    let removed = cluster.with_node(0, |node, now| node.remove(id, now));
    cluster.expect("the dead member is removed", removed == Some(Ok(())))?;
    cluster.leave(LEAVER);
    cluster.run_for(partition_time * 3 / 4)?;
    cluster.network.heal_partitions();
    let agreed = cluster.run_until(SECOND * 60, |cluster| {
        is(cluster, DEAD, Status::Left) && is(cluster, LEAVER, Status::Left)
    })?;
    cluster.expect("all tables list the same statuses", agreed.is_some())?;
    Ok(agreed.unwrap_or_default())
}

#[test]
fn a_partitioned_member_learns_which_members_have_left() -> Result<(), Failure> {
    let name = "a_partitioned_member_learns_which_members_have_left";
    for millis in [600, 1_500, 3_000, 6_000, 12_000, 30_000, 90_000] {
        let partition_time = Duration::from_millis(millis);
        let after =
            test_rng_seeds(1..11).map(|seed| measure_repair_time(name, seed, partition_time));
        let mut after = after.collect::<Result<Vec<_>, _>>()?;
        after.sort_unstable();
        println!("partition of {partition_time:?}: the same statuses after {after:?}");
    }
    Ok(())
}
