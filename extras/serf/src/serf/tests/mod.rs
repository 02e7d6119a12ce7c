//! Tests of simulated clusters and of hostile input.

mod cluster;
mod consul;
mod hostile;
mod mirror;
mod replays;
mod verification;

use std::time::Duration;

use super::{Event, JoinError, MemberChange, QueryFilter, Settings, Status, StreamAction};
use crate::wire::memberlist::Message;
use crate::{DecodeError, Key};
use cluster::{Cluster, address, name};

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn a_crash_is_a_failure_but_a_leave_is_not() {
    let mut cluster = Cluster::new(8, |_, _| {});
    cluster.kill(3);
    cluster.run(seconds(15));
    assert_eq!(cluster.changes(3), [MemberChange::Join, MemberChange::Failed]);
    cluster.start(Settings::new(name(3), address(3)));
    cluster.run(seconds(2));
    assert_eq!(cluster.statuses(3), [Status::Alive; 8]);
    let now = cluster.now;
    cluster.processes[5].serf.leave(now);
    cluster.run(seconds(5));
    assert!(cluster.processes[5].events.contains(&Event::Left));
    assert_eq!(cluster.statuses(5)[..5], [Status::Left; 5]);
    assert!(!cluster.changes_somewhere(5, MemberChange::Failed));
}

#[test]
fn members_that_join_at_once_see_each_other_at_once() {
    for seed in 0..200 {
        let mut cluster = Cluster::start_at_once(8, seed, |_, _| {});
        cluster.run(seconds(2));
        assert!(cluster.is_complete(), "seed {seed}");
    }
}

#[test]
fn a_watchdog_tells_all_of_a_crash_within_a_second() {
    let mut cluster = Cluster::new(8, |number, settings| settings.is_watchdog = number == 7);
    cluster.kill(3);
    cluster.run(Duration::from_millis(1_100));
    assert_eq!(cluster.changes(3).last(), Some(&MemberChange::Failed));
}

#[test]
fn a_watchdog_reports_each_crash_of_a_crash_loop_within_a_second() {
    let mut cluster = Cluster::new(8, |number, settings| settings.is_watchdog = number == 7);
    for crash in 0..3 {
        cluster.kill(3);
        cluster.run(Duration::from_millis(1_100));
        assert_eq!(cluster.statuses(3), [Status::Failed; 7], "crash {crash}");
        cluster.start(Settings::new(name(3), address(3)));
        cluster.run(Duration::from_millis(300));
        assert!(!cluster.statuses(3).contains(&Status::Failed));
    }
}

#[test]
fn a_watchdog_that_misses_the_gossip_about_a_restart_reports_the_next_crash() {
    let mut cluster = Cluster::new(8, |number, settings| settings.is_watchdog = number == 0);
    cluster.kill(3);
    cluster.run(seconds(5));
    cluster.partition_at = 1;
    cluster.start(Settings::new(name(3), address(3)));
    let now = cluster.now;
    cluster.processes[3].serf.join(address(1), now);
    cluster.run(Duration::from_millis(100));
    // Otherwise it would announce itself to the watchdog directly, which a Serf agent does not do.
    cluster.processes[3].serf.mark_verified(address(0), now);
    cluster.run(seconds(2));
    assert_eq!(cluster.statuses(3)[..2], [Status::Failed, Status::Alive]);

    cluster.partition_at = 0;
    cluster.run(Duration::from_millis(400));
    cluster.kill(3);
    cluster.run(Duration::from_millis(1_100));
    assert_eq!(cluster.statuses(3), [Status::Failed; 7]);
}

#[test]
fn failed_members_that_keep_acking_get_two_syncs_a_second_from_a_watchdog() {
    let mut cluster = Cluster::new(8, |number, settings| settings.is_watchdog = number == 0);
    (1..8).for_each(|number| cluster.kill(number));
    let (mut now, watchdog) = (cluster.now, &mut cluster.processes[0].serf);
    (1..8).for_each(|number| watchdog.declare_and_broadcast_dead(&name(number), now));
    let mut syncs = Vec::new();
    for _ in 0..20 {
        now = now.saturating_add(Duration::from_millis(250));
        watchdog.handle_timeout(now);
        for (_, packet) in std::mem::take(&mut watchdog.outbox) {
            if let Ok(Message::Ping(ping)) = Message::read(&packet) {
                watchdog.handle_ack(ping.sequence, now);
            }
        }
        syncs.extend(std::iter::from_fn(|| watchdog.poll_connect()).map(|it| it.to));
    }
    assert_eq!(syncs.len(), 10);
    assert!((1..8).all(|number| syncs.contains(&address(number))), "{syncs:?}");
}

