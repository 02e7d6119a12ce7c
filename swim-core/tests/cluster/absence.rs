//! Planned stops of servers: a member announces a sleep and exits, as `Swim::stop_for` does.
//! The *placed* members are those in a watch `with_suspected`, which decide the owners of keys.

use std::collections::BTreeSet;
use std::time::Duration;

use swim_protocol::driver::SnapshotRecord;
use swim_protocol::{Config, Event, Lifecycle, NodeId, Status};
use swim_sim::{Cluster, Failure, Link, Scenario, storage, test_rng_seeds};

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

/// Stops `nodes` at the same time. Each saves a snapshot and exits when its announcement has ended.
fn stop_for(cluster: &mut Cluster, nodes: &[usize], duration: Duration) -> Outcome {
    nodes.iter().for_each(|&node| _ = cluster.sleep(node, duration));
    exit_after(cluster, nodes, |event| matches!(event, Event::Asleep(_)))
}

fn exit_after(
    cluster: &mut Cluster,
    nodes: &[usize],
    is_last: fn(&Event<std::net::SocketAddrV4>) -> bool,
) -> Outcome {
    let start = cluster.now();
    loop {
        let recent = cluster.events().iter().rev().take_while(|it| it.at >= start);
        let done: Vec<_> = recent.filter(|it| is_last(&it.event)).map(|it| it.node).collect();
        for node in done.into_iter().filter(|node| nodes.contains(node)) {
            cluster.save_snapshot(node);
            cluster.crash_host(node);
        }
        if nodes.iter().all(|&node| cluster.node(node).is_none()) {
            return Ok(());
        }
        cluster.expect("the announcement ends", cluster.now() < start + seconds(10))?;
        cluster.run_for(Duration::from_millis(1))?;
    }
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
    for seed in test_rng_seeds(1..9) {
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
    for seed in test_rng_seeds(1..9) {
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
    for seed in test_rng_seeds(1..9) {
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
    for seed in test_rng_seeds(1..9) {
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
        exit_after(&mut cluster, &[old], |event| matches!(event, Event::LeftCluster(_)))?;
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
    for (nodes, millis) in [(2, 5_000), (6, 0), (6, 1), (6, 2), (6, 300), (6, 5_000), (30, 5_000)] {
        let overlap = Duration::from_millis(millis);
        let mut medians = Vec::new();
        for is_leave in [true, false] {
            let times = test_rng_seeds(1..21)
                .map(|seed| takeover_time((name, seed), nodes, overlap, is_leave));
            let mut times = times.collect::<Result<Vec<_>, _>>()?;
            times.sort();
            let (median, max) = (times[times.len() / 2], times[times.len() - 1]);
            println!(
                "{nodes} nodes, overlap {overlap:?}, leave {is_leave}: {median:?}, max {max:?}"
            );
            medians.push(median);
        }
        assert!(medians[1] <= medians[0] + Duration::from_millis(500));
    }
    Ok(())
}

fn search(name: &'static str, run: fn(&'static str, u64) -> Outcome) -> Outcome {
    let mut failures = Vec::new();
    for seed in test_rng_seeds(1..41) {
        failures.extend(run(name, seed).err().map(|failure| (seed, failure)));
    }
    let seeds: Vec<_> = failures.iter().map(|(seed, _)| seed).collect();
    println!("{} failed: {seeds:?}", seeds.len());
    failures.into_iter().next().map_or(Ok(()), |(_, failure)| Err(failure))
}

fn dice(mut state: u64) -> impl FnMut(usize) -> usize {
    move |bound| {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        (state.wrapping_mul(state >> 29 | 1) >> 33) as usize % bound
    }
}

/// Any member stops or returns, and others join, as long as one ready member stays up.
#[test]
fn ready_members_always_place_the_absent_ones() -> Outcome {
    search("ready_members_always_place_the_absent_ones", |name, seed| {
        let mut below = dice(seed);
        let mut cluster = settled(name, seed, 2 + below(6), Config::lan())?;
        let originals: BTreeSet<_> = placed(&cluster, 0);
        for _ in 0..4 + below(12) {
            let node = below(cluster.len());
            let others = cluster.live_nodes().filter(|&it| it != node && is_serving(&cluster, it));
            let others: Vec<_> = others.collect();
            if others.is_empty() {
                continue;
            }
            let peer = others[below(others.len())];
            let what = if below(6) == 0 {
                cluster.add_nodes(1);
                cluster.join(cluster.len() - 1, peer);
                "a joiner beside"
            } else if cluster.node(node).is_some() {
                stop_for(&mut cluster, &[node], seconds(3_000)).map(|()| "stop")?
            } else {
                if below(2) == 0 {
                    cluster.change_address(node);
                }
                if below(2) == 0 {
                    cluster.restart(node)
                } else {
                    cluster.restart_from_snapshot(node)
                }
                cluster.join(node, peer);
                "return"
            };
            let wait = [50, 50, 500, 3_000, 12_000, 45_000][below(6)];
            if std::env::var_os("SWIM_LINES").is_some() {
                println!("{:?}: {what} {node}, peer {peer}, then {wait} ms", cluster.now());
            }
            keeps(&mut cluster, Duration::from_millis(wait), "no key moves", |it| {
                let mut ready = it.live_nodes().filter(|&node| is_serving(it, node));
                ready.all(|node| placed(it, node).is_superset(&originals))
            })?;
        }
        Ok(())
    })
}

/// Stops, returns, joins and faults in a random order. Node 0 keeps running.
#[test]
fn members_agree_on_owners_during_absences() -> Outcome {
    search("members_agree_on_owners_during_absences", random_absences)
}

fn random_absences(name: &'static str, seed: u64) -> Outcome {
    let mut below = dice(seed);
    let mut cluster = settled(name, seed, 3 + below(6), Config::lan())?;
    for _ in 0..2 + below(8) {
        let node = 1 + below(cluster.len() - 1);
        let is_up = cluster.is_responsive(node);
        let what = match below(11) {
            0..3 if is_up => stop_for(&mut cluster, &[node], seconds(20_000)).map(|()| "stop")?,
            0..3 if cluster.node(node).is_none() => {
                cluster.restart_from_snapshot(node);
                cluster.join(node, 0);
                "return"
            }
            3 => {
                cluster.add_nodes(1);
                cluster.join(cluster.len() - 1, node);
                cluster.join(cluster.len() - 1, 0);
                "a joiner's seed is"
            }
            4 => {
                cluster.network.partition(&[&[node]]);
                "cut off"
            }
            5 => {
                cluster.network.partition(&[&[0, node]]);
                "cut off with 0"
            }
            6 => {
                cluster.freeze(node, seconds(1 + below(20) as u64));
                "freeze"
            }
            7 => {
                cluster.network.heal_partitions();
                "heal"
            }
            8 => {
                cluster.network.block_link(node, below(cluster.len()));
                "block a link from"
            }
            9 => {
                cluster.jump_clock(node, 4_000_000);
                "clock jump"
            }
            _ => {
                cluster.restart(node);
                cluster.join(node, 0);
                "crash and restart"
            }
        };
        let wait = [0, 50, 500, 3_000, 12_000, 45_000, 700_000][below(7)];
        if std::env::var_os("SWIM_LINES").is_some() {
            println!("{:?}: {what} {node}, then {wait} ms", cluster.now());
        }
        cluster.run_for(Duration::from_millis(wait))?;
    }
    cluster.network.heal_partitions();
    cluster.run_for(seconds(150))?;
    let expected = placed(&cluster, 0);
    let all_agree = cluster.live_nodes().all(|node| placed(&cluster, node) == expected);
    if !all_agree && std::env::var_os("SWIM_LINES").is_some() {
        for node in cluster.live_nodes() {
            let rows = (0..cluster.len()).map(|it| cluster.node(node)?.member(cluster.id(it)));
            let rows: Vec<_> = rows.map(|it| it.map(|it| (it.status, it.asleep))).collect();
            println!("{node}, serving {}: {rows:?}", is_serving(&cluster, node));
        }
    }
    cluster.expect("all agree on the owners", all_agree)
}

/// Two members lose an absent one during a long partition, because the clock of one jumps.
#[test]
fn an_absent_member_that_one_side_has_buried_is_listed_again() -> Outcome {
    let name = "an_absent_member_that_one_side_has_buried_is_listed_again";
    for seed in test_rng_seeds(1..5) {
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
    for seed in test_rng_seeds(1..9) {
        for (nodes, is_total) in [(3, false), (8, false), (40, false), (8, true)] {
            let mut cluster = settled(name, seed, nodes, Config::lan())?;
            let groups: Vec<_> = (0..if is_total { nodes } else { 1 }).map(|it| [it]).collect();
            cluster.network.partition(&groups.iter().map(|it| &it[..]).collect::<Vec<_>>());
            cluster.run_for(seconds(90))?;
            cluster.expect("the list has shrunk", placed(&cluster, 0).len() == 1)?;
            cluster.network.heal_partitions();
            let (start, mut contact) = (cluster.now(), None);
            while !is_serving(&cluster, 0) {
                cluster.expect("it serves again", cluster.now() < start + seconds(60))?;
                cluster.step(cluster.now() + STEP)?;
                contact = contact.or((placed(&cluster, 0).len() > 1).then(|| cluster.now()));
            }
            let delay = contact.map(|at| cluster.now().saturating_duration_since(at));
            println!(
                "{nodes} nodes, all cut off {is_total}: serves {delay:?} after its first peer"
            );
            cluster.expect("its list is back", placed(&cluster, 0).len() == nodes)?;
        }
    }
    Ok(())
}

#[test]
fn a_store_that_is_cut_off_steps_down_in_time() -> Outcome {
    for seed in test_rng_seeds(1..9) {
        let mut cluster = settled("a_store_that_is_cut_off_steps_down_in_time", seed, 6, store())?;
        cluster.network.partition(&[&[5]]);
        let took = cluster.run_until(seconds(15), |it| !is_serving(it, 5))?;
        println!("steps down after {took:?}");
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
    for seed in test_rng_seeds(1..9) {
        let mut cluster = settled(name, seed, 6, store())?;
        let id = cluster.id(5);
        if seed % 4 < 2 {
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
        println!("members disagree for {took:?}");
        cluster.expect("all drop it together", took.is_some())?;
    }
    Ok(())
}

#[test]
fn a_crash_loop_and_a_zone_outage_move_no_keys() -> Outcome {
    for seed in test_rng_seeds(1..5) {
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
    for seed in test_rng_seeds(1..9) {
        let mut cluster = settled("an_operator_can_give_up_on_a_crashed_store", seed, 6, store())?;
        let id = cluster.id(5);
        cluster.crash_host(5);
        cluster.run_for(seconds(20))?;
        let result = cluster.with_node(0, |node, now| node.force_leave(id, now));
        cluster.expect("a new suspect is refused", result != Some(Ok(())))?;
        cluster.run_for(seconds(if seed % 4 < 2 { 16 } else { 60 }))?;
        let result = cluster.with_node(0, |node, now| node.force_leave(id, now));
        cluster.expect("the removal is accepted", result == Some(Ok(())))?;
        let took = cluster.run_until(seconds(12), |it| !is_placed_by_any(it, id))?;
        println!("all drop it after {took:?}");
        cluster.expect("all drop it", took.is_some())?;
        cluster.expect_within(seconds(70), "it has left for all", |it| {
            it.statuses_seen_by_peers(5).all(|(_, status)| status == Some(Status::Left))
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "a measurement"]
fn traffic_of_long_suspicions() -> Outcome {
    for (nodes, crashed) in [(6, 1), (6, 2), (30, 1), (30, 10), (150, 1), (150, 50)] {
        let mut cluster = settled("traffic_of_long_suspicions", 1, nodes, store())?;
        let measure = |cluster: &mut Cluster| {
            let total = |cluster: &Cluster| {
                let each = (0..nodes - crashed).map(|node| cluster.node_traffic(node));
                each.reduce(|sum, it| sum.plus(it)).unwrap()
            };
            let before = total(cluster);
            cluster.run_for(seconds(200))?;
            let sent = total(cluster).since(before);
            let rate = |count: u64| count as f64 / 200.0 / (nodes - crashed) as f64;
            Ok(format!("{:.1} packets/s, {:.0} B/s", rate(sent.packets_out), rate(sent.bytes_out)))
        };
        let idle: String = measure(&mut cluster)?;
        (nodes - crashed..nodes).for_each(|node| cluster.crash_host(node));
        cluster.run_for(seconds(30))?;
        println!("{crashed} of {nodes}: idle {idle}; suspect {}", measure(&mut cluster)?);
    }
    Ok(())
}

#[test]
fn after_a_stop_of_all_members_none_is_ready_with_wrong_owners() -> Outcome {
    let name = "after_a_stop_of_all_members_none_is_ready_with_wrong_owners";
    for seed in test_rng_seeds(1..9) {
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
    for seed in test_rng_seeds(1..9) {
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
    for seed in test_rng_seeds(1..9) {
        let mut cluster = settled(name, seed, 5, Config::lan())?;
        stop_for(&mut cluster, &[4], seconds(300))?;
        cluster.crash_host(3);
        cluster.run_for(seconds(60))?;
        cluster.restart_from_snapshot(4);
        cluster.expect_within(seconds(5), "it serves", |it| is_serving(it, 4))?;
    }
    Ok(())
}
