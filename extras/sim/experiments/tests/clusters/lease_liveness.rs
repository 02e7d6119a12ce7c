//! A role must have a leader while a majority of the machines is healthy, not only after all faults
//! have ended.

use std::time::Duration;

use swim_extras_sim::{ConsistentViews, Layers, LeaseTarget, ViewScenario};
use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyRing};
use swim_protocol::internals::Rng;
use swim_sim::{CheckLevel, Cluster, Failure, Link, Scenario, storage};
use swim_views::BootstrapMode;

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);
const LEASE: Duration = Duration::from_secs(8);

fn unbootstrapped(seed: u64, count: usize) -> Result<Cluster, Failure> {
    let mut cluster = Layers::default().with_views(ViewScenario::default()).cluster(Scenario {
        keys: Some(|_| (KeyRing::new(Key::new([7; KEY_LEN])), EncryptionMode::Require)),
        link: Link::lan().with_loss(10),
        checks: CheckLevel::Light,
        false_deaths_forbidden: false,
        ..Scenario::new("lease_liveness", seed, storage::server(32, 0))
    });
    cluster.add_nodes(count);
    cluster.join_all(0);
    cluster.run_for(3 * SECOND)?;
    Ok(cluster)
}

/// Returns a stable cluster in which node 0 leads, and the first `candidates` nodes campaign.
fn stable(seed: u64, count: usize, candidates: usize) -> Result<Cluster, Failure> {
    let mut cluster = unbootstrapped(seed, count)?;
    cluster.bootstrap_views(0, BootstrapMode::First).unwrap().unwrap();
    cluster.campaign(0);
    cluster.run_for(5 * SECOND)?;
    (1..candidates).for_each(|node| cluster.campaign(node));
    cluster.run_for(2 * LEASE + Rng::new(seed).duration_below(2 * SECOND))?;
    Ok(cluster)
}

fn leader(cluster: &Cluster) -> Option<usize> {
    (0..cluster.len()).find(|&node| cluster.holds_lease(node, LeaseTarget::ROLE_LEADER))
}

fn voters(cluster: &Cluster) -> Vec<usize> {
    cluster.live_nodes().filter(|&node| cluster.views(node).unwrap().is_voter()).collect()
}

fn isolate_for_two_leases(cluster: &mut Cluster, node: usize) -> Outcome {
    cluster.network.partition(&[&[node]]);
    cluster.run_for(2 * LEASE)?;
    cluster.network.heal_partitions();
    Ok(())
}

/// Checks that the role has a leader within 15 s after `history`, for 20 seeds.
fn expect_leader_after(history: impl Fn(u64) -> Result<Cluster, Failure>) -> Outcome {
    let mut failed = 0;
    for seed in 0..20 {
        let gap = history(seed)?.run_until(15 * SECOND, |it| leader(it).is_some())?;
        failed += u32::from(gap.is_none());
    }
    assert!(failed == 0, "no leader in {failed} of 20 runs");
    Ok(())
}

#[test]
fn three_machines_survive_one_fault_at_a_time() -> Outcome {
    expect_leader_after(|seed| {
        let mut cluster = stable(seed, 3, 3)?;
        for node in [1, 2] {
            isolate_for_two_leases(&mut cluster, node)?;
            cluster.run_for(8 * SECOND)?;
        }
        cluster.crash_host(0);
        Ok(cluster)
    })
}

#[test]
fn two_of_three_machines_recover_from_a_crash_during_a_reboot() -> Outcome {
    expect_leader_after(|seed| {
        let mut cluster = stable(seed, 3, 3)?;
        cluster.release_leases_and_leave(2);
        cluster.run_for(5 * SECOND)?;
        cluster.kill_process(2);
        let lost = voters(&cluster)[0];
        cluster.crash_host(lost);
        cluster.restart(2);
        cluster.join(2, 1 - lost);
        Ok(cluster)
    })
}

#[test]
fn a_leader_that_reaches_only_non_voters_is_replaced() -> Outcome {
    expect_leader_after(|seed| {
        let mut cluster = stable(seed, 4, 4)?;
        for voter in voters(&cluster) {
            cluster.network.block_link(0, voter);
            cluster.network.block_link(voter, 0);
        }
        cluster.run_for(LEASE)?;
        Ok(cluster)
    })
}

#[test]
fn probation_does_not_leave_a_role_vacant() -> Outcome {
    expect_leader_after(|seed| {
        let mut cluster = stable(seed, 7, 1)?;
        isolate_for_two_leases(&mut cluster, 0)?;
        Ok(cluster)
    })
}

