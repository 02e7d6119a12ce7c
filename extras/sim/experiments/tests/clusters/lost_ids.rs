//! The layers of a process that loses its ID to another process, and later takes it back.

use std::time::Duration;

use swim_extras_sim::{
    ConsistentViews, Layers, LeaseTarget, MessageEventKind, Messaging, Replication, ViewScenario,
};
use swim_messages::PayloadKind;
use swim_protocol::Lifecycle;
use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyRing};
use swim_sim::{Cluster, Failure, Scenario, storage, test_rng_seeds};
use swim_state::EntryUpdate;
use swim_views::{BootstrapError, BootstrapMode};

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);
const MEMBERS: usize = 4;
/// The member that loses its ID.
const LOSER: usize = 0;
/// The process that replaces it.
const WINNER: usize = MEMBERS;

fn formed(name: &'static str, seed: u64, layers: Layers) -> Result<Cluster, Failure> {
    let mut cluster = layers.cluster(Scenario {
        keys: Some(|_| (KeyRing::new(Key::new([7; KEY_LEN])), EncryptionMode::Require)),
        false_deaths_forbidden: false,
        ..Scenario::new(name, seed, storage::server(16, 0))
    });
    cluster.add_nodes(MEMBERS);
    // Odd seeds leave the loser without seeds, which would allow it to bootstrap on its own.
    cluster.join_all(if seed.is_multiple_of(2) { 1 } else { LOSER });
    cluster.run_for(10 * SECOND)?;
    Ok(cluster)
}

fn has_lost_id(cluster: &Cluster) -> bool {
    cluster.node(LOSER).unwrap().lifecycle() == Lifecycle::IdLost
}

/// Replaces the loser during a partition.
fn replace(cluster: &mut Cluster) -> Outcome {
    assert_eq!(cluster.add_node(cluster.id(LOSER)), WINNER);
    cluster.network.partition(&[&[LOSER], &[1, 2, 3, WINNER]]);
    cluster.run_for(20 * SECOND)?;
    cluster.join(WINNER, 1);
    cluster.run_for(20 * SECOND)
}

/// Heals the partition, and returns right after the input that makes the loser give up.
fn lose_id(cluster: &mut Cluster) -> Outcome {
    cluster.network.heal_partitions();
    let end = cluster.now().saturating_add(120 * SECOND);
    while !has_lost_id(cluster) && cluster.now() < end {
        cluster.step(end)?;
    }
    cluster.expect("the replaced process loses its ID", has_lost_id(cluster))
}

fn regain_id(cluster: &mut Cluster) -> Outcome {
    cluster.kill_process(WINNER);
    cluster.expect_within(30 * SECOND, "it takes the ID back", |it| !has_lost_id(it))
}

fn set(value: &'static str) -> [EntryUpdate<'static>; 1] {
    [EntryUpdate { key: "process", value: Some(value.as_bytes()) }]
}

fn lists_entry(cluster: &Cluster, node: usize, owner: usize, value: &str) -> bool {
    let entry = cluster.replicated_state(node).unwrap().get(cluster.id(owner), "process");
    entry.is_some_and(|it| **it == *value.as_bytes())
}

#[test]
fn a_process_without_its_id_is_not_synchronized_and_cannot_bootstrap() -> Outcome {
    let name = "a_process_without_its_id_is_not_synchronized_and_cannot_bootstrap";
    for seed in test_rng_seeds(0..4) {
        let mut cluster = formed(name, seed, Layers::default().with_state())?;
        assert!(cluster.replica(LOSER).unwrap().is_synchronized());
        replace(&mut cluster)?;
        lose_id(&mut cluster)?;
        for _ in 0..3 {
            assert!(!cluster.replica(LOSER).unwrap().is_synchronized());
            cluster.with_replica(LOSER, |replica, _| {
                replica.bootstrap();
                assert!(!replica.is_synchronized() && !replica.awaits_bootstrap());
            });
            cluster.run_for(30 * SECOND)?;
        }
    }
    Ok(())
}

#[test]
fn a_process_that_regains_its_id_synchronizes_and_replicates_again() -> Outcome {
    let name = "a_process_that_regains_its_id_synchronizes_and_replicates_again";
    for seed in test_rng_seeds(0..8) {
        let mut cluster = formed(name, seed, Layers::default().with_state())?;
        cluster.update_state(LOSER, &set("loser")).unwrap();
        cluster.update_state(2, &set("peer")).unwrap();
        cluster.run_for(SECOND)?;
        replace(&mut cluster)?;
        cluster.update_state(WINNER, &set("winner")).unwrap();
        lose_id(&mut cluster)?;
        cluster.update_state(3, &set("missed")).unwrap();
        cluster.run_for([1, 600][seed as usize / 2 % 2] * SECOND)?;
        assert!(lists_entry(&cluster, 2, WINNER, "winner"));

        regain_id(&mut cluster)?;
        let is_synchronized = |it: &Cluster| it.replica(LOSER).unwrap().is_synchronized();
        cluster.expect_within(10 * SECOND, "it synchronizes", is_synchronized)?;
        let has_all =
            lists_entry(&cluster, LOSER, 3, "missed") && lists_entry(&cluster, LOSER, 2, "peer");
        cluster.expect("it has what it missed", has_all)?;
        cluster.expect_within(5 * SECOND, "all have its entry", |it| {
            (1..MEMBERS).all(|at| lists_entry(it, at, LOSER, "loser"))
        })?;
        cluster.update_state(LOSER, &set("back")).unwrap();
        cluster.expect_within(2 * SECOND, "all have its change", |it| {
            (1..MEMBERS).all(|at| lists_entry(it, at, LOSER, "back"))
        })?;
    }
    Ok(())
}

