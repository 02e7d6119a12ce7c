//! Clusters with injected faults, in virtual time. The simulator's oracle checks the invariants
//! after every step, and the tests check the behavior of the cluster as a whole.

use std::ops::Range;
use std::time::Duration;

use swim_protocol::{Config, Event, Instant, Lifecycle, NodeId, Stats, Status, Warning};
use swim_sim::{
    CheckLevel, Cluster, Failure, Link, NodeEvent, Scenario, SimStorage, storage, test_rng_seeds,
};

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

const SMALL: SimStorage = storage::server(64, 32);

const LARGE: SimStorage = storage::server(2_048, 32);

/// Creates a converged cluster of `count` nodes.
fn settled(scenario: Scenario, count: usize) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(count);
    cluster.join_all(0);
    let met = cluster.run_until(seconds(60), Cluster::all_tables_complete)?;
    cluster.expect("all nodes converge within a minute", met.is_some())?;
    Ok(cluster)
}

/// Returns the events since `start` that satisfy `predicate`.
fn events_since(
    cluster: &Cluster,
    start: Instant,
    predicate: impl Fn(&NodeEvent) -> bool,
) -> impl Iterator<Item = &NodeEvent> {
    let heard = cluster.events();
    let first = heard.partition_point(|heard| heard.at < start);
    heard[first..].iter().filter(move |heard| predicate(heard))
}

/// Calls `run` for every seed, on two threads.
pub fn for_each_seed(seeds: Range<u64>, run: impl Fn(u64) -> Outcome + Sync) -> Outcome {
    let (run, halves) = (&run, [0, 1].map(|half| seeds.clone().skip(half).step_by(2)));
    std::thread::scope(|scope| {
        let threads = halves.map(|mut half| scope.spawn(move || half.try_for_each(run)));
        threads.into_iter().try_for_each(|thread| match thread.join() {
            Ok(outcome) => outcome,
            Err(panic) => std::panic::resume_unwind(panic),
        })
    })
}

#[test]
#[ignore = "slow"]
fn a_thousand_nodes_that_join_within_a_second_converge_within_a_minute() -> Outcome {
    for_each_seed(test_rng_seeds(1..2), |seed| {
        let name = "a_thousand_nodes_that_join_within_a_second_converge_within_a_minute";
        converge_a_thousand_nodes(Scenario::new(name, seed, LARGE), seconds(60))
    })
}

#[test]
#[ignore = "slow"]
fn a_thousand_nodes_converge_within_two_minutes_at_five_percent_loss() -> Outcome {
    for_each_seed(test_rng_seeds(1..2), |seed| {
        let name = "a_thousand_nodes_converge_within_two_minutes_at_five_percent_loss";
        let link = Link::lan().with_loss(50);
        converge_a_thousand_nodes(
            Scenario { link, ..Scenario::new(name, seed, LARGE) },
            seconds(120),
        )
    })
}

fn converge_a_thousand_nodes(scenario: Scenario, limit: Duration) -> Outcome {
    let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
    cluster.add_nodes(1);
    for node in 1..1_000 {
        cluster.run_for(Duration::from_millis(1))?;
        cluster.add_nodes(1);
        cluster.join(node, 0);
    }
    let met = cluster.run_until(limit, Cluster::all_tables_complete)?;
    println!("1000 nodes met after {met:?}: {}", cluster.run_summary());
    cluster.expect("all views are complete in time", met.is_some())
}

#[test]
#[ignore = "slow"]
fn there_is_no_false_death_in_an_hour_without_faults() -> Outcome {
    run_an_hour_without_faults(test_rng_seeds(1..4))
}

#[test]
#[ignore = "half a minute"]
fn nightly_twenty_seeds_have_no_false_death_in_an_hour_without_faults() -> Outcome {
    run_an_hour_without_faults(1..21)
}

fn run_an_hour_without_faults(seeds: Range<u64>) -> Outcome {
    for_each_seed(seeds, |seed| {
        let name = "there_is_no_false_death_in_an_hour_without_faults";
        let scenario = Scenario::new(name, seed, storage::server(128, 0));
        let mut cluster = settled(Scenario { checks: CheckLevel::Light, ..scenario }, 128)?;
        cluster.run_for(seconds(3_600))?;
        println!("{}", cluster.run_summary());
        let report = cluster.run_summary();
        cluster
            .expect("no node is declared dead", report.counts.deaths + report.false_deaths == 0)?;
        cluster.expect("no node is suspected", report.counts.suspicions == 0)?;
        cluster.expect("every packet is accepted", report.counts.rejected == 0)?;
        cluster.expect("all views agree after an hour", cluster.all_tables_agree())
    })
}

