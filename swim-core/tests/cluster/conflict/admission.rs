//! Admission of new processes: wrong addresses, duplicates, and replacements.

use std::time::Duration;

use swim_protocol::unstable::NodeExt;
use swim_protocol::{Event, Lifecycle, Node, Warning};
use swim_sim::{Cluster, EpochSource, Failure, Link, Scenario, address, storage, test_rng_seeds};

type Outcome<T = ()> = Result<T, Failure>;

const SECOND: Duration = Duration::from_secs(1);

fn formed(name: &'static str, seed: u64) -> Outcome<Cluster> {
    let storage =
        if seed.is_multiple_of(2) { storage::server(16, 8) } else { storage::embedded(16, 8) };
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
    count(cluster, |it| matches!(it, Event::Warning(Warning::AddressUnreachable { .. }))) > 0
}

fn has_lost(cluster: &Cluster, node: usize) -> bool {
    cluster.node(node).map(Node::lifecycle) == Some(Lifecycle::IdLost)
}

#[test]
fn a_node_with_a_wrong_address_is_told_and_never_listed() -> Outcome {
    for seed in test_rng_seeds(0..10) {
        let mut cluster = formed("a_node_with_a_wrong_address", seed)?;
        cluster.add_nodes(1);
        cluster.with_node(5, |node, now| node.set_address(address(9_999), now));
        cluster.join(5, 0);
        let time = cluster.run_until(5 * SECOND, is_told_of_wrong_address)?;
        cluster.expect("it is told", time.is_some())?;
        cluster.run_for(20 * SECOND)?;
        cluster.expect(
            "no member lists it",
            count(&cluster, |it| matches!(it, Event::MemberJoined(_))) == 0,
        )?;
        let right = cluster.address(5);
        cluster.with_node(5, |node, now| node.set_address(right, now));
        cluster.expect_within(20 * SECOND, "it joins", Cluster::all_tables_agree)?;
    }
    Ok(())
}

#[test]
fn a_member_that_sets_a_wrong_address_is_told() -> Outcome {
    for (seed, member) in test_rng_seeds(0..10).zip([0, 0, 3, 3].into_iter().cycle()) {
        let mut cluster = formed("a_member_that_sets_a_wrong_address", seed)?;
        cluster.with_node(member, |node, now| node.set_address(address(9_999), now));
        cluster.expect_within(10 * SECOND, "it is told", is_told_of_wrong_address)?;
        let id = cluster.id(member);
        let mut others = (0..5).filter(|&it| it != member).filter_map(|it| cluster.node(it));
        let is_listed = others.any(|it| it.member(id).unwrap().address == Some(address(9_999)));
        cluster.expect("no member lists the wrong address", !is_listed)?;
    }
    Ok(())
}

#[test]
fn a_multi_homed_node_is_not_told_that_it_is_unreachable() -> Outcome {
    let mut told = 0;
    for seed in test_rng_seeds(0..40) {
        let mut cluster = formed("a_multi_homed_node_is_not_told", seed)?;
        cluster.network.link = Link::lan().with_loss(200);
        cluster.add_nodes(1);
        cluster.make_multi_homed(5);
        cluster.join(5, 0);
        cluster.expect_within(30 * SECOND, "it joins", Cluster::all_tables_complete)?;
        told += usize::from(is_told_of_wrong_address(&cluster));
    }
    assert_eq!(told, 0);
    Ok(())
}

#[test]
fn a_replacement_is_listed_within_a_second_or_two() -> Outcome {
    for (kind, limit) in [("same address", SECOND), ("new port", SECOND), ("new host", 2 * SECOND)]
    {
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
            let time = cluster.run_until(limit, Cluster::all_tables_agree)?;
            cluster.expect("all list it", time.is_some())?;
        }
    }
    Ok(())
}

/// The two processes reach all other members.
#[test]
fn a_duplicate_that_cannot_reach_the_member_gives_up() -> Outcome {
    for seed in test_rng_seeds(0..10) {
        let mut cluster = formed("a_duplicate_that_cannot_reach_the_member", seed)?;
        let duplicate = cluster.add_node(cluster.id(3));
        cluster.network.block_link(duplicate, 3);
        cluster.network.block_link(3, duplicate);
        cluster.join(duplicate, 0);
        cluster.run_for(100 * SECOND)?;
        let restarts = count(&cluster, |it| matches!(it, Event::MemberRestarted(_)));
        cluster.expect("the member keeps its ID", restarts == 0 && !has_lost(&cluster, 3))?;
        cluster.expect("the duplicate gives up", has_lost(&cluster, duplicate))?;
    }
    Ok(())
}

