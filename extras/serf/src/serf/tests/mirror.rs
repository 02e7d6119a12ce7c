//! Tests of the members that a gateway mirrors from another cluster.

use std::time::Duration;

use super::cluster::{Cluster, address, name};
use crate::serf::{Event, Serf, Settings, Status};

const MIRRORED: &str = "swim-a";

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn statuses(cluster: &Cluster) -> Vec<Status> {
    let status = |serf: &Serf| serf.members().find(|it| &*it.name == MIRRORED).unwrap().status;
    cluster.processes.iter().filter(|it| it.is_running).map(|it| status(&it.serf)).collect()
}

/// Creates a cluster of four members. The last one is a gateway that mirrors one member.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(4, |_, _| {});
    let now = cluster.now;
    cluster.processes[3].serf.mirror(MIRRORED, &[("gateway", "s3")], now).unwrap();
    cluster.run(seconds(2));
    assert_eq!(statuses(&cluster), [Status::Alive; 4]);
    cluster
}

#[test]
fn a_briefly_absent_member_is_mirrored_again_immediately() {
    for has_left in [false, true] {
        let mut cluster = cluster();
        let now = cluster.now;
        cluster.processes[3].serf.unmirror(MIRRORED, has_left, now);
        cluster.run(seconds(3));
        assert!(!statuses(&cluster).contains(&Status::Alive));
        let now = cluster.now;
        cluster.processes[3].serf.mirror(MIRRORED, &[], now).unwrap();
        cluster.run(seconds(2));
        assert_eq!(statuses(&cluster), [Status::Alive; 4]);
    }
}

#[test]
fn mirrored_members_do_not_absorb_the_gossip_of_the_others() {
    const EVENTS: usize = 100;
    let mut cluster = Cluster::new(9, |_, _| {});
    let now = cluster.now;
    for number in 0..80 {
        cluster.processes[8].serf.mirror(&format!("swim-{number}"), &[], now).unwrap();
    }
    cluster.run(seconds(30));
    for number in 0..EVENTS {
        cluster.processes[0].serf.send_event("deploy", &number.to_be_bytes()).unwrap();
        cluster.run(seconds(1));
    }
    for process in &cluster.processes {
        let received = process.events.iter().filter(|it| matches!(it, Event::User(_)));
        assert_eq!(received.count(), EVENTS, "{}", process.address);
    }
}

#[test]
fn a_gateway_soon_finishes_announcing_its_members() {
    let mut cluster = Cluster::new(4, |_, _| {});
    let now = cluster.now;
    for number in 0..80 {
        cluster.processes[3].serf.mirror(&format!("swim-{number}"), &[], now).unwrap();
    }
    // The announcements take precedence over the events that the gateway forwards.
    cluster.run(seconds(6));
    assert!(cluster.processes[3].serf.broadcasts.is_empty());
}

#[test]
fn a_restarted_gateway_mirrors_its_members_immediately() {
    for away in [Duration::ZERO, seconds(3), seconds(20)] {
        let mut cluster = cluster();
        cluster.kill(3);
        cluster.run(away);
        cluster.start(Settings::new(name(3), address(3)));
        cluster.run(Duration::from_millis(500));
        let now = cluster.now;
        cluster.processes[3].serf.mirror(MIRRORED, &[], now).unwrap();
        cluster.run(seconds(2));
        assert_eq!(statuses(&cluster), [Status::Alive; 4], "{away:?}");
    }
}

#[test]
fn a_name_of_a_member_at_another_address_is_taken() {
    let mut cluster = cluster();
    let now = cluster.now;
    assert!(cluster.processes[2].serf.mirror(MIRRORED, &[], now).is_err());
    assert!(cluster.processes[3].serf.mirror(&name(1), &[], now).is_err());
}

#[test]
fn only_the_tags_that_do_not_fit_are_omitted() {
    let long = "x".repeat(240);
    let tags = [("gateway", "s3"), ("a", &*long), ("b", &long), ("c", &long), ("role", "db")];
    let mut cluster = cluster();
    let now = cluster.now;
    cluster.processes[3].serf.mirror(MIRRORED, &tags, now).unwrap();
    cluster.run(seconds(2));
    let member = cluster.processes[0].serf.members().find(|it| &*it.name == MIRRORED).unwrap();
    let keys: Vec<_> = member.tags.iter().map(|(key, _)| key).collect();
    assert_eq!(keys, ["gateway", "a", "b", "role"]);
}

#[test]
fn many_members_that_are_mirrored_at_once_are_seen_by_all() {
    for delay in [Duration::ZERO, seconds(2)] {
        let mut cluster = Cluster::new(8, |_, _| {});
        cluster.start(Settings::new(name(8), address(8)));
        cluster.run(delay.max(Duration::from_millis(20)));
        let now = cluster.now;
        for number in 0..100 {
            let tags = [("gateway", "s8"), ("address", "10.0.0.1:7946"), ("role", "web")];
            cluster.processes[8].serf.mirror(&format!("swim-{number}"), &tags, now).unwrap();
        }
        cluster.run(seconds(5));
        for process in &cluster.processes {
            let live = process.serf.members().filter(|it| it.status == Status::Alive).count();
            assert_eq!(live, 109, "{}, mirrored after {delay:?}", process.address);
        }
    }
}
