//! What operators do to IDs and addresses: overlapping restarts, duplicates during faults, lost
//! seeds.

use std::time::Duration;

use swim_protocol::{Config, Event, Lifecycle, Node, Warning};
use swim_sim::{
    CheckLevel, Cluster, EpochSource, Failure, Link, Scenario, SimAddress, VIRTUAL_ADDRESS,
    address, one_key, storage, test_rng_seeds,
};

type Outcome<T = ()> = Result<T, Failure>;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const NAME: &str = "seeds";

/// Runs a case on several seeds, of which the odd ones have a key, and reports all that fail.
fn check(name: &'static str, runs: u64, case: impl Fn(Scenario) -> Outcome) {
    let (mut failed, mut first) = (Vec::new(), None);
    for seed in test_rng_seeds(0..runs) {
        let scenario = Scenario {
            keys: (seed % 2 == 1).then_some(one_key),
            epochs: EpochSource::Clock,
            checks: CheckLevel::Light,
            false_deaths_forbidden: false,
            ..Scenario::new(name, seed, storage::server(32, 8))
        };
        if let Err(failure) = case(scenario) {
            println!("seed {seed}: {}", failure.to_string().lines().next().unwrap());
            failed.push(seed);
            first.get_or_insert(failure);
        }
    }
    if let Some(failure) = first {
        panic!("{} of {runs} seeds fail: {failed:?}\n{failure}", failed.len());
    }
}

/// Defines a test for each call of a case.
macro_rules! cases {
    ($($name:ident, $runs:literal: $case:expr;)*) => {$(
        #[test]
        fn $name() {
            check(stringify!($name), $runs, $case);
        }
    )*};
}

fn formed(scenario: Scenario, members: usize) -> Outcome<Cluster> {
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(members);
    cluster.join_all(0);
    cluster.run_until_formed()?;
    cluster.run_for(5 * SECOND)?;
    cluster.take_events();
    Ok(cluster)
}

fn is(cluster: &Cluster, node: usize, lifecycle: Lifecycle) -> bool {
    cluster.node(node).map(Node::lifecycle) == Some(lifecycle)
}

fn has_lost(cluster: &Cluster, node: usize) -> bool {
    is(cluster, node, Lifecycle::IdLost)
}

fn is_member(cluster: &Cluster, node: usize) -> bool {
    is(cluster, node, Lifecycle::Alive) && cluster.all_tables_agree()
}

fn is_told(cluster: &Cluster) -> bool {
    cluster
        .events()
        .iter()
        .any(|it| matches!(it.event, Event::Warning(Warning::AddressUnreachable { .. })))
}

/// Like `expect_within`, but prints how late the condition holds, if within twelve minutes.
fn within(
    cluster: &mut Cluster,
    limit: Duration,
    what: &'static str,
    holds: impl Fn(&Cluster) -> bool,
) -> Outcome {
    let start = cluster.now();
    let elapsed = |cluster: &Cluster| cluster.now().saturating_duration_since(start);
    while !holds(cluster) && elapsed(cluster) < limit + 12 * MINUTE {
        cluster.run_for(SECOND / 4)?;
    }
    let is_in_time = elapsed(cluster) <= limit;
    if !is_in_time {
        let losers = Vec::from_iter((0..cluster.len()).filter(|&it| has_lost(cluster, it)));
        println!("holds: {} after {:?}, losers: {losers:?}", holds(cluster), elapsed(cluster));
    }
    cluster.expect(what, is_in_time)
}

/// Makes members leave, and ends each process as soon as it has left, like an agent.
fn stop(cluster: &mut Cluster, nodes: &[usize]) -> Outcome {
    nodes.iter().for_each(|&node| cluster.leave(node));
    while nodes.iter().any(|&node| cluster.node(node).is_some()) {
        cluster.run_for(SECOND / 100)?;
        for &node in nodes {
            if is(cluster, node, Lifecycle::Left) {
                cluster.kill_process(node);
            }
        }
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq)]
enum Seeds {
    Name,
    Virtual,
}