#[test]
fn a_crashed_node_is_declared_dead_at_all_members() -> Outcome {
    let name = "a_crashed_node_is_declared_dead_at_all_members";
    for_each_seed(test_rng_seeds(1..5), |seed| {
        let mut cluster = settled(Scenario::new(name, seed, storage::server(128, 0)), 128)?;
        cluster.run_for(seconds(10))?;
        let (killed, killed_at) = (cluster.id(77), cluster.now());
        cluster.crash_host(77);
        cluster.run_for(seconds(90))?;
        let declared = |heard: &NodeEvent| heard.is_death_of(killed);
        let mut delays: Vec<Duration> = events_since(&cluster, killed_at, declared)
            .map(|heard| heard.at.saturating_duration_since(killed_at))
            .collect();
        delays.sort_unstable();
        cluster.expect("every survivor says so once", delays.len() == 127)?;
        cluster.expect("it had time to refute", delays[0] > Config::lan().pause_tolerance)?;
        let (half, all) = (delays[63], delays[126]);
        println!("seed {seed}: dead for half after {half:?}, for all {all:?}");
        cluster
            .expect("no other node is declared dead", cluster.run_summary().counts.deaths == 127)?;
        cluster.expect("the survivors agree", cluster.all_tables_agree())
    })
}

#[test]
fn suspects_refute_on_a_lossy_network() -> Outcome {
    for_each_seed(test_rng_seeds(1..3), |seed| {
        let name = "suspects_refute_on_a_lossy_network";
        let scenario = Scenario { max_drift_ppm: 50, ..Scenario::new(name, seed, SMALL) };
        let mut cluster = settled(scenario, 32)?;
        let duplication_permille = 50;
        cluster.network.link = Link { duplication_permille, ..Link::lan().with_loss(100) };
        for paused in 0..32 {
            cluster.freeze(paused, seconds(2));
            cluster.run_for(seconds(10))?;
        }
        let report = cluster.run_summary();
        println!("{report}");
        let recovered = cluster.sum_stat(|stats| stats.recovered);
        cluster.expect("some are suspected and recover", recovered > 0)?;
        cluster
            .expect("no node is declared dead", report.counts.deaths + report.false_deaths == 0)?;
        cluster.network.link = Link::lan();
        let agreed = cluster.run_until(seconds(60), Cluster::all_tables_agree)?;
        cluster.expect("all views agree", agreed.is_some())
    })
}

#[test]
fn a_cluster_joins_and_detects_crashes_with_short_datagrams() -> Outcome {
    let name = "a_cluster_joins_and_detects_crashes_with_short_datagrams";
    for seed in test_rng_seeds(1..2) {
        let max_latency = Duration::from_millis(800);
        let link = Link { max_latency, ..Link::lan().with_loss(100) };
        let config = Config::radio();
        let scenario = Scenario::new(name, seed, storage::embedded(32, 16));
        let mut cluster = Cluster::new(Scenario { link, config, ..scenario });
        cluster.add_nodes(32);
        cluster.join_all(0);
        cluster.set_metadata(3, b"a radio");
        let met = cluster.run_until(seconds(1_800), Cluster::all_tables_agree)?;
        println!("seed {seed}: met after {met:?}");
        cluster.expect("all meet within half an hour", met.is_some())?;
        let killed = cluster.id(9);
        cluster.crash_host(9);
        cluster.run_for(seconds(1_800))?;
        let mut survivors = cluster.live_nodes();
        let buried =
            survivors.all(|node| cluster.status_seen_by(node, 9).is_none_or(|s| !s.is_live()));
        cluster.expect("the dead are dead within half an hour", buried)?;
        println!("{killed}: {}", cluster.run_summary());
    }
    Ok(())
}

