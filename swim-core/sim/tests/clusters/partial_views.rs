//! Tests of devices whose member table is smaller than the cluster. The simulator's
//! oracle checks its invariants after every step.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use swim_messages::{HeapMemory, MessagesConfig};
use swim_protocol::encryption::{EncryptionMode, Key, KeyRing};
use swim_protocol::internals::Rng;
use swim_protocol::{Config, Node};
use swim_sim::{
    CheckLevel, Cluster, Failure, Link, MessageEventKind, Scenario, storage, test_rng_seeds,
};

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);
/// The number of nodes whose table can hold all members.
const FULL: usize = 30;
const DEVICE_ROWS: usize = 8;

/// Runs a cluster with devices in which `crashes` members crash at regular intervals and return
/// after a minute. Every fifth crashed member is a device.
fn check_devices_under_churn(
    name: &'static str,
    (full, devices, minutes): (usize, usize, u32),
    crashes: u32,
) -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let mut cluster = with_devices(name, seed, (full, devices, 32), 10)?;
        // Initially, each device holds the first members that its seed lists.
        cluster.run_for(60 * SECOND)?;
        let mut rng = Rng::new(seed);
        let mut crashed = BTreeSet::new();
        let mut down = VecDeque::new();
        let seconds = minutes * 60;
        for second in 0..seconds {
            if second * crashes / seconds != (second + 1) * crashes / seconds {
                let is_device = crashed.len() % 5 == 4;
                let victim = if is_device { full + rng.below(devices) } else { rng.below(full) };
                if crashed.insert(victim) {
                    cluster.crash_host(victim);
                    down.push_back((second + 60, victim));
                }
            }
            if down.front().is_some_and(|(due, _)| *due <= second) {
                let victim = down.pop_front().map_or(0, |(_, victim)| victim);
                cluster.restart(victim);
                cluster.join(victim, rng.below(full));
            }
            cluster.run_for(SECOND)?;
        }
        for (_, victim) in down {
            cluster.restart(victim);
            cluster.join(victim, (victim + 1) % full);
        }
        let correct = cluster.run_until(300 * SECOND, Cluster::all_tables_agree)?;
        cluster.expect("all tables become correct", correct.is_some())?;
        cluster.expect("there is no false death", cluster.run_summary().false_deaths == 0)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn all_tables_stay_correct_under_churn() -> Outcome {
    let name = "all_tables_stay_correct_under_churn";
    check_devices_under_churn(name, (190, 10, 10), 20)
}

#[test]
#[ignore = "half a minute for each seed"]
fn nightly_twenty_devices_among_a_thousand_members_stay_correct_for_half_an_hour() -> Outcome {
    let name = "nightly_twenty_devices_among_a_thousand_members_stay_correct_for_half_an_hour";
    check_devices_under_churn(name, (980, 20, 30), 60)
}

/// Creates a converged cluster of thirty nodes with full views, plus `devices` devices.
fn settled(
    name: &'static str,
    seed: u64,
    (devices, loss_permille): (usize, u16),
) -> Result<Cluster, Failure> {
    with_devices(name, seed, (FULL, devices, DEVICE_ROWS), loss_permille)
}

/// Creates a converged cluster of `full` nodes with full views, plus devices with `rows` rows each.
fn with_devices(
    name: &'static str,
    seed: u64,
    (full, devices, rows): (usize, usize, usize),
    loss_permille: u16,
) -> Result<Cluster, Failure> {
    let capacity = move |node: usize| if node < full { 2 * full + 4 } else { rows };
    let scenario = Scenario::new(name, seed, storage::server(0, 0));
    let link = Link::lan().with_loss(loss_permille);
    let mut cluster = Cluster::new(Scenario { link, checks: CheckLevel::Light, ..scenario });
    for node in 0..full {
        let id = cluster.random_id();
        cluster.add_node_with_storage(id, storage::server(capacity(node), 16));
    }
    cluster.fill_tables();
    for device in full..full + devices {
        let id = cluster.random_id();
        cluster.add_node_with_storage(id, storage::server(capacity(device), 16));
        cluster.join(device, device * 37 % full);
    }
    let met = cluster.run_until(120 * SECOND, Cluster::all_tables_agree)?;
    cluster.expect("all nodes with a full view know all members", met.is_some())?;
    cluster.run_for(10 * SECOND)?;
    Ok(cluster)
}

