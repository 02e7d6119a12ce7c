//! Members that were cut off while others left or were removed. Their tables list the same status
//! as all others soon after the end of the cut.

use std::time::Duration;

use swim_protocol::Status;
use swim_sim::{Checks, Cluster, Failure, Link, Scenario, seeds, storage};

const SECOND: Duration = Duration::from_secs(1);
/// The member that dies, and is removed or not.
const DEAD: usize = 1;
const LEAVER: usize = 2;
const CUT_OFF: usize = 3;

/// From the end of a cut of this length until all tables list the same statuses.
fn repaired_after(name: &'static str, seed: u64, cut: Duration) -> Result<Duration, Failure> {
    let scenario = Scenario::new(name, seed, storage::server(64, 0));
    let scenario = Scenario { checks: Checks::Light, link: Link::lan().losing(10), ..scenario };
    let mut cluster = Cluster::new(scenario);
    cluster.add_many(4 + (seed % 9) as usize);
    cluster.join_all(0);
    cluster.run_for(SECOND * 20)?;
    cluster.crash(DEAD);
    let is = |cluster: &Cluster, node: usize, status| {
        cluster.statuses(node).all(|(_, known)| known == Some(status))
    };
    let died = cluster.run_until(SECOND * 30, |cluster| is(cluster, DEAD, Status::Dead))?;
    cluster.expect("the death is known", died.is_some())?;
    cluster.network.partition(&[&[CUT_OFF]]);
    cluster.run_for(cut / 4)?;
    let id = cluster.id(DEAD);
    let removed = cluster.command(0, |node, now| node.remove(id, now));
    cluster.expect("the dead member is removed", removed == Some(Ok(())))?;
    cluster.leave(LEAVER);
    cluster.run_for(cut * 3 / 4)?;
    cluster.network.heal();
    let agreed = cluster.run_until(SECOND * 60, |cluster| {
        is(cluster, DEAD, Status::Left) && is(cluster, LEAVER, Status::Left)
    })?;
    cluster.expect("all tables list the same statuses", agreed.is_some())?;
    Ok(agreed.unwrap_or_default())
}

#[test]
fn a_member_that_was_cut_off_learns_which_members_have_left() -> Result<(), Failure> {
    let name = "a_member_that_was_cut_off_learns_which_members_have_left";
    for millis in [600, 1_500, 3_000, 6_000, 12_000, 30_000, 90_000] {
        let cut = Duration::from_millis(millis);
        let after = seeds(1..11).map(|seed| repaired_after(name, seed, cut));
        let mut after = after.collect::<Result<Vec<_>, _>>()?;
        after.sort_unstable();
        println!("cut of {cut:?}: the same statuses after {after:?}");
    }
    Ok(())
}
