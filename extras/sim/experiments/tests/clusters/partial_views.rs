//! Messages among devices whose member table is smaller than the cluster.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use proptest::prelude::*;
use swim_extras_sim::{Layers, MessageEventKind, Messaging};
use swim_protocol::Config;
use swim_protocol::encryption::{EncryptionMode, Key, KeyRing};
use swim_sim::{
    CheckLevel, Cluster, Exemption, Failure, Link, Machines, Preset, Scenario, Schedule, Start,
    schedules, storage, test_rng_seeds,
};
use swim_test_support::random_cases;

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);
const DEVICE_ROWS: usize = 8;
const FAILURES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../proptest-regressions/partial_views.txt");
const SAVED_SCHEDULES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../proptest-regressions/partial_views");

#[test]
fn more_senders_than_logs_reach_every_device_once() -> Outcome {
    let name = "more_senders_than_logs_reach_every_device_once";
    let scenario = Scenario::new(name, 1, storage::embedded(32, 16));
    let mut cluster = with_messages(Scenario { link: Link::lan().with_loss(10), ..scenario }, 100)?;
    for gap in [SECOND, SECOND, 5 * SECOND] {
        // A device cannot rule out a loss once it has evicted a log, but says so only about once
        // each time its 16 logs have been replaced.
        let reports = deliver_broadcasts(&mut cluster, 30, gap)?;
        cluster.expect("possible losses are rarely reported", reports <= 3 * cluster.len())?;
    }
    Ok(())
}

/// With tables this small, some devices are in no peer's table.
#[test]
fn a_broadcast_reaches_a_device_that_no_peer_lists() -> Outcome {
    for seed in test_rng_seeds(0..5) {
        let name = "a_broadcast_reaches_a_device_that_no_peer_lists";
        let mut cluster = with_messages(Scenario::new(name, seed, storage::embedded(6, 16)), 24)?;
        cluster.broadcast(0, b"hello").unwrap();
        cluster.run_for(600 * SECOND)?;
        let is_told = (1..24).all(|node| cluster.take_message_events(node).len() == 1);
        cluster.expect("a broadcast is delivered or reported as missed", is_told)?;
    }
    Ok(())
}

#[test]
fn a_broadcast_is_split_into_encrypted_radio_packets() -> Outcome {
    let name = "a_broadcast_is_split_into_encrypted_radio_packets";
    let mut scenario = Scenario::new(name, 1, storage::embedded(32, 16));
    scenario.config = Config::radio().with_max_datagram_len(127);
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
    let mut cluster = Layers::default().with_embedded_messaging().cluster(scenario);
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

proptest! {
    #![proptest_config(random_cases(50, FAILURES))]

    #[test]
    fn a_broadcast_reaches_partial_views_after_any_schedule(
        mut schedule in schedules(13..=29)
            .prop_filter("a LAN", |it| !matches!(it.setup.preset, Preset::Wan | Preset::Radio))
            // Partial views that have formed separate clusters need not merge.
            .prop_filter("one cluster", |it| it.setup.start != Start::Apart),
    ) {
        schedule.setup.rows = 12;
        schedule.setup.machines = Machines::Devices;
        // The wait for the broadcast is that of a LAN with full-size datagrams.
        schedule.setup.mixed_datagrams = None;
        broadcast_after_schedule(&schedule, |_| {})?;
    }
}

#[test]
fn a_broadcast_reaches_partial_views_after_the_schedules_that_once_failed() -> Outcome {
    for file in fs::read_dir(SAVED_SCHEDULES).unwrap() {
        let text = fs::read_to_string(file.unwrap().path()).unwrap();
        // The exemption would hide a sweep that starts too late.
        let revoke = |cluster: &mut Cluster| cluster.revoke(Exemption::MissedGossip);
        broadcast_after_schedule(&text.parse().unwrap(), revoke)?;
    }
    Ok(())
}

fn broadcast_after_schedule(schedule: &Schedule, prepare: fn(&mut Cluster)) -> Outcome {
    let mut cluster = schedule.run_with(|cluster| {
        prepare(cluster);
        Layers::default().with_embedded_messaging().install(cluster);
    })?;
    let members: Vec<_> = cluster.live_nodes().collect();
    let Some((&sender, receivers)) = members.split_last() else { return Ok(()) };
    cluster.broadcast(sender, b"hello").expect("the send buffer is empty");
    cluster.run_for(30 * SECOND)?;
    let is_told = receivers.iter().all(|&node| cluster.take_message_events(node).len() == 1);
    cluster.expect("a broadcast is delivered or reported as missed", is_told)
}
