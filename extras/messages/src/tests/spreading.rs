//! A single packet with forged bytes past the end of a log, which honest members then forward.

use super::*;
use crate::frame::{DATA, Data, FrameFlags, HAVE, Have, LogExtent, ResponseHeader};
use crate::log_record::{MAX_HEADER_LEN, RecordHeader};
use crate::timestamp::Timestamp;

const MEMBERS: u16 = 16;
/// The only message of member 1 before the attack. Its record is four bytes longer.
const BEFORE: &[u8] = b"before";

/// Returns `count` records with the given payload.
fn records(kind: PayloadKind, now: Instant, (count, content): (usize, &[u8])) -> Vec<u8> {
    let mut buffer = [0; MAX_HEADER_LEN];
    let header = RecordHeader::new(kind, Timestamp::new(now), content.len()).write(&mut buffer);
    [header, content].concat().repeat(count)
}

/// Tells member 2, in the name of `sender`, that a log of member 1 continues with forged records.
fn forge(cluster: &mut TestCluster, sender: u16, target: (LogKind, u64), forged: (usize, &[u8])) {
    let kind = if target.0 == LogKind::State { PayloadKind::Entries } else { PayloadKind::Message };
    let bytes = records(kind, cluster.now, forged);
    forge_bytes(cluster, sender, target, &bytes);
}

fn forge_bytes(
    cluster: &mut TestCluster,
    sender: u16,
    (log_kind, position): (LogKind, u64),
    bytes: &[u8],
) {
    let (log, now) = (cluster.log_of(1, log_kind).into(), Timestamp::new(cluster.now));
    let (flags, reply) = (FrameFlags::default(), ResponseHeader::default());
    let data = Data { log, flags, position, now, reply, bytes };
    let kind = cluster.layer.frame_kind_to_wire(DATA);
    let packet = cluster.forge(id(sender), 2, |writer| assert!(writer.write_frame(kind, &data)));
    cluster.attack(2, &packet);
}

/// Returns a cluster in which all members have received forged records after the first message of
/// member 1.
fn attacked(layer: LayerKind, forged: (usize, &[u8])) -> TestCluster {
    let mut cluster = TestCluster::with(layer, false, MEMBERS);
    cluster.broadcast(1, BEFORE);
    cluster.pass(3_000);
    let log_kind = if layer == LayerKind::State { LogKind::State } else { LogKind::Broadcast };
    forge(&mut cluster, 3, (log_kind, BEFORE.len() as u64 + 4), forged);
    cluster.pass(800);
    let reached = (2..=MEMBERS).filter(|at| cluster.count(*at, forged.1) > 0).count();
    assert!(reached > usize::from(MEMBERS) / 2, "{reached} members");
    cluster
}

/// Returns a message in which any part can be misread as a record header.
fn message(number: u8, len: usize) -> Vec<u8> {
    let bytes =
        (0..len).map(|at| [number, 200 + number, (at * 37) as u8][at * usize::from(number) % 3]);
    bytes.chain([number]).collect()
}

/// The forged messages themselves cannot be retracted.
#[test]
fn forged_messages_hide_no_later_ones() {
    for forged in [(1, 1), (1, 10), (1, 40), (1, 1_000), (30, 1), (12, 70)] {
        for len in [1, 9, 100, 300, 5_000] {
            let mut cluster = attacked(LayerKind::Messages, (forged.0, &vec![b'x'; forged.1]));
            for number in 0..10 {
                cluster.broadcast(1, &message(number, len));
                cluster.pass(700);
            }
            for at in 2..=MEMBERS {
                let lacks = |number: &u8| cluster.count(at, &message(*number, len)) != 1;
                let lacking: Vec<_> = (0..10).filter(lacks).collect();
                assert_eq!(lacking, [], "{forged:?}, messages of {len} bytes, member {at}");
            }
        }
    }
}

#[test]
fn a_forged_message_to_one_member_hides_no_later_ones() {
    for len in [1, 9, 10, 40, 1_000] {
        let mut cluster = TestCluster::new(false, 4);
        cluster.send(1, 2, BEFORE);
        cluster.pass(1_000);
        forge(
            &mut cluster,
            1,
            (LogKind::Direct(id(2)), BEFORE.len() as u64 + 4),
            (1, &vec![b'x'; len]),
        );
        cluster.pass(1_000);
        for number in 0..10 {
            cluster.send(1, 2, &message(number, 9));
            cluster.pass(1_000);
        }
        let lacks = |number: &u8| cluster.count(2, &message(*number, 9)) != 1;
        let lacking: Vec<_> = (0..10).filter(lacks).collect();
        assert_eq!((lacking, cluster.confirmed(1)), (vec![], 11), "{len} bytes");
    }
}

/// Bytes that are not a valid record header.
const NO_HEADER: [u8; 8] = [0xff; 8];

