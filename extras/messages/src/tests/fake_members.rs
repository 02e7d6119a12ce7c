//! Any node can create fake members. They receive only a few packets, and do not delay any message.

use std::collections::BTreeMap;

use swim_protocol::wire::{Ack, DigestComparison, Frame, Message, Packet, Ping};

use super::*;
use crate::frame::{CONFIRM, Confirm, DATA, Data, FrameFlags, HAVE, Have, ResponseHeader};

/// An address that never responds.
const SILENT: u16 = 600;
/// The address of a node that responds on behalf of all its fake members.
pub const LIAR: u16 = 601;
const FAKE_MEMBERS: u64 = 2_000;
/// The first fake member ID.
const FIRST: u64 = 100_000;
/// Number of fake members announced per packet.
const PER_PACKET: u64 = 30;

/// Adds many fake members at `address` to all member tables.
fn add_fake_members(cluster: &mut TestCluster, address: u16) {
    for first in (FIRST..FIRST + FAKE_MEMBERS).step_by(PER_PACKET as usize) {
        for at in cluster.members.keys().copied().collect::<Vec<_>>() {
            let packet = cluster.forge(NodeId::new(0x777), at, |writer| {
                for member in first..first + PER_PACKET {
                    let info = NodeInfo::new(Incarnation::new(0, 7, 1), address);
                    let info = NodeInfo { capabilities: CAPABILITY, ..info };
                    assert!(writer.write_update(&Update::alive(NodeId::new(member), info)));
                }
            });
            cluster.attack(at, &packet);
        }
        cluster.pass(40);
    }
}

/// Returns the messages of member 1 that other members have not received after one second.
fn delayed_messages(cluster: &mut TestCluster) -> Vec<(u16, u8)> {
    let others: Vec<_> = cluster.members.keys().copied().skip(1).collect();
    let mut delayed_messages = Vec::new();
    for number in 0..10u8 {
        cluster.broadcast(1, &[number; 9]);
        cluster.pass(1_000);
        let is_late = |at: &&u16| cluster.count(**at, &[number; 9]) != 1;
        delayed_messages.extend(others.iter().filter(is_late).map(|at| (*at, number)));
    }
    delayed_messages
}

#[test]
fn silent_fake_members_delay_no_message() {
    let mut cluster = TestCluster::new(false, 3);
    add_fake_members(&mut cluster, SILENT);
    assert!(cluster.members[&2].0.live_count() > 1_500);
    assert_eq!(delayed_messages(&mut cluster), []);
    assert!(cluster.bytes_to(SILENT) < 64 << 10, "{}", cluster.bytes_to(SILENT));
}

/// A host gets only one host's share of announcements, however it responds. Up to four of 150
/// deliveries take more than a second.
#[test]
fn responsive_fake_members_delay_few_messages() {
    for count in [3, 12, 14, 16] {
        let mut cluster = TestCluster::new(false, count);
        cluster.liar = Some(Liar::new());
        add_fake_members(&mut cluster, LIAR);
        cluster.pass(20_000);
        let node = &cluster.members[&2].0;
        let verified =
            (FIRST..FIRST + FAKE_MEMBERS).filter(|id| node.is_verified(NodeId::new(*id)));
        assert!(verified.count() > 10 && node.live_count() > 1_500);
        let delayed_messages = delayed_messages(&mut cluster);
        assert!(delayed_messages.len() <= 4, "{count} members: {delayed_messages:?}");
    }
}

/// Messages are sent in the names of fake members at a third machine, which never confirms
/// anything.
#[test]
fn messages_from_fake_members_flood_no_address() {
    let mut cluster = TestCluster::new(false, 1);
    let fake = (FIRST..FIRST + 40).map(NodeId::new);
    fake.clone().for_each(|member| cluster.add_fake_member(member, SILENT, 1, 1));
    for owner in fake {
        let log = LogId { owner, generation: 7, kind: LogKind::Broadcast };
        let packet = cluster.forge(NodeId::new(0x777), 1, |writer| {
            let data = Data {
                log: log.into(),
                flags: FrameFlags::default(),
                position: 0,
                now: crate::timestamp::Timestamp::default(),
                reply: ResponseHeader::default(),
                bytes: &[0, 0, 0, 5, b'h', b'e', b'l', b'l', b'o'],
            };
            assert!(writer.write_frame(DATA, &data));
        });
        cluster.attack(1, &packet);
    }
    cluster.pass(25_000);
    assert_eq!(cluster.count(1, b"hello"), 40);
    assert!(cluster.bytes_to(SILENT) < 32 << 10, "{}", cluster.bytes_to(SILENT));
}

