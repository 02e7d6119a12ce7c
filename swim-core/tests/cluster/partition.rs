//! Network partitions: what members report while they last, and how tables converge afterwards.

use std::ops::Range;
use std::time::Duration;

use swim_protocol::internals::LOST_PEER_TIMEOUT;
use swim_protocol::storage::MAX_LOST_PEERS;
use swim_protocol::unstable::NodeExt;
use swim_protocol::{Config, Event, Node, NodeId, Status, Warning};
use swim_sim::{
    CheckLevel, Cluster, Failure, Link, Name, NodeEvent, Operation, Scenario, Setup, SimAddress,
    SimStorage, storage, test_rng_seeds,
};

type Outcome = Result<(), Failure>;

/// Longer than a node in a cluster of eight takes to give up on all the others, and longer than the
/// tombstone timeout.
const OUTAGE: Duration = Duration::from_secs(1_200);
/// The time after an outage within which running members have returned and failed ones have been
/// reported.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

const SECOND: Duration = Duration::from_secs(1);
const STORAGE: SimStorage = storage::server(256, 0);

/// The member that dies and is then removed.
const DEAD: usize = 1;
const LEAVER: usize = 2;
const PARTITIONED: usize = 3;

// Checks what an application sees while its node is isolated from all other members, and
// afterwards.

fn scenario(name: &'static str, seed: u64) -> Scenario {
    Scenario {
        config: without_timeout(Config::lan()),
        ..Scenario::new(name, seed, storage::server(16, 0))
    }
}

fn without_timeout(config: Config) -> Config {
    config.with_isolation_timeout(Duration::MAX)
}

/// Creates a converged cluster.
fn start(scenario: Scenario, members: usize) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(members);
    cluster.join_all(1);
    cluster.run_for(Duration::from_secs(30))?;
    cluster.take_events();
    Ok(cluster)
}

fn count(cluster: &Cluster, node: usize, is_counted: impl Fn(Event<SimAddress>) -> bool) -> usize {
    cluster.events().iter().filter(|it| it.node == node && is_counted(it.event)).count()
}

fn deaths(cluster: &Cluster, node: usize) -> usize {
    count(cluster, node, |event| matches!(event, Event::MemberDead { .. }))
}

#[test]
fn an_isolated_member_keeps_all_others_and_later_reports_each_missing_one_once() -> Outcome {
    let name = "an_isolated_member_keeps_all_others_and_later_reports_each_missing_one_once";
    for seed in test_rng_seeds(0..6) {
        let members = [4, 5, 8][seed as usize % 3];
        let link = Link::lan().with_loss([0, 100][seed as usize % 2]);
        let mut cluster = start(Scenario { link, ..scenario(name, seed) }, members)?;
        let failed = members - 1;
        cluster.network.partition(&[&[0]]);
        cluster.crash_host(failed);
        cluster.run_for(OUTAGE)?;

        let node = cluster.node(0).unwrap();
        cluster.expect("it knows that it is isolated", node.is_isolated())?;
        cluster.expect("it says so once", count(&cluster, 0, |it| it == Event::Isolated) == 1)?;
        cluster.expect("it reports no death", deaths(&cluster, 0) == 0)?;
        let are_kept = node.members().skip(1).all(|it| it.status == Status::Suspect && it.withheld);
        cluster.expect("all are suspects", are_kept && node.live_count() == members)?;

        cluster.network.heal_partitions();
        cluster.run_for(RECOVERY_TIME)?;
        let dead = cluster.id(failed);
        let is_its_death = |it| matches!(it, Event::MemberDead { id, .. } if id == dead);
        let is_reported = count(&cluster, 0, is_its_death) == 1 && deaths(&cluster, 0) == 1;
        cluster.expect("it reports the failed member, and no other", is_reported)?;
        let has_ended = count(&cluster, 0, |it| it == Event::IsolationEnded) == 1;
        cluster
            .expect("the isolation ends", has_ended && !cluster.node(0).unwrap().is_isolated())?;
        cluster.heal_and_converge()?;
    }
    Ok(())
}

