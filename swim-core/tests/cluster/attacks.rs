//! Forged and replayed packets, and forged ICMP errors.

use std::time::Duration;

use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyRing, NonceParams};
use swim_protocol::wire::{Header, PacketWriter, TAG_LEN, Update};
use swim_protocol::{
    Config, Event, Identity, Incarnation, Instant, Label, Node, NodeId, NodeInfo, Status, Warning,
};
use swim_sim::{
    CheckLevel, Cluster, Failure, Link, NodeEvent, Outsider, OutsiderAttack, Scenario, SimAddress,
    SimStorage, SourceAddressChoice, address, storage, test_rng_seeds,
};

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);
const SOURCES: [SourceAddressChoice; 3] =
    [SourceAddressChoice::Own, SourceAddressChoice::RandomMember, SourceAddressChoice::Original];
const STORAGE: SimStorage = storage::server(1_024, 0);
const WAN: Link = Link {
    min_latency: Duration::from_millis(20),
    max_latency: Duration::from_millis(60),
    ..Link::lan()
};

const MEMBER: SimAddress = address(2);
const OUTSIDER: SimAddress = address(66);
type Member = Node<SimAddress, SimStorage>;

// Attacks on a cluster by outsiders without the key. The simulator's oracle checks its
// invariants after every step.

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn encrypted(_node: usize) -> (KeyRing, EncryptionMode) {
    (KeyRing::new(Key::new([7; KEY_LEN])), EncryptionMode::Require)
}

fn scenario(name: &'static str, seed: u64) -> Scenario {
    Scenario { checks: CheckLevel::Light, ..Scenario::new(name, seed, STORAGE) }
}

/// Creates a cluster with equal tables and no pending gossip.
fn settled(scenario: Scenario, count: usize) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(count);
    cluster.fill_tables();
    cluster.run_for(seconds(10))?;
    cluster.expect("it is settled", cluster.all_tables_agree())?;
    Ok(cluster)
}

fn same_views(one: &Cluster, other: &Cluster) -> bool {
    (0..one.len()).all(|node| one.member_table(node) == other.member_table(node))
}

/// Compares only statuses, because a new member may have either the full record of a departed
/// member or just its tombstone. The last node joins during a leave, so it may never hear of the
/// member that leaves.
fn same_statuses(one: &Cluster, other: &Cluster) -> bool {
    let joiner = one.len() - 1;
    let statuses = |cluster: &Cluster, node| {
        let rows = cluster.member_table(node).into_iter().map(|it| (it.id, it.status));
        rows.filter(|&(_, status)| node != joiner || status != Status::Left).collect::<Vec<_>>()
    };
    (0..one.len()).all(|node| statuses(one, node) == statuses(other, node))
}

/// Returns all events except those about unknown keys or versions, and rejected cleartext.
fn member_events(cluster: &Cluster) -> Vec<NodeEvent> {
    let is_about_packets = |heard: &&NodeEvent| {
        matches!(
            heard.event,
            Event::Warning(Warning::UnknownKey { .. })
                | Event::Warning(Warning::CleartextRejected { .. })
                | Event::Warning(Warning::UnknownVersion { .. })
        )
    };
    cluster.events().iter().filter(|heard| !is_about_packets(heard)).copied().collect()
}

/// Runs the same seed twice, with and without the attack, and checks that no member can tell the
/// runs apart.
fn expect_no_effect(
    name: &'static str,
    attack: OutsiderAttack,
    packets_per_second: u32,
) -> Outcome {
    expect_no_effect_for(name, (attack, packets_per_second), 5_000 / packets_per_second)
}