/// Queries are sent in the names of fake members at a third machine. Each response is sent only a
/// few times.
#[test]
fn responses_to_fake_members_stop_soon() {
    let mut cluster = TestCluster::new(false, 5);
    for member in FIRST..FIRST + 40 {
        (1..=5).for_each(|at| cluster.add_fake_member(NodeId::new(member), SILENT, 1, at));
    }
    for at in 1..=5 {
        for member in FIRST..FIRST + 40 {
            let (node, messages) = cluster.members.get_mut(&at).unwrap();
            let (response, timeout) =
                ((PayloadKind::Response, &b"here"[..]), Duration::from_secs(10));
            messages.send_to(node, NodeId::new(member), response, timeout, cluster.now).unwrap();
        }
        cluster.settle(at);
    }
    cluster.pass(25_000);
    let packets = cluster.sent.iter().filter(|sent| sent.to == SILENT && sent.is_of_layer).count();
    assert!((5 * 40..=5 * 40 * 4).contains(&packets), "{packets}");
}

/// An attacker that acks pings and confirms announcements for all its fake members, but never
/// forwards a message.
#[derive(Debug)]
pub struct Liar {
    /// The fake members, keyed by the label of the packets that are bound to them.
    members: BTreeMap<u32, NodeId>,
}

impl Liar {
    fn new() -> Self {
        let members = (FIRST..FIRST + FAKE_MEMBERS).map(NodeId::new);
        let label = |id| ReceiverBinding::new(id, 7).xor_into_label(Config::lan().label);
        Self { members: members.map(|id| (label(id).0, id)).collect() }
    }

    /// Returns the responses to a packet from a member.
    pub fn respond(&self, cluster: &TestCluster, from: u16, packet: &[u8]) -> Vec<Vec<u8>> {
        let Ok(parsed) = Packet::<u16>::parse(packet) else { return Vec::new() };
        if let Some(Ping { seq, target, .. }) = parsed.message.and_then(|it| it.as_ping()) {
            let digest_result = DigestComparison::NotCompared;
            let ack = Message::<u16>::Ack(Ack { digest_result, ..Ack::new(seq) });
            return vec![
                cluster.forge_unbound(target, |writer| assert!(writer.write_message(&ack))),
            ];
        }
        let label = parsed.header.label.0;
        let Some(id) = self.members.get(&label) else { return Vec::new() };
        let frames = frames(&packet[parsed.header.encoded_len()..]);
        let announced = frames.filter_map(|frame| match frame.kind {
            HAVE => frame
                .read()
                .ok()
                .map(|it: Have| (it.log, it.flags, it.extent.next, it.reply.cookie)),
            DATA => {
                frame.read().ok().map(|it: Data<'_>| (it.log, it.flags, it.end(), it.reply.cookie))
            }
            _ => None,
        });
        let confirm = |(log, _, end, proof)| {
            let confirm = Confirm { log, end, proof };
            cluster.forge(*id, from, |writer| assert!(writer.write_frame(CONFIRM, &confirm)))
        };
        announced
            .filter(|(_, flags, ..)| flags.contains(FrameFlags::CONFIRM))
            .map(confirm)
            .collect()
    }
}

/// Returns the frames in the rest of a packet.
fn frames(mut rest: &[u8]) -> impl Iterator<Item = Frame<'_>> {
    std::iter::from_fn(move || {
        let (len, frame) = postcard::take_from_bytes::<u32>(rest).ok()?;
        let (kind, frame) = frame.split_first()?;
        let (body, tail) = frame.split_at_checked(len as usize)?;
        rest = tail;
        Some(Frame { kind: *kind, body })
    })
}