#[test]
fn a_return_from_isolation_causes_no_death_and_no_suspicion_of_others() -> Outcome {
    let name = "a_return_from_isolation_causes_no_death_and_no_suspicion_of_others";
    // In the last case the node has a partial view, so anti-entropy cannot revive its members.
    let cases = [
        (Config::lan(), 24, storage::server(32, 0)),
        (Config::radio(), 8, storage::embedded(16, 0)),
        (Config::lan(), 40, storage::embedded(24, 0)),
    ];
    for (config, members, storage) in cases {
        let config = without_timeout(config);
        let scenario = Scenario::new(name, 0, storage::server(64, 0));
        let mut cluster = Cluster::new(Scenario { config, checks: CheckLevel::Light, ..scenario });
        let id = cluster.random_id();
        cluster.add_node_with_storage(id, storage);
        cluster.add_nodes(members - 1);
        cluster.join_all(1);
        cluster.run_for(60 * config.probe_interval)?;
        cluster.network.partition(&[&[0]]);
        let is_alone = |cluster: &Cluster| cluster.node(0).unwrap().is_alone();
        cluster.run_until(2_000 * config.probe_interval, is_alone)?.expect("all are withheld");

        cluster.take_events();
        cluster.network.heal_partitions();
        cluster.run_for(100 * config.probe_interval)?;
        let node = cluster.node(0).unwrap();
        cluster.expect(
            "all have returned",
            !node.is_isolated() && node.members().all(|it| !it.withheld),
        )?;
        cluster.expect("it reports no death", deaths(&cluster, 0) == 0)?;
        let is_suspicion = |event| matches!(event, Event::MemberSuspected(other) if other != id);
        cluster.expect("no other member is suspected", count(&cluster, 1, is_suspicion) == 0)?;
    }
    Ok(())
}

#[test]
fn a_death_is_reported_in_a_cluster_of_two() -> Outcome {
    let mut cluster = start(scenario("a_death_is_reported_in_a_cluster_of_two", 0), 2)?;
    cluster.crash_host(1);
    cluster.run_for(Duration::from_secs(300))?;
    cluster.expect("it is dead", deaths(&cluster, 0) == 1)?;
    cluster.expect("no member is left to miss", !cluster.node(0).unwrap().is_isolated())
}

#[test]
fn a_peer_that_comes_and_goes_does_not_keep_crashed_members_listed() -> Outcome {
    let name = "a_peer_that_comes_and_goes_does_not_keep_crashed_members_listed";
    let mut cluster = start(Scenario { config: Config::lan(), ..scenario(name, 0) }, 10)?;
    (2..10).for_each(|node| cluster.crash_host(node));
    for _ in 0..2 {
        cluster.network.partition(&[&[1]]);
        cluster.run_for(Duration::from_secs(20))?;
        cluster.network.heal_partitions();
        cluster.run_for(Duration::from_secs(12))?;
    }
    cluster.expect("only the crashed members are reported", deaths(&cluster, 0) == 8)
}

#[test]
fn the_stale_table_of_a_sleeper_does_not_revive_crashed_members() -> Outcome {
    let name = "the_stale_table_of_a_sleeper_does_not_revive_crashed_members";
    for seed in 0..6 {
        let mut cluster = start(Scenario { config: Config::lan(), ..scenario(name, seed) }, 10)?;
        (2..10).for_each(|node| cluster.crash_host(node));
        for _ in 0..8 {
            cluster.sleep(1, Duration::from_secs(25));
            cluster.run_for(Duration::from_secs(26))?;
        }
        let listed = cluster.node(0).unwrap().healthy_members(|_| true).count();
        cluster.expect("no crashed member is listed", listed <= 2)?;
        cluster.expect("each crash is reported once", deaths(&cluster, 0) == 8)?;
    }
    Ok(())
}

#[test]
fn a_member_behind_a_broken_link_returns_after_an_isolation() -> Outcome {
    let name = "a_member_behind_a_broken_link_returns_after_an_isolation";
    for seed in 0..4 {
        let mut cluster = start(Scenario { config: Config::lan(), ..scenario(name, seed) }, 6)?;
        cluster.network.partition(&[&[0]]);
        cluster.run_for(Duration::from_secs(50))?;
        cluster.network.heal_partitions();
        cluster.network.block_link(0, 1);
        cluster.network.block_link(1, 0);
        cluster.expect_within(Duration::from_secs(60), "it returns", Cluster::all_tables_agree)?;
    }
    Ok(())
}

