//! A node that missed a key rotation receives a hint about the missing key, even during a flood of
//! other packets.

use std::time::Duration;

use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyId, KeyRing, NonceParams};
use swim_protocol::{Config, Event, Identity, Instant, Node, NodeId, Warning};

use crate::harness::TestNode;

fn member(number: u16, key: u8, now: Instant) -> TestNode {
    let identity = Identity::new(NodeId::new(number.into()), number);
    let mut node =
        Node::new(identity, Config::lan(), swim_sim::storage::server(64, 0), 1, now).unwrap();
    let ring = KeyRing::new(Key::new([key; KEY_LEN]));
    let nonces = NonceParams { salt: number.into(), seconds: 1_700_000_000 };
    node.set_keys(ring, EncryptionMode::Require, nonces, now).unwrap();
    node
}

/// Returns a packet with a valid version, the encrypted flag, no label and an unknown key ID,
/// padded with zeros.
fn forged() -> Vec<u8> {
    let mut packet = vec![1, 1, 0, 0, 0, 0];
    packet.extend(0xdead_beef_u32.to_le_bytes());
    packet.resize(200, 0);
    packet[18] = 9;
    packet
}

fn count_unknown_key_events(is_flooded: bool) -> (usize, usize) {
    let key_of = |key: u8| -> KeyId { Key::new([key; KEY_LEN]).id() };
    let mut now = Instant::from_secs(100);
    // One member still has key 1, while the cluster has rotated to key 2.
    let (mut sleeper, mut other) = (member(1, 1, now), member(2, 2, now));
    let (mut told_sleeper, mut told_other) = (0, 0);
    let mut buffer = [0; 1_400];
    for step in 0..12_000 {
        now = now.saturating_add(Duration::from_millis(10));
        if is_flooded && step % 5 == 0 {
            let _ = sleeper.handle_datagram(77, &mut forged(), now);
            let _ = other.handle_datagram(77, &mut forged(), now);
        }
        if step % 100 == 50 {
            let _ = sleeper.add_seed(2, now);
        }
        sleeper.handle_timeout(now);
        other.handle_timeout(now);
        while let Some(transmit) = sleeper.poll_transmit(now, &mut buffer) {
            if transmit.to == 2 {
                let _ = other.handle_datagram(1, &mut buffer[..transmit.len], now);
            }
        }
        while let Some(transmit) = other.poll_transmit(now, &mut buffer) {
            if transmit.to == 1 {
                let _ = sleeper.handle_datagram(2, &mut buffer[..transmit.len], now);
            }
        }
        while let Some(event) = sleeper.poll_event() {
            let is_expected = matches!(event, Event::Warning(Warning::UnknownKey { key_id, .. })
                if key_id == key_of(2));
            told_sleeper += usize::from(is_expected);
        }
        while let Some(event) = other.poll_event() {
            let is_expected = matches!(event, Event::Warning(Warning::UnknownKey { key_id, .. })
                if key_id == key_of(1));
            told_other += usize::from(is_expected);
        }
    }
    (told_sleeper, told_other)
}

#[test]
fn a_member_that_missed_a_key_change_is_notified() {
    let (sleeper, other) = count_unknown_key_events(false);
    assert!(sleeper > 0 && other > 0, "told {sleeper} and {other} times in two minutes");
}

#[test]
fn a_member_that_missed_a_key_change_is_notified_during_a_flood() {
    let (sleeper, other) = count_unknown_key_events(true);
    assert!(sleeper > 0 && other > 0, "told {sleeper} and {other} times in two minutes");
}
