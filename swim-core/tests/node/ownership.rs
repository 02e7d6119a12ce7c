//! Properties of `ownership::owners`, for any zones and weights.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;
use swim_protocol::NodeId;
use swim_protocol::internals::owners_to_vec;
use swim_protocol::ownership::{self, Candidate, KeyHash, Weight};
use swim_test_support::random_cases;

const FAILURES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../proptest-regressions/ownership.txt");

#[derive(Clone, Copy, Debug)]
struct Host {
    id: NodeId,
    zone: u8,
    weight: u64,
}

fn candidates(hosts: &[Host]) -> Vec<Candidate> {
    let candidate = |host: &Host| {
        Candidate::new(host.id)
            .with_zone(Some(&format!("zone-{}", host.zone)))
            .with_weight(Some(Weight::new(host.weight)))
    };
    hosts.iter().map(candidate).collect()
}

fn owners(key: &[u8], hosts: &[Host], count: usize) -> Vec<NodeId> {
    owners_to_vec(key, &candidates(hosts), count)
}

/// Up to 50 hosts in up to six zones, with small, equal, zero and huge weights.
fn hosts() -> impl Strategy<Value = Vec<Host>> {
    let weight = || prop_oneof![8 => 0..5_u64, 1 => any::<u64>()];
    (1..=6_u8)
        .prop_flat_map(move |zones| vec((0..zones, weight()), 1..50))
        .prop_map(|hosts| named(0, hosts))
}

fn named(cluster: u32, hosts: impl IntoIterator<Item = (u8, u64)>) -> Vec<Host> {
    let id = |number| NodeId::from_name(&format!("store-{cluster}-{number}"));
    let hosts = hosts.into_iter().enumerate();
    hosts.map(|(number, (zone, weight))| Host { id: id(number), zone, weight }).collect()
}

proptest! {
    #![proptest_config(random_cases(512, FAILURES))]

    #[test]
    fn a_zone_gets_a_further_replica_only_after_all_others(
        hosts in hosts(), key: Vec<u8>, count in 0..12_usize,
    ) {
        let owners = owners(&key, &hosts, count);
        let usable: Vec<_> = hosts.iter().filter(|host| host.weight > 0).collect();
        let (chosen, spare): (Vec<&Host>, Vec<&Host>) =
            usable.iter().partition(|host| owners.contains(&host.id));
        prop_assert_eq!((owners.len(), chosen.len()), (count.min(usable.len()), owners.len()));

        let zones = |hosts: &[&Host]| BTreeSet::from_iter(hosts.iter().map(|it| it.zone)).len();
        prop_assert_eq!(zones(&chosen), count.min(zones(&usable)));
        let replicas_in = |zone| chosen.iter().filter(|host| host.zone == zone).count();
        for (full, open) in chosen.iter().flat_map(|a| spare.iter().map(move |b| (a, b))) {
            prop_assert!(replicas_in(full.zone) <= replicas_in(open.zone) + 1);
        }
    }

    #[test]
    fn adding_a_member_moves_keys_only_to_that_member(
        hosts in hosts(), key: Vec<u8>, count in 1..12_usize,
    ) {
        let after = owners(&key, &hosts, count);
        for index in 0..hosts.len() {
            let mut others = hosts.clone();
            let added = others.remove(index).id;
            let before = owners(&key, &others, count);
            prop_assert!(after.iter().all(|id| *id == added || before.contains(id)));
            prop_assert!(after.contains(&added) || after == before);
        }
    }

    #[test]
    fn raising_a_weight_moves_keys_only_to_that_member(
        hosts in hosts(), key: Vec<u8>, count in 1..12_usize,
    ) {
        let before = owners(&key, &hosts, count);
        for index in 0..hosts.len() {
            let mut changed = hosts.clone();
            changed[index].weight = hosts[index].weight.saturating_add(3);
            let after = owners(&key, &changed, count);
            prop_assert!(after.iter().all(|id| *id == hosts[index].id || before.contains(id)));
        }
    }

    /// Long lists are sorted and short ones are not, so this compares two algorithms.
    #[test]
    fn every_count_and_order_of_members_gives_the_start_of_one_list(
        mut hosts in hosts(), key: Vec<u8>, seed: u64,
    ) {
        let all = owners(&key, &hosts, usize::MAX);
        fastrand::Rng::with_seed(seed).shuffle(&mut hosts);
        let candidates = candidates(&hosts);
        for count in 0..=all.len() {
            prop_assert_eq!(&owners_to_vec(&key, &candidates, count), &all[..count]);
        }
        prop_assert_eq!(Vec::from_iter(ownership::owners::<64>(&key, candidates.clone())), all);
        prop_assert_eq!(ownership::owners::<0>(&key, candidates).count(), 0);
    }

    #[test]
    fn equal_weights_in_one_zone_give_the_order_of_the_scores(
        len in 1..200_usize, weight in 1_u64.., key: Vec<u8>,
    ) {
        let hosts = named(0, vec![(0, weight); len]);
        let mut ids: Vec<_> = hosts.iter().map(|host| host.id).collect();
        let plain: Vec<_> = ownership::owners::<5>(&key, ids.iter().copied()).collect();
        ids.sort_by_key(|&id| Reverse(KeyHash::new(&key).score(id)));
        prop_assert_eq!(&plain, &ids[..len.min(5)]);
        prop_assert_eq!(owners(&key, &hosts, len), ids);
    }
}