/// Runs 110 seconds with packet loss, metadata changes, a crash, a restart, a leave and a rejoin.
/// Returns the trace hash.
fn run_eventful_scenario(
    name: &'static str,
    seed: u64,
    storage: SimStorage,
) -> Result<u64, Failure> {
    let link = Link { duplication_permille: 20, ..Link::lan().with_loss(50) };
    let scenario = Scenario { link, max_drift_ppm: 100, ..Scenario::new(name, seed, storage) };
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(24);
    cluster.join_all(0);
    cluster.run_for(seconds(20))?;
    cluster.set_metadata(3, b"sixteen bytes ..");
    cluster.run_for(seconds(10))?;
    cluster.crash_host(5);
    cluster.leave(6);
    cluster.run_for(seconds(40))?;
    cluster.restart(5);
    cluster.join(5, 9);
    cluster.rejoin(6);
    cluster.set_metadata(3, b"");
    cluster.run_for(seconds(40))?;
    Ok(cluster.trace_hash())
}

#[test]
fn the_trace_is_determined_by_the_seed() -> Outcome {
    let name = "the_trace_is_determined_by_the_seed";
    for seed in test_rng_seeds(1..3) {
        let trace = run_eventful_scenario(name, seed, SMALL)?;
        assert_eq!(trace, run_eventful_scenario(name, seed, SMALL)?, "seed {seed}");
        assert_ne!(trace, run_eventful_scenario(name, seed + 1_000, SMALL)?, "seed {seed}");
    }
    Ok(())
}

#[test]
fn two_halves_merge_after_a_partition() -> Outcome {
    partition_and_heal("two_halves_merge_after_a_partition", seconds(90), |cluster| {
        let apart = (0..16).all(|node| cluster.node(node).is_some_and(|n| n.live_count() == 8));
        cluster.expect("each half holds the other for dead", apart)
    })
}

/// All nodes joined through node 0.
#[test]
fn halves_merge_through_a_seed_after_their_tombstones_expired() -> Outcome {
    let name = "halves_merge_through_a_seed_after_their_tombstones_expired";
    partition_and_heal(name, seconds(900), |cluster| {
        cluster.expect("all tombstones are reaped", cluster.member_table(9).len() == 8)
    })
}

fn partition_and_heal(
    name: &'static str,
    apart: Duration,
    are_apart: impl Fn(&Cluster) -> Outcome,
) -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let mut cluster = settled(Scenario::new(name, seed, SMALL), 16)?;
        cluster.network.partition(&[&[0, 1, 2, 3, 4, 5, 6, 7]]);
        cluster.run_for(apart)?;
        are_apart(&cluster)?;
        cluster.network.heal_partitions();
        let healed = cluster.run_until(seconds(180), Cluster::all_tables_agree)?;
        println!("seed {seed}: one cluster again after {healed:?}");
        cluster.expect("the halves are one again", healed.is_some())?;
    }
    Ok(())
}

#[test]
fn a_restarted_seed_is_found_by_the_members_that_it_admitted() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let name = "a_restarted_seed_is_found_by_the_members_that_it_admitted";
        let mut cluster = settled(Scenario::new(name, seed, SMALL), 8)?;
        cluster.crash_host(0);
        cluster.run_for(seconds(60))?;
        cluster.restart(0);
        let met = cluster.run_until(seconds(120), Cluster::all_tables_agree)?;
        println!("seed {seed}: all know it again after {met:?}");
        cluster.expect("all know it again", met.is_some())?;
    }
    Ok(())
}

#[test]
fn relays_keep_a_member_alive_without_direct_links() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let name = "relays_keep_a_member_alive_without_direct_links";
        let mut cluster = settled(Scenario::new(name, seed, SMALL), 16)?;
        cluster.network.block_link(3, 4);
        cluster.run_for(seconds(120))?;
        println!("{}", cluster.run_summary());
        cluster.expect(
            "one blocked direction causes no death",
            cluster.run_summary().counts.deaths == 0,
        )?;
        cluster.network.heal_partitions();
        let healed = cluster.run_until(seconds(60), Cluster::all_tables_agree)?;
        cluster.expect("all views agree", healed.is_some())?;
    }
    Ok(())
}

