//! A direct message is confirmed only if it was delivered.

use super::*;
use crate::Receipt;
use crate::messages::SplitMix64;

const SMALL: HeapMemory = HeapMemory { max_logs: 8, max_log_len: 1 << 20, max_store: 64 << 20 };

#[test]
fn a_message_to_a_restarted_member_is_delivered_if_it_is_confirmed() {
    let mut cluster = TestCluster::new(true, 4);
    cluster.kill(2);
    cluster.send(1, 2, b"order");
    cluster.pass(2_000);
    cluster.start(2);
    cluster.pass(15_000);
    assert_eq!(cluster.confirmed(1), cluster.count(2, b"order"), "Delivered, but never delivered");
}

/// More members send messages than the reader has logs for, and one link is down for two seconds.
#[test]
fn a_late_message_to_a_member_with_a_full_table_is_delivered_if_it_is_confirmed() {
    let mut cluster = TestCluster::new(true, 16);
    cluster.set_memory(2, SMALL);
    for n in 0..40u8 {
        cluster.broadcast(3 + u16::from(n) % 14, &[n; 9]);
        cluster.pass(100);
    }
    let now = cluster.now;
    let (node, messages) = cluster.members.get_mut(&1).unwrap();
    let order = (PayloadKind::Message, b"order".as_slice());
    messages.send_to(&Context::new(node, now), id(2), order, Duration::from_secs(10), now).unwrap();
    // All packets of member 1 are lost while others write.
    let away = cluster.members.remove(&1).unwrap();
    for n in 0..20u8 {
        cluster.broadcast(3 + u16::from(n) % 14, &[n; 11]);
        cluster.pass(100);
    }
    cluster.members.insert(1, away);
    cluster.pass(15_000);
    assert_eq!(cluster.confirmed(1), cluster.count(2, b"order"), "Delivered, but never delivered");
}

/// Sends messages to a member until they are rejected, and returns their receipts.
fn fill(cluster: &mut TestCluster, from: u16, to: u16, message: &[u8]) -> Vec<Receipt> {
    let (node, messages) = cluster.members.get_mut(&from).unwrap();
    let (message, timeout) = ((PayloadKind::Query, message), Duration::from_secs(10));
    let send = || {
        messages
            .send_to(&Context::new(node, cluster.now), id(to), message, timeout, cluster.now)
            .ok()
    };
    std::iter::from_fn(send).collect()
}

/// Attack: stalling.
#[test]
fn a_paused_member_does_not_block_messages_to_others() {
    for len in [9, 100_000] {
        let mut cluster = TestCluster::new(false, 5);
        [2, 3, 4].into_iter().for_each(|address| cluster.pause(address));
        let message = vec![7; len];
        for address in [2, 3, 4] {
            assert!(!fill(&mut cluster, 1, address, &message).is_empty());
        }
        cluster.settle(1);
        cluster.send(1, 5, b"order");
        cluster.pass(100);
        assert_eq!((cluster.count(5, b"order"), cluster.confirmed(1)), (1, 1));
    }
}

#[test]
fn a_message_canceled_before_transmission_never_arrives() {
    let mut cluster = TestCluster::new(false, 3);
    cluster.pause(2);
    cluster.send(1, 2, b"first");
    cluster.pass(100);
    let taken_back = fill(&mut cluster, 1, 2, b"given up");
    let messages = &mut cluster.members.get_mut(&1).unwrap().1;
    assert!(taken_back.iter().all(|receipt| messages.cancel(*receipt)));
    cluster.send(1, 2, b"last");
    cluster.pass(100);
    cluster.resume(2);
    cluster.pass(1_000);
    let counts = [&b"first"[..], b"given up", b"last"].map(|message| cluster.count(2, message));
    assert_eq!((counts, cluster.confirmed(1)), ([1, 0, 1], 2));
}

/// Whichever messages are canceled, the others arrive once and in order, or time out.
#[test]
fn messages_around_canceled_ones_arrive_in_order() {
    let mut random = SplitMix64(3);
    for _ in 0..40 {
        let mut cluster = TestCluster::new(false, 2);
        let mut wanted = Vec::new();
        for number in 0..60u32 {
            let message = number.to_le_bytes().repeat(1 + random.next() as usize % 60);
            let (node, messages) = cluster.members.get_mut(&1).unwrap();
            let (content, timeout) =
                ((PayloadKind::Message, &message[..]), Duration::from_secs(60));
            let receipt = messages
                .send_to(&Context::new(node, cluster.now), id(2), content, timeout, cluster.now)
                .unwrap();
            wanted.push((receipt, message));
            match random.next() % 8 {
                0 if !cluster.paused.contains_key(&2) => cluster.pause(2),
                1 if cluster.paused.contains_key(&2) => cluster.resume(2),
                2 => cluster.pass(20),
                3 | 4 => {
                    let index = random.next() as usize % wanted.len();
                    if cluster.members.get_mut(&1).unwrap().1.cancel(wanted[index].0) {
                        wanted.remove(index);
                    }
                }
                _ => cluster.settle(1),
            }
        }
        if cluster.paused.contains_key(&2) {
            cluster.resume(2);
        }
        cluster.pass(5_000);
        let arrived = cluster.reports.iter().filter_map(|(at, report)| match report {
            Report::Message(_, message) if *at == 2 => Some(message),
            _ => None,
        });
        assert!(arrived.eq(wanted.iter().map(|(_, message)| message)));
        assert_eq!(cluster.confirmed(1), wanted.len());
    }
}