#[test]
fn a_node_that_often_sleeps_or_stalls_notices_its_isolation() -> Outcome {
    let name = "a_node_that_often_sleeps_or_stalls_notices_its_isolation";
    for sleeps in [true, false] {
        let mut cluster = start(scenario(name, 0), 5)?;
        (1..5).for_each(|node| cluster.crash_host(node));
        for _ in 0..5 {
            if sleeps {
                cluster.sleep(0, Duration::from_secs(20));
            } else {
                cluster.freeze(0, Duration::from_secs(20));
            }
            cluster.run_for(Duration::from_secs(24))?;
        }
        cluster.expect("it is isolated", cluster.node(0).unwrap().is_isolated())?;
    }
    Ok(())
}

#[test]
fn a_node_whose_peers_are_all_suspects_becomes_isolated() -> Outcome {
    let name = "a_node_whose_peers_are_all_suspects_becomes_isolated";
    let mut cluster = start(scenario(name, 0), 3)?;
    cluster.freeze(1, RECOVERY_TIME);
    cluster.run_until(RECOVERY_TIME, |it| it.status_seen_by(0, 1) == Some(Status::Suspect))?;
    cluster.freeze(2, RECOVERY_TIME);
    cluster.run_for(RECOVERY_TIME / 2)?;
    cluster.expect("it is isolated", cluster.node(0).unwrap().is_isolated())
}

#[test]
fn after_the_isolation_timeout_all_but_sleepers_are_dead_and_the_node_stays_isolated() -> Outcome {
    let name = "after_the_isolation_timeout_all_but_sleepers_are_dead_and_the_node_stays_isolated";
    let config = Config::lan();
    let mut cluster = start(Scenario { config, ..scenario(name, 0) }, 6)?;
    cluster.sleep(5, Duration::from_secs(400));
    cluster.run_for(Duration::from_secs(5))?;
    (1..6).for_each(|node| cluster.crash_host(node));
    cluster.run_for(Duration::from_secs(350))?;
    let isolated_at = cluster.events().iter().find(|it| it.event == Event::Isolated).unwrap().at;
    let reports = cluster.events().iter().filter(|it| matches!(it.event, Event::MemberDead { .. }));
    let delays = Vec::from_iter(reports.map(|it| it.at.saturating_duration_since(isolated_at)));
    assert_eq!(delays, [config.isolation_timeout; 4]);
    let warning = Event::Warning(Warning::AllProbesFailing);
    let warnings = cluster.events().iter().filter(|it| it.event == warning);
    assert_eq!(warnings.count(), 1, "an isolated node does not probe");

    cluster.run_for(OUTAGE)?;
    cluster.expect("the overdue sleeper is dead too", deaths(&cluster, 0) == 5)?;
    for member in 1..6 {
        cluster.expect("it is isolated", cluster.node(0).unwrap().is_isolated())?;
        let id = cluster.id(member);
        assert_eq!(cluster.with_node(0, |node, now| node.force_leave(id, now)), Some(Ok(())));
    }
    cluster.expect("the operator has ended it", !cluster.node(0).unwrap().is_isolated())
}

#[test]
fn a_return_after_the_isolation_timeout_spreads_no_death() -> Outcome {
    let name = "a_return_after_the_isolation_timeout_spreads_no_death";
    for storage in [storage::server(64, 0), storage::embedded(64, 0)] {
        let mut cluster = Cluster::new(Scenario::new(name, 0, storage));
        cluster.add_nodes(40);
        cluster.fill_tables();
        cluster.network.partition(&[&[0]]);
        cluster.run_for(RECOVERY_TIME)?;
        cluster.expect("all others are dead", deaths(&cluster, 0) == 39)?;
        let suspected = cluster.sum_stat(|stats| stats.suspected);
        cluster.heal_and_converge()?;
        assert_eq!(cluster.sum_stat(|stats| stats.suspected), suspected);
        // A member refutes only if its packet, such as a death notice, arrives before the sweep.
        let refutations = cluster.sum_stat(|stats| stats.refutations);
        assert!(refutations <= 10, "{refutations} of 40 members refute");
    }
    Ok(())
}

