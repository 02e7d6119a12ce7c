//! Tests of members in a Consul cluster.

use std::time::Duration;

use super::cluster::{Cluster, address, name};
use crate::SettingsError;
use crate::serf::{Event, JoinError, MemberChange, Settings};

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Configures a member as a Consul server in the given datacenter.
fn make_server(settings: &mut Settings, datacenter: &str) {
    let tags = [("role", "consul"), ("dc", datacenter), ("vsn", "2")];
    settings.tags.extend(tags.map(|(key, value)| (key.to_owned(), value.to_owned())));
}

fn client(number: usize, datacenter: &str) -> Settings {
    Settings::new(name(number), address(number)).with_consul_datacenter(datacenter).unwrap()
}

#[test]
fn a_watchdog_does_not_report_a_restarting_raft_server() {
    for role in ["consul", "nomad"] {
        let mut cluster = Cluster::new(8, |number, settings| {
            settings.is_watchdog = number == 7;
            if number < 3 {
                settings.tags.insert("role".to_owned(), role.to_owned());
            }
        });
        cluster.kill(2);
        cluster.run(seconds(4));
        assert!(!cluster.changes_somewhere(2, MemberChange::Failed), "{role}");
        cluster.run(seconds(15));
        assert_eq!(cluster.changes(2).last(), Some(&MemberChange::Failed), "{role}");
    }
}

#[test]
fn a_datacenter_mismatch_is_reported_and_prevents_the_join() {
    let mut cluster = Cluster::new(3, |_, settings| make_server(settings, "dc1"));
    cluster.start(client(3, "dc2"));
    cluster.start(client(4, "DC1"));
    cluster.run(seconds(2));
    let [stray, member] = [3, 4].map(|number| &cluster.processes[number].events);
    let (datacenter, local) = ("dc1".to_owned(), "dc2".to_owned());
    let reason = JoinError::DatacenterMismatch { datacenter, local };
    assert_eq!(stray[0], Event::JoinFailed { address: address(0), reason });
    assert!(!stray.iter().any(|event| matches!(event, Event::Joined { .. })));
    assert!(!cluster.changes_somewhere(3, MemberChange::Join));
    assert!(member.contains(&Event::Joined { address: address(0) }));
}

#[test]
fn plain_serf_agents_may_have_different_datacenter_tags() {
    let mut cluster = Cluster::new(2, |_, settings| {
        settings.tags = [("role", "node"), ("dc", "a")].map(|(k, v)| (k.into(), v.into())).into();
    });
    cluster.start(client(2, "b"));
    cluster.run(seconds(2));
    assert!(cluster.is_complete());
}

#[test]
fn a_tag_reserved_by_consul_is_not_silently_replaced() {
    let with = |key: &str, value: &str| {
        let mut settings = Settings::new("a", address(0));
        settings.tags.insert(key.to_owned(), value.to_owned());
        settings.with_consul_datacenter("dc1").map(|settings| settings.tags[key].clone())
    };
    assert_eq!(with("role", "billing"), Err(SettingsError::ReservedConsulTag("role")));
    assert_eq!(with("dc", "dc2"), Err(SettingsError::ReservedConsulTag("dc")));
    assert_eq!(with("role", "node"), Ok("node".to_owned()));
    assert_eq!(with("service", "billing"), Ok("billing".to_owned()));
}
