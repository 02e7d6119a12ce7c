//! The events that both sides report when members have different keys.

use swim_protocol::encryption::EncryptionMode;
use swim_protocol::error::PacketError;
use swim_protocol::wire::{ENCRYPTION_OVERHEAD, Message, Ping};
use swim_protocol::{Config, Event, Warning};

use crate::harness::{World, cleartext_packet, id, key, ring};
use crate::nonces;

/// Returns how many events that satisfy `predicate` a member has reported.
fn count_events(world: &World, member: u16, predicate: impl Fn(&Event<u16>) -> bool) -> usize {
    world.events.iter().filter(|(to, event)| *to == member && predicate(event)).count()
}

fn packets_rejected(event: &Event<u16>) -> bool {
    matches!(event, Event::Warning(Warning::PacketsRejected { .. }))
}

fn cleartext_rejected(event: &Event<u16>) -> bool {
    matches!(event, Event::Warning(Warning::CleartextRejected { .. }))
}

#[test]
fn a_node_that_still_sends_cleartext_is_reported_on_both_sides() {
    let mut world = World::new();
    (1..=3).for_each(|member| world.start_unencrypted(member));
    world.join_all();
    let now = world.now;
    for member in 1..=3 {
        world.node(member).set_keys(ring(&[1]), EncryptionMode::Accept, nonces(0), now).unwrap();
    }
    // Members 1 and 2 complete all steps, but member 3 is left out.
    for encryption_mode in [EncryptionMode::Send, EncryptionMode::Require] {
        for member in [1, 2] {
            world.set_mode(member, encryption_mode);
        }
        world.run(1);
    }
    world.run(30);
    let from_either = |event: &Event<u16>| {
        let key_id = key(1).id();
        [1, 2]
            .into_iter()
            .any(|from| *event == Event::Warning(Warning::PacketsRejected { key_id, from }))
    };
    let of_3 = count_events(&world, 3, from_either);
    assert!((1..=4).contains(&of_3) && of_3 == count_events(&world, 3, packets_rejected), "{of_3}");
    assert!([1, 2].iter().any(|&to| {
        world.events.contains(&(to, Event::Warning(Warning::CleartextRejected { from: 3 })))
    }));
    assert!([1, 2].iter().all(|&to| (0..=4).contains(&count_events(
        &world,
        to,
        cleartext_rejected
    ))));
    assert_eq!(
        count_events(&world, 1, packets_rejected) + count_events(&world, 2, packets_rejected),
        0
    );
}

#[test]
fn a_node_that_encrypts_with_a_removed_key_gets_a_hint() {
    let mut world = World::encrypted(3);
    for member in 1..=3 {
        world.change_keys(member, |keys| keys.add(key(2)).unwrap());
    }
    for member in [1, 2] {
        world.change_keys(member, |keys| {
            keys.use_key(key(2).id()).unwrap();
            keys.remove(key(1).id()).unwrap();
        });
    }
    world.run(20);
    assert!((1..=3).contains(&count_events(&world, 3, packets_rejected)));
    let key_id = key(2).id();
    let is_right = |event: &Event<u16>| {
        [1, 2]
            .into_iter()
            .any(|from| *event == Event::Warning(Warning::PacketsRejected { key_id, from }))
    };
    assert_eq!(count_events(&world, 3, is_right), count_events(&world, 3, packets_rejected));
    assert!([1, 2].iter().any(|&to| {
        world
            .events
            .contains(&(to, Event::Warning(Warning::UnknownKey { key_id: key(1).id(), from: 3 })))
    }));
}

/// Packets that are empty because there is no gossip must not be mistaken for key hints.
#[test]
fn a_correct_key_change_reports_no_key_mismatch() {
    let mut world = World::encrypted(6);
    let now = world.now;
    for member in 1..=6 {
        world.change_keys(member, |keys| keys.add(key(2)).unwrap());
        world.node(member).set_metadata(&[member as u8; 20], now).unwrap();
        world.run(3);
    }
    for member in 1..=6 {
        world.change_keys(member, |keys| keys.use_key(key(2).id()).unwrap());
        for change in 0..20 {
            let now = world.now;
            world.node(member).set_metadata(&[change; 10], now).unwrap();
            world.run_millis(400);
        }
    }
    let keys = |event: &Event<u16>| {
        packets_rejected(event)
            || cleartext_rejected(event)
            || matches!(event, Event::Warning(Warning::UnknownKey { .. }))
    };
    assert!((1..=6).all(|member| count_events(&world, member, keys) == 0), "{:?}", world.events);
}

