//! Unverified claims about the length, contents or end of a log have little effect.

use swim_protocol::internals::Rng;

use super::*;
use crate::frame::{DATA, Data, FrameFlags, HAVE, Have, LogExtent, ResponseHeader};
use crate::log_record::{MAX_HEADER_LEN, RecordHeader};
use crate::timestamp::Timestamp;

/// Returns a `Have` that advertises the given range, with a newest record that is either recent or
/// expired.
fn have(cluster: &TestCluster, log: LogId, (first, next): (u64, u64), is_idle: bool) -> Have {
    let clock = Timestamp::new(cluster.now);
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
    Have { log: log.into(), flags, reply, extent }
}

/// Claims, in the name of `sender`, that another member's state has `next` bytes.
fn claim(cluster: &mut TestCluster, sender: u16, to: u16, next: u64) {
    let have = have(cluster, cluster.log_of(sender, LogKind::State), (0, next), false);
    let packet = cluster.forge(id(sender), to, |writer| {
        assert!(writer.write_frame(LayerKind::State.frame_kind_to_wire(HAVE), &have));
    });
    cluster.attack(to, &packet);
}

fn missed(cluster: &TestCluster, at: u16) -> usize {
    let is_it = |(member, it): &&(u16, Report)| *member == at && matches!(it, Report::Missed(..));
    cluster.reports.iter().filter(is_it).count()
}

#[test]
fn an_announced_length_does_not_evict_stored_states() {
    let mut cluster = TestCluster::with(LayerKind::State, false, 4);
    let max_store = 4 << 20;
    cluster.set_memory(2, HeapMemory { max_store, ..HeapMemory::default() });
    cluster.broadcast(1, b"grpc");
    cluster.pass(1_000);
    [4, 3].into_iter().for_each(|member| claim(&mut cluster, member, 2, max_store as u64 - 1_000));
    cluster.reports.clear();
    cluster.broadcast(1, &[1; 3_000]);
    cluster.pass(3_000);
    assert_eq!(
        (cluster.count(2, &[1; 3_000]), missed(&cluster, 2)),
        (1, 0),
        "{:?}",
        cluster.reports
    );
}

/// The forged length is sent in the name of the owner itself.
#[test]
fn a_forged_length_removes_no_state() {
    let mut cluster = TestCluster::with(LayerKind::State, false, 4);
    cluster.broadcast(1, b"grpc");
    cluster.pass(1_000);
    claim(&mut cluster, 1, 2, 1 << 40);
    assert_eq!(missed(&cluster, 2), 0);
    cluster.pass(60_000);
    cluster.broadcast(1, b"http");
    cluster.pass(1_000);
    assert_eq!(cluster.count(2, b"http"), 1);
}

/// Appends a forged record to member 2's copy of the state of member 1.
fn forge_record(cluster: &mut TestCluster, content: &[u8]) {
    let (log, position) =
        (cluster.log_of(1, LogKind::State).into(), cluster.members[&1].1.local_state_end());
    let mut buffer = [0; MAX_HEADER_LEN];
    let header =
        RecordHeader::new(PayloadKind::Entries, Timestamp::new(cluster.now), content.len());
    let bytes = &[header.write(&mut buffer), content].concat();
    let (now, flags, reply) =
        (Timestamp::new(cluster.now), FrameFlags::default(), ResponseHeader::default());
    let data = Data { log, flags, position, now, reply, bytes };
    let packet = cluster.forge(id(4), 2, |writer| {
        assert!(writer.write_frame(LayerKind::State.frame_kind_to_wire(DATA), &data))
    });
    cluster.attack(2, &packet);
    assert_eq!(cluster.count(2, content), 1);
}

/// The forged record is as long as the next real one, so positions do not reveal it.
#[test]
fn a_forged_record_of_a_state_is_replaced_by_the_real_one() {
    let mut cluster = TestCluster::with(LayerKind::State, false, 4);
    cluster.broadcast(1, b"load=1");
    cluster.pass(3_000);
    forge_record(&mut cluster, b"load=X");
    cluster.pass(1_000);
    cluster.broadcast(1, b"load=2");
    cluster.pass(60_000);
    assert!((2..=4).all(|at| cluster.count(at, b"load=2") > 0), "{:?}", cluster.reports);
}

