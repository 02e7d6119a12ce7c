//! Planned stops of servers: a member announces a sleep and exits, as `Swim::stop_for` does.
//! The *placed* members are those in a watch `with_suspected`, which decide the owners of keys.

use std::collections::BTreeSet;
use std::time::Duration;

use swim_protocol::driver::SnapshotRecord;
use swim_protocol::{Config, Event, Lifecycle, NodeId, Status};
use swim_sim::{Cluster, Failure, Link, Name, Operation, Scenario, storage, test_rng_seeds};

type Outcome = Result<(), Failure>;

const STEP: Duration = Duration::from_millis(50);
const STORE_TOLERANCE: Duration = seconds(300);

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn settled(
    name: &'static str,
    seed: u64,
    nodes: usize,
    config: Config,
) -> Result<Cluster, Failure> {
    let link = Link::lan().with_loss(if seed.is_multiple_of(2) { 20 } else { 0 });
    let scenario = Scenario::new(name, seed, storage::server(1_024, 8));
    let mut cluster = Cluster::new(Scenario { config, link, ..scenario });
    cluster.add_nodes(nodes);
    cluster.join_all(0);
    cluster.run_for(seconds(30))?;
    Ok(cluster)
}

fn store() -> Config {
    Config::lan().with_pause_tolerance(STORE_TOLERANCE)
}

/// Stops `nodes` at the same time, and waits until all have exited.
fn stop_for(cluster: &mut Cluster, nodes: &[usize], duration: Duration) -> Outcome {
    nodes.iter().for_each(|&node| assert!(cluster.stop_for(node, duration)));
    let have_exited = |it: &Cluster| nodes.iter().all(|&node| it.node(node).is_none());
    let took = cluster.run_until(seconds(10), have_exited)?;
    cluster.expect("the announcements end", took.is_some())
}

fn placed(cluster: &Cluster, node: usize) -> BTreeSet<NodeId> {
    let members = cluster.node(node).into_iter().flat_map(|it| it.members());
    members.filter(|it| it.status.is_live()).map(|it| it.id).collect()
}

fn is_available_to_any(cluster: &Cluster, id: NodeId) -> bool {
    let mut rows = cluster.live_nodes().filter_map(|node| cluster.node(node)?.member(id));
    rows.any(|row| row.is_available())
}

fn is_placed_by_any(cluster: &Cluster, id: NodeId) -> bool {
    cluster.live_nodes().any(|node| placed(cluster, node).contains(&id))
}

fn is_serving(cluster: &Cluster, node: usize) -> bool {
    cluster.node(node).is_some_and(|it| it.is_synchronized() && !it.is_isolated())
}

fn keeps(
    cluster: &mut Cluster,
    duration: Duration,
    expectation: &'static str,
    holds: impl Fn(&Cluster) -> bool,
) -> Outcome {
    for _ in 0..duration.div_duration_f64(STEP) as u32 {
        cluster.expect(expectation, holds(cluster))?;
        cluster.run_for(STEP)?;
    }
    Ok(())
}

fn add_member(cluster: &mut Cluster, seed: usize) -> Result<usize, Failure> {
    cluster.add_nodes(1);
    let node = cluster.len() - 1;
    cluster.join(node, seed);
    cluster.expect_within(seconds(20), "the joiner is ready", |it| is_serving(it, node))?;
    Ok(node)
}

#[test]
fn an_overdue_member_is_never_available() -> Outcome {
    for seed in test_rng_seeds(1..3) {
        let mut cluster = settled("an_overdue_member_is_never_available", seed, 6, Config::lan())?;
        let id = cluster.id(5);
        stop_for(&mut cluster, &[5], seconds(20))?;
        cluster.run_for(seconds(20))?;
        for _ in 0..12 {
            cluster.add_nodes(1);
            cluster.join(cluster.len() - 1, 0);
            keeps(&mut cluster, seconds(1), "it is away", |it| !is_available_to_any(it, id))?;
        }
        cluster.expect_within(seconds(30), "it dies", |it| !is_placed_by_any(it, id))?;
    }
    Ok(())
}