#[test]
fn an_operator_can_remove_the_members_that_a_lone_survivor_withholds() -> Outcome {
    let name = "an_operator_can_remove_the_members_that_a_lone_survivor_withholds";
    let mut cluster = start(scenario(name, 0), 3)?;
    (1..3).for_each(|node| cluster.crash_host(node));
    cluster.run_for(Duration::from_secs(300))?;
    for id in [cluster.id(1), cluster.id(2)] {
        cluster.expect("it is isolated", cluster.node(0).unwrap().is_isolated())?;
        assert_eq!(cluster.with_node(0, |node, now| node.force_leave(id, now)), Some(Ok(())));
    }
    let node = cluster.node(0).unwrap();
    cluster.expect("it is alone", !node.is_isolated() && node.live_count() == 1)
}

#[test]
fn a_full_table_replaces_withheld_members_with_those_of_a_new_cluster() -> Outcome {
    let name = "a_full_table_replaces_withheld_members_with_those_of_a_new_cluster";
    let mut cluster = start(Scenario { storage: storage::server(4, 0), ..scenario(name, 0) }, 4)?;
    (1..4).for_each(|node| cluster.crash_host(node));
    cluster.run_for(Duration::from_secs(300))?;
    cluster.add_nodes(1);
    cluster.join(4, 0);
    cluster.run_for(RECOVERY_TIME)?;
    let forgotten = count(&cluster, 0, |it| matches!(it, Event::MemberForgotten(_)));
    cluster.expect("each member has one event", (forgotten, deaths(&cluster, 0)) == (1, 2))?;
    cluster.expect("the new node is a member", cluster.status_seen_by(0, 4) == Some(Status::Alive))
}

#[test]
fn among_sleeping_members_the_first_silent_one_is_reported_and_later_ones_are_withheld() -> Outcome
{
    let name =
        "among_sleeping_members_the_first_silent_one_is_reported_and_later_ones_are_withheld";
    let mut cluster = Cluster::new(scenario(name, 0));
    cluster.add_nodes(4);
    cluster.join_all(0);
    cluster.run_for(Duration::from_secs(30))?;
    cluster.sleep(1, Duration::from_secs(400));
    cluster.sleep(2, Duration::from_secs(800));
    cluster.run_for(Duration::from_secs(5))?;
    (1..4).for_each(|node| cluster.crash_host(node));
    cluster.run_for(Duration::from_secs(300))?;
    cluster.expect("the one member that should respond is dead", deaths(&cluster, 0) == 1)?;
    cluster.run_for(OUTAGE)?;
    let node = cluster.node(0).unwrap();
    let withheld = node.members().filter(|member| member.withheld).count();
    cluster.expect("the others are kept", deaths(&cluster, 0) == 1 && withheld == 2)
}

// Convergence of all member tables after long partitions and after all nodes crash. The
// simulator's oracle checks its invariants after every step.

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Creates nodes that know each other but have no seeds.
fn seedless_cluster(name: &'static str, seed: u64, count: usize) -> Cluster {
    let scenario = Scenario::new(name, seed, STORAGE);
    let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
    cluster.add_nodes(count);
    cluster.fill_tables();
    cluster
}

/// Partitions `minority` from the other nodes until both sides have removed each other's rows.
fn forget_each_other(cluster: &mut Cluster, minority: Range<usize>) -> Outcome {
    let few: Vec<usize> = minority.collect();
    let many = cluster.len() - few.len();
    cluster.network.partition(&[&few]);
    let reaped = cluster.run_until(seconds(3_600), |cluster| {
        // An isolated node keeps the rows of the members that it presumes dead.
        let count = |node: &Node<_, _>| if node.is_isolated() { 1 } else { node.members().count() };
        let rows = |node: usize| cluster.node(node).map_or(0, count);
        (0..cluster.len()).all(|node| rows(node) == if node < few.len() { few.len() } else { many })
    })?;
    cluster.expect("all tombstones are reaped", reaped.is_some())?;
    let acked = cluster.sum_stat(|stats| stats.reconnects_acked);
    cluster.expect("no attempt was acked meanwhile", acked == 0)
}