#[test]
fn a_duplicate_with_saved_peers_gives_up() -> Outcome {
    for seed in test_rng_seeds(0..10) {
        let mut cluster = formed("a_duplicate_with_saved_peers", seed)?;
        let duplicate = cluster.add_node(cluster.id(3));
        for peer in [0, 1, 2, 4] {
            let (id, address) = (cluster.id(peer), cluster.address(peer));
            cluster.with_node(duplicate, |node, now| node.add_saved_peer(id, address, now));
        }
        cluster.run_for(30 * SECOND)?;
        let restarts = count(&cluster, |it| matches!(it, Event::MemberRestarted(_)));
        cluster.expect("the member keeps its ID", restarts == 0 && !has_lost(&cluster, 3))?;
        cluster.expect("the duplicate gives up", has_lost(&cluster, duplicate))?;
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
fn of_two_lone_duplicates_that_join_each_other_one_stays() -> Outcome {
    for seed in test_rng_seeds(0..20) {
        let name = "of_two_lone_duplicates";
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
        cluster.set_epoch_source(EpochSource::Constant(0));
        cluster.restart(3);
        cluster.leave(3);
        cluster.expect_within(30 * SECOND, "it is not listed", Cluster::all_tables_agree)?;
    }
    Ok(())
}

/// The seed may not list the member, in which case the duplicate is admitted and wins.
#[test]
fn one_of_two_duplicates_stays_among_partial_views() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        let name = "one_of_two_duplicates_stays_among_partial_views";
        let scenario = Scenario::new(name, seed, storage::server(12, 0));
        let mut cluster = Cluster::new(Scenario { false_deaths_forbidden: false, ..scenario });
        cluster.add_nodes(24);
        cluster.join_all(0);
        cluster.run_for(20 * SECOND)?;
        let duplicate = cluster.add_node(cluster.id(3));
        cluster.join(duplicate, 0);
        cluster.run_for(20 * SECOND)?;
        cluster.expect("one gives up", has_lost(&cluster, 3) != has_lost(&cluster, duplicate))?;
    }
    Ok(())
}

/// Starts a duplicate of member 3, and returns it once it has lost the ID.
fn add_loser(cluster: &mut Cluster) -> Outcome<usize> {
    let duplicate = cluster.add_node(cluster.id(3));
    cluster.join(duplicate, 0);
    cluster
        .expect_within(SECOND, "the duplicate gives up", |cluster| has_lost(cluster, duplicate))?;
    Ok(duplicate)
}

#[test]
fn a_replaced_member_owns_nothing() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        let mut cluster = formed("a_replaced_member_owns_nothing", seed)?;
        cluster.set_epoch_source(EpochSource::Increasing);
        cluster.freeze(3, 20 * SECOND);
        cluster.run_for(15 * SECOND)?;
        let next = cluster.add_node(cluster.id(3));
        cluster.join(next, 0);
        cluster.run_for(7 * SECOND)?;

        let loser = cluster.node(3).unwrap();
        assert!(has_lost(&cluster, 3) && !loser.is_synchronized());
        assert_eq!((loser.members().count(), loser.healthy_members(|_| true).count()), (1, 0));
        assert_eq!(count(&cluster, |it| matches!(it, Event::MemberForgotten(_))), 4);
        let holder = loser.id_holder().unwrap();
        assert_eq!(holder.address, cluster.address(next));
        assert!(holder.confirmed_at > holder.lost_at);
    }
    Ok(())
}

#[test]
fn a_loser_takes_the_id_soon_after_the_winner_is_listed_as_gone() -> Outcome {
    for seed in test_rng_seeds(0..12) {
        let mut cluster = formed("a_loser_takes_the_id_soon", seed)?;
        let duplicate = add_loser(&mut cluster)?;
        cluster.run_for(2 * SECOND)?;
        match seed % 3 {
            0 => cluster.leave(3),
            1 => cluster.kill_process(3),
            _ => cluster.crash_host(3),
        }
        cluster.expect_within(10 * SECOND, "the seed notices", |cluster| {
            cluster.status_seen_by(0, 3).is_some_and(|it| !it.is_live())
                || !has_lost(cluster, duplicate)
        })?;
        cluster.expect_within(3 * SECOND, "the duplicate is a member", |cluster| {
            cluster.is_running_member(duplicate)
                && cluster.all_tables_agree()
                && cluster.node(duplicate).is_some_and(Node::is_synchronized)
        })?;
    }
    Ok(())
}