fn publish(cluster: &mut Cluster, nodes: &[usize]) {
    let addresses: Vec<SimAddress> = nodes.iter().map(|&it| cluster.address(it)).collect();
    cluster.dns.set_records(NAME, addresses.clone());
    cluster.set_backends(addresses);
}

fn join(cluster: &mut Cluster, node: usize, seeds: Seeds) {
    match seeds {
        Seeds::Name => drop(cluster.join_name(node, NAME)),
        Seeds::Virtual => {
            let _ = cluster.with_node(node, |it, now| it.add_seed(VIRTUAL_ADDRESS, now));
        }
    }
}

fn join_through(cluster: &mut Cluster, node: usize, seed: usize) -> Outcome {
    let is_accepted = cluster.join(node, seed);
    cluster.expect("the seed is accepted", is_accepted)
}

fn formed_through(scenario: Scenario, members: usize, seeds: Seeds) -> Outcome<Cluster> {
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(members);
    publish(&mut cluster, &Vec::from_iter(0..members));
    (0..members).for_each(|node| join(&mut cluster, node, seeds));
    within(&mut cluster, 5 * MINUTE, "it forms", Cluster::all_tables_agree)?;
    cluster.run_for(5 * SECOND)?;
    Ok(cluster)
}

/// Replaces `batch` members at a time. Each successor starts before its predecessor leaves.
fn rolling_restart(scenario: Scenario, members: usize, batch: usize, seeds: Seeds) -> Outcome {
    let mut cluster = formed_through(scenario, members, seeds)?;
    let mut running = Vec::from_iter(0..members);
    for old in running.clone().chunks(batch) {
        let new = Vec::from_iter(old.iter().map(|&it| cluster.add_node(cluster.id(it))));
        new.iter().for_each(|&node| join(&mut cluster, node, seeds));
        cluster.run_for(3 * SECOND + SECOND * (scenario.seed % 10) as u32 / 10)?;
        running.retain(|it| !old.contains(it));
        running.extend(&new);
        publish(&mut cluster, &running);
        stop(&mut cluster, old)?;
        within(&mut cluster, 10 * SECOND, "the successors are members", |cluster| {
            new.iter().all(|&it| is_member(cluster, it))
        })?;
    }
    Ok(())
}

cases! {
    rolling_restart_through_a_name, 20: |it| rolling_restart(it, 5, 1, Seeds::Name);
    rolling_restart_through_a_virtual_address, 20: |it| rolling_restart(it, 5, 1, Seeds::Virtual);
    rolling_restart_of_two_members, 20: |it| rolling_restart(it, 2, 1, Seeds::Name);
    rolling_restart_of_a_lone_member, 20: |it| rolling_restart(it, 1, 1, Seeds::Name);
    rolling_restart_in_halves, 20: |it| rolling_restart(it, 6, 3, Seeds::Name);
    rolling_restart_of_all_at_once, 20: |it| rolling_restart(it, 3, 3, Seeds::Name);
    rolling_restart_with_loss, 20: |it| {
        rolling_restart(Scenario { link: Link::lan().with_loss(100), ..it }, 5, 1, Seeds::Name)
    };
    rolling_restart_without_epochs, 20: |it| {
        rolling_restart(Scenario { epochs: EpochSource::Constant(0), ..it }, 5, 1, Seeds::Name)
    };
}

fn add_loser(cluster: &mut Cluster, of: usize, seed: usize) -> Outcome<usize> {
    let duplicate = cluster.add_node(cluster.id(of));
    cluster.join(duplicate, seed);
    within(cluster, 5 * SECOND, "the duplicate gives up", |it| has_lost(it, duplicate))?;
    Ok(duplicate)
}