#[test]
fn a_member_without_state_is_reported_so_after_a_forged_record() {
    let mut cluster = TestCluster::with(LayerKind::State, false, 4);
    forge_record(&mut cluster, b"load=X");
    cluster.pass(60_000);
    for at in 2..=4 {
        let latest = cluster.reports.iter().rfind(|(member, _)| *member == at);
        let latest = latest.map(|(_, report)| report.clone());
        assert_eq!(latest, Some(Report::Message(id(1), Vec::new())), "{at}: {:?}", cluster.reports);
    }
}

/// Just before the first message, the attacker claims that the log ends there and has fully
/// expired.
#[test]
fn a_forged_end_makes_no_first_message_vanish() {
    let mut cluster = TestCluster::new(false, 4);
    let end = 9; // The end of the message's record.
    let have = have(&cluster, cluster.log_of(1, LogKind::Broadcast), (end, end), true);
    let packet = cluster.forge(id(3), 2, |writer| assert!(writer.write_frame(HAVE, &have)));
    cluster.attack(2, &packet);
    cluster.broadcast(1, b"hello");
    cluster.pass(30_000);
    assert!(cluster.count(2, b"hello") + missed(&cluster, 2) > 0);
}

/// The attacker impersonates the owner, and pretends to respond to an initial pull.
#[test]
fn a_forged_beginning_makes_no_later_message_vanish() {
    let mut cluster = TestCluster::new(false, 4);
    let mut have = have(&cluster, cluster.log_of(1, LogKind::Broadcast), (1 << 50, 1 << 50), true);
    have.flags = have.flags.with(FrameFlags::BEGIN, true);
    let packet = cluster.forge(id(1), 2, |writer| assert!(writer.write_frame(HAVE, &have)));
    cluster.attack(2, &packet);
    cluster.broadcast(1, b"hello");
    cluster.pass(30_000);
    assert_eq!((cluster.count(2, b"hello"), missed(&cluster, 2)), (1, 0), "{:?}", cluster.reports);
}

/// The attacker claims that the log is very long and has expired, using a clock that is far ahead.
#[test]
fn a_forged_time_of_a_log_makes_no_later_message_vanish() {
    let mut cluster = TestCluster::new(false, 4);
    cluster.broadcast(1, b"before");
    cluster.pass(1_000);
    cluster.start(5);
    cluster.pass(3_000);
    let mut have = have(&cluster, cluster.log_of(1, LogKind::Broadcast), (0, 1 << 32), false);
    have.extent.last_write =
        Some(Timestamp::new(cluster.now.saturating_add(Duration::from_secs(140))));
    have.extent.now = Timestamp::new(cluster.now.saturating_add(Duration::from_secs(280)));
    let packet = cluster.forge(id(4), 5, |writer| assert!(writer.write_frame(HAVE, &have)));
    cluster.attack(5, &packet);
    cluster.broadcast(1, b"hello");
    cluster.pass(10_000);
    assert_eq!(cluster.count(5, b"hello"), 1, "{:?}", cluster.reports);
}

/// Claims, in the name of member 1, that its log ends at `end` and has fully expired.
fn announce_end(cluster: &mut TestCluster, end: u64) {
    let have = have(cluster, cluster.log_of(1, LogKind::Broadcast), (0, end), true);
    let packet = cluster.forge(id(1), 2, |writer| assert!(writer.write_frame(HAVE, &have)));
    cluster.attack(2, &packet);
}

/// Forges the header of a long record after everything that member 1 has sent.
fn forge_header(cluster: &mut TestCluster, position: u64) {
    let (log, now) = (cluster.log_of(1, LogKind::Broadcast).into(), Timestamp::new(cluster.now));
    let mut buffer = [0; MAX_HEADER_LEN];
    let bytes = RecordHeader::new(PayloadKind::Message, now, 1_000_000).write(&mut buffer);
    let (flags, reply) = (FrameFlags::default(), ResponseHeader::default());
    let data = Data { log, flags, position, now, reply, bytes };
    let packet = cluster.forge(id(3), 2, |writer| assert!(writer.write_frame(DATA, &data)));
    cluster.attack(2, &packet);
}