#[test]
fn silence_does_not_return_the_id() -> Outcome {
    let mut cluster = formed("silence_does_not_return_the_id", 0)?;
    let duplicate = add_loser(&mut cluster)?;
    cluster.network.partition(&[&[duplicate]]);
    cluster.run_for(1_500 * SECOND)?;
    cluster.expect("it waits while it is cut off", has_lost(&cluster, duplicate))?;
    cluster.network.heal_partitions();
    cluster.network.block_link(duplicate, 3);
    cluster.run_for(60 * SECOND)?;
    cluster.expect("it waits while the winner is listed", has_lost(&cluster, duplicate))
}

#[test]
fn a_loser_that_has_missed_the_winners_tombstone_takes_the_id() -> Outcome {
    let mut cluster = formed("a_loser_that_has_missed_the_winners_tombstone", 0)?;
    let duplicate = add_loser(&mut cluster)?;
    cluster.network.partition(&[&[duplicate]]);
    cluster.kill_process(3);
    cluster.run_for(700 * SECOND)?;
    cluster.network.heal_partitions();
    cluster.expect_within(5 * SECOND, "the duplicate is a member", |cluster| {
        cluster.is_running_member(duplicate) && cluster.all_tables_agree()
    })
}

#[test]
fn a_seed_that_is_leaving_does_not_let_a_duplicate_in() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        let mut cluster = formed("a_seed_that_is_leaving_does_not_let_a_duplicate_in", seed)?;
        cluster.set_epoch_source(EpochSource::Increasing);
        let duplicate = cluster.add_node(cluster.id(3));
        cluster.leave(1);
        cluster.join(duplicate, 1);
        cluster.run_for(10 * SECOND)?;
        let restarts = count(&cluster, |it| matches!(it, Event::MemberRestarted(_)));
        cluster.expect("the member keeps its ID", restarts == 0 && !has_lost(&cluster, 3))?;
    }
    Ok(())
}

#[test]
fn a_loser_that_has_left_stays_out() -> Outcome {
    let mut cluster = formed("a_loser_that_has_left_stays_out", 0)?;
    let duplicate = add_loser(&mut cluster)?;
    cluster.leave(duplicate);
    cluster.kill_process(3);
    let sent = cluster.node_traffic(duplicate).packets_out;
    cluster.join(1, duplicate);
    cluster.run_for(20 * SECOND)?;
    assert_eq!(cluster.node(duplicate).unwrap().lifecycle(), Lifecycle::Left);
    assert_eq!(cluster.node_traffic(duplicate).packets_out, sent);
    Ok(())
}

#[test]
fn duplicates_that_join_through_each_other_all_give_up() -> Outcome {
    let mut cluster = formed("duplicates_that_join_through_each_other", 0)?;
    cluster.set_epoch_source(EpochSource::Increasing);
    let duplicates = [0; 3].map(|_| cluster.add_node(cluster.id(3)));
    for duplicate in duplicates {
        cluster.join(duplicate, duplicates[0]);
        cluster.join(duplicate, 0);
    }
    cluster.run_for(5 * SECOND)?;
    cluster.take_events();
    cluster.run_for(20 * SECOND)?;
    cluster
        .expect("they wait", duplicates.iter().all(|&duplicate| has_lost(&cluster, duplicate)))?;
    cluster.expect("nothing is reported", cluster.events().is_empty())
}

/// Long and varying delays make their checks cross, so that both can lose at first.
#[test]
fn two_rivals_do_not_both_stop_for_good() -> Outcome {
    for seed in test_rng_seeds(0..100) {
        let name = "two_rivals_do_not_both_stop_for_good";
        let scenario = Scenario::new(name, seed, storage::server(8, 0));
        let link = Link { max_latency: Duration::from_millis(300), ..Link::lan().with_loss(200) };
        let mut cluster = Cluster::new(Scenario { link, ..scenario });
        cluster.add_nodes(1);
        cluster.add_node(cluster.id(0));
        cluster.join(0, 1);
        cluster.join(1, 0);
        cluster.run_for(60 * SECOND)?;
        cluster.expect("one has the ID", has_lost(&cluster, 0) != has_lost(&cluster, 1))?;
    }
    Ok(())
}