fn loser_outlives_its_seeds(scenario: Scenario, seeds: Seeds) -> Outcome {
    let mut cluster = formed(scenario, 5)?;
    publish(&mut cluster, &[1]);
    let duplicate = cluster.add_node(cluster.id(3));
    join(&mut cluster, duplicate, seeds);
    within(&mut cluster, 5 * SECOND, "the duplicate gives up", |it| has_lost(it, duplicate))?;
    cluster.crash_host(1);
    publish(&mut cluster, &[0, 2]);
    cluster.crash_host(3);
    within(&mut cluster, 2 * MINUTE, "it takes the ID", |it| is_member(it, duplicate))
}

/// Checks that member 3 keeps its ID against a duplicate that `start` lets join.
fn member_stays(mut cluster: Cluster, start: impl Fn(&mut Cluster, usize) -> Outcome) -> Outcome {
    let duplicate = cluster.add_node(cluster.id(3));
    start(&mut cluster, duplicate)?;
    cluster.run_for(MINUTE)?;
    cluster.expect("the member stays", !has_lost(&cluster, 3))?;
    cluster.expect("the duplicate gives up", has_lost(&cluster, duplicate))
}

cases! {
    a_loser_follows_a_seed_name, 6: |it| loser_outlives_its_seeds(it, Seeds::Name);
    a_loser_follows_a_virtual_address, 6: |it| loser_outlives_its_seeds(it, Seeds::Virtual);
    a_loser_whose_seed_restarts_takes_the_id, 6: |it| {
        let mut cluster = formed(it, 5)?;
        let duplicate = add_loser(&mut cluster, 3, 0)?;
        cluster.kill_process(0);
        stop(&mut cluster, &[3])?;
        cluster.run_for(5 * SECOND)?;
        cluster.restart(0);
        cluster.join(0, 1);
        // The seed has no tombstone, so the loser waits until one would have expired.
        within(&mut cluster, 11 * MINUTE, "it takes the ID", |it| is_member(it, duplicate))
    };
    a_successor_of_the_only_seed_takes_the_id, 20: |it| {
        let mut cluster = formed(it, 5)?;
        let next = add_loser(&mut cluster, 0, 0)?;
        cluster.run_for(SECOND * it.seed as u32 / 10)?;
        stop(&mut cluster, &[0])?;
        within(&mut cluster, 10 * SECOND, "it takes the ID", |it| !has_lost(it, next))
    };
    a_loser_among_partial_views_takes_the_id, 20: |it| {
        let mut cluster = Cluster::new(Scenario { storage: storage::server(12, 0), ..it });
        cluster.add_nodes(24);
        cluster.join_all(0);
        cluster.run_for(20 * SECOND)?;
        let duplicate = cluster.add_node(cluster.id(3));
        cluster.join(duplicate, 0);
        cluster.run_for(MINUTE)?;
        let (loser, winner) = if has_lost(&cluster, 3) { (3, duplicate) } else { (duplicate, 3) };
        cluster.expect("one gives up", has_lost(&cluster, loser))?;
        stop(&mut cluster, &[winner])?;
        // Partial views may drop the tombstone before the loser asks.
        within(&mut cluster, 11 * MINUTE, "it takes the ID", |it| !has_lost(it, loser))
    };
    of_three_waiting_successors_one_takes_the_id, 20: |it| {
        let mut cluster = formed(it, 5)?;
        let duplicates = [0, 1, 2].map(|seed| add_loser(&mut cluster, 3, seed).unwrap());
        stop(&mut cluster, &[3])?;
        cluster.run_for(10 * SECOND)?;
        let losers = duplicates.iter().filter(|&&it| has_lost(&cluster, it)).count();
        cluster.expect("one has it", losers == 2 && cluster.all_tables_agree())
    };
    a_duplicate_gives_up_at_ten_percent_loss, 100: |it| {
        let mut cluster = formed(it, 5)?;
        cluster.network.link = Link::lan().with_loss(100);
        member_stays(cluster, |it, duplicate| join_through(it, duplicate, 0))
    };
    a_duplicate_gives_up_if_a_member_joins_it, 20: |it| {
        member_stays(formed(it, 5)?, |it, duplicate| join_through(it, 1, duplicate))
    };
    a_duplicate_gives_up_among_multi_homed_members, 20: |it| {
        member_stays(formed(it, 5)?, |it, duplicate| {
            (0..6).for_each(|node| it.make_multi_homed(node));
            join_through(it, duplicate, 0)
        })
    };
    a_duplicate_gives_up_just_after_the_member_has_moved, 20: |it| {
        member_stays(formed(it, 5)?, |it, duplicate| {
            it.change_address(3);
            it.run_for(SECOND / 10)?;
            join_through(it, duplicate, 0)
        })
    };
    a_duplicate_that_advertises_the_members_address_is_told, 10: |it| {
        let mut cluster = formed(it, 5)?;
        let (duplicate, taken) = (cluster.add_node(cluster.id(3)), cluster.address(3));
        cluster.with_node(duplicate, |node, now| node.set_address(taken, now));
        (0..5).for_each(|seed| _ = cluster.join(duplicate, seed));
        cluster.run_for(MINUTE)?;
        let mut events = cluster.events().iter();
        let restarts = events.any(|it| matches!(it.event, Event::MemberRestarted(_)));
        cluster.expect("the member stays", !has_lost(&cluster, 3) && !restarts)?;
        cluster.expect("the duplicate is told", is_told(&cluster) || has_lost(&cluster, duplicate))
    };
}