#[test]
fn new_nodes_join_through_a_device() -> Outcome {
    let name = "new_nodes_join_through_a_device";
    for seed in test_rng_seeds(1..6) {
        for loss_permille in [0, 200] {
            let mut cluster = settled(name, seed, (4, loss_permille))?;
            for unknown_node in 0..4 {
                let id = cluster.random_id();
                let joiner = cluster.add_node_with_storage(id, storage::server(64, 16));
                cluster.join(joiner, FULL + unknown_node % 2);
            }
            let met = cluster.run_until(60 * SECOND, Cluster::all_tables_agree)?;
            println!("seed {seed}, {loss_permille} permille lost: met after {met:?}");
            cluster.expect("all know the new nodes, and they know all", met.is_some())?;
        }
    }
    Ok(())
}

/// Most devices do not know the suspect, and some accusers are devices.
#[test]
fn a_crash_in_a_cluster_with_devices_is_detected_by_all() -> Outcome {
    let name = "a_crash_in_a_cluster_with_devices_is_detected_by_all";
    for seed in test_rng_seeds(1..6) {
        let mut cluster = settled(name, seed, (30, 10))?;
        for victim in [seed as usize, FULL + seed as usize] {
            cluster.crash_host(victim);
            let is_over = |cluster: &Cluster| {
                cluster
                    .statuses_seen_by_peers(victim)
                    .all(|(_, status)| status.is_none_or(|s| !s.is_live()))
            };
            let known = cluster.run_until(30 * SECOND, is_over)?;
            println!("seed {seed}: node {victim} was missed after {known:?}");
            cluster.expect("its death is known", known.is_some())?;
        }
        cluster.expect("there is no false death", cluster.run_summary().false_deaths == 0)?;
    }
    Ok(())
}

/// The device restarts at the same incarnation before any member notices that it was gone. In half
/// of the cases the record of its former process wins. Only digests would reveal the difference,
/// and a device does not send them.
#[test]
fn a_device_that_restarts_quickly_is_recognized() -> Outcome {
    let name = "a_device_that_restarts_quickly_is_recognized";
    for seed in test_rng_seeds(1..21) {
        let mut cluster = settled(name, seed, (4, 0))?;
        cluster.crash_host(FULL);
        cluster.run_for(SECOND)?;
        cluster.restart(FULL);
        cluster.join(FULL, 0);
        let known = cluster.run_until(60 * SECOND, Cluster::all_tables_agree)?;
        println!("seed {seed}: known after {known:?}");
        cluster.expect("its new life is known to all", known.is_some())?;
        cluster.expect(
            "its view is partial",
            cluster.node(FULL).is_some_and(Node::has_partial_view),
        )?;
    }
    Ok(())
}

#[test]
fn more_senders_than_logs_reach_every_device_once() -> Outcome {
    let name = "more_senders_than_logs_reach_every_device_once";
    let scenario = Scenario::new(name, 1, storage::embedded(32, 16));
    let mut cluster = with_messages(Scenario { link: Link::lan().with_loss(10), ..scenario }, 100)?;
    [SECOND, SECOND, 5 * SECOND]
        .into_iter()
        .try_for_each(|gap| check_broadcasts(&mut cluster, 30, gap))
}

#[test]
fn a_broadcast_is_split_into_encrypted_radio_packets() -> Outcome {
    let name = "a_broadcast_is_split_into_encrypted_radio_packets";
    let mut scenario = Scenario::new(name, 1, storage::embedded(32, 16));
    scenario.config = Config::radio();
    scenario.keys = Some(|_| (KeyRing::new(Key::new([7; 32])), EncryptionMode::Require));
    check_broadcasts(&mut with_messages(scenario, 5)?, 4, 2 * SECOND)
}

/// The burst overflows the announcement queues, so anti-entropy must deliver the rest.
#[test]
fn simultaneous_broadcasts_arrive_in_small_datagrams() -> Outcome {
    check_burst("simultaneous_broadcasts_arrive_in_small_datagrams", false)
}

#[test]
fn simultaneous_broadcasts_arrive_in_small_encrypted_datagrams() -> Outcome {
    check_burst("simultaneous_broadcasts_arrive_in_small_encrypted_datagrams", true)
}

