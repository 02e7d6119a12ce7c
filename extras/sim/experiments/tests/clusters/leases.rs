//! Consistent views and leases under random histories and operator procedures. The simulator checks
//! the guarantees after every input.

use std::collections::BTreeSet;
use std::time::Duration;

use swim_extras_sim::{
    ConsistentViews, DiskFault, Layers, LeaseTarget, Replication, ViewScenario, run_view_history,
};
use swim_protocol::Lifecycle;
use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyRing};
use swim_sim::{Cluster, Failure, Link, Scenario, storage, test_rng_seeds};
use swim_views::{BootstrapError, BootstrapMode};

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);

/// Attack: replaying, delaying or reordering packets. A lease is measured from the time of the
/// request, and a release applies only to the candidacy that it names.
#[test]
fn random_faults_break_no_guarantee_of_views() -> Outcome {
    run_histories("random_faults_break_no_guarantee_of_views", test_rng_seeds(0..20))
}

#[test]
#[ignore = "slow"]
fn many_more_faults_break_no_guarantee_of_views() -> Outcome {
    run_histories("many_more_faults_break_no_guarantee_of_views", test_rng_seeds(20..100))
}

fn run_histories(name: &'static str, seeds: std::ops::Range<u64>) -> Outcome {
    let (mut views, mut handovers, mut bootstraps) = (0, 0, 0);
    for seed in seeds.clone() {
        let history = run_view_history(name, seed)?;
        views += history.views;
        handovers += history.handovers;
        bootstraps += u64::from(history.needed_bootstrap);
    }
    println!("{seeds:?}: {views} views, {handovers} handovers, {bootstraps} forced bootstraps");
    Ok(())
}

fn joined(name: &'static str, seed: u64, count: usize, views: ViewScenario) -> Cluster {
    let mut cluster = Layers::default().with_views(views).cluster(Scenario {
        keys: Some(|_| (KeyRing::new(Key::new([7; KEY_LEN])), EncryptionMode::Require)),
        link: Link::lan().with_loss(10),
        ..Scenario::new(name, seed, storage::server(32, 0))
    });
    cluster.add_nodes(count);
    cluster.join_all(0);
    cluster
}

fn bootstrapped(name: &'static str, seed: u64, count: usize) -> Result<Cluster, Failure> {
    let mut cluster = joined(name, seed, count, ViewScenario::default());
    cluster.run_for(3 * SECOND)?;
    cluster.bootstrap_views(0, BootstrapMode::First).unwrap().unwrap();
    expect_shared_view_and_leader(&mut cluster)?;
    Ok(cluster)
}

/// Checks that all running members share a view and that one of them is the leader.
fn expect_shared_view_and_leader(cluster: &mut Cluster) -> Outcome {
    let nodes: Vec<_> = cluster.live_nodes().collect();
    cluster.expect_within(24 * SECOND, "one view with a leader", |cluster| {
        cluster.all_agree_on_view(&nodes)
            && nodes.iter().any(|&it| cluster.holds_lease(it, LeaseTarget::LEADER))
    })
}

fn voters(cluster: &Cluster) -> Vec<usize> {
    cluster.live_nodes().filter(|&node| cluster.views(node).unwrap().is_voter()).collect()
}

fn leave_and_exit(cluster: &mut Cluster, nodes: &[usize]) -> Outcome {
    nodes.iter().for_each(|&node| cluster.release_leases_and_leave(node));
    let mut leaving = nodes.to_vec();
    for _ in 0..1_000 {
        cluster.run_for(Duration::from_millis(10))?;
        let has_left = |&mut node: &mut usize| {
            cluster.node(node).is_some_and(|node| node.lifecycle() == Lifecycle::Left)
        };
        let left: Vec<_> = leaving.extract_if(.., has_left).collect();
        left.into_iter().for_each(|node| cluster.kill_process(node));
        if leaving.is_empty() {
            break;
        }
    }
    cluster.expect("the leave ends before its time limit", leaving.is_empty())
}

fn restart(cluster: &mut Cluster, node: usize) {
    cluster.restart(node);
    for seed in (0..cluster.len()).filter(|&seed| seed != node) {
        cluster.join(node, seed);
    }
}

#[test]
fn rolling_restarts_need_no_pause_between_members() -> Outcome {
    for seed in test_rng_seeds(0..12) {
        let count = [2, 3, 5][seed as usize % 3];
        let mut cluster =
            bootstrapped("rolling_restarts_need_no_pause_between_members", seed, count)?;
        for node in 0..count {
            match seed % 2 {
                0 => leave_and_exit(&mut cluster, &[node])?,
                _ => cluster.kill_process(node),
            }
            restart(&mut cluster, node);
            cluster.run_for(SECOND / 2)?;
        }
        expect_shared_view_and_leader(&mut cluster)?;
    }
    Ok(())
}