#[test]
fn a_forged_end_within_a_record_repeats_no_message() {
    let mut cluster = TestCluster::new(false, 4);
    cluster.broadcast(1, b"hello");
    cluster.pass(1_000);
    forge_header(&mut cluster, 9);
    announce_end(&mut cluster, 12);
    cluster.pass(10_000);
    cluster.broadcast(1, b"again");
    cluster.pass(10_000);
    cluster.broadcast(1, b"later");
    cluster.pass(10_000);
    let counts = [&b"hello"[..], b"again", b"later"].map(|message| cluster.count(2, message));
    assert_eq!(counts, [1; 3], "{:?}", cluster.reports);
}

/// Data that arrived out of order must not become part of the log after the log is reset.
#[test]
fn a_forged_end_within_a_message_that_arrives_does_not_damage_it() {
    let (mut cluster, message) = (TestCluster::new(false, 4), vec![7; 20_000]);
    [2, 3, 4].into_iter().for_each(|member| cluster.pause(member));
    cluster.broadcast(1, &message);
    cluster.pass(500);
    cluster.pause(1);
    cluster.resume(2);
    cluster.pause(2);
    cluster.resume(1);
    cluster.pause(1);
    let responses = cluster.paused.get_mut(&2).unwrap();
    let second = responses.iter().rposition(|sent| sent.bytes.len() > 1_000).unwrap() - 1;
    responses.remove(second);
    cluster.resume(2);
    announce_end(&mut cluster, 700);
    [1, 3, 4].into_iter().for_each(|member| cluster.resume(member));
    cluster.pass(30_000);
    assert!(
        (2..=4).all(|member| cluster.count(member, &message) == 1),
        "{:?}",
        cluster.reports.len()
    );
}

/// Returns a `Have` with a random length, owner's clock and time of the last write.
fn any_have(cluster: &TestCluster, rng: &mut Rng, ends: [u64; 4]) -> Have {
    let time = Duration::from_secs(rng.below(300) as u64);
    let now = if rng.below(2) == 0 {
        cluster.now.saturating_add(time)
    } else {
        cluster.now.saturating_sub(time)
    };
    let now = Timestamp::new(now);
    let last_write = now.earlier_by(Duration::from_secs(rng.below(200) as u64).into());
    let (next, is_idle) = (ends[rng.below(4)], rng.below(2) == 0);
    let extent = LogExtent {
        first: 0,
        next,
        now,
        last_write: (!is_idle).then_some(last_write),
        is_partial: false,
        hash: 0,
        preceding_write: None,
    };
    let log = cluster.log_of(1, LogKind::Broadcast).into();
    let (flags, reply) = Default::default();
    Have { log, flags, reply, extent }
}

#[test]
fn wrong_ages_hide_and_repeat_no_message() {
    for (seed, len) in [7, 300, 3_000].into_iter().cycle().enumerate().take(12) {
        let (mut cluster, mut rng, mut sent) =
            (TestCluster::new(false, 4), Rng::new(seed as u64), 0);
        for _ in 0..40 {
            if rng.below(3) == 0 {
                cluster.broadcast(1, &vec![sent; len]);
                sent += 1;
            }
            let end = u64::from(sent) * (len as u64 + 4);
            let have = any_have(&cluster, &mut rng, [0, 50, end, 1 << 30]);
            let packet = cluster.forge(id([1, 3][rng.below(2)]), 2, |writer| {
                assert!(writer.write_frame(HAVE, &have));
            });
            cluster.attack(2, &packet);
            cluster.pass(rng.below(1_000) as u64);
        }
        cluster.pass(30_000);
        let counts: Vec<_> = (0..sent).map(|number| cluster.count(2, &vec![number; len])).collect();
        assert!(counts.iter().all(|count| *count == 1), "seed {seed}: {counts:?}");
    }
}