fn expect_no_effect_for(
    name: &'static str,
    (attack, packets_per_second): (OutsiderAttack, u32),
    seconds: u32,
) -> Outcome {
    for (seed, source) in test_rng_seeds(1..3).flat_map(|seed| SOURCES.map(|source| (seed, source)))
    {
        let scenario = Scenario { keys: Some(encrypted), ..scenario(name, seed) };
        let (mut baseline, mut attacked) = (settled(scenario, 6)?, settled(scenario, 6)?);
        attacked.add_outsider(Outsider::new(attack, source, packets_per_second));
        for _ in 0..seconds {
            baseline.run_for(SECOND)?;
            attacked.run_for(SECOND)?;
            attacked
                .expect("all views are those of the baseline", same_views(&baseline, &attacked))?;
        }
        let raised = attacked.sum_stat(|stats| stats.suspected + stats.refutations);
        attacked.expect("no member was suspected", raised == 0)?;
        let same = member_events(&attacked) == member_events(&baseline);
        attacked.expect("all events about members are equal", same)?;
        let delivered =
            attacked.run_summary().counts.delivered - baseline.run_summary().counts.delivered;
        let sent = attacked.outsider_traffic().packets_out;
        attacked.expect("the packets arrived", sent > 1_000 && delivered * 10 >= sent * 9)?;
        let outsider_load = attacked.outsider_traffic();
        attacked.expect(
            "less came back than was sent",
            outsider_load.bytes_in <= outsider_load.bytes_out,
        )?;
    }
    Ok(())
}

#[test]
fn random_packets_have_no_effect_on_an_encrypted_cluster() -> Outcome {
    expect_no_effect(
        "random_packets_have_no_effect_on_an_encrypted_cluster",
        OutsiderAttack::Noise,
        500,
    )
}

#[test]
fn forged_packets_have_no_effect_on_an_encrypted_cluster() -> Outcome {
    expect_no_effect(
        "forged_packets_have_no_effect_on_an_encrypted_cluster",
        OutsiderAttack::Forge,
        500,
    )
}

#[test]
fn modified_packets_have_no_effect_on_an_encrypted_cluster() -> Outcome {
    expect_no_effect(
        "modified_packets_have_no_effect_on_an_encrypted_cluster",
        OutsiderAttack::Mangle,
        500,
    )
}

#[test]
fn replayed_packets_have_no_effect_on_an_encrypted_cluster() -> Outcome {
    let replay = OutsiderAttack::Replay { after: Duration::ZERO };
    expect_no_effect("replayed_packets_have_no_effect_on_an_encrypted_cluster", replay, 500)
}

#[test]
fn a_flood_has_no_effect_on_an_encrypted_cluster() -> Outcome {
    expect_no_effect("a_flood_has_no_effect_on_an_encrypted_cluster", OutsiderAttack::Forge, 2_500)
}

/// The flood lasts longer than failure detection takes.
#[test]
#[ignore = "slow"]
fn a_long_flood_has_no_effect_on_an_encrypted_cluster() -> Outcome {
    let name = "a_long_flood_has_no_effect_on_an_encrypted_cluster";
    expect_no_effect_for(name, (OutsiderAttack::Forge, 5_000), 15)
}

/// Runs the cluster while one node joins, one leaves and one crashes.
fn run_with_churn(mut cluster: Cluster) -> Result<Cluster, Failure> {
    cluster.run_for(seconds(5))?;
    cluster.leave(1);
    let joiner = cluster.random_id();
    let joiner = cluster.add_node(joiner);
    cluster.join(joiner, 2);
    cluster.run_for(seconds(5))?;
    cluster.crash_host(1);
    cluster.crash_host(3);
    cluster.run_for(seconds(30))?;
    cluster.expect("all views are right", cluster.all_tables_agree())?;
    Ok(cluster)
}

/// Replaying packets from or about the former members must not bring them back.
#[test]
fn an_encrypted_cluster_detects_crashes_under_attack() -> Outcome {
    let name = "an_encrypted_cluster_detects_crashes_under_attack";
    let replay = OutsiderAttack::Replay { after: seconds(3) };
    for seed in test_rng_seeds(1..2) {
        for attack in [OutsiderAttack::Forge, replay, OutsiderAttack::Mangle] {
            let scenario = Scenario { keys: Some(encrypted), ..scenario(name, seed) };
            let baseline = run_with_churn(settled(scenario, 8)?)?;
            let mut attacked = settled(scenario, 8)?;
            attacked.add_outsider(Outsider::new(attack, SourceAddressChoice::Original, 500));
            let attacked = run_with_churn(attacked)?;
            attacked.expect(
                "all statuses are as in the baseline",
                same_statuses(&baseline, &attacked),
            )?;
            let deaths = |cluster: &Cluster| cluster.run_summary().counts.deaths;
            attacked.expect("one died", deaths(&attacked) == deaths(&baseline))?;
        }
    }
    Ok(())
}

