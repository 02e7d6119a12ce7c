//! Broadcasts that reach a new member before the member list does.

use swim_protocol::wire::{Message, Packet};

use super::*;

#[test]
fn a_broadcast_waits_until_a_joining_member_knows_its_sender() {
    const NEW: u16 = 41;
    let mut cluster = TestCluster::new(false, NEW - 1);
    cluster.is_lost = is_table_sync;
    cluster.start(NEW);
    cluster.pass(100);
    (1..NEW).for_each(|sender| cluster.broadcast(sender, &sender.to_le_bytes()));
    cluster.pass(5_000);

    let node = &cluster.members[&NEW].0;
    assert!((2..20).contains(&node.live_count()), "it has joined, and lists only a few members");
    for sender in (1..NEW).filter(|sender| node.member(id(*sender)).is_none()) {
        assert_eq!(cluster.count(NEW, &sender.to_le_bytes()), 0, "from {sender}");
    }

    cluster.is_lost = |_| false;
    cluster.pass(10_000);
    assert!((1..NEW).all(|sender| cluster.count(NEW, &sender.to_le_bytes()) == 1));
}

fn is_table_sync(packet: &[u8]) -> bool {
    let message = Packet::<u16>::parse(packet).unwrap().message;
    matches!(message, Some(Message::Page(_) | Message::SyncReply(_)))
}
