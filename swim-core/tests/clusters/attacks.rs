//! Attacks on a cluster by outsiders without the key and by faulty members. The simulator's oracle
//! checks its invariants after every step.

use std::collections::BTreeSet;
use std::time::Duration;

use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyRing};
use swim_protocol::{Config, Event, Lifecycle};
use swim_sim::{
    CheckLevel, Cluster, Failure, IncarnationSkew, Insider, InsiderAttack, Link,
    MissingMemberTracker, NodeEvent, Outsider, OutsiderAttack, Scenario, SimStorage,
    SourceAddressChoice, storage, test_rng_seeds,
};

type Outcome = Result<(), Failure>;
type Keys = fn(usize) -> (KeyRing, EncryptionMode);

const SECOND: Duration = Duration::from_secs(1);
/// How often the member tables are checked for missing members.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum time that a refutation takes. No member may be missing for longer.
const MAX_REFUTATION_TIME: Duration = Duration::from_secs(2);
/// The faulty member.
const FAULTY: usize = 0;
/// With and without encryption.
const KEYS: [Option<Keys>; 2] = [Some(encrypted), None];
const SOURCES: [SourceAddressChoice; 3] =
    [SourceAddressChoice::Own, SourceAddressChoice::RandomMember, SourceAddressChoice::Original];

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

const STORAGE: SimStorage = storage::server(1_024, 0);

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
/// member or just its tombstone.
fn same_statuses(one: &Cluster, other: &Cluster) -> bool {
    let statuses = |cluster: &Cluster, node| {
        cluster.member_table(node).into_iter().map(|it| (it.id, it.status)).collect::<Vec<_>>()
    };
    (0..one.len()).all(|node| statuses(one, node) == statuses(other, node))
}