/// Runs the cluster until all tables have converged. Returns the elapsed time (`None` after
/// `limit`) and the peak number of packets that any node sent in one second.
fn measure_convergence(
    cluster: &mut Cluster,
    limit: Duration,
) -> Result<(Option<Duration>, u64), Failure> {
    let start = cluster.now();
    let (mut busiest, mut before) = (0, packets_sent(cluster));
    while !cluster.all_tables_agree() {
        if cluster.now().saturating_duration_since(start) >= limit {
            return Ok((None, busiest));
        }
        cluster.run_for(SECOND)?;
        let now = packets_sent(cluster);
        let sent = now.iter().zip(&before).map(|(now, before)| now - before);
        busiest = busiest.max(sent.max().unwrap_or(0));
        before = now;
    }
    Ok((Some(cluster.now().saturating_duration_since(start)), busiest))
}

fn packets_sent(cluster: &Cluster) -> Vec<u64> {
    let sent = |node| cluster.node(node).map_or(0, |node| node.stats().packets_sent);
    (0..cluster.len()).map(sent).collect()
}

fn check_partition_heals(name: &'static str, seeds: Range<u64>, parts: (usize, usize)) -> Outcome {
    let (few, count) = parts;
    for seed in seeds {
        let mut cluster = seedless_cluster(name, seed, count);
        forget_each_other(&mut cluster, 0..few)?;
        cluster.network.heal_partitions();
        let (met, busiest) = measure_convergence(&mut cluster, seconds(60))?;
        println!("seed {seed}, {few} of {count}: one again after {met:?}, {busiest} packets/s");
        cluster.expect("they are one again", met.is_some())?;
        // Gossip can outrun the table sync. Each member of the other side then costs a ping and an
        // ack to verify the addresses, on top of the gossip and the sync. So does the ping of each
        // lost peer, which must show that it can receive.
        let checks = (count - few) + (count - few).min(MAX_LOST_PEERS);
        cluster.expect("no node is overrun", busiest <= 70 + 2 * checks as u64)?;
    }
    Ok(())
}

#[test]
fn halves_without_seeds_merge_after_their_tombstones_expired() -> Outcome {
    let name = "halves_without_seeds_merge_after_their_tombstones_expired";
    check_partition_heals(name, test_rng_seeds(1..6), (2, 4))?;
    check_partition_heals(name, test_rng_seeds(1..4), (10, 20))?;
    check_partition_heals(name, test_rng_seeds(1..2), (50, 100))
}

#[test]
fn two_nodes_that_a_hundred_members_forgot_are_found_again() -> Outcome {
    check_partition_heals(
        "two_nodes_that_a_hundred_members_forgot_are_found_again",
        test_rng_seeds(1..2),
        (2, 100),
    )
}

#[test]
fn a_forgotten_node_is_found_again() -> Outcome {
    check_partition_heals("a_forgotten_node_is_found_again", test_rng_seeds(1..4), (1, 20))
}

/// A cluster with no missing members has no lost peers to contact.
#[test]
fn a_complete_cluster_contacts_no_lost_peers() -> Outcome {
    let name = "a_complete_cluster_contacts_no_lost_peers";
    let mut cluster = seedless_cluster(name, 1, 20);
    cluster.run_for(seconds(600))?;
    cluster.expect("no attempts at first", cluster.sum_stat(|stats| stats.reconnects) == 0)?;
    cluster.crash_host(7);
    cluster.run_for(seconds(300))?;
    let before = cluster.sum_stat(|stats| stats.reconnects);
    cluster.run_for(seconds(1_000))?;
    let attempts = cluster.sum_stat(|stats| stats.reconnects) - before;
    // Each of 19 nodes makes one attempt every 10 s.
    cluster.expect("one attempt per node and interval", (1_750..2_050).contains(&attempts))?;
    cluster.restart(7);
    cluster.join(7, 0);
    cluster.run_for(seconds(60))?;
    let before = cluster.sum_stat(|stats| stats.reconnects);
    cluster.run_for(seconds(300))?;
    cluster.expect("none once it is back", cluster.sum_stat(|stats| stats.reconnects) == before)
}

#[test]
fn lost_peers_expire() -> Outcome {
    let name = "lost_peers_expire";
    let config = Config::radio();
    let mut cluster = Cluster::new(Scenario { config, ..Scenario::new(name, 1, STORAGE) });
    cluster.add_nodes(6);
    cluster.fill_tables();
    cluster.crash_host(5);
    cluster.run_for(LOST_PEER_TIMEOUT + seconds(1_000))?;
    cluster.expect("each gave up", cluster.sum_stat(|stats| stats.lost_peers_expired) == 5)?;
    let before = cluster.sum_stat(|stats| stats.reconnects);
    cluster.run_for(seconds(3_000))?;
    cluster.expect("no more attempts", cluster.sum_stat(|stats| stats.reconnects) == before)
}

