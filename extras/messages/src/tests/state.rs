//! Attacks on per-node state: by replayed packets, and by an insider in an unencrypted cluster.

use super::*;
use crate::frame::{self, HAVE, LogExtent};
use crate::timestamp::Timestamp;

/// Returns `true` if these members have eventually received the record.
fn have_received(cluster: &TestCluster, members: [u16; 2], record: &[u8]) -> bool {
    members.into_iter().all(|member| cluster.count(member, record) > 0)
}

#[test]
fn replayed_packets_bring_back_no_state_of_a_former_process() {
    let mut cluster = TestCluster::with(LayerKind::State, true, 4);
    cluster.broadcast(3, b"former");
    cluster.pass(1_000);
    let recorded = cluster.recorded(3, None);
    cluster.kill(3);
    cluster.pass(200);
    cluster.start(3);
    cluster.pass(1_000);
    cluster.reports.clear();
    for _ in 0..20 {
        for packet in &recorded {
            for to in [1, 2, 4] {
                cluster.attack(to, packet);
            }
        }
        cluster.pass(100);
    }
    assert!([1, 2, 4].into_iter().all(|member| cluster.count(member, b"former") == 0));
}

#[test]
fn a_wrong_position_keeps_no_state_away_for_long() {
    for (first, next) in [(1, 1), (0, 1 << 40), (1 << 40, 1 << 41), (500, 500), (0, 10)] {
        let mut cluster = TestCluster::with(LayerKind::State, false, 4);
        let (log, clock) = (cluster.log_of(1, LogKind::State), Timestamp::new(cluster.now));
        let extent = LogExtent {
            first,
            next,
            now: clock,
            last_write: Some(clock),
            is_partial: false,
            hash: 0,
            preceding_write: None,
        };
        let (flags, reply) = Default::default();
        let have = frame::Have { log: log.into(), flags, reply, extent };
        let packet = cluster.forge(id(4), 2, |writer| {
            assert!(writer.write_frame(LayerKind::State.frame_kind_to_wire(HAVE), &have));
        });
        assert!(cluster.attack(2, &packet));
        cluster.pass(2_000);
        cluster.broadcast(1, b"load=3");
        cluster.pass(60_000);
        assert!(have_received(&cluster, [2, 3], b"load=3"), "{first} to {next}");
    }
}

#[test]
fn a_state_that_is_too_long_is_reported_once_and_disturbs_no_other() {
    let mut cluster = TestCluster::with(LayerKind::State, false, 4);
    let (node, _) = cluster.members.remove(&2).unwrap();
    let run = (node.id(), node.local().generation);
    let settings = MessagesConfig { layer: LayerKind::State, ..MessagesConfig::lan() };
    let memory = HeapMemory { max_log_len: 2_000, max_store: 4_000, ..HeapMemory::default() };
    let messages = Messages::new(settings, memory, run, node.layer_secret(), cluster.now);
    cluster.members.insert(2, (node, messages));
    cluster.broadcast(1, &[1; 3_000]);
    cluster.broadcast(3, b"short");
    cluster.pass(120_000);
    assert!(
        have_received(&cluster, [3, 4], &[1; 3_000]) && have_received(&cluster, [2, 4], b"short")
    );
    let missed = cluster.reports.iter().filter(|(_, report)| matches!(report, Report::Missed(..)));
    assert_eq!(missed.collect::<Vec<_>>().len(), 1, "{:?}", cluster.reports);
    let sent = cluster.sent.len();
    cluster.pass(120_000);
    let packets = cluster.sent[sent..].iter().filter(|sent| sent.is_of_layer).count();
    assert!(packets < 100, "{packets} packets in two minutes");
}

#[test]
fn a_compacted_part_of_a_state_reaches_no_new_member() {
    let mut cluster = TestCluster::with(LayerKind::State, false, 3);
    cluster.broadcast(1, b"old");
    let now = cluster.now;
    let messages = &mut cluster.members.get_mut(&1).unwrap().1;
    let start = messages.publish(b"old too", now).unwrap();
    messages.publish(b"new", now).unwrap();
    messages.compact_state(start, now).unwrap();
    cluster.settle(1);
    cluster.pass(2_000);
    cluster.start(4);
    cluster.pass(5_000);
    let counts = [&b"old"[..], b"old too", b"new"].map(|record| cluster.count(4, record));
    assert_eq!(counts, [0, 0, 1]);
    assert!(cluster.members[&4].1.is_synchronized());
}

#[test]
fn a_complete_frame_ends_the_initial_sync_and_a_retry_does_not() {
    let mut cluster = TestCluster::with(LayerKind::State, false, 3);
    // Member 2 restarts its initial sync, and receives only forged responses.
    cluster.max_packet = 0;
    cluster.set_memory(2, HeapMemory::default());
    let retry =
        cluster.forge(id(3), 2, |writer| assert!(writer.write_frame(53, &[0u8, 0, 1, 2, 3, 4])));
    assert!(cluster.attack(2, &retry));
    assert!(!cluster.members[&2].1.is_synchronized());
    let of_no_log =
        cluster.forge(id(3), 2, |writer| assert!(writer.write_frame(54, &[1u8, 2, 3, 4, 0])));
    assert!(cluster.attack(2, &of_no_log));
    assert!(!cluster.members[&2].1.is_synchronized());
    let complete =
        cluster.forge(id(3), 2, |writer| assert!(writer.write_frame(54, &[1u8, 2, 3, 4, 1])));
    assert!(cluster.attack(2, &complete));
    assert!(cluster.members[&2].1.is_synchronized());
    assert_eq!(cluster.members[&2].1.stats().malformed, 0);
}