proptest! {
    #![proptest_config(random_cases(8, FAILURES))]

    #[test]
    fn with_one_replica_each_share_is_within_five_percent_of_its_weight(
        cluster: u32, hosts in vec((0..3_u8, 1..=8_u64), 2..=8),
    ) {
        // The lightest member expects enough keys that 5% is five standard deviations.
        const KEYS_OF_LIGHTEST: u64 = 10_000;
        let hosts = named(cluster, hosts);
        let lightest = hosts.iter().map(|host| host.weight).min().unwrap();
        let expected = |host: &Host| KEYS_OF_LIGHTEST * host.weight / lightest;
        let candidates = candidates(&hosts);
        let mut counts = BTreeMap::new();
        for number in 0..hosts.iter().map(expected).sum() {
            let owner = owners_to_vec(format!("user/{number}").as_bytes(), &candidates, 1)[0];
            *counts.entry(owner).or_insert(0_u64) += 1;
        }
        for host in &hosts {
            let count = counts[&host.id];
            let error = count.abs_diff(expected(host));
            prop_assert!(error <= expected(host) / 20, "{host:?}: {count}");
        }
    }
}

#[test]
fn zones_ignore_case_and_spaces_and_members_without_one_share_one() {
    let in_zone = |zone| Candidate::new(NodeId::new(1)).with_zone(zone);
    assert_eq!(in_zone(Some(" EU-West ")), in_zone(Some("eu-west")));
    assert_ne!(in_zone(Some("eu-west")), in_zone(Some("eu-east")));
    assert_ne!(in_zone(Some("0")), in_zone(None));
    for none in [None, Some(""), Some("  ")] {
        assert_eq!(in_zone(none).with_weight(None), NodeId::new(1).into());
    }
}

/// The checksum was computed in Python, with unbounded integers and exact fractions.
#[test]
fn the_owners_with_zones_and_weights_never_change() {
    let host = |number: u8| Host {
        id: NodeId::new(number.into()),
        zone: number % 3,
        weight: (number % 7).into(),
    };
    let candidates = candidates(&Vec::from_iter((1..=20).map(host)));
    let keys = (0..5_000).map(|number| format!("user/{number}"));
    let owners = keys.flat_map(|key| owners_to_vec(key.as_bytes(), &candidates, 4));
    let checksum = owners.fold(0_u64, |sum, id| sum.wrapping_mul(31).wrapping_add(id.number()));
    assert_eq!(checksum, 5_330_288_014_156_308_187);
}