/// A duplicate is admitted on the other side of a partition, and `end` happens just before that
/// heals.
fn duplicate_in_partition(scenario: Scenario, end: fn(&mut Cluster, usize) -> Outcome) -> Outcome {
    let mut cluster = formed(scenario, 6)?;
    if scenario.seed % 4 >= 2 {
        cluster.set_epoch_source(EpochSource::Constant(5));
    }
    let duplicate = cluster.add_node(cluster.id(3));
    cluster.network.partition(&[&[0, 1, 2, duplicate]]);
    cluster.join(duplicate, 0);
    cluster.run_for([3, 20, 90][scenario.seed as usize % 3] * SECOND)?;
    end(&mut cluster, duplicate)?;
    cluster.network.heal_partitions();
    let is_settled = |it: &Cluster| {
        is(it, 3, Lifecycle::Alive) != is(it, duplicate, Lifecycle::Alive) && it.all_tables_agree()
    };
    within(&mut cluster, 45 * SECOND, "one has the ID", is_settled)?;
    cluster.run_for(MINUTE)?;
    cluster.expect("it stays so", is_settled(&cluster))
}

cases! {
    a_partition_heals_with_both, 24: |it| duplicate_in_partition(it, |_, _| Ok(()));
    a_partition_heals_after_the_duplicate_left, 24: |it| {
        duplicate_in_partition(it, |it, duplicate| stop(it, &[duplicate]))
    };
    a_partition_heals_after_the_member_left, 24:
        |it| duplicate_in_partition(it, |it, _| stop(it, &[3]));
    a_partition_heals_after_the_duplicate_crashed, 24: |it| {
        duplicate_in_partition(it, |it, duplicate| {
            it.crash_host(duplicate);
            Ok(())
        })
    };
    a_partition_heals_while_the_duplicate_sleeps, 24: |it| {
        duplicate_in_partition(it, |it, duplicate| {
            it.sleep(duplicate, 20 * SECOND);
            it.run_for(2 * SECOND)
        })
    };
    a_sleeper_that_was_replaced_settles, 12: |it| {
        let mut cluster = formed(it, 5)?;
        cluster.sleep(3, MINUTE);
        cluster.run_for(5 * SECOND)?;
        cluster.power_off(3, cluster.sleeps_until(3).unwrap());
        cluster.set_epoch_source(clock_or_none(it.seed));
        let next = cluster.add_node(cluster.id(3));
        cluster.join(next, 0);
        cluster.run_for(65 * SECOND)?;
        cluster.expect("the replacement stays", has_lost(&cluster, 3) && is_member(&cluster, next))
    };
    a_replacement_with_an_earlier_clock_outlasts_a_suspended_member, 12: |it| {
        let mut cluster = formed(it, 5)?;
        let away = [30 * SECOND, 12 * MINUTE][it.seed as usize / 2 % 2];
        cluster.power_off(3, cluster.now().saturating_add(away));
        cluster.run_for(20 * SECOND)?;
        cluster.set_epoch_source(EpochSource::Constant(5));
        let next = cluster.add_node(cluster.id(3));
        cluster.join(next, 0);
        cluster.run_for(away)?;
        cluster.expect("the replacement stays", has_lost(&cluster, 3) && is_member(&cluster, next))
    };
    a_replacement_with_the_same_boot_count_outlasts_a_frozen_member, 12: |it| {
        let mut cluster = formed(Scenario { epochs: EpochSource::BootCounter, ..it }, 5)?;
        cluster.freeze(3, 40 * SECOND);
        cluster.run_for(20 * SECOND)?;
        let next = cluster.add_node(cluster.id(3));
        cluster.join(next, 0);
        cluster.run_for(40 * SECOND)?;
        cluster.expect("the replacement stays", has_lost(&cluster, 3) && is_member(&cluster, next))
    };
}

