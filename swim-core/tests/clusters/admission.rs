//! Admission of new processes: wrong addresses, copies, replacements and wrong clocks.

use std::time::Duration;

use swim_protocol::{Event, Lifecycle, Node};
use swim_sim::{Cluster, Failure, Link, Scenario, address, storage, test_rng_seeds};

type Outcome<T = ()> = Result<T, Failure>;

const SECOND: Duration = Duration::from_secs(1);

fn formed(name: &'static str, seed: u64) -> Outcome<Cluster> {
    let storage = if seed % 2 == 0 { storage::server(16, 8) } else { storage::embedded(16, 8) };
    let scenario = Scenario::new(name, seed, storage);
    let mut cluster = Cluster::new(Scenario { false_deaths_forbidden: false, ..scenario });
    cluster.add_nodes(5);
    cluster.join_all(0);
    cluster.run_until_formed()?;
    cluster.take_events();
    Ok(cluster)
}

fn count(cluster: &Cluster, is_counted: impl Fn(&Event<swim_sim::SimAddress>) -> bool) -> usize {
    cluster.events().iter().filter(|it| is_counted(&it.event)).count()
}

fn is_told_of_wrong_address(cluster: &Cluster) -> bool {
    count(cluster, |it| matches!(it, Event::AddressUnreachable { .. })) > 0
}

fn has_lost(cluster: &Cluster, node: usize) -> bool {
    cluster.node(node).map(Node::lifecycle) == Some(Lifecycle::IdLost)
}

fn print_times(what: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    println!("{what}: median {:?}, maximum {:?}", times[times.len() / 2], times[times.len() - 1]);
}

#[test]
fn a_node_with_a_wrong_address_is_told_and_never_listed() -> Outcome {
    let mut times = Vec::new();
    for seed in test_rng_seeds(0..10) {
        let mut cluster = formed("a_node_with_a_wrong_address", seed)?;
        cluster.add_nodes(1);
        cluster.with_node(5, |node, now| node.set_address(address(9_999), now));
        cluster.join(5, 0);
        let time = cluster.run_until(5 * SECOND, is_told_of_wrong_address)?;
        cluster.expect("it is told", time.is_some())?;
        times.extend(time);
        cluster.run_for(20 * SECOND)?;
        cluster.expect(
            "no member lists it",
            count(&cluster, |it| matches!(it, Event::MemberJoined(_))) == 0,
        )?;
        let right = cluster.address(5);
        cluster.with_node(5, |node, now| node.set_address(right, now));
        cluster.expect_within(20 * SECOND, "it joins", Cluster::all_tables_agree)?;
    }
    print_times("told of a wrong address", times);
    Ok(())
}

#[test]
fn a_member_that_sets_a_wrong_address_is_told() -> Outcome {
    let mut times = Vec::new();
    for (seed, member) in test_rng_seeds(0..10).zip([0, 0, 3, 3].into_iter().cycle()) {
        let mut cluster = formed("a_member_that_sets_a_wrong_address", seed)?;
        cluster.with_node(member, |node, now| node.set_address(address(9_999), now));
        let time = cluster.run_until(20 * SECOND, is_told_of_wrong_address)?;
        cluster.expect("it is told", time.is_some())?;
        times.extend(time);
    }
    print_times("member told of a wrong address", times);
    Ok(())
}

#[test]
fn a_multi_homed_node_is_rarely_told_that_it_is_unreachable() -> Outcome {
    let mut told = 0;
    for seed in test_rng_seeds(0..40) {
        let mut cluster = formed("a_multi_homed_node_is_rarely_told", seed)?;
        cluster.network.link = Link::lan().with_loss(200);
        cluster.add_nodes(1);
        cluster.make_multi_homed(5);
        cluster.join(5, 0);
        cluster.expect_within(30 * SECOND, "it joins", Cluster::all_tables_complete)?;
        told += usize::from(is_told_of_wrong_address(&cluster));
    }
    println!("multi-homed, 20 % loss: {told} false reports");
    assert!(told <= 2);
    Ok(())
}

#[test]
fn a_replacement_is_listed_within_a_second() -> Outcome {
    for kind in ["same address", "new port", "new host"] {
        let mut times = Vec::new();
        for seed in test_rng_seeds(0..10) {
            let mut cluster = formed("a_replacement_is_listed", seed)?;
            match kind {
                "same address" => cluster.restart(3),
                "new port" => cluster.restart_on_another_port(3),
                _ => {
                    cluster.crash_host(3);
                    cluster.change_address(3);
                    cluster.restart(3);
                }
            }
            cluster.join(3, 0);
            let time = cluster.run_until(SECOND, Cluster::all_tables_agree)?;
            cluster.expect("all list it", time.is_some())?;
            times.extend(time);
        }
        print_times(kind, times);
    }
    Ok(())
}

