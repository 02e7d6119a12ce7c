//! Wrong frames can damage a log, but cause no panic, no endless exchange and no use of memory.

use swim_protocol::internals::Rng;

use super::*;
use crate::clock::{ClockReading, Timestamp};
use crate::frame::{
    self, BucketSummary, Confirm, Cookie, Data, Digest, DigestBucket, DigestScope, FrameFlags,
    Have, LogExtent, Pull, PullRequestId, ResponseHeader, Time, WantedBytes,
};

const MEMBERS: u16 = 4;

#[test]
fn frames_that_cannot_be_read_are_counted_and_change_nothing() {
    let mut cluster = TestCluster::new(false, 3);
    for kind in frame::HAVE..=frame::COMPLETE {
        let packet =
            cluster.forge(id(3), 2, |writer| writer.write_frame(kind, &[0xffu8; 3]).unwrap());
        cluster.attack(2, &packet);
    }
    assert_eq!(cluster.members[&2].1.stats().malformed, 7);
    assert!(cluster.sent.iter().all(|sent| !sent.is_of_layer));
}

/// Attack: sending arbitrary bytes. Memory is reserved only for bytes that the node has requested.
#[test]
fn bytes_that_were_not_requested_take_no_memory() {
    let mut cluster = TestCluster::new(false, 3);
    cluster.broadcast(1, b"hello");
    cluster.pass(1_000);
    let log = cluster.log_of(1, LogKind::Broadcast).into();
    let before = cluster.members[&2].1.total_remote_bytes();
    for position in [30_000, 1_000_000, 4_000_000] {
        let (flags, clock, reply) = Default::default();
        let data = Data { log, flags, position, clock, reply, bytes: b"x" };
        let packet =
            cluster.forge(id(3), 2, |writer| writer.write_frame(frame::DATA, &data).unwrap());
        cluster.attack(2, &packet);
        assert_eq!(cluster.members[&2].1.total_remote_bytes(), before);
    }
}

#[test]
fn random_frames_cause_no_panic_and_no_endless_exchange() {
    (0..40).for_each(attack_both_layers);
}

#[test]
#[ignore = "slow"]
fn many_random_frames_cause_no_panic_and_no_endless_exchange() {
    (40..400).for_each(attack_both_layers);
}

/// An exchange that takes no time makes the cluster panic.
fn attack_both_layers(seed: u64) {
    for layer in [LayerKind::Messages, LayerKind::State] {
        let mut cluster = attack(layer, &mut Rng::new(seed));
        cluster.pass(30_000);
        cluster.sent.clear();
        cluster.pass(10_000);
        let packets = cluster.sent.iter().filter(|sent| sent.is_of_layer).count();
        assert!(packets < 2_000, "seed {seed}: {packets} packets in 10 s");
    }
}

fn attack(layer: LayerKind, rng: &mut Rng) -> TestCluster {
    let mut cluster = TestCluster::with(layer, false, MEMBERS);
    for _ in 0..150 {
        let [from, to, owner] = [(); 3].map(|()| 1 + rng.below(MEMBERS.into()) as u16);
        match rng.below(8) {
            0 => cluster.broadcast(from, &vec![1; number(rng) as usize % 3_000]),
            1 if from != to && layer == LayerKind::Messages => {
                cluster.send(from, to, &vec![2; number(rng) as usize % 900])
            }
            2 | 3 => cluster.pass(number(rng) % 100),
            _ => {
                let kind = [LogKind::Broadcast, LogKind::Direct(id(to))][rng.below(2)];
                let kind = if layer == LayerKind::State { LogKind::State } else { kind };
                let log = cluster.log_of(owner, kind);
                let sender = if rng.below(4) == 0 { id(owner) } else { id(MEMBERS) };
                let packet = cluster.forge(sender, to, |writer| {
                    (0..=rng.below(5)).for_each(|_| write_random_frame(rng, layer, log, writer));
                });
                cluster.attack(to, &packet);
            }
        }
    }
    cluster
}

/// Returns either a small number, or one near the limits of integer types and logs.
fn number(rng: &mut Rng) -> u64 {
    let near = rng.below(40) as u64;
    match rng.below(8) {
        0 => 0,
        1 => u64::MAX - near,
        2 => (1 << 32) - 20 + near,
        3 => (1 << 56) - 20 + near,
        4 => (4 << 20) - 20 + near,
        _ => rng.below(2_000) as u64,
    }
}

fn write_random_frame(rng: &mut Rng, layer: LayerKind, log: LogId, writer: &mut PacketWriter<'_>) {
    let [first, len, more, time] = [(); 4].map(|()| number(rng));
    let mut flags = FrameFlags::default();
    for flag in [FrameFlags::CONFIRM, FrameFlags::OWNER, FrameFlags::OLDEST] {
        flags = flags.with(flag, rng.below(2) == 0);
    }
    let (log, cookie) = (log.into(), Cookie(rng.next_u32()));
    let request_id = PullRequestId::new(Instant::from_micros(time), 0);
    let reply = ResponseHeader { request_id, cookie };
    let clock = ClockReading { now: Timestamp(time), error: more as u32 };
    let kind = |kind| layer.frame_kind_to_wire(kind);
    match rng.below(8) {
        0 | 1 => {
            let (last_write, preceding_write) = (Timestamp(more), Timestamp(number(rng)));
            let next = first.saturating_add(len);
            let extent = LogExtent { first, next, clock, last_write, preceding_write };
            writer.write_frame(kind(frame::HAVE), &Have { log, flags, reply, extent }).is_ok()
        }
        2 | 3 => {
            let bytes = &[time as u8; 60][..more as usize % 60];
            let data = Data { log, flags, position: first, clock, reply, bytes };
            writer.write_frame(kind(frame::DATA), &data).is_ok()
        }
        4 => {
            let gaps = [(len as u32, more as u32), (more as u32, len as u32)].into_iter();
            let wanted = match rng.below(4) {
                0 => WantedBytes::Initial { max_age_millis: time },
                count => WantedBytes::Gaps { from: first, gaps: gaps.take(count - 1).collect() },
            };
            writer
                .write_frame(kind(frame::PULL), &Pull { log, proof: cookie, request_id, wanted })
                .is_ok()
        }
        5 => writer
            .write_frame(
                kind(frame::CONFIRM),
                &Confirm { log, end: first, is_fetching: first % 2 == 0 },
            )
            .is_ok(),
        6 if layer == LayerKind::Messages && rng.below(2) == 0 => {
            let time = Time {
                counter: time >> rng.below(16),
                is_request: len % 2 == 0,
                is_fetched: more % 2 == 0,
            };
            writer.write_frame(frame::TIME, &time).is_ok()
        }
        6 if rng.below(2) == 0 => writer.write_frame(kind(frame::COMPLETE), &cookie).is_ok(),
        6 => writer.write_frame(kind(frame::RETRY), &reply).is_ok(),
        _ => {
            let summary = match rng.below(3) {
                0 => BucketSummary::List,
                1 => BucketSummary::Checksum(more as u32),
                _ => BucketSummary::SubBuckets((0..first as u32 % 17).collect()),
            };
            let (bucket, horizon_secs) = (DigestBucket(len as u32), Some(time as u32));
            let scope = [DigestScope::All, DigestScope::Active][rng.below(2)];
            let digest = Digest { cookie, proof: cookie, bucket, scope, summary, horizon_secs };
            writer.write_frame(kind(frame::DIGEST), &digest).is_ok()
        }
    };
}