#[test]
fn old_packets_are_rejected_as_stale() -> Outcome {
    for seed in test_rng_seeds(1..3) {
        let scenario = scenario("old_packets_are_rejected_as_stale", seed);
        let mut cluster = settled(Scenario { keys: Some(encrypted), ..scenario }, 6)?;
        let replay = OutsiderAttack::Replay { after: seconds(130) };
        cluster.add_outsider(Outsider::new(replay, SourceAddressChoice::Original, 100));
        cluster.run_for(seconds(200))?;
        cluster.stop_adversaries();
        cluster.run_for(SECOND)?;
        let taken = cluster.sum_stat(|stats| stats.rejected_stale);
        cluster
            .expect("all of them are refused", taken == cluster.outsider_traffic().packets_out)?;
        cluster.expect("and there were some", taken > 1_000)?;
        let raised = cluster.sum_stat(|stats| stats.suspected + stats.refutations);
        cluster.expect("no member was suspected", raised == 0)?;
    }
    Ok(())
}

/// Runs a cluster without a key under an attack, once for each choice of the source address, and
/// passes it to `check` afterwards.
fn attack_without_encryption(
    name: &'static str,
    attack: OutsiderAttack,
    check: fn(&mut Cluster) -> Outcome,
) -> Outcome {
    for (seed, source) in test_rng_seeds(1..2).flat_map(|seed| SOURCES.map(|source| (seed, source)))
    {
        let mut cluster = settled(scenario(name, seed), 8)?;
        cluster.add_outsider(Outsider::new(attack, source, 500));
        cluster.run_for(seconds(20))?;
        cluster.stop_adversaries();
        check(&mut cluster)?;
    }
    Ok(())
}

fn expect_agreement(cluster: &mut Cluster) -> Outcome {
    let equal = cluster.run_until(SECOND, Cluster::all_tables_agree)?;
    cluster.expect("all views are right", equal.is_some())
}

#[test]
fn without_encryption_random_packets_have_no_lasting_effect() -> Outcome {
    let name = "without_encryption_random_packets_have_no_lasting_effect";
    attack_without_encryption(name, OutsiderAttack::Noise, expect_agreement)
}

#[test]
fn without_encryption_replayed_packets_have_no_lasting_effect() -> Outcome {
    let name = "without_encryption_replayed_packets_have_no_lasting_effect";
    attack_without_encryption(name, OutsiderAttack::Replay { after: SECOND }, expect_agreement)
}

/// The tables may be wrong, but the oracle checks that they stay within their capacity, and that
/// the output of every node is finite.
#[test]
fn without_encryption_forged_packets_cause_no_panic_and_memory_stays_bounded() -> Outcome {
    let name = "without_encryption_forged_packets_cause_no_panic_and_memory_stays_bounded";
    for attack in [OutsiderAttack::Forge, OutsiderAttack::Mangle] {
        attack_without_encryption(name, attack, |cluster| cluster.run_for(seconds(30)))?;
    }
    Ok(())
}

/// ICMP messages are not authenticated, so an attacker that can spoof addresses can send port
/// unreachable messages to all members. The victim may be suspected, but it refutes.
#[test]
fn port_unreachable_messages_that_all_members_trust_evict_no_member() -> Outcome {
    const VICTIM: usize = 1;
    let name = "port_unreachable_messages_that_all_members_trust_evict_no_member";
    let wan = (WAN, Config::wan(), Duration::from_millis(10));
    for (link, config, period) in [wan, (Link::lan(), Config::lan(), Duration::from_micros(500))] {
        let scenario = Scenario { keys: Some(encrypted), link, config, ..scenario(name, 1) };
        let mut cluster = settled(Scenario { false_deaths_forbidden: true, ..scenario }, 8)?;
        let address = cluster.address(VICTIM);
        let end = cluster.now().saturating_add(seconds(20));
        while cluster.now() < end {
            for node in (0..8).filter(|&node| node != VICTIM) {
                cluster.with_node(node, |node, now| {
                    _ = node.handle_port_unreachable(address, None, now)
                });
            }
            cluster.run_for(period)?;
        }
        cluster.expect("no member dies", cluster.sum_stat(|stats| stats.died) == 0)?;
        let recovered = cluster.run_until(seconds(30), Cluster::all_tables_agree)?;
        cluster.expect("all views agree when it has stopped", recovered.is_some())?;
    }
    Ok(())
}