/// Crashes all nodes at once, then restarts them from their last snapshots and without seeds, in
/// shuffled order at intervals of `apart`.
fn restart_all_from_snapshots(
    name: &'static str,
    seed: u64,
    count: usize,
    apart: Duration,
) -> Outcome {
    let mut cluster = seedless_cluster(name, seed, count);
    cluster.run_for(seconds(20))?;
    (0..count).for_each(|node| cluster.save_snapshot(node));
    (0..count).for_each(|node| cluster.crash_host(node));
    cluster.run_for(seconds(5))?;
    let mut order: Vec<usize> = (0..count).collect();
    // Use a different order for every seed.
    order.sort_by_key(|&node| NodeId::from_name(&format!("{seed}-{node}")));
    for node in order {
        cluster.restart_from_snapshot(node);
        cluster.run_for(apart)?;
    }
    let (met, busiest) = measure_convergence(&mut cluster, seconds(30))?;
    println!("seed {seed}, {count} {apart:?} apart: whole after {met:?}, {busiest} packets/s");
    cluster.expect("it is whole again", met.is_some())?;
    let conflicts = cluster.sum_stat(|stats| stats.conflicts);
    cluster.expect("there is no id conflict", conflicts == 0)?;
    // The limit is just above the maximum over 200 seeds.
    cluster.expect("no node is overrun", busiest <= 120)
}

#[test]
fn fifty_nodes_that_crashed_together_recover_without_seeds() -> Outcome {
    let name = "fifty_nodes_that_crashed_together_recover_without_seeds";
    for seed in test_rng_seeds(1..4) {
        for apart in [Duration::ZERO, Duration::from_millis(100), seconds(2)] {
            restart_all_from_snapshots(name, seed, 50, apart)?;
        }
    }
    Ok(())
}

/// Most members in the old snapshots are gone, but the remaining ones are found.
#[test]
fn some_nodes_of_an_old_cluster_find_each_other_through_their_snapshots() -> Outcome {
    let name = "some_nodes_of_an_old_cluster_find_each_other_through_their_snapshots";
    for seed in test_rng_seeds(1..4) {
        let mut cluster = seedless_cluster(name, seed, 100);
        cluster.run_for(seconds(5))?;
        (0..4).for_each(|node| cluster.save_snapshot(node));
        (0..100).for_each(|node| cluster.crash_host(node));
        (0..4).for_each(|node| cluster.restart_from_snapshot(node));
        let met = cluster.run_until(seconds(1_800), Cluster::all_tables_agree)?;
        println!("seed {seed}: 4 of 100 met after {met:?}");
        cluster.expect("the four find each other", met.is_some())?;
    }
    Ok(())
}

/// Half of the nodes have no space for the metadata of the other half.
#[test]
fn tables_that_truncate_metadata_converge() -> Outcome {
    let name = "tables_that_truncate_metadata_converge";
    for seed in test_rng_seeds(1..4) {
        let mut cluster = Cluster::new(Scenario::new(name, seed, STORAGE));
        for node in 0..24 {
            let id = cluster.random_id();
            cluster.add_node_with_storage(
                id,
                storage::server(256, if node % 2 == 0 { 32 } else { 0 }),
            );
        }
        cluster.fill_tables();
        for node in (0..24).step_by(2) {
            cluster.set_metadata(node, &[7; 32]);
        }
        cluster.run_for(seconds(60))?;
        // Few nodes hold the complete records of these two members, and some of the nodes that
        // forget them have no space for metadata.
        for node in 0..8 {
            cluster.forget_member(node, 12);
            cluster.forget_member(node, 14);
        }
        cluster.run_for(seconds(60))?;
        cluster.expect("all are known again", cluster.all_tables_complete())?;
        let before = cluster.sum_stat(|stats| stats.syncs);
        cluster.run_for(seconds(600))?;
        let syncs = cluster.sum_stat(|stats| stats.syncs) - before;
        println!("seed {seed}: {syncs} reconciliations in four node hours");
        cluster.expect("tables agree", syncs <= 8)?;
    }
    Ok(())
}