fn check_burst(name: &'static str, has_key: bool) -> Outcome {
    // With seed 6 and a key, two devices at first know only each other and the seed.
    for seed in test_rng_seeds(4..7) {
        for rows in [32, DEVICE_ROWS] {
            let mut cluster = with_small_datagrams(name, seed, rows, has_key)?;
            check_broadcasts(&mut cluster, 16, Duration::ZERO)?;
            cluster.run_for(300 * SECOND)?;
            // By now, a device with a partial view has discarded the logs of unlisted members, so
            // it cannot rule out that it has missed some of their messages.
            let possible_losses = deliver_broadcasts(&mut cluster, 16, Duration::ZERO)?;
            assert!(possible_losses == 0 || rows == DEVICE_ROWS);
        }
    }
    Ok(())
}

/// Each device keeps only the idle logs of the members that it lists, so no two devices agree.
#[test]
fn idle_logs_do_not_multiply_the_cost_of_a_broadcast() -> Outcome {
    let name = "idle_logs_do_not_multiply_the_cost_of_a_broadcast";
    for has_key in [false, true] {
        let mut cluster = with_small_datagrams(name, 1, DEVICE_ROWS, has_key)?;
        let before = bytes_sent_during_broadcast(&mut cluster)?;
        check_broadcasts(&mut cluster, 16, 5 * SECOND)?;
        cluster.run_for(600 * SECOND)?;
        let after = bytes_sent_during_broadcast(&mut cluster)?;
        assert!(after < before * 3 / 2, "{before} bytes, then {after}; key: {has_key}");
    }
    Ok(())
}

fn bytes_sent_during_broadcast(cluster: &mut Cluster) -> Result<u64, Failure> {
    let before = cluster.sum_stat(|stats| stats.bytes_sent);
    check_broadcasts(cluster, 1, Duration::ZERO)?;
    Ok(cluster.sum_stat(|stats| stats.bytes_sent) - before)
}

/// Creates 16 devices that send datagrams of at most 127 bytes and have a log for every member.
fn with_small_datagrams(
    name: &'static str,
    seed: u64,
    rows: usize,
    has_key: bool,
) -> Result<Cluster, Failure> {
    let mut scenario = Scenario::new(name, seed, storage::embedded(rows, 16));
    scenario.config = Config::lan().with_max_datagram_len(127);
    if has_key {
        scenario.keys = Some(|_| (KeyRing::new(Key::new([7; 32])), EncryptionMode::Require));
    }
    with_messages(scenario, 16)
}

fn with_messages(mut scenario: Scenario, devices: usize) -> Result<Cluster, Failure> {
    scenario.checks = CheckLevel::Light;
    scenario.messaging = Some(|_| (MessagesConfig::embedded(), HeapMemory::default()));
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(devices);
    cluster.join_all(0);
    cluster.run_for(180 * SECOND)?;
    Ok(cluster)
}

/// Lets the first `senders` nodes broadcast in turn, and checks that each message arrives once.
fn check_broadcasts(cluster: &mut Cluster, senders: usize, gap: Duration) -> Outcome {
    let possible_losses = deliver_broadcasts(cluster, senders, gap)?;
    cluster.expect("no node reports a loss", possible_losses == 0)
}

/// Like [`check_broadcasts`], but allows `Missed` events of unknown size and returns their number.
fn deliver_broadcasts(
    cluster: &mut Cluster,
    senders: usize,
    gap: Duration,
) -> Result<usize, Failure> {
    let mut possible_losses = 0;
    for sender in 0..senders {
        cluster.broadcast(sender, &[sender as u8; 200]).unwrap();
        cluster.run_for(gap)?;
    }
    cluster.run_for(40 * SECOND)?;
    for node in 0..cluster.len() {
        let (missed, events): (Vec<_>, Vec<_>) = cluster
            .take_message_events(node)
            .into_iter()
            .partition(|it| it.kind == MessageEventKind::Missed(None));
        possible_losses += missed.len();
        assert!(
            events.iter().all(|it| matches!(it.kind, MessageEventKind::Message(..))),
            "{events:?}"
        );
        let distinct = BTreeSet::from_iter(events.iter().map(|it| it.from)).len();
        let expected = senders - usize::from(node < senders);
        assert_eq!((events.len(), distinct), (expected, expected), "node {node}, gap {gap:?}");
    }
    Ok(possible_losses)
}