#[test]
fn a_member_that_cannot_send_dies_and_returns_when_it_can() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let name = "a_member_that_cannot_send_dies_and_returns_when_it_can";
        let mut cluster = settled(Scenario::new(name, seed, SMALL), 16)?;
        for other in (0..16).filter(|&other| other != 5) {
            cluster.network.block_link(5, other);
        }
        cluster.run_for(seconds(60))?;
        let mut others = (0..16).filter(|&other| other != 5);
        let dead = others.all(|other| cluster.status_seen_by(other, 5) == Some(Status::Dead));
        cluster.expect("a mute member is dead to all others", dead)?;
        cluster.network.heal_partitions();
        let healed = cluster.run_until(seconds(120), Cluster::all_tables_agree)?;
        println!("seed {seed}: back after {healed:?}");
        cluster.expect("it comes back", healed.is_some())?;
    }
    Ok(())
}

#[test]
fn a_paused_process_returns() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let scenario = Scenario::new("a_paused_process_returns", seed, SMALL);
        let mut cluster = settled(scenario, 16)?;
        cluster.freeze(5, seconds(20));
        cluster.run_for(seconds(20))?;
        let woken_at = cluster.now();
        let back = cluster.run_until(seconds(60), Cluster::all_tables_agree)?;
        println!("seed {seed}: back after {back:?}: {}", cluster.run_summary());
        cluster.expect("all views agree again", back.is_some())?;
        let frozen = cluster.id(5);
        let accused = events_since(
            &cluster,
            woken_at,
            |heard| matches!(heard.event, Event::MemberDead { id, .. } if id != frozen),
        );
        cluster.expect("the paused node declares no node dead", accused.count() == 0)?;
    }
    Ok(())
}

#[test]
fn a_restarted_member_exceeds_its_former_incarnation() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let scenario =
            Scenario::new("a_restarted_member_exceeds_its_former_incarnation", seed, SMALL);
        let mut cluster = settled(scenario, 12)?;
        cluster.leave(4);
        cluster.run_for(seconds(10))?;
        cluster.rejoin(4);
        cluster.run_for(seconds(10))?;
        let former = cluster.node(4).map(|node| node.incarnation());
        cluster.expect(
            "its first life ends above incarnation 0",
            former.is_some_and(|it| it.number() > 0),
        )?;
        let (restarted, restarted_at) = (cluster.id(4), cluster.now());
        cluster.restart(4);
        cluster.join(4, 0);
        let agreed = cluster.run_until(seconds(30), Cluster::all_tables_agree)?;
        cluster.expect("all views agree", agreed.is_some())?;
        let latter = cluster.node(4).map(|node| node.incarnation());
        cluster.expect("the new life outranks the old one", latter > former)?;
        let mut told = vec![false; cluster.len()];
        for heard in events_since(&cluster, restarted_at, |heard| {
            let returned = [Event::MemberRestarted(restarted), Event::MemberJoined(restarted)];
            returned.contains(&heard.event)
        }) {
            told[heard.node] = true;
        }
        told[4] = true;
        cluster.expect("all nodes report the restart", told.iter().all(|told| *told))?;
    }
    Ok(())
}

#[test]
fn a_member_restarted_elsewhere_is_found_at_its_new_address() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let name = "a_member_restarted_elsewhere_is_found_at_its_new_address";
        let mut cluster = settled(Scenario::new(name, seed, SMALL), 12)?;
        cluster.crash_host(4);
        cluster.change_address(4);
        cluster.restart(4);
        cluster.join(4, 0);
        let agreed = cluster.run_until(seconds(60), Cluster::all_tables_agree)?;
        cluster.expect("all views agree", agreed.is_some())?;
        let member = cluster.node(9).and_then(|node| node.member(cluster.id(4)));
        let address = member.and_then(|member| member.address);
        cluster.expect("others know where it is", address == Some(cluster.address(4)))?;
        cluster.expect("no node was declared dead", cluster.run_summary().counts.deaths == 0)?;
    }
    Ok(())
}

#[test]
fn a_leave_is_reported_as_a_leave_by_all_members() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let scenario = Scenario::new("a_leave_is_reported_as_a_leave_by_all_members", seed, SMALL);
        let mut cluster = settled(scenario, 32)?;
        let (leaver, left_at) = (cluster.id(7), cluster.now());
        cluster.leave(7);
        let departed = cluster.run_until(seconds(3), |cluster| {
            cluster.node(7).is_some_and(|node| node.lifecycle() == Lifecycle::Left)
        })?;
        println!("seed {seed}: departed after {departed:?}");
        cluster.expect("the goodbye ends", departed.is_some())?;
        cluster.crash_host(7);
        cluster.run_for(seconds(60))?;
        let left =
            events_since(&cluster, left_at, |heard| heard.event == Event::MemberLeft(leaver));
        cluster.expect("all nodes report the leave once", left.count() == 31)?;
        cluster.expect(
            "the leave is not reported as a death",
            cluster.run_summary().counts.deaths == 0,
        )?;
        let everywhere =
            cluster.live_nodes().all(|n| cluster.status_seen_by(n, 7) == Some(Status::Left));
        cluster.expect("all nodes list it as left", everywhere)?;
    }
    Ok(())
}

