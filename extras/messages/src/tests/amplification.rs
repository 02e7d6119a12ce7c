//! A member sends no more bytes to an unverified address than it has received from that address.

use super::*;
use crate::frame::{
    self, BucketSummary, Cookie, Digest, DigestBucket, DigestScope, Pull, PullRequestId,
    WantedBytes,
};
use swim_protocol::unstable::{ContextExt, PacketWriterExt};

/// The address of a third machine that is not a member.
const VICTIM: u16 = 600;
const FAKE_ID: NodeId = NodeId::new(0xabcdef);

/// Sends maximum-size packets from a fake member at the victim's address. Returns the amplification
/// factor: bytes sent to the victim per byte sent by the attacker.
fn amplification_factor(cluster: &mut TestCluster, fill: impl Fn(&mut PacketWriter<'_>)) -> usize {
    cluster.add_fake_member(FAKE_ID, VICTIM, 1, 1);
    let (before, mut spent) = (cluster.bytes_to(VICTIM), 1);
    for _ in 0..50 {
        let packet = cluster.forge(FAKE_ID, 1, &fill);
        spent += packet.len();
        cluster.attack(1, &packet);
        cluster.pass(20);
    }
    (cluster.bytes_to(VICTIM) - before) / spent
}

/// Attack: forged requests for messages, to flood a victim with the responses. A response is no
/// longer than its request, unless the request contains the cookie that was sent to that address.
#[test]
fn forged_requests_flood_no_address() {
    for members in [3, 60] {
        let mut cluster = TestCluster::new(false, members);
        for member in 1..=members {
            cluster.broadcast(member, &vec![1; if member == 1 { 64 << 10 } else { 9 }]);
        }
        cluster.pass(10_000);
        let log = cluster.log_of(1, LogKind::Broadcast).into();
        let (cookie, request_id) = (Cookie(7), PullRequestId::new(cluster.now, 0));
        let gaps: heapless::Vec<_, _> = [(0, 60_000)].into_iter().collect();
        let pull =
            Pull { log, proof: cookie, request_id, wanted: WantedBytes::Gaps { from: 0, gaps } };
        let wanted = WantedBytes::Initial { max_age_millis: u64::MAX };
        let seek = Pull { wanted, ..pull.clone() };
        let summary = BucketSummary::Checksum(7);
        let digest = Digest {
            cookie,
            proof: cookie,
            bucket: DigestBucket::ALL,
            scope: DigestScope::All,
            summary,
            horizon_secs: None,
        };
        let unverified = Digest { proof: Cookie::default(), ..digest.clone() };
        let divided =
            Digest { summary: BucketSummary::SubBuckets((0..16).collect()), ..digest.clone() };
        let list = Digest { summary: BucketSummary::List, ..digest.clone() };
        let all = |writer: &mut PacketWriter<'_>, request, count: usize| {
            for _ in 0..count {
                match request {
                    "bytes" => writer.write_frame(frame::PULL, &pull).is_ok(),
                    "a beginning" => writer.write_frame(frame::PULL, &seek).is_ok(),
                    "a comparison" => {
                        writer.write_frame(frame::DIGEST, &digest).is_ok()
                            && writer.write_frame(frame::DIGEST, &unverified).is_ok()
                    }
                    _ => {
                        writer.write_frame(frame::DIGEST, &list).is_ok()
                            && writer.write_frame(frame::DIGEST, &divided).is_ok()
                    }
                };
            }
        };
        for request in ["bytes", "a beginning", "a comparison", "missing logs"] {
            for count in [1, 40] {
                let amplification_factor =
                    amplification_factor(&mut cluster, |writer| all(writer, request, count));
                assert!(
                    amplification_factor <= 1,
                    "{request}, {count} frames: {amplification_factor}"
                );
            }
        }
    }
}

/// The attacker obtains a cookie at its own address, and then moves the fake member to the victim's
/// address.
#[test]
fn a_cookie_is_invalid_at_another_address() {
    let mut cluster = TestCluster::new(false, 4);
    cluster.broadcast(1, &[5; 64 << 10]);
    cluster.pass(3_000);
    cluster.add_fake_member(FAKE_ID, OUTSIDE, 1, 1);
    let log = cluster.log_of(1, LogKind::Broadcast).into();
    let request_id = PullRequestId::new(cluster.now, 0);
    let request = |cookie: u32| Pull {
        log,
        proof: Cookie(cookie),
        request_id,
        wanted: WantedBytes::Gaps { from: 0, gaps: [(0, 60_000)].into_iter().collect() },
    };
    let (mut cookie, mut buffer, now) = (0, [0; 1_400], cluster.now);
    let node = &mut cluster.members.get_mut(&1).unwrap().0;
    // Every packet to the attacker carries the cookie.
    let _ = Context::new(node, now).write_packet(FAKE_ID, &mut buffer, |writer| {
        cookie = writer.cookie();
        Ok(())
    });
    assert!(Context::new(node, now).check_cookie(FAKE_ID, cookie));
    cluster.add_fake_member(FAKE_ID, VICTIM, 2, 1);
    let amplification_factor = amplification_factor(&mut cluster, |writer| {
        writer.write_frame(frame::PULL, &request(cookie)).unwrap();
    });
    assert!(amplification_factor <= 1, "{amplification_factor}");
}

/// Every packet of an encrypted cluster is replayed from a different address.
#[test]
fn no_replayed_packet_gets_a_larger_response() {
    let mut cluster = TestCluster::new(true, 12);
    for member in 1..=12u16 {
        cluster.broadcast(member, &vec![1; 300 * usize::from(member)]);
        cluster.pass(30);
    }
    (2..=6).for_each(|member| cluster.send(1, member, &[2; 3_000]));
    cluster.pass(3_000);
    for Sent { to, bytes, .. } in cluster.sent.clone().into_iter().rev().take(2_000) {
        let before = cluster.sent.len();
        cluster.attack(to, &bytes);
        let responses = cluster.sent[before..].iter().filter(|sent| sent.from == to);
        let response_len: usize = responses.map(|sent| sent.bytes.len()).sum();
        assert!(response_len <= bytes.len(), "{response_len} bytes for {}", bytes.len());
        cluster.pass(5);
    }
}