#[test]
fn a_member_that_a_watchdog_finds_restarted_learns_of_a_peer() {
    let mut cluster = Cluster::new(4, |number, settings| settings.is_watchdog = number == 1);
    cluster.kill(0);
    cluster.run(Duration::from_secs(2));
    // The first member has no seed.
    cluster.start(Settings::new(name(0), address(0)));
    cluster.run(Duration::from_secs(2));
    assert_eq!(cluster.statuses(0), [Status::Alive; 4]);
    assert!(cluster.processes[0].serf.members().count() > 1);
}

#[test]
fn a_watchdog_reports_neither_a_pause_nor_a_firewall_nor_its_own_isolation() {
    let mut cluster = Cluster::new(6, |number, settings| settings.is_watchdog = number == 0);
    cluster.processes[3].is_running = false;
    cluster.run(seconds(3));
    cluster.processes[3].is_running = true;
    cluster.run(seconds(1));
    // Partition the watchdog from all other members.
    cluster.partition_at = 1;
    cluster.run(seconds(3));
    cluster.partition_at = 0;
    cluster.run(seconds(30));
    for number in 0..6 {
        let failed = cluster.changes_somewhere(number, MemberChange::Failed);
        assert!(!failed, "{}", name(number));
    }
}

#[test]
fn a_partition_heals() {
    let mut cluster = Cluster::new(6, |_, _| {});
    cluster.partition_at = 3;
    cluster.run(seconds(90));
    assert_eq!(cluster.statuses(0).iter().filter(|it| **it == Status::Failed).count(), 3);
    cluster.partition_at = 0;
    cluster.run(seconds(60));
    for number in 0..6 {
        assert_eq!(cluster.statuses(number), [Status::Alive; 6], "{}", name(number));
    }
}

#[test]
fn packet_loss_causes_no_false_failures() {
    let mut cluster = Cluster::new(10, |_, _| {});
    cluster.loss = 20;
    cluster.run(seconds(300));
    for number in 0..10 {
        assert_eq!(cluster.statuses(number), [Status::Alive; 10]);
    }
}

#[test]
fn a_member_that_leaves_while_it_joins_has_left() {
    for delay in [Duration::ZERO, Duration::from_millis(300), seconds(3)] {
        let mut cluster = Cluster::new(3, |_, _| {});
        cluster.start(Settings::new(name(3), address(3)));
        let serf = &mut cluster.processes[3].serf;
        let look = serf.poll_connect().unwrap();
        let response =
            cluster.processes[0].serf.handle_request(&mut look.request.into(), cluster.now);
        let StreamAction::Write(response) = response else { panic!("it is answered") };
        let serf = &mut cluster.processes[3].serf;
        serf.handle_response(look.id, &mut response.into(), cluster.now);
        let connect = serf.poll_connect().unwrap();
        serf.leave(cluster.now);
        // From this point on, the other members see the joining member.
        let response =
            cluster.processes[0].serf.handle_request(&mut connect.request.into(), cluster.now);
        let StreamAction::Write(response) = response else { panic!("it is answered") };
        cluster.run(delay);
        cluster.processes[3].serf.handle_response(connect.id, &mut response.into(), cluster.now);
        cluster.run(seconds(8));
        let lefts = cluster.processes[3].events.iter().filter(|event| **event == Event::Left);
        assert_eq!(lefts.count(), 1);
        cluster.kill(3);
        cluster.run(seconds(15));
        assert_eq!(cluster.statuses(3), [Status::Left; 3], "the answer came after {delay:?}");
    }
}