/// The two processes reach all other members.
#[test]
fn a_copy_that_cannot_reach_the_member_gives_up() -> Outcome {
    for seed in test_rng_seeds(0..10) {
        let mut cluster = formed("a_copy_that_cannot_reach_the_member", seed)?;
        let copy = cluster.add_node(cluster.id(3));
        cluster.network.block_link(copy, 3);
        cluster.network.block_link(3, copy);
        cluster.join(copy, 0);
        cluster.run_for(100 * SECOND)?;
        let restarts = count(&cluster, |it| matches!(it, Event::MemberRestarted(_)));
        cluster.expect("the member keeps its ID", restarts == 0 && !has_lost(&cluster, 3))?;
        cluster.expect("the copy gives up", has_lost(&cluster, copy))?;
    }
    Ok(())
}

#[test]
fn a_copy_with_saved_peers_gives_up() -> Outcome {
    for seed in test_rng_seeds(0..10) {
        let mut cluster = formed("a_copy_with_saved_peers", seed)?;
        let copy = cluster.add_node(cluster.id(3));
        for peer in [0, 1, 2, 4] {
            let (id, address) = (cluster.id(peer), cluster.address(peer));
            cluster.with_node(copy, |node, now| node.add_lost_peer(id, address, now));
        }
        cluster.run_for(30 * SECOND)?;
        let restarts = count(&cluster, |it| matches!(it, Event::MemberRestarted(_)));
        cluster.expect("the member keeps its ID", restarts == 0 && !has_lost(&cluster, 3))?;
        cluster.expect("the copy gives up", has_lost(&cluster, copy))?;
    }
    Ok(())
}

#[test]
fn a_replaced_process_that_cannot_send_does_not_win() -> Outcome {
    for seed in test_rng_seeds(0..10) {
        let mut cluster = formed("a_replaced_process_that_cannot_send", seed)?;
        let next = cluster.add_node(cluster.id(3));
        (0..cluster.len()).for_each(|to| cluster.network.block_link(3, to));
        cluster.join(next, 0);
        cluster.run_for(20 * SECOND)?;
        cluster.network.heal_partitions();
        cluster.run_for(30 * SECOND)?;
        cluster
            .expect("the replacement stays", has_lost(&cluster, 3) && !has_lost(&cluster, next))?;
    }
    Ok(())
}

#[test]
fn of_two_lone_copies_that_join_each_other_one_stays() -> Outcome {
    for seed in test_rng_seeds(0..20) {
        let name = "of_two_lone_copies";
        let mut cluster = Cluster::new(Scenario::new(name, seed, storage::server(8, 0)));
        cluster.add_nodes(1);
        cluster.add_node(cluster.id(0));
        cluster.join(0, 1);
        cluster.join(1, 0);
        cluster.run_for(20 * SECOND)?;
        cluster.expect("one gives up", has_lost(&cluster, 0) != has_lost(&cluster, 1))?;
    }
    Ok(())
}

/// The new process may have the lower incarnation, and must not ack for the previous one.
#[test]
fn a_process_that_leaves_at_once_does_not_keep_its_predecessor_alive() -> Outcome {
    for seed in test_rng_seeds(0..10) {
        let mut cluster = formed("a_process_that_leaves_at_once", seed)?;
        cluster.restart(3);
        cluster.leave(3);
        cluster.expect_within(30 * SECOND, "it is not listed", Cluster::all_tables_agree)?;
    }
    Ok(())
}

/// Prints how often a copy takes the ID if its seed does not list the member.
#[test]
#[ignore = "a measurement"]
fn copies_among_partial_views() -> Outcome {
    let (mut evicted, mut both) = (0, 0);
    for seed in test_rng_seeds(0..20) {
        let scenario = Scenario::new("copies_among_partial_views", seed, storage::server(12, 0));
        let mut cluster = Cluster::new(Scenario { false_deaths_forbidden: false, ..scenario });
        cluster.add_nodes(24);
        cluster.join_all(0);
        cluster.run_for(20 * SECOND)?;
        let copy = cluster.add_node(cluster.id(3));
        cluster.join(copy, 0);
        cluster.run_for(20 * SECOND)?;
        evicted += usize::from(has_lost(&cluster, 3));
        both += usize::from(has_lost(&cluster, 3) == has_lost(&cluster, copy));
    }
    println!("the member lost its ID in {evicted} runs; not exactly one lost in {both}");
    Ok(())
}
