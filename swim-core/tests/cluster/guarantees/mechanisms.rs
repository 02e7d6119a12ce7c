//! Rules whose failure a schedule would not show, because another mechanism repairs the tables, or
//! because only the application would miss the event.

use std::time::Duration;

use proptest::prelude::*;
use swim_protocol::encryption::NonceParams;
use swim_protocol::{AnnouncementOutcome, Event, Node, Warning};
use swim_sim::{
    CheckLevel, Cluster, Failure, Machines, MixedDatagrams, Operation, Preset, Scenario, Setup,
    SimAddress, storage,
};
use swim_test_support::random_cases;

type Outcome = Result<(), Failure>;

const FAILURES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../proptest-regressions/mechanisms.txt");
const SECOND: Duration = Duration::from_secs(1);

proptest! {
    #![proptest_config(random_cases(20, FAILURES))]

    #[test]
    fn each_incident_is_reported_to_the_node_that_it_concerns(setup in setups()) {
        let scenario = Scenario { checks_lists: false, ..setup.scenario("mechanisms") };
        let mut cluster = Cluster::new(scenario);
        setup.add_members(&mut cluster)?;
        let admission = Event::JoinAccepted { seed: cluster.address(0), by: cluster.id(0) };
        expect_once(&cluster, 1, admission)?;
        let time = 30 * scenario.config.probe_interval;
        sleep(&mut cluster, time, setup.machines)?;
        pause_until_dead(&mut cluster, time)?;
        start_duplicate_and_leave(&mut cluster, time)?;
        join_dead_seed(&mut cluster, time)?;
        if setup.is_encrypted {
            miss_key(&mut cluster, time)?;
        }
    }

    /// A sync that skips rows would go unnoticed, because digests start another one.
    #[test]
    fn the_sync_after_a_sleep_restores_all_missing_rows(
        seed: u64,
        members in 30..80usize,
        storage in prop::sample::select(vec![storage::server(80, 0), storage::embedded(80, 0)]),
        len in prop::sample::select(vec![127, 256, 1_232]),
        missing in 1..6usize,
    ) {
        let mut cluster = Cluster::new(Scenario {
            mixed_datagrams: Some(MixedDatagrams { len, drops_longer: false }),
            checks: CheckLevel::Light,
            ..Scenario::new("mechanisms", seed, storage)
        });
        cluster.add_nodes(members);
        cluster.fill_tables();
        cluster.sleep(1, 60 * SECOND);
        cluster.run_for(3 * SECOND)?;
        prop_assert!((2..2 + missing).all(|other| cluster.forget_member(1, other)));
        cluster.with_node(1, Node::wake);
        // A device pulls the whole table. A reconciliation omits what does not fit its datagrams.
        let is_complete = len == 1_232 || storage == storage::embedded(80, 0);
        restore_rows(&mut cluster, if is_complete { members } else { members - missing + 1 })?;
    }

    #[test]
    fn a_record_that_exceeds_a_limit_of_a_peer_is_reported_and_kills_no_member(
        seed: u64,
        len in 127..400u16,
        capacity in 0..500usize,
        metadata_len in 1..400usize,
    ) {
        let mut cluster = Cluster::new(Scenario {
            mixed_datagrams: Some(MixedDatagrams { len, drops_longer: false }),
            ..Scenario::new("mechanisms", seed, storage::server(8, 400))
        });
        cluster.add_nodes(3);
        let id = cluster.random_id();
        let device = cluster.add_node_with_storage(id, storage::embedded(8, capacity));
        cluster.join_all(0);
        cluster.run_until_formed()?;
        cluster.take_events();
        prop_assert!(cluster.set_metadata(0, &vec![7; metadata_len]));
        cluster.run_for(30 * SECOND)?;

        let stored = cluster.node(device).unwrap().member(cluster.id(0)).unwrap().metadata.len();
        prop_assert_eq!(stored, if metadata_len <= capacity { metadata_len } else { 0 });
        if metadata_len >= len.into() {
            expect_once(&cluster, 1, Event::Warning(Warning::RecordTooLong(cluster.id(0))))?;
        }
        prop_assert_eq!(cluster.sum_stat(|stats| stats.suspected), 0);
    }
}

fn setups() -> impl Strategy<Value = Setup> {
    use Preset::*;
    let preset = prop::sample::select(vec![Lan, LanFast, Local, Wan, Radio]);
    let machines = prop::sample::select(vec![Machines::Servers, Machines::Devices]);
    (any::<u64>(), 3..=6u8, preset, machines, any::<bool>()).prop_map(
        |(seed, members, preset, machines, is_encrypted)| Setup {
            seed,
            members,
            preset,
            machines,
            is_encrypted,
            ..Setup::default()
        },
    )
}

