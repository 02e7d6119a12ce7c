//! Forged packets in an unencrypted cluster. There are no guarantees while an attack is in
//! progress, but a few forged packets must do no lasting harm.

use super::*;
use crate::frame::{self, DATA, Data, FrameFlags, HAVE, LogExtent, PULL, ResponseHeader};
use crate::log_record::{MAX_HEADER_LEN, RecordHeader};
use crate::timestamp::Timestamp;

/// Returns a `Have` that advertises the given range, with a newest record that is recent.
fn have(log: LogId, (first, next): (u64, u64), flags: FrameFlags, is_partial: bool) -> frame::Have {
    let (now, last_write) = (Timestamp::default(), Timestamp::default());
    let extent = LogExtent {
        first,
        next,
        now,
        last_write: Some(last_write),
        is_partial,
        hash: 0,
        preceding_write: None,
    };
    frame::Have { log: log.into(), flags, reply: ResponseHeader::default(), extent }
}

#[test]
fn a_forged_end_of_a_direct_log_makes_no_later_message_vanish() {
    for (first, next) in [(0, 1 << 40), (1 << 40, 1 << 41), (500, 500), (0, 10)] {
        let mut cluster = TestCluster::new(false, 4);
        let log = cluster.log_of(1, LogKind::Direct(id(2)));
        let packet = cluster.forge(id(1), 2, |writer| {
            assert!(writer.write_frame(HAVE, &have(log, (first, next), FrameFlags::CONFIRM, true)));
        });
        assert!(cluster.attack(2, &packet));
        cluster.pass(30_000);
        for number in 0..10u8 {
            cluster.send(1, 2, &[number]);
            cluster.pass(1_000);
        }
        cluster.pass(12_000);
        let arrived = (0..10u8).filter(|number| cluster.count(2, &[*number]) == 1).count();
        assert_eq!((arrived, cluster.confirmed(1)), (10, 10), "{first} to {next}");
    }
}

#[test]
fn a_forged_end_of_a_log_costs_a_few_requests_and_no_message() {
    for end in [11, 40, 300, 1 << 50] {
        let mut cluster = TestCluster::new(false, 3);
        cluster.broadcast(1, b"before");
        cluster.pass(1_000);
        let pulls = cluster.members[&2].1.stats().pulls;
        let log = cluster.log_of(1, LogKind::Broadcast);
        let packet = cluster.forge(id(3), 2, |writer| {
            assert!(writer.write_frame(HAVE, &have(log, (0, end), FrameFlags::default(), false)));
        });
        cluster.attack(2, &packet);
        cluster.pass(10_000);
        let requests = cluster.members[&2].1.stats().pulls - pulls;
        assert!((1..=10).contains(&requests), "{requests} requests for {end} bytes");
        cluster.broadcast(1, b"after");
        cluster.pass(1_000);
        assert_eq!([cluster.count(2, b"before"), cluster.count(2, b"after")], [1, 1]);
    }
}

#[test]
fn fake_logs_do_not_evict_real_ones() {
    let mut cluster = TestCluster::new(false, 3);
    let log = cluster.log_of(1, LogKind::Broadcast);
    for number in 0..200u16 {
        let unknown = LogId { owner: NodeId::new(1_000 + u64::from(number)), ..log };
        let former = LogId { generation: number, ..log };
        for log in [unknown, former] {
            let packet = cluster.forge(id(3), 2, |writer| {
                assert!(
                    writer.write_frame(HAVE, &have(log, (0, 50), FrameFlags::default(), false))
                );
            });
            cluster.attack(2, &packet);
        }
    }
    assert!(cluster.members[&2].1.stats().ignored >= 300);
    cluster.broadcast(1, b"real");
    cluster.pass(1_000);
    assert_eq!(cluster.count(2, b"real"), 1);
}

/// A few bytes at a forged position far ahead must not reserve the memory in between.
#[test]
fn bytes_that_were_not_requested_take_no_memory() {
    let mut cluster = TestCluster::new(false, 3);
    cluster.broadcast(1, b"hello");
    cluster.pass(1_000);
    let log = cluster.log_of(1, LogKind::Broadcast);
    let before = cluster.members[&2].1.total_remote_bytes();
    for position in [30_000, 1_000_000, 4_000_000] {
        let packet = cluster.forge(id(3), 2, |writer| {
            let (now, reply) = (Timestamp::default(), ResponseHeader::default());
            let data = Data {
                log: log.into(),
                flags: FrameFlags::default(),
                position,
                now,
                reply,
                bytes: b"x",
            };
            assert!(writer.write_frame(DATA, &data));
        });
        cluster.attack(2, &packet);
        assert_eq!(cluster.members[&2].1.total_remote_bytes(), before);
    }
}

#[test]
fn frames_that_cannot_be_read_are_counted_and_change_nothing() {
    let mut cluster = TestCluster::new(false, 3);
    for kind in [HAVE, PULL, DATA, frame::DIGEST, frame::CONFIRM, frame::RETRY, frame::COMPLETE] {
        let packet =
            cluster.forge(id(3), 2, |writer| assert!(writer.write_frame(kind, &[0xffu8; 3])));
        cluster.attack(2, &packet);
    }
    assert_eq!(cluster.members[&2].1.stats().malformed, 7);
    assert!(cluster.sent.iter().all(|sent| !sent.is_of_layer));
}

