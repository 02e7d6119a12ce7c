//! Replay attacks on an encrypted cluster: recorded packets are resent to their receiver, to other
//! members, and after restarts. The attacker does not have the key.

use super::*;

#[test]
fn a_restarted_member_delivers_no_message_from_before_its_start() {
    let mut cluster = TestCluster::new(true, 4);
    cluster.broadcast(1, b"deploy v1");
    cluster.pass(1_000);
    assert_eq!(cluster.count(3, b"deploy v1"), 1);
    let recorded = cluster.recorded(1, None);
    cluster.kill(3);
    cluster.pass(10_000);
    cluster.start(3);
    for _ in 0..200 {
        for packet in &recorded {
            cluster.attack(3, packet);
        }
        cluster.pass(10);
    }
    assert_eq!(cluster.count(3, b"deploy v1"), 1);
}

/// Attack: replaying messages or state to a restarted member or to a different member.
///
/// Packets for the previous process are then valid for the new one.
#[test]
fn replays_repeat_no_broadcast_after_a_restart_with_the_same_generation() {
    let mut cluster = TestCluster::new(true, 2);
    cluster.start_with_secret(3, 77);
    cluster.pass(2_000);
    for message in [b"deploy v1", b"deploy v2"] {
        cluster.broadcast(1, message);
        cluster.pass(500);
    }
    let recorded = [1, 2].map(|from| cluster.recorded(from, Some(3))).concat();
    cluster.start_with_secret(3, 77);
    for packet in &recorded {
        assert!(cluster.attack(3, packet));
    }
    cluster.pass(10_000);
    assert_eq!([b"deploy v1", b"deploy v2"].map(|message| cluster.count(3, message)), [1, 1]);
    assert_eq!(cluster.missed(3), []);
}

/// Attack: replaying messages or state to a restarted member or to a different member. A packet is
/// bound to the ID and generation of its receiver.
#[test]
fn a_message_to_one_member_reaches_no_other() {
    let mut cluster = TestCluster::new(true, 4);
    cluster.send(1, 2, b"only for member 2");
    cluster.pass(1_000);
    for packet in cluster.recorded(1, Some(2)) {
        assert!(!cluster.attack(3, &packet));
    }
    cluster.pass(1_000);
    let counts = [2, 3, 4].map(|member| cluster.count(member, b"only for member 2"));
    assert_eq!(counts, [1, 0, 0]);
}

#[test]
fn packets_to_another_member_do_not_make_messages_vanish() {
    let mut cluster = TestCluster::new(true, 4);
    for number in 0..20u8 {
        cluster.send(1, 2, &[number; 100]);
        cluster.pass(20);
    }
    let recorded = cluster.recorded(1, Some(2));
    cluster.reports.clear();
    for number in 0..10u8 {
        recorded.iter().for_each(|packet| assert!(!cluster.attack(3, packet)));
        cluster.send(1, 3, &[number]);
        cluster.pass(500);
    }
    assert!((0..10u8).all(|number| cluster.count(3, &[number]) == 1));
    assert_eq!(cluster.confirmed(1), 10);
}

/// Attack: replaying a packet with messages to its original receiver.
///
/// Replaying any packet of the last minute to its receiver causes no response.
#[test]
fn a_replayed_request_gets_no_response() {
    let mut cluster = TestCluster::new(true, 4);
    cluster.broadcast(1, &[5; 60_000]);
    cluster.send(2, 1, &[6; 5_000]);
    cluster.pass(3_000);
    let recorded: Vec<_> = cluster.sent.iter().filter(|sent| sent.is_of_layer).cloned().collect();
    assert!(recorded.len() > 100);
    for Sent { to, bytes, .. } in recorded {
        let before = cluster.sent.len();
        cluster.attack(to, &bytes);
        assert_eq!(cluster.sent.len(), before, "{bytes:?}");
    }
}

/// Attack: replaying a packet with messages to its original receiver. A member with more active
/// peers than logs also rejects some genuine packets, which are sent again.
#[test]
fn a_replayed_request_gets_no_response_from_a_member_with_more_peers_than_sessions() {
    let mut cluster = TestCluster::new(true, 4);
    cluster.set_memory(1, HeapMemory::default().with_max_logs(2));
    (2..=4).for_each(|peer| cluster.send(1, peer, &[5; 20_000]));
    cluster.pass(3_000);
    let recorded = [2, 3, 4].map(|peer| cluster.recorded(peer, Some(1)));
    assert!(recorded.iter().all(|packets| !packets.is_empty()));
    cluster.pass(30_000);
    cluster.sent.clear();
    for packet in recorded.iter().flatten() {
        cluster.attack(1, packet);
    }
    assert_eq!(cluster.sent.len(), 0);
}

