//! A message that is confirmed was delivered.

use super::*;
use crate::Receipt;
use crate::messages::Random;

const SMALL: Server = Server { logs_max: 8, log_len_max: 1 << 20, store_max: 64 << 20 };

#[test]
fn a_message_to_a_restarted_member_is_delivered_if_it_is_confirmed() {
    let mut room = Room::new(true, 4);
    room.kill(2);
    room.send(1, 2, b"order");
    room.pass(2_000);
    room.start(2);
    room.pass(15_000);
    assert_eq!(room.confirmed(1), room.count(2, b"order"), "Delivered, but never delivered");
}

/// More members write than the reader has room for, and one path is cut for two seconds.
#[test]
fn a_late_message_to_a_member_with_a_full_table_is_delivered_if_it_is_confirmed() {
    let mut room = Room::new(true, 16);
    room.set_memory(2, SMALL);
    for n in 0..40u8 {
        room.broadcast(3 + u16::from(n) % 14, &[n; 9]);
        room.pass(100);
    }
    let now = room.now;
    let (node, messages) = room.members.get_mut(&1).unwrap();
    let order = (Kind::Message, b"order".as_slice());
    messages.send_to(node, id(2), order, Duration::from_secs(10), now).unwrap();
    // All packets of member 1 are lost while others write.
    let away = room.members.remove(&1).unwrap();
    for n in 0..20u8 {
        room.broadcast(3 + u16::from(n) % 14, &[n; 11]);
        room.pass(100);
    }
    room.members.insert(1, away);
    room.pass(15_000);
    assert_eq!(room.confirmed(1), room.count(2, b"order"), "Delivered, but never delivered");
}

/// Sends messages to a member until there is no more room. Returns their receipts.
fn fill(room: &mut Room, from: u16, to: u16, message: &[u8]) -> Vec<Receipt> {
    let (node, messages) = room.members.get_mut(&from).unwrap();
    let (message, timeout) = ((Kind::Query, message), Duration::from_secs(10));
    let send = || messages.send_to(node, id(to), message, timeout, room.now).ok();
    std::iter::from_fn(send).collect()
}

#[test]
fn a_paused_member_takes_no_room_from_messages_to_others() {
    for len in [9, 100_000] {
        let mut room = Room::new(false, 5);
        [2, 3, 4].into_iter().for_each(|address| room.pause(address));
        let message = vec![7; len];
        for address in [2, 3, 4] {
            assert!(!fill(&mut room, 1, address, &message).is_empty());
        }
        room.settle(1);
        room.send(1, 5, b"order");
        room.pass(100);
        assert_eq!((room.count(5, b"order"), room.confirmed(1)), (1, 1));
    }
}

#[test]
fn what_is_taken_back_before_it_has_left_never_arrives() {
    let mut room = Room::new(false, 3);
    room.pause(2);
    room.send(1, 2, b"first");
    room.pass(100);
    let taken_back = fill(&mut room, 1, 2, b"given up");
    let messages = &mut room.members.get_mut(&1).unwrap().1;
    assert!(taken_back.iter().all(|receipt| messages.take_back(*receipt)));
    room.send(1, 2, b"last");
    room.pass(100);
    room.resume(2);
    room.pass(1_000);
    let counts = [&b"first"[..], b"given up", b"last"].map(|message| room.count(2, message));
    assert_eq!((counts, room.confirmed(1)), ([1, 0, 1], 2));
}

/// Whatever is taken back, the others arrive once and in order, or are late.
#[test]
fn messages_around_those_that_are_taken_back_arrive_in_order() {
    let mut random = Random(3);
    for _ in 0..40 {
        let mut room = Room::new(false, 2);
        let mut wanted = Vec::new();
        for number in 0..60u32 {
            let message = number.to_le_bytes().repeat(1 + random.next() as usize % 60);
            let (node, messages) = room.members.get_mut(&1).unwrap();
            let (content, timeout) = ((Kind::Message, &message[..]), Duration::from_secs(60));
            let receipt = messages.send_to(node, id(2), content, timeout, room.now).unwrap();
            wanted.push((receipt, message));
            match random.next() % 8 {
                0 if !room.paused.contains_key(&2) => room.pause(2),
                1 if room.paused.contains_key(&2) => room.resume(2),
                2 => room.pass(20),
                3 | 4 => {
                    let place = random.next() as usize % wanted.len();
                    if room.members.get_mut(&1).unwrap().1.take_back(wanted[place].0) {
                        wanted.remove(place);
                    }
                }
                _ => room.settle(1),
            }
        }
        if room.paused.contains_key(&2) {
            room.resume(2);
        }
        room.pass(5_000);
        let arrived = room.reports.iter().filter_map(|(at, report)| match report {
            Report::Message(_, message) if *at == 2 => Some(message),
            _ => None,
        });
        assert!(arrived.eq(wanted.iter().map(|(_, message)| message)));
        assert_eq!(room.confirmed(1), wanted.len());
    }
}

/// The path to a member that has not yet answered any packet is cut for a while.
#[test]
fn a_message_to_a_new_member_survives_a_short_outage() {
    for outage in [100, 1_000, 3_000] {
        let mut room = Room::new(true, 5);
        room.start(31);
        let sender = loop {
            let mut senders = (2..=5).filter(|sender| !room.members[sender].0.is_proven(id(31)));
            assert!(senders.clone().next().is_some(), "it has answered all");
            if let Some(sender) = senders.find(|it| room.members[it].0.member(id(31)).is_some()) {
                break sender;
            }
            room.pass(1);
        };
        let away = room.members.remove(&31).unwrap();
        room.send(sender, 31, b"order");
        room.pass(outage);
        room.members.insert(31, away);
        room.pass(10_000 - outage);
        assert_eq!((room.count(31, b"order"), room.confirmed(sender)), (1, 1), "{outage} ms");
    }
}