/// Returns a `Have` that advertises the given range at the given time on the owner's clock.
fn have_at(log: LogId, (first, next): (u64, u64), clock: Timestamp, is_idle: bool) -> frame::Have {
    let extent = LogExtent {
        first,
        next,
        now: clock,
        last_write: (!is_idle).then_some(clock),
        is_partial: false,
        hash: 0,
        preceding_write: None,
    };
    let (flags, reply) = Default::default();
    frame::Have { log: log.into(), flags, reply, extent }
}

#[test]
fn a_direct_log_position_that_is_off_by_one_costs_a_few_messages() {
    let mut cluster = TestCluster::new(false, 4);
    let (log, clock) = (cluster.log_of(1, LogKind::Direct(id(2))), Timestamp::new(cluster.now));
    let packet = cluster.forge(id(1), 2, |writer| {
        assert!(writer.write_frame(HAVE, &have_at(log, (1, 1), clock, false)));
    });
    cluster.attack(2, &packet);
    cluster.pass(60_000);
    for n in 0..6u8 {
        cluster.send(1, 2, &[n; 300]);
        cluster.pass(1_000);
    }
    cluster.pass(15_000);
    let arrived = (3..6u8).filter(|n| cluster.count(2, &[*n; 300]) == 1).count();
    assert_eq!(arrived, 3);
}

#[test]
fn a_position_that_is_off_by_one_makes_no_message_vanish() {
    let mut cluster = TestCluster::new(false, 4);
    let (log, clock) = (cluster.log_of(1, LogKind::Broadcast), Timestamp::new(cluster.now));
    let packet = cluster.forge(id(3), 2, |writer| {
        assert!(writer.write_frame(HAVE, &have_at(log, (1, 1), clock, true)));
    });
    cluster.attack(2, &packet);
    cluster.pass(60_000);
    for n in 0..20u8 {
        cluster.broadcast(1, &[n; 300]);
        cluster.pass(1_000);
    }
    cluster.pass(300_000);
    cluster.broadcast(1, b"five minutes later");
    cluster.pass(60_000);
    let arrived = (0..20u8).filter(|n| cluster.count(2, &[*n; 300]) == 1).count();
    assert_eq!((arrived, cluster.count(2, b"five minutes later")), (20, 1));
}

/// The reader's process has been running for ten seconds.
#[test]
fn a_message_from_before_the_start_of_its_reader_is_not_delivered_behind_a_newer_one() {
    let mut cluster = TestCluster::new(false, 4);
    let (log, now) = (cluster.log_of(1, LogKind::Broadcast), Timestamp::new(cluster.now));
    let mut bytes = Vec::new();
    for (seconds, message) in [(0, b"new"), (60, b"old"), (9, b"all")] {
        let written_at = now.earlier_by(Duration::from_secs(seconds).into());
        bytes.extend(
            RecordHeader::new(PayloadKind::Message, written_at, 3).write(&mut [0; MAX_HEADER_LEN]),
        );
        bytes.extend(message);
    }
    let (flags, position, reply) = (FrameFlags::default(), 0, ResponseHeader::default());
    let data = Data { log: log.into(), flags, position, now, reply, bytes: &bytes };
    let packet = cluster.forge(id(3), 2, |writer| assert!(writer.write_frame(DATA, &data)));
    cluster.attack(2, &packet);
    assert_eq!([b"new", b"old", b"all"].map(|message| cluster.count(2, message)), [1, 0, 1]);
}

/// The forged header announces a long message.
#[test]
fn a_forged_record_header_makes_no_later_message_vanish() {
    let mut cluster = TestCluster::new(false, 4);
    let (log, now) = (cluster.log_of(1, LogKind::Direct(id(2))), Timestamp::new(cluster.now));
    let mut buffer = [0; MAX_HEADER_LEN];
    let bytes = RecordHeader::new(PayloadKind::Message, now, 1_000_000).write(&mut buffer);
    let (flags, position, reply) = (FrameFlags::default(), 0, ResponseHeader::default());
    let data = Data { log: log.into(), flags, position, now, reply, bytes };
    let packet = cluster.forge(id(1), 2, |writer| assert!(writer.write_frame(DATA, &data)));
    cluster.attack(2, &packet);
    cluster.pass(60_000);
    for n in 0..6u8 {
        cluster.send(1, 2, &[n; 5]);
        cluster.pass(1_000);
    }
    cluster.pass(15_000);
    let arrived = (0..6u8).filter(|n| cluster.count(2, &[*n; 5]) == 1).count();
    assert_eq!((arrived, cluster.confirmed(1)), (6, 6));
}

#[test]
fn a_wrong_clock_makes_no_message_vanish() {
    let mut cluster = TestCluster::new(false, 4);
    let log = cluster.log_of(1, LogKind::Broadcast);
    let ahead = Timestamp::new(cluster.now.saturating_add(Duration::from_secs(300)));
    let packet = cluster.forge(id(3), 2, |writer| {
        assert!(writer.write_frame(HAVE, &have_at(log, (0, 0), ahead, true)));
    });
    cluster.attack(2, &packet);
    cluster.pass(60_000);
    for n in 0..100u8 {
        cluster.broadcast(1, &[n; 7]);
        cluster.pass(2_000);
    }
    let arrived = (0..100u8).filter(|n| cluster.count(2, &[*n; 7]) == 1).count();
    assert_eq!(arrived, 100);
}