#[test]
fn a_removal_ends_an_absence_everywhere() -> Outcome {
    for seed in test_rng_seeds(1..3) {
        let mut cluster = settled("a_removal_ends_an_absence_everywhere", seed, 8, Config::lan())?;
        let id = cluster.id(7);
        stop_for(&mut cluster, &[7], seconds(3_600))?;
        cluster.run_for(seconds(5))?;
        // One member misses the gossip.
        cluster.network.partition(&[&[6]]);
        let result = cluster.with_node(0, |node, now| node.force_leave(id, now));
        cluster.expect("the removal is accepted", result == Some(Ok(())))?;
        cluster.run_for(seconds(2))?;
        let has_left = |it: &Cluster, node| it.status_seen_by(node, 7) == Some(Status::Left);
        cluster.expect("it has left", (0..6).all(|node| has_left(&cluster, node)))?;
        cluster.network.heal_partitions();
        cluster.expect_within(seconds(15), "it has left for all", |it| has_left(it, 6))?;
        let mut saved = (0..7).flat_map(|node| cluster.node(node).unwrap().snapshot());
        let is_saved =
            saved.any(|it| matches!(it, SnapshotRecord::Member { id: it, .. } if it == id));
        drop(saved);
        cluster.expect("no member saves it as a peer", !is_saved)?;

        cluster.restart_from_snapshot(7);
        cluster.expect_within(seconds(20), "it can return", Cluster::all_see_the_truth)?;
    }
    Ok(())
}

/// The survivor cannot tell a scale-down from its own outage, so only an operator can.
#[test]
fn the_survivor_of_a_scale_down_is_isolated_unless_the_others_are_removed() -> Outcome {
    let name = "the_survivor_of_a_scale_down_is_isolated_unless_the_others_are_removed";
    for seed in test_rng_seeds(1..3) {
        for (nodes, gap, is_removed) in [(3, 0, true), (3, 15, true), (6, 3, true), (6, 0, false)] {
            let mut cluster = settled(name, seed, nodes, Config::lan())?;
            for node in (1..nodes).rev() {
                stop_for(&mut cluster, &[node], seconds(40))?;
                cluster.run_for(seconds(gap))?;
            }
            if !is_removed {
                let is_safe = |it: &Cluster| !is_serving(it, 0) || placed(it, 0).len() > 1;
                keeps(&mut cluster, seconds(150), "it never serves all keys", is_safe)?;
                continue;
            }
            for id in Vec::from_iter((1..nodes).map(|node| cluster.id(node))) {
                cluster.with_node(0, |node, now| node.force_leave(id, now));
            }
            keeps(&mut cluster, seconds(150), "it serves", |it| is_serving(it, 0))?;
            cluster.expect("it owns all keys", placed(&cluster, 0).len() == 1)?;
        }
    }
    Ok(())
}

#[test]
fn the_only_witness_of_a_return_and_a_crash_tells_the_others() -> Outcome {
    let name = "the_only_witness_of_a_return_and_a_crash_tells_the_others";
    for seed in test_rng_seeds(1..3) {
        for outage in [20, 90] {
            let mut cluster = settled(name, seed, 6, Config::lan())?;
            let id = cluster.id(5);
            stop_for(&mut cluster, &[5], seconds(3_600))?;
            cluster.run_for(seconds(5))?;
            cluster.network.partition(&[&[4, 5]]);
            cluster.restart(5);
            cluster.join(5, 4);
            cluster.run_for(seconds(2))?;
            cluster.crash_host(5);
            cluster.run_for(seconds(outage))?;
            cluster.network.heal_partitions();
            cluster.expect_within(seconds(120), "all drop it", |it| !is_placed_by_any(it, id))?;
        }
    }
    Ok(())
}