/// Members 6 and 7 are away, while members 1 to 3 leave.
fn two_are_away(scenario: Scenario, away: [Duration; 2], is_off: bool) -> Outcome {
    let mut cluster = formed(mixed(scenario), 8)?;
    for (node, away) in [6, 7].into_iter().zip(away) {
        if is_off {
            cluster.power_off(node, cluster.now().saturating_add(away));
        } else {
            cluster.freeze(node, away);
        }
    }
    cluster.run_for(20 * SECOND)?;
    stop(&mut cluster, &[1, 2, 3])?;
    cluster.add_nodes(3);
    (8..11).for_each(|node| _ = cluster.join(node, 0));
    cluster.run_for(MINUTE)?;
    cluster.take_events();
    cluster.run_for(away[1])?;
    let gone = [1, 2, 3].map(|node| cluster.id(node));
    let is_revived = cluster.events().iter().any(|it| {
        ![6, 7].contains(&it.node)
            && matches!(it.event, Event::MemberJoined(id) if gone.contains(&id))
    });
    cluster.expect("no member is revived", !is_revived)?;
    cluster.expect("all agree", cluster.all_tables_agree())
}

cases! {
    two_frozen_members_revive_no_other, 12: |it| two_are_away(it, [12 * MINUTE; 2], false);
    two_suspended_members_revive_no_other, 12: |it| two_are_away(it, [12 * MINUTE; 2], true);
    two_members_that_wake_in_turn_revive_no_other, 12: |it| {
        two_are_away(it, [12 * MINUTE, 12 * MINUTE + 2 * SECOND], true)
    };
    two_members_back_after_four_minutes_revive_no_other, 32: |it| {
        two_are_away(it, [4 * MINUTE; 2], true)
    };
}

/// Suspends all nodes for twelve minutes, after `before` has happened.
fn all_are_suspended(mut cluster: Cluster, before: fn(&mut Cluster)) -> Outcome<Cluster> {
    before(&mut cluster);
    let end = cluster.now().saturating_add(12 * MINUTE);
    (0..cluster.len()).for_each(|node| cluster.power_off(node, end));
    cluster.run_for(12 * MINUTE + SECOND / 100)?;
    Ok(cluster)
}

fn clock_or_none(seed: u64) -> EpochSource {
    [EpochSource::Clock, EpochSource::Constant(0)][seed as usize / 2 % 2]
}

fn mixed(scenario: Scenario) -> Scenario {
    let storages = [storage::server(32, 8), storage::embedded(16, 8)];
    Scenario { storage: storages[scenario.seed as usize / 2 % 2], ..scenario }
}

