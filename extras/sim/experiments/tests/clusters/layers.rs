//! A node driven together with its messaging layer and replica: leaves, TTLs and synchronization.

use std::time::Duration;

use swim_extras_sim::{Layers, MessageEventKind, Messaging, Replication};
use swim_messages::PayloadKind;
use swim_protocol::Lifecycle;
use swim_protocol::unstable::NodeExt;
use swim_sim::{CheckLevel, Cluster, Failure, Link, Scenario, storage, test_rng_seeds};
use swim_state::EntryUpdate;

type Outcome = Result<(), Failure>;

const MEMBERS: usize = 6;
const SECOND: Duration = Duration::from_secs(1);
const SETTLE_TIME: Duration = Duration::from_secs(30);
const FLAG: EntryUpdate<'static> = EntryUpdate { key: "flag", value: Some(b"on") };

fn new_cluster(name: &'static str, seed: u64) -> Cluster {
    let scenario = Scenario::new(name, seed, storage::server(16, 0));
    Layers::default().with_lan_messaging().with_state().cluster(scenario)
}

fn start(name: &'static str, seed: u64) -> Result<Cluster, Failure> {
    let mut cluster = new_cluster(name, seed);
    cluster.add_nodes(MEMBERS);
    cluster.join_all(1);
    cluster.run_for(SETTLE_TIME)?;
    Ok(cluster)
}

/// Makes the first node leave and stops its process as soon as the leave completes. Returns the
/// time that this took.
fn leave_and_exit(cluster: &mut Cluster) -> Result<Duration, Failure> {
    cluster.leave(0);
    let has_left = |cluster: &Cluster| cluster.node(0).unwrap().lifecycle() == Lifecycle::Left;
    let time = cluster.run_until(SETTLE_TIME, has_left)?.expect("the leave ends");
    cluster.crash_host(0);
    cluster.run_for(SETTLE_TIME)?;
    Ok(time)
}

fn has_message(cluster: &mut Cluster, node: usize) -> bool {
    cluster
        .take_message_events(node)
        .iter()
        .any(|mail| matches!(mail.kind, MessageEventKind::Message(..)))
}

#[test]
fn messages_just_before_a_leave_arrive_despite_loss() -> Outcome {
    let name = "messages_just_before_a_leave_arrive_despite_loss";
    for seed in test_rng_seeds(0..24) {
        let mut cluster = start(name, seed)?;
        cluster.network.link = Link::lan().with_loss([0, 100][seed as usize / 2 % 2]);
        let arrives = match seed % 2 {
            0 => {
                cluster.broadcast(0, b"bye").unwrap();
                leave_and_exit(&mut cluster)?;
                (1..MEMBERS).all(|node| has_message(&mut cluster, node))
            }
            _ => {
                let (to, message) = (cluster.id(3), (PayloadKind::Message, &[7; 5_000][..]));
                let sent = cluster.with_messaging_layer(0, |messages, node, now| {
                    messages.send_to(node, to, message, SETTLE_TIME, now)
                });
                sent.unwrap();
                leave_and_exit(&mut cluster)?;
                has_message(&mut cluster, 3)
            }
        };
        cluster.expect("the last message arrives", arrives)?;
    }
    Ok(())
}

#[test]
fn a_leave_waits_for_a_long_broadcast_on_a_slow_link_and_for_stalled_receivers() -> Outcome {
    let name = "a_leave_waits_for_a_long_broadcast_on_a_slow_link_and_for_stalled_receivers";
    for seed in test_rng_seeds(0..6) {
        let mut cluster = start(name, seed)?;
        for node in 1..MEMBERS {
            match seed % 2 {
                0 => cluster.delay_reads(node, SECOND / 8..SECOND / 6),
                _ => cluster.freeze(node, SECOND),
            }
        }
        cluster.broadcast(0, &[7; 100_000]).unwrap();
        leave_and_exit(&mut cluster)?;
        let arrives = (1..MEMBERS).all(|node| has_message(&mut cluster, node));
        cluster.expect("the broadcast arrives", arrives)?;
    }
    Ok(())
}

#[test]
fn an_unconfirmed_broadcast_delays_a_leave_by_at_most_five_seconds() -> Outcome {
    let mut cluster = start("an_unconfirmed_broadcast_delays_a_leave_by_at_most_five_seconds", 0)?;
    cluster.network.drop_inbound(0);
    cluster.broadcast(0, b"bye").unwrap();
    cluster.leave(0);
    cluster.run_for(SECOND)?;
    assert!(cluster.node(0).unwrap().is_leave_pending());
    cluster.run_for(Duration::from_millis(4_100))?;
    assert!(!cluster.node(0).unwrap().is_leave_pending());
    Ok(())
}

#[test]
fn a_leave_waits_only_if_there_is_something_to_flush() -> Outcome {
    let name = "a_leave_waits_only_if_there_is_something_to_flush";
    let mut cluster = start(name, 0)?;
    cluster.leave(2);
    assert_eq!(cluster.node(2).unwrap().lifecycle(), Lifecycle::Leaving);
    Ok(())
}