/// The next message ends with the same bytes as the forged data.
#[test]
fn forged_bytes_that_are_no_record_hide_no_message() {
    for len in [0, 26, 1_000] {
        for is_known in [false, true] {
            let mut cluster = TestCluster::new(false, MEMBERS);
            cluster.broadcast(1, BEFORE);
            cluster.pass(1_000);
            let bytes = [&NO_HEADER[..], &vec![7; len]].concat();
            forge_bytes(&mut cluster, 3, (LogKind::Broadcast, BEFORE.len() as u64 + 4), &bytes);
            cluster.pass(if is_known { 3_000 } else { 0 });
            for number in 7..18 {
                cluster.broadcast(1, &vec![number; len + 4]);
                cluster.pass(700);
            }
            for at in 2..=MEMBERS {
                let lacks = |number: &u8| cluster.count(at, &vec![*number; len + 4]) != 1;
                let lacking: Vec<_> = (7..18).filter(lacks).collect();
                assert_eq!(lacking, [], "{len} bytes, {is_known}, member {at}");
            }
        }
    }
}

/// The log starts inside the forged bytes.
#[test]
fn forged_bytes_before_the_first_message_to_one_member_hide_none() {
    for len in [1, 2, 3, 4, 7, 8] {
        for byte in [0, 1, 7, 0xff] {
            let mut cluster = TestCluster::new(false, 4);
            cluster.send(1, 3, BEFORE);
            cluster.pass(1_000);
            let (log, first) =
                (cluster.log_of(1, LogKind::Direct(id(2))), BEFORE.len() as u64 + 4 - len);
            let (clock, reply) = (Timestamp::new(cluster.now), ResponseHeader::default());
            let extent = LogExtent {
                first,
                next: first,
                now: clock,
                last_write: Some(clock),
                is_partial: false,
                hash: 0,
                preceding_write: None,
            };
            let have = Have { log: log.into(), flags: FrameFlags::default(), reply, extent };
            let packet = cluster.forge(id(1), 2, |writer| assert!(writer.write_frame(HAVE, &have)));
            cluster.attack(2, &packet);
            forge_bytes(&mut cluster, 1, (log.kind, first), &vec![byte; len as usize]);
            cluster.pass(1_000);
            for number in 0..10 {
                cluster.send(1, 2, &message(number, 3));
                cluster.pass(1_000);
            }
            cluster.pass(10_000);
            let lacks = |number: &u8| cluster.count(2, &message(*number, 3)) != 1;
            let lacking: Vec<_> = (0..10).filter(lacks).collect();
            assert_eq!((lacking, cluster.confirmed(1)), (vec![], 11), "{len} times {byte}");
        }
    }
}

#[test]
fn a_forged_message_is_replaced_on_a_path_that_drops_long_packets() {
    for log_kind in [LogKind::Broadcast, LogKind::Direct(id(2))] {
        let mut cluster = TestCluster::new(false, 4);
        let send = |cluster: &mut TestCluster, message: &[u8]| match log_kind {
            LogKind::Broadcast => cluster.broadcast(1, message),
            _ => cluster.send(1, 2, message),
        };
        (0..20).for_each(|number| send(&mut cluster, &[number; 60]));
        cluster.pass(1_000);
        cluster.max_packet = 600;
        forge(&mut cluster, 1, (log_kind, 20 * 64), (1, b"forged"));
        send(&mut cluster, b"behind");
        cluster.pass(1_000);
        send(&mut cluster, b"later");
        cluster.pass(10_000);
        let counts = [&b"behind"[..], b"later"].map(|message| cluster.count(2, message));
        assert_eq!(counts, [1; 2], "{log_kind:?}");
    }
}

/// The forged entry disappears even if the owner never changes its state.
#[test]
fn a_forged_entry_stays_in_no_state() {
    for forged in [(1, 1), (1, 1_000), (30, 1)] {
        let mut cluster = attacked(LayerKind::State, (forged.0, &vec![b'x'; forged.1]));
        cluster.pass(10_000);
        for at in 2..=MEMBERS {
            let reports = cluster.reports.iter().filter(|(member, _)| *member == at);
            // An empty record signals that no more records follow.
            let is_end = |report: &Report| *report == Report::Message(id(1), Vec::new());
            let latest = reports.map(|(_, report)| report).rfind(|report| !is_end(report));
            assert_eq!(latest, Some(&Report::Message(id(1), BEFORE.to_vec())), "{forged:?}, {at}");
        }
    }
}

/// A member that adopted the log would advertise it in turn, and so keep it alive.
#[test]
fn a_new_member_ignores_an_expired_log_that_a_peer_still_advertises() {
    let retention = MessagesConfig::lan().retention.as_millis() as u64;
    for age in (retention + 1_000..retention + 20_000).step_by(3_000) {
        let mut cluster = TestCluster::new(false, 3);
        cluster.broadcast(3, b"last words");
        let log = cluster.log_of(3, LogKind::Broadcast);
        cluster.pass(1_000);
        cluster.kill(3);
        cluster.start(3);
        cluster.pass(age - 1_000);
        cluster.start(4);
        // A new message makes the members compare their logs.
        cluster.broadcast(1, b"hello");
        cluster.pass(10_000);
        assert!(!cluster.members[&4].1.has_log(log), "{age} ms after the broadcast");
    }
}
