//! Random frames with extreme numbers. When the attack is over, all messages arrive again.

use swim_protocol::internals::Rng;

use super::*;
use crate::frame::{
    self, BucketSummary, Confirm, Cookie, Data, Digest, DigestBucket, FrameFlags, Have, LogExtent,
    Pull, PullRequestId, ResponseHeader, WantedBytes,
};
use crate::timestamp::Timestamp;

/// The last member is hostile.
const MEMBERS: u16 = 4;

struct Random(Rng);

impl Random {
    fn next(&mut self) -> u64 {
        u64::from(self.0.next_u32()) << 32 | u64::from(self.0.next_u32())
    }
}

/// Returns either a small number, or one near the limits of integer types and logs.
fn number(random: &mut Random) -> u64 {
    let near = random.next() % 40;
    match random.next() % 8 {
        0 => 0,
        1 => u64::MAX - near,
        2 => (1 << 32) - 20 + near,
        3 => (1 << 56) - 20 + near,
        4 => (4 << 20) - 20 + near,
        5 => 32_768 - 20 + near,
        _ => random.next() % 2_000,
    }
}

fn frame(random: &mut Random, layer: LayerKind, log: LogId, writer: &mut PacketWriter<'_>) {
    let [first, len, more, times] = [(); 4].map(|()| number(random));
    let (name, bits) = (log.into(), random.next());
    let flags = [FrameFlags::CONFIRM, FrameFlags::BEGIN, FrameFlags::LOST, FrameFlags::OLDEST];
    let flags = flags
        .into_iter()
        .enumerate()
        .fold(FrameFlags::default(), |flags, (bit, flag)| flags.with(flag, bits >> bit & 1 == 1));
    let cookie = Cookie(random.next() as u32);
    let request_id = PullRequestId::new(Instant::from_micros(times), 0);
    let reply = ResponseHeader { request_id, cookie };
    let stamp = Timestamp::new(Instant::from_micros(u64::from(times as u16) * 10_000));
    match random.next() % 8 {
        0 | 1 => {
            let last_write = stamp.earlier_by(Duration::from_millis(more % 100_000).into());
            let next = first.saturating_add(len);
            let (is_partial, is_idle) = (times % 2 == 0, times % 5 == 0);
            let extent = LogExtent {
                first,
                next,
                now: stamp,
                last_write: (!is_idle).then_some(last_write),
                is_partial,
                hash: 0,
                preceding_write: None,
            };
            let have = Have { log: name, flags, reply, extent };
            writer.write_frame(layer.frame_kind_to_wire(frame::HAVE), &have)
        }
        2 | 3 => {
            let bytes = &[times as u8; 60][..more as usize % 60];
            let data = Data { log: name, flags, position: first, now: stamp, reply, bytes };
            writer.write_frame(layer.frame_kind_to_wire(frame::DATA), &data)
        }
        4 => {
            let gaps = [(len as u32, more as u32), (more as u32, len as u32)].into_iter();
            let gaps = gaps.take(times as usize % 3).collect();
            let wanted = match times % 4 {
                0 => WantedBytes::Initial { since: stamp },
                _ => WantedBytes::Gaps { from: first, gaps },
            };
            let pull = Pull { log: name, proof: cookie, request_id, wanted };
            writer.write_frame(layer.frame_kind_to_wire(frame::PULL), &pull)
        }
        5 => writer.write_frame(
            layer.frame_kind_to_wire(frame::CONFIRM),
            &Confirm { log: name, end: first, proof: cookie },
        ),
        6 if times % 2 == 0 => {
            writer.write_frame(layer.frame_kind_to_wire(frame::COMPLETE), &cookie)
        }
        6 => writer.write_frame(layer.frame_kind_to_wire(frame::RETRY), &reply),
        _ => {
            let bucket = DigestBucket(len as u32);
            let summary = match times % 3 {
                0 => BucketSummary::List,
                1 => BucketSummary::Checksum(more as u32),
                _ => BucketSummary::SubBuckets((0..first as u32 % 17).collect()),
            };
            writer.write_frame(
                layer.frame_kind_to_wire(frame::DIGEST),
                &Digest { cookie, proof: cookie, bucket, summary },
            )
        }
    };
}

/// Attacks a cluster for a few seconds, and returns it a minute later.
fn attack(layer: LayerKind, seed: u64) -> TestCluster {
    let (mut random, mut cluster) =
        (Random(Rng::new(seed)), TestCluster::with(layer, false, MEMBERS));
    for _ in 0..150 {
        let [from, to, owner] = [(); 3].map(|()| 1 + random.next() as u16 % MEMBERS);
        match random.next() % 8 {
            0 => cluster.broadcast(from, &vec![1; number(&mut random) as usize % 3_000]),
            1 if from != to && layer == LayerKind::Messages => {
                cluster.send(from, to, &vec![2; number(&mut random) as usize % 900])
            }
            2 | 3 => cluster.pass(number(&mut random) % 100),
            _ => {
                let log_kinds = [LogKind::Broadcast, LogKind::Direct(id(to))];
                let log_kind = log_kinds[random.next() as usize % 2];
                let log_kind = if layer == LayerKind::State { LogKind::State } else { log_kind };
                let log = cluster.log_of(owner, log_kind);
                let sender = if random.next() % 4 == 0 { id(owner) } else { id(MEMBERS) };
                let packet = cluster.forge(sender, to, |writer| {
                    (0..=random.next() % 5).for_each(|_| frame(&mut random, layer, log, writer));
                });
                cluster.attack(to, &packet);
            }
        }
    }
    cluster.pass(60_000);
    cluster.reports.clear();
    cluster
}

#[test]
fn after_random_frames_all_messages_arrive_again() {
    (0..40).for_each(messages_arrive_after);
}

#[test]
fn after_random_frames_all_members_get_the_state_again() {
    (0..40).for_each(state_arrives_after);
}

#[test]
#[ignore = "slow"]
fn after_many_random_frames_messages_and_state_arrive_again() {
    (40..400).for_each(messages_arrive_after);
    (40..400).for_each(state_arrives_after);
}

fn messages_arrive_after(seed: u64) {
    let mut cluster = attack(LayerKind::Messages, seed);
    cluster.broadcast(1, b"to all");
    cluster.send(1, 2, b"to one");
    cluster.pass(60_000);
    let arrived = [2, 3].map(|member| cluster.count(member, b"to all"));
    let (private, confirmed) = (cluster.count(2, b"to one"), cluster.confirmed(1));
    assert_eq!((arrived, private, confirmed), ([1, 1], 1, 1), "seed {seed}");
}

fn state_arrives_after(seed: u64) {
    let mut cluster = attack(LayerKind::State, seed);
    cluster.broadcast(1, b"load=3");
    cluster.pass(60_000);
    let arrived = [2, 3].map(|member| cluster.count(member, b"load=3") > 0);
    assert_eq!(arrived, [true, true], "seed {seed}");
}
