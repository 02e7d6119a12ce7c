//! Members whose process is suspended for a while, and then reads stale packets.

use super::*;

/// Pauses member 2 `after` milliseconds after the first message. Member 3 then sends another
/// message and is replaced. Returns the cluster five minutes later.
fn pause(after: u64, paused_for: u64) -> TestCluster {
    let mut cluster = TestCluster::new(false, 5);
    cluster.broadcast(3, b"deploy v1");
    cluster.pass(after);
    cluster.pause(2);
    cluster.broadcast(3, b"deploy v2");
    cluster.pass(2_000);
    cluster.kill(3);
    cluster.pass(paused_for);
    cluster.start(3);
    cluster.resume(2);
    cluster.pass(300_000);
    cluster
}

#[test]
fn a_member_that_was_paused_brings_back_no_old_message() {
    for after in [200, 100_000] {
        for paused_for in [4_000, 15_000, 60_000, 100_000, 125_000, 200_000, 400_000, 650_000] {
            let cluster = pause(after, paused_for);
            for at in [1, 4, 5] {
                let counts = [b"deploy v1", b"deploy v2"].map(|message| cluster.count(at, message));
                assert_eq!(
                    counts,
                    [1, 1],
                    "member {at}, paused for {paused_for} ms {after} ms later"
                );
            }
            let min = usize::from(paused_for <= 100_000);
            assert!(
                (min..=1).contains(&cluster.count(2, b"deploy v2")),
                "paused for {paused_for} ms"
            );
        }
    }
}

/// The queued packets state the age that a message had when they were sent.
#[test]
fn a_member_that_was_paused_soon_after_its_start_gets_all_messages() {
    for paused_for in [300, 3_000, 20_000] {
        let mut cluster = TestCluster::new(false, 4);
        cluster.kill(2);
        cluster.pass(20_000);
        cluster.start(2);
        cluster.pass(5_000);
        cluster.broadcast(3, b"first");
        cluster.pass(50);
        cluster.pause(2);
        (0..10u8).for_each(|number| cluster.broadcast(1, &[number; 40]));
        cluster.broadcast(4, b"of another member");
        cluster.pass(paused_for);
        cluster.resume(2);
        cluster.pass(30_000);
        let all = (0..10u8).all(|number| cluster.count(2, &[number; 40]) == 1);
        let others = [&b"first"[..], b"of another member"].map(|message| cluster.count(2, message));
        assert_eq!((all, others), (true, [1, 1]), "paused for {paused_for} ms");
    }
}

/// The queued announcement says that the message is new.
#[test]
fn a_paused_relay_passes_no_old_message_to_a_member_that_started_meanwhile() {
    for (earlier_messages, paused_for) in [(0, 2_000), (1, 2_000), (0, 30_000), (1, 30_000)] {
        let mut cluster = TestCluster::new(false, 3);
        (0..earlier_messages).for_each(|_| cluster.broadcast(3, b"hello"));
        cluster.pass(1_000);
        cluster.pause(2);
        cluster.broadcast(3, b"restart now");
        cluster.pass(paused_for / 2);
        cluster.start(4);
        cluster.pass(paused_for / 2);
        cluster.resume(2);
        cluster.pass(20_000);
        assert_eq!([2, 4].map(|member| cluster.count(member, b"restart now")), [1, 0]);
        assert_eq!(cluster.missed(4), []);
    }
}

/// Attack: delaying packets, so that old broadcasts look new. A member takes the age of a log's
/// messages only from a prompt response.
#[test]
fn a_delayed_packet_brings_no_old_message_to_a_new_member() {
    let mut cluster = TestCluster::new(false, 2);
    cluster.broadcast(1, b"first");
    cluster.pass(100);
    cluster.broadcast(1, b"second");
    cluster.pass(5_000);
    let delayed = cluster.recorded(1, Some(2));
    cluster.set_memory(2, HeapMemory::default());
    cluster.reports.clear();

    for mut packet in delayed {
        assert!(cluster.receive(1, 2, &mut packet));
        cluster.settle(2);
    }
    cluster.broadcast(1, b"third");
    cluster.pass(5_000);
    assert_eq!(cluster.reports, [(2, Report::Message(id(1), b"third".to_vec()))]);
}

/// Timestamps have a resolution of 10 ms, so after rounding the message seems older than the
/// member.
#[test]
fn a_message_that_is_written_just_after_the_start_of_a_member_reaches_it() {
    for micros in (0..10_000).step_by(500) {
        let mut cluster = TestCluster::new(true, 1);
        cluster.now = cluster.now.saturating_add(Duration::from_micros(micros));
        cluster.start(2);
        let now = cluster.now;
        cluster.members.get_mut(&1).unwrap().1.broadcast(b"first", now).unwrap();
        // The driver of the first member is late.
        cluster.now = now.saturating_add(Duration::from_millis(1));
        cluster.settle(1);
        cluster.pass(10_000);
        assert_eq!(cluster.count(2, b"first"), 1, "{micros} us after a full second");
    }
}

#[test]
fn a_member_with_a_short_retention_period_still_learns_the_rest_of_a_log() {
    let mut cluster = TestCluster::new(false, 3);
    let config = MessagesConfig::lan().with_retention(Duration::from_secs(10));
    cluster.replace_layer(2, config, HeapMemory::default());
    cluster.broadcast(3, b"deploy v1");
    cluster.pass(1_000);
    cluster.pause(2);
    cluster.broadcast(3, b"deploy v2");
    cluster.pass(1_000);
    cluster.kill(3);
    cluster.start(3);
    cluster.pass(30_000);
    cluster.paused.get_mut(&2).unwrap().clear();
    cluster.resume(2);
    cluster.pass(70_000);
    assert_eq!(cluster.count(2, b"deploy v2"), 1, "{:?}", cluster.reports);
}