/// Blocks random links, except those among one majority of the voters.
#[test]
#[ignore = "slow"]
fn a_connected_majority_has_a_leader_during_a_partial_partition() -> Outcome {
    let mut stuck = Vec::new();
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let count = 3 + rng.below(6);
        let mut cluster = stable(seed, count, count)?;
        let mut majority = voters(&cluster);
        for _ in 0..majority.len() / 2 {
            majority.swap_remove(rng.below(majority.len()));
        }
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            if !(majority.contains(&from) && majority.contains(&to)) && rng.below(3) == 0 {
                cluster.network.block_link(from, to);
                if seed % 2 == 0 {
                    cluster.network.block_link(to, from);
                }
            }
        }
        cluster.run_for(3 * LEASE)?;
        if leader(&cluster).is_none() {
            stuck.push(seed);
        }
    }
    assert!(stuck.is_empty(), "no leader in {} of 300 runs: {stuck:?}", stuck.len());
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_failover_takes_little_more_than_one_lease() -> Outcome {
    type Fault = fn(&mut Cluster);
    let faults: [(&str, Duration, Fault); 8] = [
        ("resign", SECOND / 5, |it| it.resign(0)),
        ("leave", SECOND / 5, |it| it.release_leases_and_leave(0)),
        ("kill", LEASE + SECOND / 2, |it| it.kill_process(0)),
        ("crash", LEASE + SECOND / 2, |it| it.crash_host(0)),
        ("partition", LEASE + SECOND / 2, |it| it.network.partition(&[&[0]])),
        ("partition of two", LEASE + SECOND / 2, |it| it.network.partition(&[&[0, 1]])),
        ("pause", LEASE + SECOND / 2, |it| it.freeze(0, 100 * SECOND)),
        ("no input", 2 * LEASE, |it| it.network.drop_inbound(0)),
    ];
    let mut slow = Vec::new();
    for (name, limit, inject) in faults {
        let mut times = Vec::new();
        for seed in 0..40 {
            let mut cluster = stable(seed, 5, 5)?;
            inject(&mut cluster);
            times.push(cluster.run_until(90 * SECOND, |it| leader(it) > Some(0))?.unwrap());
        }
        times.sort();
        println!("{name}: median {:.1?}, maximum {:.1?}", times[20], times[39]);
        slow.extend((times[20] > limit || times[39] > limit + 3 * SECOND).then_some(name));
    }
    assert!(slow.is_empty(), "{slow:?}");
    Ok(())
}

#[test]
fn newcomers_cannot_bootstrap_over_a_healthy_cluster() -> Outcome {
    let mut accepted = 0;
    for seed in 0..20 {
        let mut cluster = stable(seed, 3, 3)?;
        cluster.add_nodes(8);
        (3..11).for_each(|node| _ = cluster.join(node, 0));
        // The tokio adapter retries at this interval.
        for _ in 0..20 {
            cluster.run_for(SECOND / 4)?;
            if (3..11)
                .any(|it| cluster.try_bootstrap_views(it, BootstrapMode::First).unwrap().is_ok())
            {
                accepted += 1;
                break;
            }
        }
    }
    assert!(accepted == 0, "accepted in {accepted} of 20 runs");
    Ok(())
}

#[test]
fn neither_side_of_a_partition_can_bootstrap() -> Outcome {
    let mut cluster = unbootstrapped(0, 4)?;
    cluster.network.partition(&[&[0, 1]]);
    for wait in [3, 30] {
        cluster.run_for(wait * SECOND)?;
        for node in [0, 2] {
            assert!(cluster.bootstrap_views(node, BootstrapMode::First).unwrap().is_err());
        }
    }
    Ok(())
}

#[test]
fn three_of_five_machines_recover_from_a_power_failure_with_any_stagger() -> Outcome {
    expect_leader_after(|seed| {
        let mut cluster = stable(seed, 5, 5)?;
        (0..5).for_each(|node| cluster.crash_host(node));
        for node in 0..3 {
            cluster.restart(node);
            cluster.join(node, 0);
            cluster.campaign(node);
            cluster.run_for(Duration::from_millis(20 * seed))?;
        }
        cluster.run_for(2 * LEASE)?;
        Ok(cluster)
    })
}

#[test]
fn a_reboot_does_not_give_the_majority_to_machines_that_have_just_crashed() -> Outcome {
    expect_leader_after(|seed| {
        let mut cluster = stable(seed, 4, 4)?;
        let survivor = voters(&cluster)[1];
        (1..4).filter(|&it| it != survivor).for_each(|node| cluster.crash_host(node));
        cluster.release_leases_and_leave(0);
        cluster.run_for(2 * SECOND)?;
        cluster.restart(0);
        cluster.join(0, survivor);
        cluster.run_for(2 * LEASE)?;
        Ok(cluster)
    })
}