#[test]
fn a_node_cannot_sleep_while_its_leave_waits_for_the_layers() -> Outcome {
    let mut cluster = start("a_node_cannot_sleep_while_its_leave_waits_for_the_layers", 0)?;
    cluster.broadcast(0, b"bye").unwrap();
    cluster.leave(0);
    assert!(cluster.node(0).unwrap().is_leave_pending());
    assert!(!cluster.sleep(0, 60 * SECOND));
    Ok(())
}

#[test]
fn rejoin_cancels_a_leave_that_waits_for_the_layers() -> Outcome {
    let mut cluster = start("rejoin_cancels_a_leave_that_waits_for_the_layers", 0)?;
    cluster.broadcast(0, b"bye").unwrap();
    cluster.leave(0);
    cluster.rejoin(0);
    cluster.run_for(SETTLE_TIME)?;
    cluster
        .expect("it is still a member", cluster.is_running_member(0) && cluster.all_tables_agree())
}

#[test]
fn an_entry_expires_after_its_ttl_unless_it_is_set_again() -> Outcome {
    let mut cluster = start("an_entry_expires_after_its_ttl_unless_it_is_set_again", 0)?;
    let is_listed = |cluster: &Cluster| {
        cluster.replicated_state(2).unwrap().get(cluster.id(0), "flag").is_some()
    };
    for _ in 0..3 {
        let ttl = Some(Duration::from_secs(10));
        cluster.with_replica(0, |replica, now| replica.update_entries(&[FLAG], ttl, now)).unwrap();
        cluster.run_for(Duration::from_secs(9))?;
        assert!(is_listed(&cluster));
    }
    cluster.run_for(Duration::from_secs(2))?;
    assert!(!is_listed(&cluster));
    Ok(())
}

#[test]
fn a_member_bootstraps_without_seeds_but_not_while_its_seed_is_missing() -> Outcome {
    let name = "a_member_bootstraps_without_seeds_but_not_while_its_seed_is_missing";
    let mut cluster = new_cluster(name, 0);
    let is_complete = |cluster: &Cluster, node| cluster.replica(node).unwrap().is_synchronized();
    cluster.add_nodes(2);
    cluster.network.block_link(1, 0);
    cluster.join(1, 0);
    cluster.run_for(Duration::from_secs(2))?;
    assert!(!is_complete(&cluster, 0), "a running cluster may still contact it");
    cluster.run_for(SETTLE_TIME)?;
    assert!(is_complete(&cluster, 0) && !is_complete(&cluster, 1));
    cluster.network.heal_partitions();
    cluster.run_for(SETTLE_TIME)?;
    assert!(is_complete(&cluster, 1));
    Ok(())
}

#[test]
fn an_operator_can_bootstrap_a_member_whose_seed_is_missing() -> Outcome {
    let mut cluster = new_cluster("an_operator_can_bootstrap_a_member_whose_seed_is_missing", 0);
    cluster.add_nodes(2);
    cluster.crash_host(0);
    cluster.join(1, 0);
    cluster.run_for(SETTLE_TIME)?;
    cluster.with_replica(1, |replica, _| {
        assert!(replica.awaits_bootstrap() && !replica.is_synchronized());
        replica.bootstrap();
        assert!(!replica.awaits_bootstrap() && replica.is_synchronized());
    });
    Ok(())
}

#[test]
fn a_majority_of_the_seeds_bootstraps_without_the_others() -> Outcome {
    let mut cluster = new_cluster("a_majority_of_the_seeds_bootstraps_without_the_others", 0);
    cluster.add_nodes(3);
    cluster.crash_host(2);
    for node in 0..2 {
        (0..3).for_each(|seed| _ = cluster.join(node, seed));
    }
    let is_complete = |cluster: &Cluster| cluster.replica(0).unwrap().is_synchronized();
    let time = cluster.run_until(SETTLE_TIME, is_complete)?;
    cluster.expect("it waits 20 s for the third seed", time >= Some(Duration::from_secs(20)))
}

#[test]
fn a_majority_of_the_saved_members_bootstraps_after_20_s_without_its_seeds() -> Outcome {
    for (back, saved, bootstraps) in [(3, 5, true), (2, 3, true), (2, 4, false), (1, 2, false)] {
        let scenario = Scenario::new("seeds", 1, storage::server(1_024, 0));
        let mut cluster = Layers::default().with_state().cluster(Scenario {
            checks: CheckLevel::Light,
            false_deaths_forbidden: false,
            ..scenario
        });
        cluster.add_nodes(saved);
        (back..saved).for_each(|node| cluster.crash_host(node));
        let ids: Vec<_> = (0..saved).map(|node| cluster.id(node)).collect();
        let first = cluster.address(0);
        for node in 0..back {
            cluster.join(node, saved - 1);
            cluster.with_node(node, |node, now| node.add_saved_peer(ids[0], first, now));
            cluster.with_replica(node, |replica, _| replica.set_saved_members(ids.clone()));
        }
        for (time, expected) in
            [(19 * SECOND, false), (5 * SECOND, bootstraps), (60 * SECOND, bootstraps)]
        {
            cluster.run_for(time)?;
            let mut replicas = (0..back).filter_map(|node| cluster.replica(node));
            assert!(replicas.all(|it| it.is_synchronized() == expected), "{back} of {saved}");
        }
    }
    Ok(())
}