/// The link to a member that has not responded to any packet yet is down for a while.
#[test]
fn a_message_to_a_new_member_survives_a_short_outage() {
    for outage in [100, 1_000, 3_000] {
        let mut cluster = TestCluster::new(true, 5);
        cluster.start(31);
        let sender = 2;
        while cluster.members[&sender].0.member(id(31)).is_none() {
            cluster.pass(1);
        }
        let away = cluster.members.remove(&31).unwrap();
        cluster.send(sender, 31, b"order");
        cluster.pass(outage);
        cluster.members.insert(31, away);
        cluster.pass(10_000 - outage);
        assert_eq!((cluster.count(31, b"order"), cluster.confirmed(sender)), (1, 1), "{outage} ms");
    }
}

/// The long message is only announced. The short one would fit in its announcement.
#[test]
fn a_message_can_be_cancelled_although_a_short_one_follows_it() {
    let mut cluster = TestCluster::new(false, 2);
    cluster.pause(2);
    let (node, messages) = cluster.members.get_mut(&1).unwrap();
    let long = (PayloadKind::Message, &[7; 5_000][..]);
    let receipt = messages.send_to(
        &Context::new(node, cluster.now),
        id(2),
        long,
        Duration::from_secs(10),
        cluster.now,
    );
    cluster.pass(100);
    cluster.send(1, 2, b"short");
    cluster.pass(100);

    assert!(cluster.members.get_mut(&1).unwrap().1.cancel(receipt.unwrap()));
    cluster.resume(2);
    cluster.pass(5_000);
    assert_eq!([cluster.count(2, &[7; 5_000]), cluster.count(2, b"short")], [0, 1]);
}

/// After the first cancellation, the log is just one byte longer than what has been announced.
#[test]
fn a_message_can_be_cancelled_after_it_has_taken_the_place_of_a_shorter_one() {
    let mut cluster = TestCluster::new(false, 2);
    cluster.pause(2);
    let mut previous = None;
    for len in 1_000..1_003 {
        let (node, messages) = cluster.members.get_mut(&1).unwrap();
        let message = (PayloadKind::Message, &vec![7; len][..]);
        let receipt = messages.send_to(
            &Context::new(node, cluster.now),
            id(2),
            message,
            Duration::from_secs(10),
            cluster.now,
        );
        if let Some(previous) = previous.replace(receipt.unwrap()) {
            assert!(messages.cancel(previous), "{} bytes", len - 1);
        }
        cluster.pass(100);
    }
}

/// The sender's log moves on, and the receiver needs its logs for others.
#[test]
fn a_confirmed_message_waits_until_the_application_reads_it() {
    let mut cluster = TestCluster::new(false, 5);
    cluster.set_memory(2, HeapMemory::new().with_max_logs(2));
    cluster.busy.push(2);
    cluster.send(1, 2, b"first");
    cluster.pass(100);
    assert_eq!(cluster.confirmed(1), 1);
    (3..=5).for_each(|sender| cluster.broadcast(sender, b"other"));
    cluster.pass(150_000);
    cluster.send(1, 3, b"advances the position");
    cluster.send(1, 2, b"second");
    cluster.pass(1_000);
    cluster.busy.clear();
    cluster.pass(1_000);
    assert_eq!([&b"first"[..], b"second"].map(|message| cluster.count(2, message)), [1, 1]);
}

#[test]
fn a_message_with_a_long_timeout_arrives_after_its_sender_was_suspended() {
    let mut cluster = TestCluster::new(false, 3);
    cluster.pause(1);
    let (node, messages) = cluster.members.get_mut(&1).unwrap();
    let (order, timeout) = ((PayloadKind::Message, &b"order"[..]), Duration::from_secs(600));
    messages.send_to(&Context::new(node, cluster.now), id(2), order, timeout, cluster.now).unwrap();
    cluster.send(3, 2, b"newer");
    cluster.pass(300_000);
    cluster.resume(1);
    cluster.pass(5_000);
    assert_eq!((cluster.count(2, b"order"), cluster.confirmed(1)), (1, 1));
}
