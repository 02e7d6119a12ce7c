use fastrand::Rng;
use swim_protocol::unstable::MemberExt;
use swim_tokio::Status::{self, Alive, Suspect};

use super::*;
use crate::random_cluster::random_instance;
use crate::services::{Instance, ServiceEntry};

/// Promotes the fallbacks among the instances of one service, by looking at all of them.
pub(in crate::services) fn promote_fallbacks(instances: &mut [Instance]) {
    let responsive = Vec::from_iter(instances.iter().filter(|it| it.is_responsive()).cloned());
    let is_served = |tag: &String| responsive.iter().any(|it| it.tags.contains(tag));
    for instance in instances {
        let entry: ServiceEntry = String::from_utf8_lossy(&instance.value).parse().unwrap();
        if entry.on_probation && (responsive.is_empty() || !instance.tags.iter().all(is_served)) {
            instance.failing = None;
        }
    }
}

/// Returns the state of one of the `instances` of a service, by looking at all of them.
pub(in crate::services) fn plain_state(
    instance: &Instance,
    instances: &[Instance],
) -> InstanceState {
    let is_usable = |tag: Option<&String>| {
        let tagged = instances.iter().filter(|it| tag.is_none_or(|tag| it.tags.contains(tag)));
        Instance::usable_filter(&Vec::from_iter(tagged))(instance)
    };
    let mut lookups = instance.tags.iter().map(Some).chain([None]);
    InstanceState {
        value: Arc::clone(&instance.value),
        address: instance.address,
        tags: BTreeSet::from_iter(&instance.tags).into_iter().map(|it| Arc::from(&**it)).collect(),
        is_failing: instance.failing.is_some(),
        is_avoided: instance.failing.is_none() && !lookups.any(is_usable),
        is_healthy: Instance::healthy_filter(instances)(instance),
    }
}

fn member(id: u64, status: Status) -> MemberInfo {
    let mut member = MemberInfo::named("a", &[]).unwrap();
    member.id = NodeId::new(id);
    member.address = Some(([10, 0, 0, 1], 7946).into());
    member.status = status;
    member
}

fn set(service: &mut ServiceHealth, member: &MemberInfo, value: &str) {
    service.set((member.id, "key".into()), Registration::new(member, &value.as_bytes().into()));
}

/// Returns the ports of the healthy instances.
fn healthy_ports(entries: &[(Status, &str)]) -> Vec<u16> {
    let mut service = ServiceHealth::default();
    for (id, (status, value)) in (0..).zip(entries) {
        set(&mut service, &member(id, *status), value);
    }
    service.settle();
    service.iter().filter(|(_, it)| !it.is_failing).map(|(_, it)| it.address.port()).collect()
}

#[test]
fn an_instance_on_probation_is_healthy_if_no_other_instance_is() {
    let probation = (Alive, "1 tag=blue probation failing=recovered");
    assert_eq!(healthy_ports(&[probation]), [1]);
    assert_eq!(
        healthy_ports(&[probation, (Alive, "2 failing=x"), (Suspect, "3 tag=blue")]),
        [1, 3]
    );
    assert_eq!(healthy_ports(&[probation, (Alive, "2 tag=blue")]), [2]);
    assert_eq!(healthy_ports(&[probation, (Alive, "2 tag=green")]), [1, 2]);
    assert_eq!(healthy_ports(&[probation, probation]), [1, 1]);
    assert!(healthy_ports(&[(Alive, "1 failing=no probation there")]).is_empty());
    assert!(healthy_ports(&[(Alive, "1 tag=probation failing=x")]).is_empty());
}

#[test]
fn the_reported_states_equal_those_computed_from_all_instances() {
    for seed in 0..40 {
        let mut rng = Rng::with_seed(seed);
        let mut members = Vec::from_iter((0..rng.u64(1..8)).map(|id| member(id, Alive)));
        let mut values = BTreeMap::<EntryId, Arc<[u8]>>::new();
        let mut service = ServiceHealth::default();
        let mut reported = BTreeMap::new();
        for step in 0..150 {
            for _ in 0..rng.usize(1..4) {
                let position = rng.usize(..members.len());
                let member = &mut members[position];
                let id: EntryId = (member.id, ["x", "y"][rng.usize(..2)].into());
                if rng.u8(..3) == 0 {
                    member.status = if rng.u8(..3) == 0 { Suspect } else { Alive };
                    member.flapping = rng.bool();
                    for key in ["x", "y"] {
                        service.set_member_health((member.id, key.into()), member.health());
                    }
                } else {
                    let value = random_instance(&mut rng).as_bytes().into();
                    service.set(id.clone(), Registration::new(member, &value));
                    values.insert(id, value);
                }
            }
            for id in service.settle() {
                match service.get(&id) {
                    Some(state) => reported.insert(id, state.clone()),
                    None => reported.remove(&id),
                };
            }
            let mut instances = Vec::from_iter(values.iter().filter_map(|((id, key), value)| {
                let member = &members[id.number() as usize];
                Instance::new(&"web".into(), member, member.health(), key, value)
            }));
            promote_fallbacks(&mut instances);
            let states = instances
                .iter()
                .map(|it| ((it.member.id, it.key.clone()), plain_state(it, &instances)));
            assert_eq!(reported, states.collect(), "seed {seed}, step {step}");
            assert!(service.groups.values().all(|group| group.len > 0));
            let healthy = reported.values().filter(|state| state.is_healthy).count();
            assert_eq!(service.count(InstanceFilter::Healthy), healthy);
        }
    }
}

#[test]
fn a_change_in_a_large_service_reports_no_other_instance() {
    let mut service = ServiceHealth::default();
    for id in 0..1_000 {
        let value = if id % 7 == 0 { "80 tag=a probation failing=x" } else { "80 tag=a" };
        set(&mut service, &member(id, if id % 5 == 0 { Suspect } else { Alive }), value);
    }
    assert_eq!(service.settle().len(), 1_000);
    for (status, value) in [(Suspect, "80 tag=a"), (Alive, "80 tag=b"), (Alive, "80 failing=x")] {
        set(&mut service, &member(1, status), value);
        assert_eq!(service.settle().len(), 1);
    }
}