#[test]
fn all_machines_can_be_replaced_one_by_one() -> Outcome {
    let mut cluster = bootstrapped("all_machines_can_be_replaced_one_by_one", 0, 3)?;
    for node in 0..3 {
        cluster.destroy_vote_file(node);
        // The first machine returns under its old name, with an empty disk.
        if node == 0 {
            restart(&mut cluster, node);
        } else {
            cluster.add_nodes(1);
            cluster.join(cluster.len() - 1, 0);
        }
        cluster.run_for(2 * SECOND)?;
        expect_shared_view_and_leader(&mut cluster)?;
        assert_eq!(voters(&cluster).len(), 3);
    }
    Ok(())
}

#[test]
fn a_cluster_scales_from_five_to_one_and_back() -> Outcome {
    for seed in test_rng_seeds(0..6) {
        let mut cluster = bootstrapped("a_cluster_scales_from_five_to_one_and_back", seed, 5)?;
        for nodes in [0, 1, 2, 3].chunks([1, 2, 4][seed as usize % 3]) {
            leave_and_exit(&mut cluster, nodes)?;
        }
        expect_shared_view_and_leader(&mut cluster)?;
        assert_eq!(voters(&cluster), [4]);
        (0..4).for_each(|node| restart(&mut cluster, node));
        expect_shared_view_and_leader(&mut cluster)?;
        assert_eq!(voters(&cluster).len(), 5);
    }
    Ok(())
}

#[test]
fn a_cluster_that_is_shut_down_gracefully_restarts_from_its_disks() -> Outcome {
    let name = "a_cluster_that_is_shut_down_gracefully_restarts_from_its_disks";
    for seed in test_rng_seeds(0..6) {
        let mut cluster = bootstrapped(name, seed, 5)?;
        for nodes in [0, 1, 2, 3, 4].chunks([1, 5][seed as usize % 2]) {
            leave_and_exit(&mut cluster, nodes)?;
        }
        (0..5).for_each(|node| restart(&mut cluster, node));
        expect_shared_view_and_leader(&mut cluster)?;
    }
    Ok(())
}

#[test]
fn a_lost_majority_stops_all_leases_until_a_forced_bootstrap() -> Outcome {
    let name = "a_lost_majority_stops_all_leases_until_a_forced_bootstrap";
    let mut cluster = bootstrapped(name, 0, 3)?;
    [1, 2].into_iter().for_each(|node| cluster.destroy_vote_file(node));
    cluster.run_for(10 * SECOND)?;
    restart(&mut cluster, 1);
    cluster.run_for(20 * SECOND)?;
    assert!(!cluster.node_has_quorum(0) && !cluster.holds_lease(0, LeaseTarget::LEADER));
    for node in 0..2 {
        let refused = cluster.bootstrap_views(node, BootstrapMode::First).unwrap();
        assert!(matches!(refused, Err(BootstrapError::ViewExists { .. })));
    }
    cluster.bootstrap_views(0, BootstrapMode::Force).unwrap().unwrap();
    expect_shared_view_and_leader(&mut cluster)
}

#[test]
fn a_member_that_has_not_reached_its_seeds_refuses_to_bootstrap() -> Outcome {
    let name = "a_member_that_has_not_reached_its_seeds_refuses_to_bootstrap";
    let mut cluster = bootstrapped(name, 0, 3)?;
    cluster.destroy_vote_file(2);
    cluster.network.partition(&[&[2]]);
    restart(&mut cluster, 2);
    cluster.run_for(10 * SECOND)?;
    let refused = cluster.bootstrap_views(2, BootstrapMode::First);
    assert_eq!(refused, Some(Err(BootstrapError::PeersUnknown)));
    Ok(())
}

/// The seed cannot store or pass on the record of node 1, so the sync lasts until it times out.
#[test]
fn a_member_that_started_alone_bootstraps_nothing_while_it_merges() -> Outcome {
    let name = "a_member_that_started_alone_bootstraps_nothing_while_it_merges";
    let layers =
        Layers::default().with_lan_messaging().with_state().with_views(ViewScenario::default());
    let scenario = Scenario::new(name, 0, storage::server(32, 8));
    let mut cluster = layers.cluster(Scenario { keys: Some(swim_sim::one_key), ..scenario });
    let id = cluster.random_id();
    cluster.add_node_with_storage(id, storage::server(32, 0));
    cluster.add_nodes(3);
    cluster.set_metadata(1, b"long");
    // A missing seed keeps nodes 0 and 1 from bootstrapping their state.
    cluster.crash_host(3);
    for (node, seed) in [(0, 3), (1, 3), (1, 0)] {
        cluster.join(node, seed);
    }
    cluster.network.partition(&[&[2]]);
    cluster.join(2, 0);
    cluster.with_node(2, |node, _| node.start_alone_after(Duration::ZERO));
    cluster.run_for(2 * SECOND)?;

    cluster.network.heal_partitions();
    cluster.network.block_link(1, 2);
    cluster.run_for(20 * SECOND)?;
    let node = cluster.node(2).unwrap();
    assert_eq!((node.is_synchronized(), node.live_count()), (true, 2));
    let has_state = |cluster: &Cluster| cluster.replica(2).unwrap().is_synchronized();
    let outcomes = (has_state(&cluster), cluster.bootstrap_views(2, BootstrapMode::First));
    assert_eq!(outcomes, (false, Some(Err(BootstrapError::PeersUnknown))));
    cluster.expect_within(20 * SECOND, "the wait ends", has_state)
}