/// The copy carries an outdated time, and would make the sender's messages look new.
#[test]
fn replaying_an_announcement_to_a_paused_member_revives_no_old_message() {
    let mut cluster = TestCluster::new(true, 2);
    cluster.pause(1);
    cluster.broadcast(2, b"deploy v1");
    cluster.pass(100);
    let announcement = cluster.recorded(2, Some(1)).remove(0);
    cluster.pass(70_000);
    cluster.resume(1);
    cluster.pass(20_000);
    assert_eq!(cluster.count(1, b"deploy v1"), 1);

    cluster.kill(2);
    assert!(cluster.attack(1, &announcement), "the packet is less than two minutes old");
    cluster.start(3);
    cluster.pass(20_000);
    assert_eq!(cluster.count(3, b"deploy v1"), 0);
}

#[test]
fn reordered_packets_are_all_accepted() {
    let mut cluster = TestCluster::new(true, 2);
    cluster.broadcast(1, &[5; 60_000]);
    // The responses for a whole window arrive in reverse order.
    for _ in 0..200 {
        cluster.pass(5);
        let mut held: Vec<_> = cluster.flights.drain(..).collect();
        held.reverse();
        cluster.flights.extend(held);
    }
    assert_eq!(cluster.count(2, &[5; 60_000]), 1);
}

/// A member's clock was ahead. The clock was then corrected, and the key was rotated.
#[test]
fn a_replayed_request_gets_no_response_after_a_key_rotation() {
    let mut cluster = TestCluster::new(true, 4);
    let identity = Identity::new(id(5), 5).with_capabilities(CAPABILITY);
    let mut node =
        Node::new(identity, Config::lan(), Growable::new(64, 64), 5 << 70, cluster.now).unwrap();
    let seconds =
        1_000_000 + 1_000 + cluster.now.saturating_duration_since(Instant::ZERO).as_secs() as u32;
    let (old, new) = (Key::new([7; 32]).id(), Key::new([8; 32]).id());
    let (ring, nonces) = (KeyRing::new(Key::new([7; 32])), NonceParams { salt: 99, seconds });
    node.set_keys(ring, EncryptionMode::Require, nonces, cluster.now).unwrap();
    node.add_seed(1, cluster.now).unwrap();
    let run = (node.id(), node.local().generation);
    let messages = Messages::new(MessagesConfig::lan(), HeapMemory::default(), run, 9, cluster.now);
    cluster.members.insert(5, (node, messages));
    cluster.pass(5_000);
    cluster.broadcast(5, b"ahead");
    cluster.pass(5_000);
    cluster.kill(5);
    cluster.pass(5_000);
    let change = |cluster: &mut TestCluster, step: &dyn Fn(&mut KeyRing)| {
        for (node, _) in cluster.members.values_mut() {
            let mut ring = node.keys().unwrap().0.clone();
            step(&mut ring);
            node.set_keys(ring, EncryptionMode::Require, nonces, cluster.now).unwrap();
        }
        cluster.pass(1_000);
    };
    change(&mut cluster, &|ring| ring.add(Key::new([8; 32])).unwrap());
    change(&mut cluster, &|ring| ring.use_key(new).unwrap());
    change(&mut cluster, &|ring| ring.remove(old).unwrap());
    cluster.pass(200_000);
    cluster.sent.clear();
    cluster.broadcast(1, &[5; 60_000]);
    cluster.pass(3_000);
    let recorded = cluster.sent.iter().filter(|sent| sent.is_of_layer && sent.to == 1);
    let recorded: Vec<_> = recorded.map(|sent| sent.bytes.clone()).collect();
    cluster.pass(16_000);
    cluster.sent.clear();
    recorded.iter().for_each(|packet| assert!(cluster.attack(1, packet)));
    let spent: usize = recorded.iter().map(Vec::len).sum();
    let response_len: usize =
        cluster.sent.iter().filter(|it| it.from == 1).map(|it| it.bytes.len()).sum();
    assert!(response_len <= spent, "{response_len} bytes for {spent}");
}