cases! {
    a_node_joins_a_cluster_that_was_suspended, 12: |it| {
        let mut cluster = all_are_suspended(formed(mixed(it), 8)?, |_| ())?;
        cluster.add_nodes(1);
        cluster.join(8, 0);
        cluster.run_until(MINUTE, |it| it.node(8).unwrap().is_synchronized())?;
        let listed = cluster.node(8).unwrap().live_count();
        within(&mut cluster, 10 * SECOND, "all agree", Cluster::all_tables_agree)?;
        cluster.expect("it lists all once it is synchronized", listed == 9)
    };
    a_cluster_that_was_suspended_detects_a_crash, 12: |it| {
        let mut cluster = all_are_suspended(formed(mixed(it), 8)?, |it| it.crash_host(3))?;
        within(&mut cluster, 30 * SECOND, "all agree", Cluster::all_tables_agree)
    };
    a_loser_in_a_cluster_that_was_suspended_takes_the_id, 8: |it| {
        let mut cluster = formed(mixed(it), 5)?;
        let duplicate = add_loser(&mut cluster, 3, 0)?;
        let mut cluster = all_are_suspended(cluster, |it| it.crash_host(3))?;
        within(&mut cluster, 30 * SECOND, "it takes the ID", |it| is_member(it, duplicate))
    };
    a_node_that_joins_a_returned_pair_revives_no_other, 12: |it| {
        let mut cluster = formed(mixed(it), 8)?;
        let end = cluster.now().saturating_add(12 * MINUTE);
        [6, 7].into_iter().for_each(|node| cluster.power_off(node, end));
        stop(&mut cluster, &[1, 2, 3])?;
        cluster.run_for(end.saturating_duration_since(cluster.now()))?;
        cluster.take_events();
        cluster.add_nodes(1);
        cluster.join(8, 7);
        within(&mut cluster, MINUTE, "all agree", Cluster::all_tables_agree)?;
        let gone = [1, 2, 3].map(|node| cluster.id(node));
        let mut events = cluster.events().iter().filter(|it| ![6, 7].contains(&it.node));
        let is_revived = events.any(|it| it.event.member().is_some_and(|id| gone.contains(&id)));
        cluster.expect("no member is revived", !is_revived)
    };
    all_but_one_are_replaced_on_new_hosts, 20: |it| {
        let mut cluster = formed_through(it, 6, Seeds::Name)?;
        cluster.set_epoch_source(clock_or_none(it.seed));
        for node in 1..6 {
            cluster.crash_host(node);
            cluster.change_address(node);
            cluster.restart(node);
        }
        publish(&mut cluster, &[0, 1, 2, 3, 4, 5]);
        (1..6).for_each(|node| join(&mut cluster, node, Seeds::Name));
        within(&mut cluster, 5 * SECOND, "all are listed", Cluster::all_see_the_truth)
    };
    a_replacement_whose_seed_dies_during_the_check_joins, 20: |it| {
        let mut cluster = formed(it, 5)?;
        cluster.crash_host(3);
        let next = cluster.add_node(cluster.id(3));
        (0..2).for_each(|seed| _ = cluster.join(next, seed));
        cluster.run_for(SECOND / 10)?;
        cluster.crash_host(0);
        within(&mut cluster, 20 * SECOND, "it is listed", |it| is_member(it, next))
    };
}

/// Node `wrong` advertises a wrong address, and `start` lets it meet four others.
fn wrong_address(scenario: Scenario, start: fn(&mut Cluster, usize)) -> Outcome {
    let mut cluster = formed(scenario, 4)?;
    let id = cluster.random_id();
    let wrong = cluster.add_node(id);
    cluster.with_node(wrong, |node, now| node.set_address(address(9_999), now));
    start(&mut cluster, wrong);
    cluster.run_for(5 * MINUTE)?;
    let count = |is_counted: &dyn Fn(Event<SimAddress>) -> bool| {
        cluster.events().iter().filter(|it| it.node == 0 && is_counted(it.event)).count()
    };
    let about = count(&|it| it.member() == Some(id));
    if about > 0 {
        println!("told: {}, events about it at node 0: {about}", is_told(&cluster));
    }
    cluster.expect("it is told", is_told(&cluster))?;
    cluster.expect("it is never listed", about == 0)
}