#[test]
fn a_process_exchanges_messages_only_while_it_has_its_id() -> Outcome {
    let name = "a_process_exchanges_messages_only_while_it_has_its_id";
    let send = |cluster: &mut Cluster, from, to| {
        let (to, message) = (cluster.id(to), (PayloadKind::Message, &b"direct"[..]));
        cluster.with_messaging_layer(from, |messages, node, now| {
            messages.send_to(node, to, message, 5 * SECOND, now)
        })
    };
    // Returns the numbers of received messages and of confirmations.
    let take_counts = |cluster: &mut Cluster, node| {
        let kinds: Vec<_> = cluster.take_message_events(node).iter().map(|it| it.kind).collect();
        let messages = kinds.iter().filter(|it| matches!(it, MessageEventKind::Message(..)));
        (messages.count(), kinds.iter().filter(|it| **it == MessageEventKind::Delivered).count())
    };
    let exchange = |cluster: &mut Cluster| {
        for (from, to) in [(LOSER, 2), (2, LOSER)] {
            send(cluster, from, to).unwrap();
            cluster.broadcast(from, b"broadcast").unwrap();
        }
        cluster.run_for(5 * SECOND)?;
        let counts = [LOSER, 2].map(|node| take_counts(cluster, node));
        assert_eq!(counts, [(2, 1); 2], "each message arrives once");
        Ok::<_, Failure>(())
    };
    for seed in test_rng_seeds(0..4) {
        let mut cluster = formed(name, seed, Layers::default().with_lan_messaging())?;
        exchange(&mut cluster)?;
        replace(&mut cluster)?;
        lose_id(&mut cluster)?;
        send(&mut cluster, 2, WINNER).unwrap();
        cluster.run_for([1, 600][seed as usize / 2 % 2] * SECOND)?;
        assert!(send(&mut cluster, LOSER, 2).is_err());
        let counts = [LOSER, WINNER, 2].map(|node| take_counts(&mut cluster, node));
        assert_eq!(counts, [(0, 0), (1, 0), (0, 1)]);

        regain_id(&mut cluster)?;
        cluster.run_for(2 * SECOND)?;
        exchange(&mut cluster)?;
    }
    Ok(())
}

fn assert_owns_nothing(cluster: &mut Cluster) {
    assert!(LeaseTarget::all().all(|target| !cluster.holds_lease(LOSER, target)));
    assert!(!cluster.node_has_quorum(LOSER) && !cluster.views(LOSER).unwrap().is_voter());
    let bootstrap = cluster.try_bootstrap_views(LOSER, BootstrapMode::Force);
    assert_eq!(bootstrap, Some(Err(BootstrapError::Leaving)));
}

/// A sole voter keeps its quorum and its leases during the partition.
#[test]
fn a_process_holds_leases_and_votes_only_while_it_has_its_id() -> Outcome {
    let name = "a_process_holds_leases_and_votes_only_while_it_has_its_id";
    for seed in test_rng_seeds(0..8) {
        let voting_nodes = [1, MEMBERS][seed as usize / 2 % 2];
        let views = ViewScenario { voting_nodes, ..ViewScenario::default() };
        let mut cluster = formed(name, seed, Layers::default().with_views(views))?;
        cluster.bootstrap_views(LOSER, BootstrapMode::First).unwrap().unwrap();
        cluster.campaign(LOSER);
        let leads = |it: &Cluster| it.holds_lease(LOSER, LeaseTarget::ROLE_LEADER);
        cluster.expect_within(30 * SECOND, "it leads", leads)?;
        replace(&mut cluster)?;
        assert_eq!(leads(&cluster), voting_nodes == 1);

        lose_id(&mut cluster)?;
        let view = cluster.views(LOSER).unwrap().view().cloned();
        assert_owns_nothing(&mut cluster);
        cluster.run_for(60 * SECOND)?;
        assert_owns_nothing(&mut cluster);
        assert_eq!(cluster.views(LOSER).unwrap().view(), view.as_ref());

        regain_id(&mut cluster)?;
        cluster.expect_within(90 * SECOND, "it leads again", |it| {
            leads(it) && it.all_agree_on_view(&[0, 1, 2, 3])
        })?;
    }
    Ok(())
}
