//! Paths that drop long packets without a report, and slow uplinks: all member tables become
//! complete, and no member is suspected.

use std::time::Duration;

use swim_sim::{Checks, Cluster, Failure, Scenario, seeds, storage};

type Outcome = Result<(), Failure>;
type Lab = Cluster;

const MEMBERS: usize = 100;
/// Time until all tables must be complete.
const LIMIT: Duration = Duration::from_secs(5);
/// Longer than all delays between two comparisons of tables.
const STAY: Duration = Duration::from_secs(30);

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn empty(name: &'static str, seed: u64) -> Lab {
    let scenario = Scenario::new(name, seed, storage::server(256, 64));
    Cluster::new(Scenario { checks: Checks::Light, ..scenario })
}

/// A hundred members that know each other, and one more that has not joined. Its index is
/// [`MEMBERS`].
fn with_newcomer(name: &'static str, seed: u64) -> Result<Lab, Failure> {
    let mut cluster = empty(name, seed);
    cluster.add_many(MEMBERS);
    cluster.fill_tables();
    cluster.run_for(seconds(5))?;
    cluster.add_many(1);
    Ok(cluster)
}

/// All tables become complete, and stay so.
fn becomes_and_stays_complete(cluster: &mut Lab) -> Outcome {
    becomes_complete(cluster)?;
    cluster.run_for(STAY)?;
    stays_complete(cluster)
}

fn becomes_complete(cluster: &mut Lab) -> Outcome {
    let taken = cluster.run_until(LIMIT, Cluster::views_complete)?;
    println!("complete after {taken:?}");
    cluster.expect("all tables are complete in time", taken.is_some())
}

fn stays_complete(cluster: &mut Lab) -> Outcome {
    cluster.expect("all tables are still complete", cluster.views_complete())?;
    cluster.expect("no member was suspected", cluster.total(|stats| stats.suspected) == 0)
}

#[test]
fn a_member_joins_over_paths_that_drop_long_packets() -> Outcome {
    for seed in seeds(1..4) {
        for mtu in [1_280, 1_000, 600] {
            let name = "a_member_joins_over_paths_that_drop_long_packets";
            let mut cluster = with_newcomer(name, seed)?;
            cluster.network.add_tunnel(&[MEMBERS], mtu);
            cluster.join(MEMBERS, 0);
            becomes_and_stays_complete(&mut cluster)?;
        }
    }
    Ok(())
}

#[test]
fn a_member_joins_through_a_slow_uplink() -> Outcome {
    for seed in seeds(1..4) {
        let mut cluster = with_newcomer("a_member_joins_through_a_slow_uplink", seed)?;
        cluster.network.limit_uplink(MEMBERS, 512_000, seconds(3));
        cluster.join(MEMBERS, 0);
        becomes_and_stays_complete(&mut cluster)?;
    }
    Ok(())
}

/// All start at once, so that most packets are full of gossip.
#[test]
fn two_sites_become_one_cluster_over_a_tunnel() -> Outcome {
    for seed in seeds(1..4) {
        let mut cluster = empty("two_sites_become_one_cluster_over_a_tunnel", seed);
        cluster.add_many(MEMBERS);
        cluster.network.add_tunnel(&Vec::from_iter(0..MEMBERS / 2), 600);
        cluster.join_all(0);
        becomes_and_stays_complete(&mut cluster)?;
    }
    Ok(())
}

/// A third of the members change their metadata in every second, so there is always more gossip
/// than fits a short packet.
#[test]
#[ignore = "a minute: cargo test -p swim-clusters -- --ignored"]
fn a_member_lives_for_ten_minutes_behind_a_tunnel_while_others_change() -> Outcome {
    let name = "a_member_lives_for_ten_minutes_behind_a_tunnel_while_others_change";
    for seed in seeds(1..2) {
        let mut cluster = with_newcomer(name, seed)?;
        cluster.network.add_tunnel(&[MEMBERS], 600);
        cluster.join(MEMBERS, 0);
        becomes_complete(&mut cluster)?;
        for second in 0..600_usize {
            for member in (second % 3..MEMBERS).step_by(3) {
                cluster.set_metadata(member, format!("{second:060}").as_bytes());
            }
            cluster.run_for(seconds(1))?;
        }
        stays_complete(&mut cluster)?;
        let taken = cluster.run_until(LIMIT, Cluster::views_agree)?;
        cluster.expect("all tables are equal in time", taken.is_some())?;
    }
    Ok(())
}