fn sleep(cluster: &mut Cluster, time: Duration, machines: Machines) -> Outcome {
    cluster.sleep(1, time);
    cluster.run_for(time / 2)?;
    expect_once(cluster, 1, Event::Asleep(AnnouncementOutcome::Acknowledged))?;
    let before = cluster.node_traffic(1);
    cluster.run_for(time / 3)?;
    let traffic = cluster.node_traffic(1).since(before);
    // A server may have restarted, so it gets reconnect pings.
    let pings =
        if machines == Machines::Servers { cluster.sum_stat(|it| it.reconnects) } else { 0 };
    let is_quiet = traffic.packets_in <= pings && traffic.packets_out == traffic.packets_in;
    cluster.expect("a sleeper neither sends nor gets other packets", is_quiet)?;
    cluster.run_for(time / 2)
}

fn pause_until_dead(cluster: &mut Cluster, time: Duration) -> Outcome {
    cluster.freeze(1, time);
    cluster.run_for(2 * time)?;
    let is_told = events_of(cluster, 1).any(|it| matches!(it, Event::DeclaredDead { .. }));
    cluster.expect("a member learns that it was declared dead", is_told)
}

fn start_duplicate_and_leave(cluster: &mut Cluster, time: Duration) -> Outcome {
    let duplicate = cluster.add_node(cluster.id(1));
    cluster.join(duplicate, 0);
    cluster.run_for(time)?;
    expect_once(cluster, duplicate, Event::IdLost { other_address: cluster.address(1) })?;
    expect_once(cluster, 1, Event::IdDefended { other_address: cluster.address(duplicate) })?;
    cluster.leave(1);
    cluster.run_for(time / 3)?;
    expect_once(cluster, 1, Event::LeftCluster(AnnouncementOutcome::Acknowledged))?;
    expect_once(cluster, duplicate, Event::IdRegained { other_address: cluster.address(1) })
}

fn join_dead_seed(cluster: &mut Cluster, time: Duration) -> Outcome {
    cluster.crash_host(1);
    cluster.join(2, 1);
    cluster.run_for(time)?;
    expect_once(cluster, 2, Event::Warning(Warning::SeedUnresponsive { seed: cluster.address(1) }))
}

/// Lets a node miss the first step of a key rotation.
fn miss_key(cluster: &mut Cluster, time: Duration) -> Outcome {
    let nodes = cluster.len() as u8;
    cluster.apply(&Operation::RotateKeys { steps: nodes + 1 })?;
    let key_id = cluster.node(0).and_then(Node::keys).unwrap().0.primary_id();
    cluster.with_node(2, |node, now| {
        let (ring, mode) = node.keys().unwrap();
        let mut ring = ring.clone();
        ring.remove(key_id).unwrap();
        node.set_keys(ring, mode, NonceParams { salt: 0, seconds: 0 }, now).unwrap();
    });
    let warning = Event::Warning(Warning::UnknownKey { key_id, from: cluster.address(0) });
    cluster.expect_within(time, "a missing key is reported", |cluster| {
        events_of(cluster, 2).any(|it| it == warning)
    })
}

/// Expects node 1 to start a sync at once, and to list `count` members before it starts another.
fn restore_rows(cluster: &mut Cluster, count: usize) -> Outcome {
    let syncs = |cluster: &Cluster| cluster.node(1).unwrap().stats().syncs;
    let before = syncs(cluster);
    let started = cluster.run_until(SECOND / 20, |cluster| syncs(cluster) > before)?;
    cluster.expect("a node syncs when it wakes", started.is_some())?;
    let end = cluster.now().saturating_add(SECOND);
    while cluster.node(1).unwrap().live_count() < count {
        let is_running = cluster.step(end)?.is_some() && syncs(cluster) == before + 1;
        cluster.expect("one sync suffices", is_running)?;
    }
    Ok(())
}

fn expect_once(cluster: &Cluster, node: usize, event: Event<SimAddress>) -> Outcome {
    let count = events_of(cluster, node).filter(|&it| it == event).count();
    if count != 1 {
        println!("node {node} has reported {event:?} {count} times");
    }
    cluster.expect("the event is reported once", count == 1)
}

fn events_of(cluster: &Cluster, node: usize) -> impl Iterator<Item = Event<SimAddress>> {
    cluster.events().iter().filter(move |it| it.node == node).map(|it| it.event)
}