#[test]
fn events_are_taken_once_and_statuses_are_those_of_live_nodes() -> Result<(), Failure> {
    let scenario = Scenario::new("recovery", 1, storage::server(16, 0));
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(5);
    cluster.fill_tables();
    cluster.crash_host(3);
    cluster.crash_host(4);
    let alive = vec![(0, Some(Status::Alive)), (1, Some(Status::Alive))];
    assert_eq!(cluster.statuses_seen_by_peers(2).collect::<Vec<_>>(), alive);
    cluster.run_for(Duration::from_secs(60))?;
    assert!(cluster.statuses_seen_by_peers(3).all(|(_, status)| status == Some(Status::Dead)));
    assert_eq!(cluster.statuses_seen_by_peers(3).count(), 3);
    let deaths =
        |events: &[NodeEvent], of: NodeId| events.iter().filter(|it| it.is_death_of(of)).count();
    let events = cluster.take_events();
    assert_eq!((deaths(&events, cluster.id(3)), deaths(&events, cluster.id(4))), (3, 3));
    assert!(cluster.events().is_empty());
    cluster.leave(0);
    cluster.run_for(Duration::from_secs(10))?;
    assert!(cluster.events().iter().any(|it| matches!(it.event, Event::LeftCluster(_))));
    assert_eq!(deaths(cluster.events(), cluster.id(3)), 0);
    Ok(())
}

// Members that were partitioned while others left or were removed. Soon after the partition heals,
// all tables must list the same statuses.

/// Returns the time from the end of a partition of `partition_time` until all tables list the same
/// statuses.
fn measure_repair_time(
    name: &'static str,
    seed: u64,
    partition_time: Duration,
) -> Result<Duration, Failure> {
    let scenario = Scenario::new(name, seed, storage::server(64, 0));
    let scenario =
        Scenario { checks: CheckLevel::Light, link: Link::lan().with_loss(10), ..scenario };
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(4 + (seed % 9) as usize);
    cluster.join_all(0);
    cluster.run_for(SECOND * 20)?;
    cluster.crash_host(DEAD);
    let is = |cluster: &Cluster, node: usize, status| {
        cluster.statuses_seen_by_peers(node).all(|(_, known)| known == Some(status))
    };
    let died = cluster.run_until(SECOND * 30, |cluster| is(cluster, DEAD, Status::Dead))?;
    cluster.expect("the death is known", died.is_some())?;
    cluster.network.partition(&[&[PARTITIONED]]);
    cluster.run_for(partition_time / 4)?;
    let id = cluster.id(DEAD);
    let removed = cluster.with_node(0, |node, now| node.force_leave(id, now));
    cluster.expect("the dead member is removed", removed == Some(Ok(())))?;
    cluster.leave(LEAVER);
    cluster.run_for(partition_time * 3 / 4)?;
    cluster.network.heal_partitions();
    let agreed = cluster.run_until(SECOND * 60, |cluster| {
        is(cluster, DEAD, Status::Left) && is(cluster, LEAVER, Status::Left)
    })?;
    cluster.expect("all tables list the same statuses", agreed.is_some())?;
    Ok(agreed.unwrap_or_default())
}

#[test]
fn a_partitioned_member_learns_which_members_have_left() -> Result<(), Failure> {
    let name = "a_partitioned_member_learns_which_members_have_left";
    for millis in [600, 1_500, 3_000, 6_000, 12_000, 30_000, 90_000] {
        let partition_time = Duration::from_millis(millis);
        let after =
            test_rng_seeds(1..11).map(|seed| measure_repair_time(name, seed, partition_time));
        let mut after = after.collect::<Result<Vec<_>, _>>()?;
        after.sort_unstable();
        println!("partition of {partition_time:?}: the same statuses after {after:?}");
    }
    Ok(())
}

/// In a small table, the reply with the missing row looks like the sample of a device.
#[test]
fn servers_repair_a_missing_row_without_pulling_the_table() -> Outcome {
    for seed in test_rng_seeds(0..5) {
        let mut cluster = Cluster::new(scenario("servers_repair_a_missing_row", seed));
        cluster.add_nodes(12);
        cluster.join_all(0);
        cluster.run_until_formed()?;
        cluster.run_for(60 * SECOND)?;
        let pages = cluster.sum_stat(|stats| stats.pages_sent);
        cluster.forget_member(1, 2);
        cluster.run_for(30 * SECOND)?;
        cluster.expect("the row is back", cluster.all_tables_complete())?;
        cluster.expect("no page is sent", cluster.sum_stat(|stats| stats.pages_sent) == pages)?;
    }
    Ok(())
}

