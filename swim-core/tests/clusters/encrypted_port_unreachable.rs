//! Checks which ICMP port unreachable messages a node accepts, given that they can be forged.

use std::time::Duration;

use swim_protocol::encryption::{EncryptionMode, Key, KeyRing, NonceParams};
use swim_protocol::wire::{Header, PacketWriter, TAG_LEN, Update};
use swim_protocol::{Config, Identity, Incarnation, Instant, Label, Node, NodeId, NodeInfo};
use swim_sim::{
    CheckLevel, Cluster, Failure, Link, Scenario, SimAddress, SimStorage, address, storage,
};

const MEMBER: SimAddress = address(2);
const OUTSIDER: SimAddress = address(66);

type Member = Node<SimAddress, SimStorage>;

/// Creates the node under test. `introduce` adds its only peer.
fn node() -> Member {
    let identity = Identity::new(NodeId::new(1), address(1));
    let storage = storage::server(16, 0);
    Node::new(identity, Config::lan(), storage, 1, Instant::ZERO).unwrap()
}

fn introduce(node: &mut Member) {
    let (sender, incarnation) = (NodeId::new(2), Incarnation::new(0, 0, 0));
    let header = Header { label: Label::default(), sender, incarnation, period: 0 };
    let mut packet = [0; 200];
    let mut writer = PacketWriter::new(&mut packet, &header).unwrap();
    assert!(writer.write_update(&Update::alive(sender, NodeInfo::new(incarnation, MEMBER))));
    let len = writer.finish();
    node.handle_datagram(MEMBER, &mut packet[..len], Instant::ZERO).unwrap();
}

/// Runs the node until it starts a probe, and returns the ping and its send time.
fn ping(node: &mut Member) -> (Vec<u8>, Instant) {
    let mut buffer = [0; 1_400];
    loop {
        let now = node.poll_timeout().unwrap();
        let probes = node.stats().probes;
        node.handle_timeout(now);
        let sent = std::iter::from_fn(|| {
            let transmit = node.poll_transmit(now, &mut buffer)?;
            Some((transmit.to, buffer[..transmit.len].to_vec()))
        });
        let last = sent.filter(|(to, _)| *to == MEMBER).last();
        while node.poll_event().is_some() {}
        if node.stats().probes > probes {
            return (last.expect("a ping").1, now);
        }
    }
}

/// Returns an outsider's packet that is long enough to elicit a key hint.
fn junk() -> Vec<u8> {
    let (sender, incarnation) = (NodeId::new(99), Incarnation::new(0, 0, 0));
    let header = Header { label: Label::default(), sender, incarnation, period: 0 };
    let mut packet = [0; 200];
    let mut writer = PacketWriter::new(&mut packet, &header).unwrap();
    writer.pad(100);
    let len = writer.finish();
    packet[..len].to_vec()
}

fn elicit_key_hint(node: &mut Member, now: Instant) -> Vec<u8> {
    assert!(node.handle_datagram(OUTSIDER, &mut junk(), now).is_err());
    let mut hint = [0; 200];
    let transmit = node.poll_transmit(now, &mut hint).unwrap();
    assert_eq!(transmit.to, OUTSIDER);
    hint[..transmit.len].to_vec()
}

fn set_keys(node: &mut Member) {
    let nonces = NonceParams { salt: 77, seconds: 1_000_000 };
    let keys = KeyRing::new(Key::new([7; 32]));
    node.set_keys(keys, EncryptionMode::Send, nonces, Instant::ZERO).unwrap();
}

#[test]
fn a_port_unreachable_message_is_accepted_if_it_quotes_a_pending_ping() {
    for is_encrypted in [true, false] {
        let mut node = node();
        if is_encrypted {
            set_keys(&mut node);
        }
        introduce(&mut node);
        let (ping, now) = ping(&mut node);
        let end = if is_encrypted { 50 } else { 20 };
        for forged in [&[][..], &[0; 64], &ping[..end - 20], &[&ping[..10], &[9; 54]].concat()] {
            assert!(!node.handle_quoted_port_unreachable(MEMBER, forged, now));
        }
        assert!(node.handle_quoted_port_unreachable(MEMBER, &ping[..end], now));
        assert_eq!(
            (node.stats().port_unreachable_received, node.stats().port_unreachable_unverified),
            (1, 4)
        );
    }
}