#[test]
fn a_member_that_left_can_return() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let mut cluster = settled(Scenario::new("a_member_that_left_can_return", seed, SMALL), 12)?;
        cluster.leave(7);
        cluster.run_for(seconds(20))?;
        let without = cluster.live_nodes().count() == 11 && cluster.all_tables_agree();
        cluster.expect("the others go on without it", without)?;
        let (leaver, back_at) = (cluster.id(7), cluster.now());
        cluster.rejoin(7);
        let back = cluster.run_until(seconds(30), Cluster::all_tables_agree)?;
        cluster.expect("it is back everywhere", back.is_some())?;
        let joined =
            events_since(&cluster, back_at, |heard| heard.event == Event::MemberJoined(leaver));
        cluster.expect("all others are told once", joined.count() == 11)?;
    }
    Ok(())
}

#[test]
fn one_of_two_nodes_with_the_same_id_goes_silent() -> Outcome {
    let name = "one_of_two_nodes_with_the_same_id_goes_silent";
    for seed in test_rng_seeds(1..6) {
        let mut cluster = settled(Scenario::new(name, seed, SMALL), 12)?;
        let duplicates = [3, cluster.add_node(cluster.id(3))];
        cluster.join(duplicates[1], 0);
        cluster.run_for(seconds(60))?;
        let lifecycle = duplicates.map(|node| cluster.node(node).map(|node| node.lifecycle()));
        let silenced = lifecycle.map(|lifecycle| lifecycle == Some(Lifecycle::IdLost));
        cluster.expect("one of the two falls silent", silenced[0] != silenced[1])?;
        for (node, silenced) in duplicates.into_iter().zip(silenced) {
            let mut verdicts = cluster.events().iter().filter_map(|heard| match heard.event {
                Event::IdDefended { .. } if heard.node == node => Some(true),
                Event::IdLost { .. } if heard.node == node => Some(false),
                _ => None,
            });
            cluster.expect("both are told how it ends", verdicts.next_back() == Some(!silenced))?;
        }
        cluster.expect("the others keep one of them", cluster.all_tables_agree())?;
        let packets =
            duplicates.map(|node| cluster.node(node).map(|node| node.stats().packets_sent));
        let reached = duplicates.map(|node| cluster.node(node).map(|node| node.incarnation()));
        cluster.run_for(seconds(120))?;
        let loser = usize::from(silenced[1]);
        let sent_later = cluster.node(duplicates[loser]).map(|node| node.stats().packets_sent);
        // Once a second, the loser asks its seed and the winner who has the ID.
        let queries = sent_later.zip(packets[loser]).map(|(later, before)| later - before);
        let sent_only_queries = queries.is_some_and(|queries| (238..=242).contains(&queries));
        cluster.expect("the loser says nothing more to the others", sent_only_queries)?;
        let reached_later =
            duplicates.map(|node| cluster.node(node).map(|node| node.incarnation()));
        cluster.expect("incarnations stay where they are", reached_later == reached)?;
        println!("seed {seed}: loser {loser} at {reached:?}");
        let bounded = reached.iter().flatten().all(|reached| reached.number() <= 8);
        cluster.expect("incarnations do not climb", bounded)?;
    }
    Ok(())
}