/// Returns a cluster whose first member, the seed, has backed off by seconds.
fn backed_off(name: &'static str) -> Outcome<Cluster> {
    let mut cluster = formed(name, 0)?;
    cluster.network.link.loss_permille = 600;
    let has_backed_off = |it: &Cluster| it.node(0).unwrap().congestion_backoff() >= 6 * SECOND;
    let time = cluster.run_until(5_000 * SECOND, has_backed_off)?;
    cluster.expect("the seed backs off", time.is_some())?;
    cluster.heal_and_converge()?;
    cluster.take_events();
    Ok(cluster)
}

#[test]
fn a_seed_that_has_backed_off_admits_a_replacement_after_one_ack_timeout() -> Outcome {
    let mut cluster = backed_off("a_seed_that_has_backed_off_admits")?;
    cluster.crash_host(4);
    cluster.change_address(4);
    cluster.restart(4);
    cluster.join(4, 0);
    let time = cluster.run_until(60 * SECOND, |it| it.node(4).unwrap().live_count() > 1)?;
    cluster.expect("it is admitted", time.is_some_and(|time| time < 9 * SECOND))
}

#[test]
fn a_duplicate_gives_way_to_a_holder_behind_a_long_queue() -> Outcome {
    let mut cluster = backed_off("a_duplicate_gives_way_to_a_holder")?;
    cluster.delay_reads(4, 3 * SECOND..3 * SECOND);
    let duplicate = cluster.add_node(cluster.id(4));
    cluster.join(duplicate, 0);
    cluster.run_for(10 * SECOND)?;
    cluster.expect("the holder stays", has_lost(&cluster, duplicate) && !has_lost(&cluster, 4))
}

#[test]
fn a_firewalled_port_gets_one_warning_that_names_it() -> Outcome {
    for seed in test_rng_seeds(0..20) {
        let mut cluster = formed("a_firewalled_port_gets_one_warning_that_names_it", seed)?;
        cluster.add_nodes(1);
        cluster.firewall_port(5, &[0, 1, 2, 3, 4]);
        cluster.join(5, 0);
        cluster.join(5, 1);
        cluster.expect_within(10 * SECOND, "it is told", is_told_of_wrong_address)?;
        cluster.run_for(100 * SECOND)?;
        let warnings = count(&cluster, |event| {
            matches!(event, Event::Warning(Warning::AddressUnreachable { advertised, .. })
                if *advertised == cluster.address(5))
        });
        cluster.expect("it is told once", warnings == 1)?;
        let admissions = count(&cluster, |it| matches!(it, Event::JoinAccepted { .. }));
        cluster.expect("it does not believe that it has joined", admissions == 0)?;
        cluster.firewall_port(5, &[]);
        cluster.expect_within(
            30 * SECOND,
            "it joins once the port is open",
            Cluster::all_tables_agree,
        )?;
    }
    Ok(())
}

#[test]
fn a_member_that_one_seed_reaches_only_through_relays_is_not_told_of_a_wrong_address() -> Outcome {
    for seed in test_rng_seeds(0..20) {
        let mut cluster = formed("a_member_that_one_seed_reaches_only_through_relays", seed)?;
        cluster.add_nodes(1);
        if seed % 4 >= 2 {
            cluster.make_multi_homed(5);
        }
        cluster.firewall_port(5, &[0]);
        cluster.join(5, 0);
        cluster.join(5, 1);
        cluster.run_for(100 * SECOND)?;
        cluster.expect("it is a member", cluster.all_tables_agree())?;
        cluster.expect("it gets no warning", !is_told_of_wrong_address(&cluster))?;
    }
    Ok(())
}

#[test]
fn a_holder_whose_rtt_exceeds_the_longest_ack_timeout_keeps_its_id() -> Outcome {
    for seed in test_rng_seeds(0..10) {
        let mut cluster = formed("a_holder_whose_rtt_exceeds_the_longest_ack_timeout", seed)?;
        let slow = Link { min_latency: 2 * SECOND, max_latency: 2 * SECOND, ..Link::lan() };
        for other in 0..6 {
            cluster.network.set_link(4, other, slow);
            cluster.network.set_link(other, 4, slow);
        }
        cluster.run_for(120 * SECOND)?;
        let duplicate = cluster.add_node(cluster.id(4));
        cluster.join(duplicate, 0);
        cluster.run_for(60 * SECOND)?;
        cluster.expect(
            "the duplicate gives way",
            has_lost(&cluster, duplicate) && !has_lost(&cluster, 4),
        )?;
    }
    Ok(())
}