#[test]
fn an_event_arrives_once_and_only_matching_members_respond_to_a_query() {
    let mut cluster = Cluster::new(12, |number, settings| {
        settings.tags.insert("role".into(), if number < 4 { "db" } else { "web" }.into());
    });
    let now = cluster.now;
    cluster.processes[2].serf.send_event("deploy", b"v2").unwrap();
    let filter = QueryFilter { tags: [("role".into(), "^d".into())].into(), ..Default::default() };
    let id = cluster.processes[6].serf.query("load", b"", &filter, now).unwrap();
    cluster.run(seconds(2));
    for (number, process) in cluster.processes.iter_mut().enumerate() {
        let events = process.events.iter().filter(|event| matches!(event, Event::User(_)));
        assert_eq!(events.count(), 1);
        let is_asked = process.events.iter().any(|event| matches!(event, Event::Query(_)));
        assert_eq!(is_asked, number < 4);
        assert_eq!(process.serf.respond(id, b"0.3", now).is_ok(), is_asked);
    }
    cluster.run(seconds(5));
    let answers = cluster.processes[6].events.iter().filter(|event| {
        matches!(event, Event::Response { payload: Some(payload), .. } if payload == b"0.3")
    });
    assert_eq!(answers.count(), 4);
    assert!(cluster.processes[6].events.contains(&Event::QueryEnd(id)));
}

#[test]
fn a_member_that_joins_skips_earlier_events_unless_it_wants_them() {
    let mut cluster = Cluster::new(3, |_, _| {});
    cluster.processes[0].serf.send_event("old", b"").unwrap();
    cluster.run(seconds(1));
    for (number, replay_events) in [(3, false), (4, true)] {
        let settings = Settings::new(name(number), address(number));
        cluster.start(Settings { replay_events, ..settings });
        cluster.run(seconds(2));
        let events = &cluster.processes[number].events;
        assert_eq!(events.iter().any(|event| matches!(event, Event::User(_))), replay_events);
    }
}

#[test]
fn an_event_after_an_idle_period_is_not_mistaken_for_a_stall() {
    let mut cluster = Cluster::new(2, |_, _| {});
    let (start, serf) = (cluster.now, &mut cluster.processes[0].serf);
    serf.detector.degrade_local_health(7);
    let quiet_until = start.saturating_add(seconds(5));
    while serf.poll_timeout() < quiet_until {
        serf.handle_timeout(serf.poll_timeout());
    }
    let probed = serf.detector.pending_probe_sequence();
    assert!(probed.is_some(), "a probe takes up to eight seconds now");
    serf.send_event("deploy", b"").unwrap();
    serf.handle_timeout(quiet_until);
    assert_eq!(serf.detector.pending_probe_sequence(), probed, "its answer is still awaited");
}

#[test]
fn a_member_whose_name_is_taken_harms_no_other() {
    let mut cluster = Cluster::new(3, |_, _| {});
    cluster.start(Settings::new(name(1), address(9)));
    cluster.run(seconds(5));
    let now = cluster.now;
    cluster.processes[3].serf.leave(now);
    cluster.run(seconds(5));
    let reason = JoinError::NameTaken(address(1));
    let failed = Event::JoinFailed { address: address(0), reason };
    assert!(cluster.processes[3].events.contains(&failed));
    for process in &cluster.processes[..3] {
        let known = process.serf.members().find(|member| *member.name == *name(1)).unwrap();
        assert_eq!((known.address, known.status), (address(1), Status::Alive));
    }
}

#[test]
fn a_rejected_join_reports_the_reason() {
    let key = |byte| Key::new(&[byte; 32]).unwrap();
    let cluster = Cluster::new(2, |_, settings| settings.keys = vec![key(1)]);
    for (keys, rejected) in
        [(vec![], DecodeError::Encrypted), (vec![key(2)], DecodeError::UnknownKey)]
    {
        let serf = &mut super::Serf::new(
            Settings { keys, ..Settings::new("x", address(9)) },
            1,
            cluster.now,
        );
        let serf = serf.as_mut().unwrap();
        serf.join(address(0), cluster.now);
        let connect = serf.poll_connect().unwrap();
        let response = cluster.processes[0].serf.encode_push_pull(true, |_| true);
        let response =
            cluster.processes[0].serf.envelope().encode_stream([0; 12], false, &response);
        serf.handle_response(connect.id, &mut response.into(), cluster.now);
        let reason = JoinError::InvalidResponse(rejected);
        assert_eq!(serf.poll_event(), Some(Event::JoinFailed { address: address(0), reason }));
    }
}