#[test]
fn a_table_for_eight_members_in_a_cluster_of_twelve_is_reported_as_full_once() -> Outcome {
    let name = "a_table_for_eight_members_in_a_cluster_of_twelve_is_reported_as_full_once";
    for seed in test_rng_seeds(1..4) {
        let mut cluster = Cluster::new(Scenario::new(name, seed, storage::server(64, 16)));
        cluster.add_nodes(4);
        let id = cluster.random_id();
        cluster.add_node_with_storage(id, storage::embedded(8, 0));
        cluster.add_nodes(7);
        cluster.join_all(0);
        cluster.set_metadata(2, b"does not fit");
        cluster.run_for(seconds(120))?;
        let crowded =
            cluster.node(4).is_some_and(|n| n.live_count() == 8 && n.members().count() == 8);
        cluster.expect("the small table is full of live members", crowded)?;
        let said = cluster
            .events()
            .iter()
            .filter(|heard| heard.event == Event::Warning(Warning::TableFull));
        let said: Vec<usize> = said.map(|heard| heard.node).collect();
        cluster.expect("only this node reports it, once", said == [4])?;
        cluster.expect("no node is declared dead", cluster.run_summary().counts.deaths == 0)?;
        let metadata = cluster.node(9).and_then(|node| node.member(cluster.id(2)));
        let metadata = metadata.map(|member| member.metadata);
        cluster.expect("the others have the metadata", metadata == Some(b"does not fit"))?;
    }
    Ok(())
}

#[test]
fn an_invalid_config_fails_the_run() {
    let name = "an_invalid_config_fails_the_run";
    let config = Config::lan().with_gossip_nodes(0);
    let mut cluster = Cluster::new(Scenario { config, ..Scenario::new(name, 1, SMALL) });
    cluster.add_node(NodeId::new(1));
    let failure = cluster.run_for(SECOND).expect_err("no node was made");
    assert!(failure.to_string().contains("scenario's configuration is invalid"), "{failure}");
}

/// A burst of changes on embedded devices: a third of them crash, with 20% packet loss.
#[test]
fn fixed_tables_have_capacity_for_a_burst_of_changes() -> Outcome {
    let name = "fixed_tables_have_capacity_for_a_burst_of_changes";
    // With `radio`, the share of refused relays varies too much to be judged by one run.
    for (seeds, config) in [(1..2, Config::lan()), (2..12, Config::radio())] {
        let (mut relayed, mut refused, mut probes, mut skipped) = (0, 0, 0, 0);
        for seed in seeds {
            let link = Link::lan().with_loss(200);
            let scenario =
                Scenario { link, config, ..Scenario::new(name, seed, storage::embedded(32, 0)) };
            let mut cluster = Cluster::new(scenario);
            cluster.add_nodes(24);
            cluster.join_all(0);
            cluster.run_for(seconds(300))?;
            (12..20).for_each(|node| cluster.crash_host(node));
            cluster.run_for(seconds(600))?;
            let total = |counter: fn(&Stats) -> u64| cluster.sum_stat(counter);
            cluster.expect("no packet is dropped", total(|stats| stats.outbox_full) == 0)?;
            probes += total(|stats| stats.probes);
            skipped += total(|stats| stats.probes_skipped);
            relayed += total(|stats| stats.relays);
            refused += total(|stats| stats.relays_rejected);
            let buried = cluster.live_nodes().all(|node| {
                (12..20).all(|dead| {
                    cluster.status_seen_by(node, dead).is_none_or(|status| !status.is_live())
                })
            });
            cluster.expect("all the dead are known to be", buried)?;
            println!("{}", cluster.run_summary());
        }
        assert!(refused < relayed / 3, "{relayed} pings relayed, {refused} refused");
        // In about one run of ten, one device finds both of its slots for probes busy once.
        assert!(skipped <= probes / 5_000, "{probes} probes, {skipped} left out");
    }
    Ok(())
}

/// A node that has left still acks pings, but sends no nacks about other members. An isolated node
/// pings the member that acked most recently, which for some seeds is the one that left.
#[test]
fn the_last_member_detects_crashes_while_a_departed_node_still_acks() -> Outcome {
    let name = "the_last_member_detects_crashes_while_a_departed_node_still_acks";
    for seed in test_rng_seeds(1..11) {
        let scenario = Scenario::new(name, seed, SMALL);
        let config = Config::local().with_isolation_timeout(Duration::ZERO);
        let mut cluster = settled(Scenario { config, ..scenario }, 4)?;
        cluster.run_for(seconds(10))?;
        (0..2).for_each(|node| cluster.crash_host(node));
        cluster.leave(2);
        let all_detected = |cluster: &Cluster| {
            (0..2).all(|node| cluster.status_seen_by(3, node) == Some(Status::Dead))
        };
        let detected = cluster.run_until(seconds(240), all_detected)?;
        cluster.expect("the last member detects both crashes", detected.is_some())?;
    }
    Ok(())
}