/// A provisioning script runs the same command on all machines.
#[test]
fn simultaneous_bootstraps_merge_before_any_lease_is_held() -> Outcome {
    let name = "simultaneous_bootstraps_merge_before_any_lease_is_held";
    for seed in test_rng_seeds(0..8) {
        for mode in [BootstrapMode::First, BootstrapMode::Force] {
            let mut cluster = joined(name, seed, 5, ViewScenario::default());
            cluster.run_for(3 * SECOND)?;
            // An unforced bootstrap first asks the other members, and is then repeated.
            let mut started = BTreeSet::new();
            for _ in 0..20 {
                for node in 0..3 {
                    if !started.contains(&node)
                        && cluster.try_bootstrap_views(node, mode).unwrap().is_ok()
                    {
                        started.insert(node);
                    }
                    // View numbers start at the time in microseconds, and must differ.
                    cluster.run_for(Duration::from_micros(5))?;
                }
                cluster.run_for(SECOND / 10)?;
            }
            // A lost packet can delay a member until it has heard of another's view.
            assert!(started.len() == 3 || mode == BootstrapMode::First, "{started:?}");
            expect_shared_view_and_leader(&mut cluster)?;
        }
    }
    Ok(())
}

#[test]
fn slow_disks_do_not_make_voters_duel_forever() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        let views = ViewScenario { max_save_time: 4 * SECOND, ..ViewScenario::default() };
        let mut cluster = joined("slow_disks_do_not_make_voters_duel_forever", seed, 5, views);
        cluster.run_for(10 * SECOND)?;
        cluster.bootstrap_views(0, BootstrapMode::First).unwrap().unwrap();
        cluster.run_for(60 * SECOND)?;
        cluster.kill_process(0);
        cluster.expect_within(180 * SECOND, "a new leader", |cluster| {
            (1..5).any(|node| cluster.holds_lease(node, LeaseTarget::LEADER))
        })?;
    }
    Ok(())
}

#[test]
fn only_chosen_members_vote() -> Outcome {
    let views = ViewScenario { voting_nodes: 3, ..ViewScenario::default() };
    let mut cluster = joined("only_chosen_members_vote", 0, 7, views);
    cluster.run_for(3 * SECOND)?;
    let refused = cluster.bootstrap_views(6, BootstrapMode::First);
    assert_eq!(refused, Some(Err(BootstrapError::NotAVoter)));
    cluster.bootstrap_views(2, BootstrapMode::First).unwrap().unwrap();
    expect_shared_view_and_leader(&mut cluster)?;
    assert_eq!(voters(&cluster), [0, 1, 2]);
    Ok(())
}

#[test]
fn a_voter_whose_disk_fails_or_hangs_is_replaced_and_keeps_its_lease() -> Outcome {
    let name = "a_voter_whose_disk_fails_or_hangs_is_replaced_and_keeps_its_lease";
    for fault in [DiskFault::Failing, DiskFault::Hung] {
        let mut cluster = bootstrapped(name, 0, 6)?;
        cluster.set_disk_fault(0, fault);
        // The next vote reveals the fault.
        cluster.campaign(1);
        let lapse = cluster.run_until(20 * SECOND, |it| !it.holds_lease(0, LeaseTarget::LEADER))?;
        assert_eq!(lapse, None);
        assert_eq!(voters(&cluster), [1, 2, 3, 4, 5]);
        assert!(cluster.holds_lease(1, LeaseTarget::ROLE_LEADER));
    }
    Ok(())
}

#[test]
fn a_member_that_rejoins_after_a_leave_is_a_candidate_again() -> Outcome {
    let mut cluster =
        bootstrapped("a_member_that_rejoins_after_a_leave_is_a_candidate_again", 0, 3)?;
    cluster.campaign(0);
    cluster.release_leases_and_leave(0);
    cluster.run_for(10 * SECOND)?;
    cluster.rejoin(0);
    cluster.expect_within(20 * SECOND, "it leads", |it| it.holds_lease(0, LeaseTarget::ROLE_LEADER))
}