/// Returns all events except those about unknown keys and rejected cleartext.
fn member_events(cluster: &Cluster) -> Vec<NodeEvent> {
    let is_about_keys = |heard: &&NodeEvent| {
        matches!(heard.event, Event::UnknownKey { .. } | Event::CleartextRejected { .. })
    };
    cluster.events().iter().filter(|heard| !is_about_keys(heard)).copied().collect()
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
                .expect("all views are those of a calm run", same_views(&baseline, &attacked))?;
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
            attacked
                .expect("all statuses are as in a calm run", same_statuses(&baseline, &attacked))?;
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

/// Without encryption, an outsider can forge any packet. Checks that it still cannot stop a node,
/// overfill a table (checked by the oracle), receive more bytes than it sends, or keep a member out
/// for long after the attack.
fn expect_no_permanent_effect(
    name: &'static str,
    attack: OutsiderAttack,
    limit: Duration,
) -> Outcome {
    for (seed, source) in test_rng_seeds(1..2).flat_map(|seed| SOURCES.map(|source| (seed, source)))
    {
        let mut cluster = settled(scenario(name, seed), 8)?;
        cluster.add_outsider(Outsider::new(attack, source, 500));
        cluster.run_for(seconds(20))?;
        let outsider_load = cluster.outsider_traffic();
        cluster.expect(
            "less came back than was sent",
            outsider_load.bytes_in <= outsider_load.bytes_out,
        )?;
        cluster.stop_adversaries();
        let whole = cluster.run_until(limit, |cluster| {
            let mut absences = MissingMemberTracker::default();
            absences.sample(cluster, &[]);
            absences.all_tables_complete()
        })?;
        cluster.expect("no member is missing soon afterwards", whole.is_some())?;
        // A digest does not reveal a record that was modified without changing its incarnation.
        let is_equal = match attack {
            OutsiderAttack::Mangle => Cluster::all_tables_complete,
            _ => Cluster::all_tables_agree,
        };
        let equal = cluster.run_until(limit, is_equal)?;
        println!("{attack:?} {source:?}: no member missing after {whole:?}, equal {equal:?} later");
        cluster.expect("all views are right again", equal.is_some())?;
    }
    Ok(())
}

#[test]
fn without_encryption_random_packets_have_no_lasting_effect() -> Outcome {
    expect_no_permanent_effect(
        "without_encryption_random_packets_have_no_lasting_effect",
        OutsiderAttack::Noise,
        SECOND,
    )
}

#[test]
fn without_encryption_replayed_packets_have_no_lasting_effect() -> Outcome {
    let replay = OutsiderAttack::Replay { after: SECOND };
    expect_no_permanent_effect(
        "without_encryption_replayed_packets_have_no_lasting_effect",
        replay,
        SECOND,
    )
}

#[test]
#[ignore = "takes a minute"]
fn nightly_without_encryption_modified_packets_have_no_lasting_effect() -> Outcome {
    let name = "nightly_without_encryption_modified_packets_have_no_lasting_effect";
    expect_no_permanent_effect(name, OutsiderAttack::Mangle, seconds(600))
}

#[test]
#[ignore = "slow"]
fn without_encryption_forged_packets_have_no_lasting_effect() -> Outcome {
    let name = "without_encryption_forged_packets_have_no_lasting_effect";
    expect_no_permanent_effect(name, OutsiderAttack::Forge, seconds(300))
}

/// Runs the cluster for `duration` and samples the member tables for missing members.
fn monitor(
    cluster: &mut Cluster,
    absences: &mut MissingMemberTracker,
    duration: Duration,
) -> Outcome {
    absences.sample(cluster, &[FAULTY]);
    let end = cluster.now().saturating_add(duration);
    while cluster.now() < end {
        cluster.run_for(SAMPLE_INTERVAL)?;
        absences.sample(cluster, &[FAULTY]);
    }
    Ok(())
}

const WAN: Link = Link {
    min_latency: Duration::from_millis(20),
    max_latency: Duration::from_millis(60),
    ..Link::lan()
};

/// ICMP messages are not authenticated, so an attacker that can spoof addresses can send port
/// unreachable messages to all members. The victim may be declared dead until it refutes.
#[test]
fn forged_port_unreachable_messages_evict_members_only_until_their_refutation() -> Outcome {
    const VICTIM: usize = 1;
    let name = "forged_port_unreachable_messages_evict_members_only_until_their_refutation";
    let wan = (WAN, Config::wan(), Duration::from_millis(10));
    for (link, config, period) in [wan, (Link::lan(), Config::lan(), Duration::from_micros(500))] {
        let scenario = Scenario { keys: Some(encrypted), link, config, ..scenario(name, 1) };
        let scenario = Scenario { false_deaths_forbidden: false, ..scenario };
        let mut cluster = settled(scenario, 8)?;
        let address = cluster.address(VICTIM);
        let (mut absences, end) =
            (MissingMemberTracker::default(), cluster.now().saturating_add(seconds(20)));
        absences.sample(&cluster, &[]);
        while cluster.now() < end {
            for node in (0..8).filter(|&node| node != VICTIM) {
                cluster.with_node(node, |node, now| node.handle_port_unreachable(address, now));
            }
            cluster.run_for(period)?;
            absences.sample(&cluster, &[]);
        }
        println!(
            "every {period:?}: {} times up to {:?}",
            absences.absence_count(),
            absences.longest_absence()
        );
        cluster.expect(
            "no member is missing for long",
            absences.longest_absence() <= MAX_REFUTATION_TIME,
        )?;
        let recovered = cluster.run_until(seconds(30), Cluster::all_tables_agree)?;
        cluster.expect("all views agree when it has stopped", recovered.is_some())?;
    }
    Ok(())
}

/// An attack by a faulty member, and the limits on its effects.
#[derive(Clone, Copy)]
struct Trial {
    name: &'static str,
    fault: InsiderAttack,
    members: usize,
    packets_per_second: u32,
    /// The duration of the attack.
    duration: Duration,
    /// The maximum time for which a member may be missing from another member's table.
    max_absence: Duration,
    /// The maximum time from the end of the attack until all tables have converged.
    max_recovery: Duration,
}

impl Trial {
    const fn new(name: &'static str, fault: InsiderAttack) -> Self {
        Self {
            name,
            fault,
            members: 16,
            packets_per_second: 20,
            duration: seconds(15),
            max_absence: MAX_REFUTATION_TIME,
            max_recovery: seconds(10),
        }
    }

    fn run(self, scenario: Scenario) -> Outcome {
        let mut cluster = settled(scenario, self.members)?;
        let Self { fault, packets_per_second, .. } = self;
        cluster.add_insider(FAULTY, Insider { fault, packets_per_second });
        let mut absences = MissingMemberTracker::default();
        monitor(&mut cluster, &mut absences, self.duration)?;
        cluster.stop_adversaries();
        let recovered = cluster.run_until(self.max_recovery, Cluster::all_tables_agree)?;
        let (count, longest) = (absences.absence_count(), absences.longest_absence());
        println!("{fault:?}: missing {count} times, up to {longest:?}; well after {recovered:?}");
        cluster.expect("no member is missing for long", longest <= self.max_absence)?;
        cluster.expect("all views agree when it has stopped", recovered.is_some())
    }

    fn run_with_and_without_encryption(self) -> Outcome {
        for seed in test_rng_seeds(1..3) {
            let scenario = scenario(self.name, seed);
            self.run(scenario)?;
            self.run(Scenario { keys: Some(encrypted), ..scenario })?;
        }
        Ok(())
    }
}

const SKEWS: [IncarnationSkew; 5] = [
    IncarnationSkew::By(0),
    IncarnationSkew::By(1),
    IncarnationSkew::AtLimit,
    IncarnationSkew::Max,
    IncarnationSkew::Mixed,
];

#[test]
#[ignore = "slow"]
fn future_incarnations_evict_no_member() -> Outcome {
    let name = "future_incarnations_evict_no_member";
    for skew in SKEWS {
        Trial::new(name, InsiderAttack::InflateIncarnations(skew))
            .run_with_and_without_encryption()?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_member_that_accuses_all_others_evicts_them_only_until_their_refutation() -> Outcome {
    let name = "a_member_that_accuses_all_others_evicts_them_only_until_their_refutation";
    for skew in SKEWS {
        Trial::new(name, InsiderAttack::Accuse(skew)).run_with_and_without_encryption()?;
    }
    Ok(())
}

/// An impersonator that claims to have held an ID for a long time, and responds under that ID, wins
/// against the owner if its generation and address are greater. The ID never disappears from the
/// tables, and the owner rejoins once the impersonator is gone.
#[test]
fn an_impersonator_evicts_no_member() -> Outcome {
    const VICTIM: usize = 1;
    let name = "an_impersonator_evicts_no_member";
    for (seed, keys) in test_rng_seeds(1..3).flat_map(|seed| KEYS.map(|keys| (seed, keys))) {
        let mut cluster = settled(Scenario { keys, ..scenario(name, seed) }, 16)?;
        let fault = InsiderAttack::Impersonate { victim: VICTIM };
        cluster.add_insider(FAULTY, Insider { fault, packets_per_second: 20 });
        let (mut absences, mut silent) = (MissingMemberTracker::default(), BTreeSet::new());
        for _ in 0..15 {
            monitor(&mut cluster, &mut absences, SECOND)?;
            silent.extend((0..16).filter(|&node| has_lost_id(&cluster, node)));
        }
        let conflicts = cluster.sum_stat(|stats| stats.conflicts);
        println!("encrypted {}: silenced {silent:?}, {conflicts} conflicts", keys.is_some());
        silent.remove(&VICTIM);
        cluster.expect("no other member goes silent", silent.is_empty())?;
        cluster.expect(
            "no member is missing for long",
            absences.longest_absence() <= MAX_REFUTATION_TIME,
        )?;
        cluster.stop_adversaries();
        let recovered = cluster.run_until(seconds(60), |cluster| {
            !has_lost_id(cluster, VICTIM) && cluster.all_tables_agree()
        })?;
        println!("well after {recovered:?}");
        cluster.expect("all views agree when it has stopped", recovered.is_some())?;
    }
    Ok(())
}

fn has_lost_id(cluster: &Cluster, node: usize) -> bool {
    cluster.node(node).is_some_and(|node| node.lifecycle() == Lifecycle::IdLost)
}

#[test]
fn forged_addresses_are_corrected() -> Outcome {
    // A member that is listed with a wrong address receives neither pings nor suspicions.
    let trial = Trial::new("forged_addresses_are_corrected", InsiderAttack::ForgeAddresses);
    Trial { max_absence: seconds(10), max_recovery: seconds(60), ..trial }
        .run_with_and_without_encryption()
}

#[test]
fn fake_members_are_eventually_removed() -> Outcome {
    let name = "fake_members_are_eventually_removed";
    // Once the tables are full, they have no space for the members that were replaced.
    let trial = Trial { max_absence: seconds(30), ..Trial::new(name, InsiderAttack::FakeMembers) };
    let trial = Trial { max_recovery: seconds(900), ..trial };
    test_rng_seeds(1..2).try_for_each(|seed| trial.run(scenario(name, seed)))
}

/// Fake relays send no nacks, so failure detection is slower for a while.
#[test]
#[ignore = "a minute"]
fn nightly_fake_members_hide_no_crash() -> Outcome {
    const MAX_DETECTION_TIME: Duration = seconds(45);
    for (seed, keys) in test_rng_seeds(1..4).flat_map(|seed| KEYS.map(|keys| (seed, keys))) {
        let scenario = Scenario { keys, ..scenario("nightly_fake_members_hide_no_crash", seed) };
        let mut cluster = settled(scenario, 16)?;
        match keys {
            None => {
                _ = cluster.add_outsider(Outsider::new(
                    OutsiderAttack::FakeMembers,
                    SourceAddressChoice::Original,
                    20,
                ))
            }
            Some(_) => {
                let insider = Insider { fault: InsiderAttack::FakeMembers, packets_per_second: 20 };
                cluster.add_insider(FAULTY, insider);
            }
        }
        cluster.run_for(seconds(15))?;
        cluster.crash_host(7);
        let noticed = cluster.run_until(MAX_DETECTION_TIME, |cluster| is_gone(cluster, 7))?;
        println!("encrypted {}: noticed after {noticed:?}", keys.is_some());
        cluster.expect("the crash is noticed", noticed.is_some())?;
        let listed = cluster.node(1).map_or(0, |node| node.members().count());
        // An outsider's fake members do not ack, so few of them are admitted.
        cluster.expect("there were fake members", keys.is_none() || listed > 2 * 16)?;
    }
    Ok(())
}

/// The period number selects the target of each probe, so an attacker that chooses the periods
/// tries to keep all members from probing the crashed one.
#[test]
fn chosen_probe_periods_hide_no_crash() -> Outcome {
    const VICTIM: usize = 7;
    for (seed, keys) in test_rng_seeds(1..6).flat_map(|seed| KEYS.map(|keys| (seed, keys))) {
        let scenario = Scenario { keys, ..scenario("chosen_probe_periods_hide_no_crash", seed) };
        let mut cluster = settled(scenario, 32)?;
        match keys {
            None => {
                let attack = OutsiderAttack::SuppressProbes { victim: VICTIM };
                cluster.add_outsider(Outsider::new(attack, SourceAddressChoice::Original, 500));
            }
            Some(_) => {
                let fault = InsiderAttack::SuppressProbes { victim: VICTIM };
                cluster.add_insider(FAULTY, Insider { fault, packets_per_second: 500 });
            }
        }
        cluster.run_for(seconds(5))?;
        cluster.crash_host(VICTIM);
        let noticed = cluster.run_until(seconds(20), |cluster| is_gone(cluster, VICTIM))?;
        println!("encrypted {}: noticed after {noticed:?}", keys.is_some());
        cluster.expect("the crash is noticed", noticed.is_some())?;
    }
    Ok(())
}

/// Returns `true` if no member other than the faulty one lists `node` as live.
fn is_gone(cluster: &Cluster, node: usize) -> bool {
    let mut statuses = cluster.statuses_seen_by_peers(node).filter(|&(viewer, _)| viewer != FAULTY);
    statuses.all(|(_, status)| status.is_none_or(|status| !status.is_live()))
}

/// A crash is detected even if one member acks every request, and there is no false death even if
/// it sends nacks about every member.
#[test]
fn forged_acks_and_nacks_hide_no_crash_and_cause_no_death() -> Outcome {
    let name = "forged_acks_and_nacks_hide_no_crash_and_cause_no_death";
    for (seed, fault) in test_rng_seeds(1..4)
        .flat_map(|seed| [(seed, InsiderAttack::AckAll), (seed, InsiderAttack::NackAll)])
    {
        let mut cluster = settled(scenario(name, seed), 16)?;
        cluster.add_insider(FAULTY, Insider { fault, packets_per_second: 1 });
        cluster.crash_host(7);
        let noticed = cluster.run_until(seconds(300), |cluster| is_gone(cluster, 7))?;
        cluster.expect("the crash is noticed", noticed.is_some())?;
        // Indirect probes are only sent when direct pings are lost.
        cluster.network.link = Link::lan().with_loss(200);
        let mut absences = MissingMemberTracker::default();
        monitor(&mut cluster, &mut absences, seconds(120))?;
        cluster.expect(
            "no member is missing for long",
            absences.longest_absence() <= MAX_REFUTATION_TIME,
        )?;
    }
    Ok(())
}

/// One of 64 members gossips deaths and suspicions about all the others. `skews` selects the
/// incarnations: the largest that can be encoded, the largest that are accepted, or random ones.
fn accuse_64(trial: Trial, skews: &[IncarnationSkew]) -> Outcome {
    for (&skew, keys) in skews.iter().flat_map(|skew| KEYS.map(|keys| (skew, keys))) {
        let trial = Trial { fault: InsiderAttack::Accuse(skew), members: 64, ..trial };
        trial.run(Scenario { keys, ..scenario(trial.name, 1) })?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn one_faulty_member_of_64_evicts_others_only_until_their_refutation() -> Outcome {
    let name = "one_faulty_member_of_64_evicts_others_only_until_their_refutation";
    let trial = Trial::new(name, InsiderAttack::Accuse(IncarnationSkew::Mixed));
    let trial = Trial { packets_per_second: 5, duration: seconds(8), ..trial };
    accuse_64(trial, &[IncarnationSkew::Max, IncarnationSkew::AtLimit, IncarnationSkew::Mixed])
}

#[test]
#[ignore = "takes minutes"]
fn nightly_one_faulty_member_of_64_evicts_no_member_in_ten_minutes() -> Outcome {
    let name = "nightly_one_faulty_member_of_64_evicts_no_member_in_ten_minutes";
    let trial = Trial::new(name, InsiderAttack::Accuse(IncarnationSkew::Mixed));
    let trial = Trial { packets_per_second: 5, duration: seconds(600), ..trial };
    accuse_64(trial, &[IncarnationSkew::AtLimit, IncarnationSkew::Mixed])
}

#[test]
#[ignore = "takes a minute"]
fn nightly_one_faulty_member_of_64_evicts_no_member_at_a_hundred_packets_a_second() -> Outcome {
    let name = "nightly_one_faulty_member_of_64_evicts_no_member_at_a_hundred_packets_a_second";
    let trial = Trial::new(name, InsiderAttack::Accuse(IncarnationSkew::Mixed));
    accuse_64(Trial { packets_per_second: 100, ..trial }, &SKEWS)
}