cases! {
    a_seed_with_a_wrong_address_is_never_listed, 6: |it| {
        wrong_address(it, |it, wrong| (0..4).for_each(|node| _ = it.join(node, wrong)))
    };
    a_wrong_address_behind_a_shared_name_is_never_listed, 6: |it| {
        wrong_address(it, |it, _| {
            publish(it, &[0, 1, 2, 3, 4]);
            (0..5).for_each(|node| join(it, node, Seeds::Name));
        })
    };
    a_wrong_address_behind_a_virtual_address_is_never_listed, 6: |it| {
        wrong_address(it, |it, wrong| {
            publish(it, &[0, 1, 2, 3]);
            join(it, wrong, Seeds::Virtual);
        })
    };
    multi_homed_members_restart_and_heal, 20: |it| {
        let mut cluster = Cluster::new(it);
        cluster.add_nodes(6);
        (0..6).for_each(|node| cluster.make_multi_homed(node));
        cluster.join_all(0);
        within(&mut cluster, 3 * SECOND, "it forms", Cluster::all_tables_agree)?;
        cluster.restart(0);
        within(&mut cluster, 10 * SECOND, "the seed returns", Cluster::all_tables_agree)?;
        cluster.network.partition(&[&[0, 1, 2]]);
        cluster.run_for(2 * MINUTE)?;
        cluster.network.heal_partitions();
        within(&mut cluster, 45 * SECOND, "it heals", Cluster::all_tables_agree)?;
        cluster.expect("none is told", !is_told(&cluster))
    };
}

/// Five devices with 114-byte datagrams, and the longest metadata that fits.
fn devices(scenario: Scenario) -> Outcome<Cluster> {
    let (config, link, storage) = (Config::radio(), Link::radio(), storage::embedded(16, 64));
    let mut cluster = Cluster::new(Scenario { config, link, storage, ..scenario });
    cluster.add_nodes(5);
    (0..5).for_each(|node| fill_metadata(&mut cluster, node));
    cluster.join_all(0);
    within(&mut cluster, 10 * MINUTE, "it forms", Cluster::all_tables_agree)?;
    Ok(cluster)
}

fn fill_metadata(cluster: &mut Cluster, node: usize) {
    assert!((0..64).rev().any(|len| cluster.set_metadata(node, &vec![1; len])));
}

cases! {
    a_copied_device_gives_up_and_later_takes_the_id, 12: |it| {
        let mut cluster = devices(it)?;
        let duplicate = cluster.add_node(cluster.id(3));
        fill_metadata(&mut cluster, duplicate);
        cluster.join(duplicate, 0);
        within(&mut cluster, MINUTE, "the duplicate gives up", |it| has_lost(it, duplicate))?;
        cluster.crash_host(3);
        within(&mut cluster, 10 * MINUTE, "it takes the ID", |it| is_member(it, duplicate))
    };
    a_replaced_multi_homed_device_is_listed, 12: |it| {
        let mut cluster = devices(it)?;
        cluster.crash_host(3);
        cluster.change_address(3);
        cluster.set_epoch_source(EpochSource::Constant(0));
        cluster.restart(3);
        cluster.make_multi_homed(3);
        fill_metadata(&mut cluster, 3);
        cluster.join(3, 0);
        within(&mut cluster, 2 * MINUTE, "it is listed", Cluster::all_see_the_truth)
    };
    a_device_with_a_wrong_address_is_told, 12: |it| {
        let mut cluster = devices(it)?;
        cluster.add_nodes(1);
        cluster.with_node(5, |node, now| node.set_address(address(9_999), now));
        cluster.join(5, 0);
        within(&mut cluster, 5 * MINUTE, "it is told", is_told)
    };
}
