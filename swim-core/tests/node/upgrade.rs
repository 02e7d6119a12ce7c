//! Members of other releases: protocol levels, reserved kinds and unknown wire versions.

use core::time::Duration;

use swim_protocol::storage::Growable;
use swim_protocol::wire::{Header, Message, PacketWriter, Pull, ReceiverBinding, Sync, Update};
use swim_protocol::{Event, Identity, Instant, Label, NodeInfo, PROTOCOL_LEVEL, Warning};

use crate::harness::*;

const LATER_LEVEL: u8 = 200;

#[test]
fn a_node_announces_its_level_and_a_bare_tombstone_has_none() {
    let mut world = world(quiet());
    world.start(A);
    world.start(B);
    world.join(B, A);
    world.until(A, Event::MemberJoined(id(B)));
    world.gossip(A, &[dead(C, 0)]);
    assert_eq!([A, B, C].map(|it| level_of(&world, it)), [PROTOCOL_LEVEL, PROTOCOL_LEVEL, 0]);
}

#[test]
fn a_level_is_gossiped_unchanged_whether_its_member_is_awake_or_asleep() {
    for sleep in [Duration::ZERO, Duration::from_secs(60)] {
        let mut world = alone_with(passive(), &[B]);
        world.gossip(A, &[at_level(LATER_LEVEL, alive(C, 1)).with_remaining_sleep(sleep)]);
        assert_eq!(level_in(&world.poll_gossip(A), C), Some(LATER_LEVEL));
    }
}

/// memberlist: Wrong_VSN.
#[test]
fn a_level_is_unchanged_in_table_copies_and_corrections() {
    let mut world = alone_with(passive(), &[B]);
    world.gossip(A, &[at_level(LATER_LEVEL, alive(C, 1))]);
    let header = world.header(B);

    let welcome = reply(&mut world, B, &forge_padded(&header, join(1)));
    assert_eq!(level_in(&welcome, C), Some(LATER_LEVEL));
    let Some(Message::Welcome(welcome)) = welcome.message() else { panic!("not a welcome") };

    let pull = Pull { seq: 2, cookie: welcome.cookie, from: 0, last: u64::MAX, max_len: 500 };
    let page = reply(&mut world, B, &forge(&header, Some(Message::Pull(pull)), &[]));
    assert!(page.page().is_some());
    assert_eq!(level_in(&page, C), Some(LATER_LEVEL));

    let sync = Sync { seq: 3, cookie: welcome.cookie, step: 0, max_len: 500 };
    let outdated = [alive(C, 0)];
    let step = reply(&mut world, B, &forge(&header, Some(Message::Sync(sync)), &outdated));
    assert!(matches!(step.message(), Some(Message::SyncReply(_))));
    assert_eq!(level_in(&step, C), Some(LATER_LEVEL));

    let header = Header { incarnation: at(0), ..world.header(C) };
    let correction = reply(&mut world, C, &forge(&header, None, &outdated));
    assert_eq!(level_in(&correction, C), Some(LATER_LEVEL));
}

#[test]
fn the_level_ranks_below_the_incarnation_and_above_the_metadata() {
    // The table stores only the shorter metadata.
    for metadata in [&[1][..], &[1; 200]] {
        let mut world = alone_with(passive(), &[B]);
        let lower = at_level(2, alive_with(C, 1, metadata));
        world.gossip(A, &[lower]);
        assert_eq!(level_of(&world, C), 2);
        world.events(A);

        world.gossip(A, &[at_level(3, alive(C, 1)), lower]);
        assert_eq!(level_of(&world, C), 3);
        assert_eq!(world.events(A), [Event::MemberUpdated(id(C))]);

        world.gossip(A, &[at_level(1, alive(C, 2))]);
        assert_eq!(level_of(&world, C), 1);
    }
}

#[test]
fn layers_neither_send_nor_receive_the_reserved_kinds() {
    let identity = Identity::new(id(A), A);
    let mut node =
        TestNode::new(identity, passive(), Growable::new(4, 0), 1, Instant::ZERO).unwrap();
    let label = ReceiverBinding::new(id(A), node.local().generation).xor_into_label(Label(0));
    let header = Header { label, sender: id(B), incarnation: at(0), period: 0 };
    let mut buffer = [0; 64];
    let mut writer = PacketWriter::new(&mut buffer, &header).unwrap().bind_to_generation(1);
    let is_written = [127, 128, 191, 192].map(|kind| writer.write_frame(kind, &()).is_ok());
    assert_eq!(is_written, [true, false, false, true]);
    assert!(writer.write_encoded_frames(&[0, 128, 0, 191]));
    let len = writer.finish();
    let packet = node.handle_datagram(B, &mut buffer[..len], Instant::ZERO).unwrap();
    assert!(packet.frames().map(|frame| frame.kind).eq([127, 192]));
}

#[test]
fn an_unknown_version_is_reported_every_ten_seconds_and_gets_no_response() {
    let mut world = world(passive());
    world.start(A);
    for second in 0..25 {
        assert!(world.inject_bytes(A, 100 + second, &preamble(2, 0, Label(0))).is_err());
        world.run(1_000);
    }
    assert_eq!(world.events(A), [100, 110, 120].map(|from| report(2, from)));
    assert!(world.sent().is_empty());
}

#[test]
fn an_unknown_version_is_reported_only_with_the_label_of_the_cluster() {
    let bound_to = |member| ReceiverBinding::new(id(member), 0).xor_into_label(Label(0));
    let addressed_to =
        |member| ReceiverBinding::for_any_generation(id(member)).xor_into_label(Label(0));
    for (case, bytes, is_reported) in [
        ("encrypted", preamble(255, 1, Label(0)), true),
        ("bound", preamble(2, 2, bound_to(A)), true),
        ("addressed", preamble(2, 4, addressed_to(A)), true),
        ("for another member", preamble(2, 4, addressed_to(C)), false),
        ("another cluster", preamble(2, 0, Label::new("other")), false),
        ("discovery", preamble(0xd1, 0, Label(0)), false),
        ("zeros", vec![0; 64], false),
        ("truncated", vec![2, 0, 0, 0, 0], false),
    ] {
        let mut world = world(passive());
        world.start(A);
        assert!(world.inject_bytes(A, B, &bytes).is_err());
        let expected = is_reported.then(|| report(bytes[0], B));
        assert_eq!(world.events(A), expected.as_slice(), "{case}");
    }
}

fn at_level(level: u8, alive: Update<'_, u16>) -> Update<'_, u16> {
    Update::alive(alive.id, NodeInfo { level, ..alive.info.unwrap() })
}

fn level_of(world: &World, member: u16) -> u8 {
    world.node(A).member(member).unwrap().level
}

fn level_in(sent: &Sent, member: u16) -> Option<u8> {
    Some(sent.about(member)?.info?.level)
}

fn reply(world: &mut World, from: u16, request: &[u8]) -> Sent {
    world.sent();
    world.inject_bytes(A, from, request).unwrap();
    world.sent().into_iter().find(|sent| sent.to == from).expect("a reply")
}

fn preamble(version: u8, flags: u8, label: Label) -> Vec<u8> {
    [&[version, flags][..], &label.0.to_le_bytes()].concat()
}

fn report(version: u8, from: u16) -> Event<u16> {
    Event::Warning(Warning::UnknownVersion { version, from })
}
