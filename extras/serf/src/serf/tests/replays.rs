//! Tests of replayed packets, which encryption does not prevent.

use std::time::Duration;

use super::cluster::{Cluster, address, name};
use crate::Key;
use crate::serf::{Event, Settings, encode_serf_message};
use crate::wire::memberlist::Message;
use crate::wire::msgpack::Writer;
use crate::wire::serf::{self, Query, UserEvent};

fn settings() -> Settings {
    let keys = vec![Key::new(&[1; 32]).unwrap()];
    Settings { keys, ..Settings::new(name(2), address(2)) }
}

#[test]
fn a_restarted_member_ignores_messages_from_before_the_restart() {
    let mut payload = vec![7];
    Writer(&mut payload).map(1).string("Key").bytes(&[2; 32]);
    let query = Query {
        time: 3,
        id: 7,
        name: "_serf_install-key",
        payload: &payload,
        source: "s1",
        address: address(1),
        filters: Default::default(),
        wants_ack: false,
        is_broadcast: true,
        relay_factor: 0,
        timeout: Duration::from_secs(3),
    };
    let event = UserEvent { time: 3, name: "deploy", payload: b"v1" };
    let recorded = [serf::Message::Query(query), serf::Message::UserEvent(event)];
    for has_joined in [true, false] {
        let mut cluster = Cluster::new(3, |_, it| it.keys = settings().keys);
        for _ in 0..5 {
            cluster.processes[0].serf.send_event("x", b"").unwrap();
            cluster.processes[0].serf.query("x", b"", &Default::default(), cluster.now).unwrap();
            cluster.run(Duration::from_secs(1));
        }
        cluster.start(settings());
        if has_joined {
            cluster.run(Duration::from_secs(1));
        }
        for message in &recorded {
            let message = encode_serf_message(message);
            let (serf, now) = (&mut cluster.processes[2].serf, cluster.now);
            serf.handle_memberlist_message(address(1), Message::read(&message).unwrap(), now);
        }
        cluster.run(Duration::from_secs(1));
        let restarted = &cluster.processes[2];
        assert_eq!(restarted.serf.keys(), settings().keys);
        assert!(!restarted.events.iter().any(|event| matches!(event, Event::User(_))));
    }
}

#[test]
fn an_ack_from_before_a_restart_matches_no_later_ping() {
    let mut cluster = Cluster::new(3, |_, _| {});
    let sequence = cluster.processes[2].serf.random.u32(..);
    cluster.start(settings());
    let serf = &mut cluster.processes[2].serf;
    assert!(serf.random.u32(..).abs_diff(sequence) > 1_000);
}