#[test]
fn cleartext_from_unknown_nodes_is_reported_only_for_joins() {
    let mut world = World::encrypted(2);
    let packet = cleartext_packet(|writer| writer.pad(100));
    for _ in 0..30 {
        assert_eq!(world.inject(1, 66, &packet), Err(PacketError::Cleartext));
        world.run(1);
    }
    assert_eq!(count_events(&world, 1, cleartext_rejected), 0);
    world.start(9);
    world.join(9, 1);
    world.run(9);
    assert_eq!(count_events(&world, 1, cleartext_rejected), 1);
    assert!(world.events.contains(&(1, Event::Warning(Warning::CleartextRejected { from: 9 }))));
}

#[test]
fn a_node_that_left_sends_no_key_hints() {
    let mut world = World::encrypted(2);
    let mut bytes = world.recorded[0].bytes.clone();
    bytes[6] ^= 1;
    let now = world.now;
    world.node(1).leave(now);
    world.run(5);
    let before = world.stats(1).hints_sent;
    assert_eq!(world.inject(1, 7, &bytes).map_err(drop), Err(()));
    assert_eq!(world.stats(1).hints_sent, before);
    assert_eq!(world.inject(2, 7, &bytes).map_err(drop), Err(()));
    assert_eq!(world.stats(2).hints_sent, 1);
}

/// A member that lacks a key is notified even during a flood of packets with fake key IDs.
#[test]
fn packets_with_fake_keys_do_not_suppress_reports_of_the_missing_key() {
    let mut world = World::encrypted(3);
    world.change_keys(1, |keys| keys.add(key(2)).unwrap());
    world.change_keys(1, |keys| keys.use_key(key(2).id()).unwrap());
    world.clear_traffic();
    let template = World::encrypted(2).recorded[0].bytes.clone();
    let mut forged = template;
    for second in 0..60u32 {
        for millis in 0..10 {
            forged[6..10].copy_from_slice(&(second * 10 + millis).to_le_bytes());
            let _ = world.inject(2, 66, &forged);
            world.run_millis(100);
        }
    }
    let is_reported = world.events.iter().any(|(to, event)| {
        *to == 2
            && matches!(event, Event::Warning(Warning::UnknownKey { key_id, .. })
            if *key_id == key(2).id())
    });
    assert!(is_reported);
}

/// Limits the bytes that unknown nodes receive from members that encrypt but still accept
/// cleartext. The request counts as if it were encrypted too.
#[test]
fn encrypted_replies_to_cleartext_are_amplified_at_most_threefold() {
    let mut world = World::new();
    let now = world.now;
    world.start(1).set_keys(ring(&[1]), EncryptionMode::Send, nonces(5), now).unwrap();
    let ping = Ping { seq: 1, target: id(1), known_state: None, digest: None };
    let packet =
        cleartext_packet(|writer| assert!(writer.write_message::<u16>(&Message::Ping(ping))));
    world.inject(1, 66, &packet).unwrap();
    let reply_len = world.recorded.last().unwrap().bytes.len();
    assert!(
        reply_len <= 3 * (packet.len() + ENCRYPTION_OVERHEAD),
        "{reply_len} for {}",
        packet.len()
    );
}

/// A packet from an unknown node gets no hint, but a packet from a member that missed a key
/// rotation does.
#[test]
fn without_hints_to_unknown_nodes_only_members_learn_which_key_they_lack() {
    let mut world = World::with(Config::lan().with_key_hints_to_unknown_nodes(false));
    (1..=3).for_each(|member| world.start_encrypted(member, &[1], 1_000_000));
    world.join_all();
    let hints_sent =
        |world: &World| -> u64 { (1..=3).map(|member| world.stats(member).hints_sent).sum() };
    assert_eq!(
        world.inject(1, 66, &cleartext_packet(|writer| writer.pad(100))),
        Err(PacketError::Cleartext)
    );
    world.start_encrypted(4, &[2], 1_000_000);
    world.join(4, 1);
    world.run(5);
    assert!(world.stats(1).rejected_unknown_key > 0, "it asked to join");
    assert_eq!(hints_sent(&world), 0);
    let now = world.now;
    world.node(3).set_keys(ring(&[2]), EncryptionMode::Require, nonces(0), now).unwrap();
    world.run(5);
    assert!(hints_sent(&world) > 0);
}