/// The response to an invalid packet is a freshly encrypted packet, which an attacker can quote.
#[test]
fn a_port_unreachable_message_with_any_other_quote_is_ignored() {
    let mut node = node();
    set_keys(&mut node);
    introduce(&mut node);
    let (_, now) = ping(&mut node);
    node.set_encryption_mode(EncryptionMode::Require).unwrap();
    let hint = elicit_key_hint(&mut node, now);
    assert!(!node.handle_quoted_port_unreachable(MEMBER, &hint, now), "a hint");
    // The hint's plaintext is known, so the attacker can recover its keystream.
    let text = hint.len() - TAG_LEN - 2;
    for number in 0..1_000u32 {
        let mut forged = hint[..text].to_vec();
        let ping = [&[0x10, 1][..], &number.to_le_bytes()].concat();
        let stream = [hint[text], hint[text + 1] ^ 16];
        let known = ping.iter().zip(stream).map(|(byte, stream)| byte ^ stream);
        forged.extend(known.chain(number.to_be_bytes()));
        assert!(
            !node.handle_quoted_port_unreachable(MEMBER, &forged, now),
            "with a number that was guessed"
        );
    }
    assert_eq!(node.stats().port_unreachable_received, 0);
}

/// Returns a simulated member's response to an outsider's invalid packet.
fn response_to_junk(member: &mut Member, now: Instant) -> Option<Vec<u8>> {
    assert!(member.handle_datagram(OUTSIDER, &mut junk(), now).is_err());
    let mut buffer = [0; 1_400];
    std::iter::from_fn(|| member.poll_transmit(now, &mut buffer).map(|sent| (sent, buffer)))
        .find(|(sent, _)| sent.to == OUTSIDER)
        .map(|(sent, packet)| packet[..sent.len].to_vec())
}

/// The links have latencies of 1 to 50 ms. An outsider that knows the victim's address sends 2 500
/// forged port unreachable messages per second to each of the other members, quoting the latest
/// packet that it could elicit from that member. After 20 s the victim pauses for 1.5 s, and after
/// 25 s the network starts to lose 30 % of all packets.
#[test]
fn ten_thousand_forged_port_unreachable_messages_a_second_cause_no_death() -> Result<(), Failure> {
    const VICTIM: usize = 4;
    const PERIOD: Duration = Duration::from_micros(400);
    let name = "ten_thousand_forged_port_unreachable_messages_a_second_cause_no_death";
    let link = Link {
        min_latency: Duration::from_millis(1),
        max_latency: Duration::from_millis(50),
        ..Link::lan()
    };
    let keys = |_| (KeyRing::new(Key::new([7; 32])), EncryptionMode::Require);
    let scenario = Scenario::new(name, 1, storage::server(64, 0));
    let scenario = Scenario { keys: Some(keys), link, checks: CheckLevel::Light, ..scenario };
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(5);
    cluster.fill_tables();
    cluster.run_for(Duration::from_secs(10))?;
    let victim = cluster.address(VICTIM);
    let mut hints = vec![Vec::new(); VICTIM];
    for turn in 0..87_500 {
        if turn == 50_000 {
            let suspected = cluster.sum_stat(|stats| stats.suspected);
            cluster.expect("no member was suspected", suspected == 0)?;
            cluster.freeze(VICTIM, Duration::from_millis(1_500));
        }
        if turn == 62_500 {
            cluster.network.link = cluster.network.link.with_loss(300);
        }
        for (node, hint) in hints.iter_mut().enumerate() {
            if turn % 1_000 == 0 {
                *hint = cluster.with_node(node, response_to_junk).flatten().unwrap();
            }
            let accepted = cluster.with_node(node, |member, now| {
                member.handle_quoted_port_unreachable(victim, hint, now)
            });
            assert_eq!(accepted, Some(false));
        }
        cluster.run_for(PERIOD)?;
    }
    assert!(hints.iter().all(|hint| hint.len() > 50));
    cluster.expect("no member was declared dead", cluster.sum_stat(|stats| stats.died) == 0)
}