/// Returns how long after the start of its departure the holder is replaced in all lists.
fn takeover_time(
    (name, seed): (&'static str, u64),
    nodes: usize,
    overlap: Duration,
    is_leave: bool,
) -> Result<Duration, Failure> {
    let mut cluster = settled(name, seed, nodes, Config::lan())?;
    let (old, id) = (nodes - 1, cluster.id(nodes - 1));
    let new = cluster.add_node(id);
    cluster.join(new, 0);
    cluster.run_for(overlap)?;
    let start = cluster.now();
    if is_leave {
        cluster.leave(old);
        let has_left =
            |it: &Cluster| it.node(old).is_some_and(|it| it.lifecycle() == Lifecycle::Left);
        cluster.run_until(seconds(10), has_left)?;
        cluster.crash_host(old);
    } else {
        stop_for(&mut cluster, &[old], seconds(300))?;
    }
    let address = Some(cluster.address(new));
    let has_taken_over = cluster.run_until(seconds(60), |it| {
        let mut rows = it.live_nodes().map(|node| it.node(node)?.member(id));
        is_serving(it, new)
            && rows.all(|row| row.is_some_and(|row| row.is_available() && row.address == address))
    })?;
    cluster.expect("the replacement takes over", has_taken_over.is_some())?;
    let has_died = cluster.events().iter().any(|it| it.event == Event::MemberLeft(id));
    cluster.expect("its keys stay in place", is_leave || !has_died)?;
    cluster
        .expect("it keeps the ID", cluster.node(new).unwrap().lifecycle() == Lifecycle::Alive)?;
    Ok(cluster.now().saturating_duration_since(start))
}

#[test]
fn a_replacement_takes_over_as_fast_as_after_a_leave() -> Outcome {
    let name = "a_replacement_takes_over_as_fast_as_after_a_leave";
    for (nodes, millis) in [(2, 5_000), (6, 0), (6, 1), (6, 2), (6, 300), (6, 5_000)] {
        let overlap = Duration::from_millis(millis);
        let mut medians = Vec::new();
        for is_leave in [true, false] {
            let times = test_rng_seeds(1..6)
                .map(|seed| takeover_time((name, seed), nodes, overlap, is_leave));
            let mut times = times.collect::<Result<Vec<_>, _>>()?;
            times.sort();
            medians.push(times[times.len() / 2]);
        }
        assert!(medians[1] <= medians[0] + Duration::from_millis(500));
    }
    Ok(())
}

/// Two members lose an absent one during a long partition, because the clock of one jumps.
#[test]
fn an_absent_member_that_one_side_has_buried_is_listed_again() -> Outcome {
    let name = "an_absent_member_that_one_side_has_buried_is_listed_again";
    for seed in test_rng_seeds(1..3) {
        let mut cluster = settled(name, seed, 6, Config::lan())?;
        let id = cluster.id(5);
        stop_for(&mut cluster, &[5], seconds(3_600))?;
        cluster.run_for(seconds(5))?;
        cluster.network.partition(&[&[3, 4]]);
        cluster.jump_clock(4, 4_000_000);
        cluster.run_for(seconds(900))?;
        cluster.network.heal_partitions();
        cluster.expect_within(seconds(120), "all place it", |it| {
            it.live_nodes().all(|node| placed(it, node).contains(&id))
        })?;
    }
    Ok(())
}

#[test]
fn a_list_that_shrank_in_an_isolation_is_not_served() -> Outcome {
    let name = "a_list_that_shrank_in_an_isolation_is_not_served";
    for seed in test_rng_seeds(1..3) {
        for (nodes, is_total) in [(3, false), (8, false), (40, false), (8, true)] {
            let mut cluster = settled(name, seed, nodes, Config::lan())?;
            let groups: Vec<_> = (0..if is_total { nodes } else { 1 }).map(|it| [it]).collect();
            cluster.network.partition(&groups.iter().map(|it| &it[..]).collect::<Vec<_>>());
            cluster.run_for(seconds(90))?;
            cluster.expect("the list has shrunk", placed(&cluster, 0).len() == 1)?;
            cluster.network.heal_partitions();
            let start = cluster.now();
            while !is_serving(&cluster, 0) {
                cluster.expect("it serves again", cluster.now() < start + seconds(60))?;
                cluster.step(cluster.now() + STEP)?;
            }
            cluster.expect("its list is back", placed(&cluster, 0).len() == nodes)?;
        }
    }
    Ok(())
}

#[test]
fn a_store_that_is_cut_off_steps_down_in_time() -> Outcome {
    for seed in test_rng_seeds(1..3) {
        let mut cluster = settled("a_store_that_is_cut_off_steps_down_in_time", seed, 6, store())?;
        cluster.network.partition(&[&[5]]);
        let took = cluster.run_until(seconds(15), |it| !is_serving(it, 5))?;
        cluster.expect("it steps down", took.is_some())?;
        let all_stay = |it: &Cluster| (0..5).all(|node| placed(it, node).len() == 6);
        keeps(&mut cluster, seconds(100), "its keys stay in place", all_stay)?;
        cluster.network.heal_partitions();
        keeps(&mut cluster, seconds(40), "its keys stay in place", all_stay)?;
        cluster.expect("it is back", cluster.all_see_the_truth() && is_serving(&cluster, 5))?;
    }
    Ok(())
}

#[test]
fn a_crashed_store_keeps_its_place_also_for_joiners() -> Outcome {
    let name = "a_crashed_store_keeps_its_place_also_for_joiners";
    for seed in test_rng_seeds(1..3) {
        let mut cluster = settled(name, seed, 6, store())?;
        let id = cluster.id(5);
        if seed.is_multiple_of(2) {
            cluster.crash_host(5)
        } else {
            cluster.kill_process(5)
        }
        for wait in [30, 240] {
            cluster.run_for(seconds(wait))?;
            add_member(&mut cluster, 0)?;
            keeps(&mut cluster, seconds(2), "all place it", |it| {
                it.live_nodes().all(|node| placed(it, node).contains(&id))
            })?;
            cluster.expect("it is not available", !is_available_to_any(&cluster, id))?;
        }
        cluster.expect_within(seconds(60), "it dies", |it| {
            it.live_nodes().any(|node| !placed(it, node).contains(&id))
        })?;
        let took = cluster.run_until(seconds(5), |it| !is_placed_by_any(it, id))?;
        cluster.expect("all drop it together", took.is_some())?;
    }
    Ok(())
}

#[test]
fn a_crash_loop_and_a_zone_outage_move_no_keys() -> Outcome {
    for seed in test_rng_seeds(1..3) {
        let mut cluster = settled("a_crash_loop_and_a_zone_outage_move_no_keys", seed, 6, store())?;
        for downtime in [10, 20, 40, 80, 160] {
            cluster.kill_process(5);
            cluster.run_for(seconds(downtime))?;
            cluster.restart(5);
            cluster.join(5, 0);
            cluster.run_for(seconds(3))?;
        }
        for zone in [&[4, 5][..], &[3]] {
            cluster.network.partition(&[zone]);
            cluster.run_for(seconds(15))?;
            cluster.network.heal_partitions();
            cluster.run_for(seconds(60))?;
        }
        let has_death =
            cluster.events().iter().any(|it| matches!(it.event, Event::MemberDead { .. }));
        cluster.expect("no member dies", !has_death && cluster.all_see_the_truth())?;
    }
    Ok(())
}

#[test]
fn an_operator_can_give_up_on_a_crashed_store() -> Outcome {
    for seed in test_rng_seeds(1..3) {
        let mut cluster = settled("an_operator_can_give_up_on_a_crashed_store", seed, 6, store())?;
        let id = cluster.id(5);
        cluster.crash_host(5);
        cluster.run_for(seconds(20))?;
        let result = cluster.with_node(0, |node, now| node.force_leave(id, now));
        cluster.expect("a new suspect is refused", result != Some(Ok(())))?;
        cluster.run_for(seconds(if seed.is_multiple_of(2) { 16 } else { 60 }))?;
        let result = cluster.with_node(0, |node, now| node.force_leave(id, now));
        cluster.expect("the removal is accepted", result == Some(Ok(())))?;
        let took = cluster.run_until(seconds(12), |it| !is_placed_by_any(it, id))?;
        cluster.expect("all drop it", took.is_some())?;
        cluster.expect_within(seconds(70), "it has left for all", |it| {
            it.statuses_seen_by_peers(5).all(|(_, status)| status == Some(Status::Left))
        })?;
    }
    Ok(())
}

#[test]
fn after_a_stop_of_all_members_none_is_ready_with_wrong_owners() -> Outcome {
    let name = "after_a_stop_of_all_members_none_is_ready_with_wrong_owners";
    for seed in test_rng_seeds(1..3) {
        for (nodes, is_at_once) in [(5, true), (5, false), (24, true)] {
            let mut cluster = settled(name, seed, nodes, Config::lan())?;
            let all: Vec<_> = (0..nodes).collect();
            for group in all.chunks(if is_at_once { nodes } else { 1 }) {
                stop_for(&mut cluster, group, seconds(600))?;
            }
            cluster.run_for(seconds(30))?;
            let is_right = |it: &Cluster| {
                it.live_nodes().all(|node| !is_serving(it, node) || placed(it, node).len() == nodes)
            };
            for node in 0..nodes {
                cluster.restart_from_snapshot(node);
                keeps(&mut cluster, seconds(100 / nodes as u64), "owners are right", is_right)?;
            }
            let took =
                cluster.run_until(seconds(15), |it| all.iter().all(|&n| is_serving(it, n)))?;
            cluster.expect("all serve", took.is_some() && is_right(&cluster))?;
            let are_all_back = |it: &Cluster| {
                all.iter().all(|&n| it.node(n).unwrap().members().all(|row| row.is_available()))
            };
            cluster.expect_within(seconds(30), "no saved absence is left", are_all_back)?;
        }
    }
    Ok(())
}

#[test]
fn the_saved_absence_of_a_member_that_never_returns_ends() -> Outcome {
    let name = "the_saved_absence_of_a_member_that_never_returns_ends";
    for seed in test_rng_seeds(1..3) {
        for is_removed in [false, true] {
            let mut cluster = settled(name, seed, 5, Config::lan())?;
            stop_for(&mut cluster, &[0, 1, 2, 3, 4], seconds(120))?;
            (0..4).for_each(|node| cluster.restart_from_snapshot(node));
            cluster.run_for(seconds(20))?;
            let serve_with = |len| {
                move |it: &Cluster| (0..4).all(|n| is_serving(it, n) && placed(it, n).len() == len)
            };
            cluster.expect("it keeps its place", serve_with(5)(&cluster))?;
            let id = cluster.id(4);
            if is_removed {
                cluster.with_node(0, |node, now| node.force_leave(id, now));
            }
            let limit = seconds(if is_removed { 15 } else { 135 });
            cluster.expect_within(limit, "its keys move", serve_with(4))?;
        }
    }
    Ok(())
}

#[test]
fn a_member_that_returns_to_a_running_cluster_waits_for_no_other() -> Outcome {
    let name = "a_member_that_returns_to_a_running_cluster_waits_for_no_other";
    for seed in test_rng_seeds(1..3) {
        let mut cluster = settled(name, seed, 5, Config::lan())?;
        stop_for(&mut cluster, &[4], seconds(300))?;
        cluster.crash_host(3);
        cluster.run_for(seconds(60))?;
        cluster.restart_from_snapshot(4);
        cluster.expect_within(seconds(5), "it serves", |it| is_serving(it, 4))?;
    }
    Ok(())
}

#[test]
fn a_stopped_member_that_returns_without_a_seed_or_a_snapshot_is_found() -> Outcome {
    let name = "a_stopped_member_that_returns_without_a_seed_or_a_snapshot_is_found";
    for seed in test_rng_seeds(1..3) {
        let mut cluster = settled(name, seed, 5, Config::lan())?;
        stop_for(&mut cluster, &[4], seconds(3_600))?;
        cluster.run_for(seconds(60))?;
        cluster.restart(4);
        cluster.expect_within(seconds(20), "it is back", Cluster::all_see_the_truth)?;
    }
    Ok(())
}

#[test]
fn a_member_that_returns_to_a_running_cluster_revives_no_removed_member() -> Outcome {
    let name = "a_member_that_returns_to_a_running_cluster_revives_no_removed_member";
    for seed in test_rng_seeds(1..3) {
        let mut cluster = settled(name, seed, 5, Config::lan())?;
        let removed = cluster.id(3);
        stop_for(&mut cluster, &[3, 4], seconds(3_600))?;
        assert!(cluster.remove(0, 3));
        // No tombstone is left to correct the snapshot.
        cluster.run_for(Config::lan().tombstone_timeout + seconds(30))?;
        cluster.restart_from_snapshot(4);
        keeps(&mut cluster, seconds(20), "it stays removed", |it| !is_placed_by_any(it, removed))?;
        cluster.expect("the member serves", is_serving(&cluster, 4))?;
    }
    Ok(())
}

#[test]
fn a_gateway_that_restarts_keeps_its_sleeping_peers_and_their_metadata() -> Outcome {
    let name = "a_gateway_that_restarts_keeps_its_sleeping_peers_and_their_metadata";
    let mut cluster = settled(name, 1, 4, Config::lan())?;
    for sensor in 1..4 {
        cluster.set_metadata(sensor, &[sensor as u8; 5]);
        cluster.sleep(sensor, seconds(600));
        cluster.run_for(seconds(3))?;
        cluster.power_off(sensor, cluster.now() + seconds(590));
    }
    cluster.save_snapshot(0);
    cluster.restart_from_snapshot(0);
    cluster.expect_within(seconds(3), "it serves", |it| is_serving(it, 0))?;
    let sensors = (1..4).map(|sensor| cluster.node(0)?.member(cluster.id(sensor)));
    let listed: Vec<_> = sensors.flatten().map(|it| (it.asleep, it.metadata.to_vec())).collect();
    assert_eq!(listed, [1, 2, 3].map(|byte| (true, vec![byte; 5])));
    Ok(())
}

#[test]
fn a_device_that_is_as_late_as_allowed_causes_no_alarm() -> Outcome {
    for (nodes, seconds) in [(2, 20), (5, 20), (5, 600)] {
        let name = "a_device_that_is_as_late_as_allowed_causes_no_alarm";
        let mut cluster = settled(name, 1, nodes, Config::lan())?;
        cluster.take_events();
        cluster.apply(&Operation::PowerDown { member: Name(1), seconds, late_percent: 100 })?;
        cluster.run_for(Duration::from_secs(u64::from(seconds) * 11 / 10 + 60))?;
        let mut events = cluster.events().iter().map(|it| it.event);
        let is_quiet = events.all(|it| matches!(it, Event::Asleep(_) | Event::MemberUpdated(_)));
        cluster.expect("no alarm", is_quiet && cluster.all_see_the_truth())?;
    }
    Ok(())
}