// Checks which ICMP port unreachable messages a node accepts, given that they can be forged.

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

fn set_keys(node: &mut Member, mode: EncryptionMode) {
    let nonces = NonceParams { salt: 77, seconds: 1_000_000 };
    let keys = KeyRing::new(Key::new([7; 32]));
    node.set_keys(keys, mode, nonces, Instant::ZERO).unwrap();
}

#[test]
fn a_port_unreachable_message_is_accepted_if_it_quotes_a_pending_ping() {
    for is_encrypted in [true, false] {
        let mut node = node();
        if is_encrypted {
            set_keys(&mut node, EncryptionMode::Send);
        }
        introduce(&mut node);
        let (ping, now) = ping(&mut node);
        let end = if is_encrypted { 50 } else { 20 };
        for forged in [&[0; 64][..], &[&ping[..10], &[9; 54]].concat()] {
            assert!(node.handle_port_unreachable(MEMBER, Some(forged), now).is_err());
        }
        assert!(node.handle_port_unreachable(MEMBER, Some(&ping[..end]), now).is_ok());
        assert_eq!(
            (node.stats().port_unreachable_received, node.stats().port_unreachable_unverified),
            (1, 2)
        );
    }
}

/// macOS and lwIP quote only the UDP header, which anyone can forge.
#[test]
fn a_quote_that_is_too_short_to_check_closes_a_port_only_without_a_key() {
    for is_encrypted in [true, false] {
        let mut node = node();
        introduce(&mut node);
        if is_encrypted {
            set_keys(&mut node, EncryptionMode::Require);
        }
        let (ping, now) = ping(&mut node);
        for len in [0, 4, 12] {
            let result = node.handle_port_unreachable(MEMBER, Some(&ping[..len]), now);
            assert_eq!(result.is_err(), is_encrypted, "{len} bytes");
        }
        assert_eq!(node.stats().port_unreachable_received, if is_encrypted { 0 } else { 3 });
    }
}

/// The response to an invalid packet is a freshly encrypted packet, which an attacker can quote.
#[test]
fn a_port_unreachable_message_with_any_other_quote_is_ignored() {
    let mut node = node();
    set_keys(&mut node, EncryptionMode::Send);
    introduce(&mut node);
    let (_, now) = ping(&mut node);
    set_keys(&mut node, EncryptionMode::Require);
    let hint = elicit_key_hint(&mut node, now);
    assert!(node.handle_port_unreachable(MEMBER, Some(&hint), now).is_err(), "a hint");
    // The hint's plaintext is known, so the attacker can recover its keystream.
    let text = hint.len() - TAG_LEN - 2;
    for number in 0..1_000u32 {
        let mut forged = hint[..text].to_vec();
        let ping = [&[0x10, 1][..], &number.to_le_bytes()].concat();
        let stream = [hint[text], hint[text + 1] ^ 16];
        let known = ping.iter().zip(stream).map(|(byte, stream)| byte ^ stream);
        forged.extend(known.chain(number.to_be_bytes()));
        assert!(
            node.handle_port_unreachable(MEMBER, Some(&forged), now).is_err(),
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

/// The links have latencies of 1 to 50 ms. An outsider that knows the victim's address sends 2,500
/// forged port unreachable messages per second to each of the other members, quoting the latest
/// packet that it could elicit from that member. After 20 s the victim pauses for 1.5 s, and after
/// 25 s the network starts to lose 30% of all packets.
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
                member.handle_port_unreachable(victim, Some(hint), now).is_ok()
            });
            assert_eq!(accepted, Some(false));
        }
        cluster.run_for(PERIOD)?;
    }
    assert!(hints.iter().all(|hint| hint.len() > 50));
    cluster.expect("no member was declared dead", cluster.sum_stat(|stats| stats.died) == 0)
}