/// A saved schedule covers partial views, which pass a leave on in a way of their own.
#[test]
fn removals_by_a_minority_take_no_bystander_out_of_a_list() -> Outcome {
    let name = "removals_by_a_minority_take_no_bystander_out_of_a_list";
    let majority = 0..18;
    for seed in test_rng_seeds(0..2) {
        let setup = Setup { seed, members: 24, rows: 32, ..Setup::default() };
        let mut cluster = crate::support::formed(name, setup)?;
        cluster.network.partition(&[&Vec::from_iter(majority.clone())]);
        cluster.run_for(30 * SECOND)?;
        for node in 0..cluster.len() {
            cluster.apply(&Operation::RemoveDead { member: Name(node) })?;
        }
        cluster.network.heal_partitions();
        cluster.run_for(30 * SECOND)?;

        let bystanders = Vec::from_iter(majority.clone().map(|node| cluster.id(node)));
        let mut losses = cluster.events().iter().filter(|it| match it.event {
            Event::MemberLeft(id) | Event::MemberDead { id, .. } => bystanders.contains(&id),
            _ => false,
        });
        let has_removals = losses.clone().any(|it| matches!(it.event, Event::MemberLeft(_)));
        cluster.expect("the minority removes members of the majority", has_removals)?;
        let is_harmed = losses.any(|it| majority.contains(&it.node));
        cluster.expect("no member of the majority loses another", !is_harmed)?;
    }
    Ok(())
}

#[test]
fn the_removal_of_a_crashed_member_reaches_all_members_within_a_second() -> Outcome {
    let name = "the_removal_of_a_crashed_member_reaches_all_members_within_a_second";
    for seed in test_rng_seeds(0..3) {
        let setup = Setup { seed, members: 50, rows: 64, ..Setup::default() };
        let mut cluster = crate::support::formed(name, setup)?;
        cluster.crash_host(DEAD);
        let is_dead = |it: &Cluster| it.status_seen_by(0, DEAD) == Some(Status::Dead);
        cluster.expect_within(20 * SECOND, "the crash is reported", is_dead)?;
        cluster.apply(&Operation::RemoveDead { member: Name(0) })?;
        cluster.expect_within(SECOND, "all members list it as left", |cluster| {
            cluster.statuses_seen_by_peers(DEAD).all(|(_, status)| status == Some(Status::Left))
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn halves_that_have_removed_each_other_merge_without_a_burst_of_packets() -> Outcome {
    const MEMBERS: usize = 200;
    let name = "halves_that_have_removed_each_other_merge_without_a_burst_of_packets";
    let peak_rate = |removers: &[usize]| {
        let scenario = Scenario::new(name, 1, STORAGE);
        let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
        cluster.add_nodes(MEMBERS);
        cluster.fill_tables();
        cluster.network.partition(&[&Vec::from_iter(0..MEMBERS / 2)]);
        cluster.run_for(90 * SECOND)?;
        removers.iter().for_each(|&node| cluster.remove_dead_members(node));
        cluster.run_for(30 * SECOND)?;
        cluster.network.heal_partitions();
        cluster.join(1, MEMBERS - 2);
        let mut peak = 0;
        for _ in 0..3 {
            let before = Vec::from_iter((0..MEMBERS).map(|node| cluster.node_traffic(node)));
            cluster.run_for(SECOND)?;
            let sent = (0..MEMBERS).map(|node| cluster.node_traffic(node).since(before[node]));
            peak = sent.fold(peak, |peak, sent| peak.max(sent.packets_out));
        }
        cluster.expect("the halves have merged", cluster.all_tables_complete())?;
        Ok(peak)
    };
    let (plain, after_removals) = (peak_rate(&[])?, peak_rate(&[0, MEMBERS - 1])?);
    assert!(4 * after_removals <= 5 * plain, "{after_removals}/s, and {plain}/s without removals");
    Ok(())
}
