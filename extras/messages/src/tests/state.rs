//! Per-node state: replayed packets, restarts, memory limits and the initial sync.

use super::*;
use swim_protocol::unstable::ContextExt;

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

/// Which process has the higher instance is random, so several pairs are tried.
#[test]
fn a_restart_with_the_same_generation_replaces_the_state() {
    for (secret, record) in (1..=8).zip([&b"new"[..], b""].into_iter().cycle()) {
        let mut cluster = TestCluster::with(LayerKind::State, true, 3);
        cluster.start_with_secret(4, secret);
        cluster.broadcast(4, b"a longer, former state");
        cluster.pass(2_000);
        let former = cluster.log_of(4, LogKind::State);
        cluster.start_with_secret(4, secret);
        if !record.is_empty() {
            cluster.broadcast(4, record);
        }
        cluster.pass(2_000);
        assert_eq!(cluster.log_of(4, LogKind::State).generation, former.generation);
        for member in 1..=3 {
            let mut reports = cluster.reports.iter().filter(|(at, _)| *at == member);
            assert_eq!(reports.next_back().unwrap().1, Report::Message(id(4), record.to_vec()));
            assert!(!cluster.members[&member].1.has_log(former));
        }
        assert!(cluster.members[&4].1.is_synchronized());
    }
}

#[test]
fn a_state_that_is_too_long_is_reported_once_and_disturbs_no_other() {
    let mut cluster = TestCluster::with(LayerKind::State, false, 4);
    let (mut node, _) = cluster.members.remove(&2).unwrap();
    let run = (node.id(), node.local().generation);
    let settings = MessagesConfig { layer: LayerKind::State, ..MessagesConfig::lan() };
    let memory = HeapMemory { max_log_len: 2_000, max_store: 4_000, ..HeapMemory::default() };
    let messages = Messages::new(
        settings,
        memory,
        run,
        Context::new(&mut node, cluster.now).secret(),
        cluster.now,
    );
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
    cluster.is_lost = |_| true;
    cluster.set_memory(2, HeapMemory::default());
    let retry =
        cluster.forge(id(3), 2, |writer| writer.write_frame(53, &[0u8, 1, 2, 3, 4]).unwrap());
    assert!(cluster.attack(2, &retry));
    assert!(!cluster.members[&2].1.is_synchronized());
    let of_no_log =
        cluster.forge(id(3), 2, |writer| writer.write_frame(54, &[1u8, 2, 3, 4, 0]).unwrap());
    assert!(cluster.attack(2, &of_no_log));
    assert!(!cluster.members[&2].1.is_synchronized());
    let complete =
        cluster.forge(id(3), 2, |writer| writer.write_frame(54, &[1u8, 2, 3, 4, 1]).unwrap());
    assert!(cluster.attack(2, &complete));
    assert!(cluster.members[&2].1.is_synchronized());
    assert_eq!(cluster.members[&2].1.stats().malformed, 0);
}

#[test]
fn the_state_of_a_dead_member_gives_up_its_slot_to_that_of_a_live_one() {
    let mut cluster = TestCluster::with(LayerKind::State, false, 4);
    cluster.set_memory(2, HeapMemory::default().with_max_logs(1));
    cluster.broadcast(3, b"dead");
    cluster.pass(2_000);
    cluster.kill(3);
    cluster.pass(60_000);
    cluster.broadcast(4, b"live");
    cluster.pass(2_000);
    assert_eq!([b"dead", b"live"].map(|record| cluster.count(2, record)), [1, 1]);
}
