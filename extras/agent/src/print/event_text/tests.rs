use swim_tokio::net::RejectReason;
use swim_tokio::{Event, Update, Warning};

use super::*;
use crate::print::event_conversion::to_agent_events;

#[test]
fn a_member_line_has_name_address_event_and_tags() {
    let db_2 = MemberRecord {
        id: "c0ffee".into(),
        name: "db-2".into(),
        address: Some("10.0.0.2:7946".parse().unwrap()),
        epoch: 0,
        incarnation: 0,
        generation: 7,
        level: 1,
        pause_tolerance_ms: Some(5_000),
        asleep: false,
        paused: false,
        flapping: false,
        tags: [("zone".to_owned(), "b".to_owned())].into(),
    };
    let joined = format_event(&AgentEvent::MemberJoined(db_2.clone()));
    assert_eq!(joined, "+ db-2  10.0.0.2:7946  joined  zone=b");
    let without_address = MemberRecord { address: None, tags: Default::default(), ..db_2 };
    let dead = AgentEvent::MemberDead { cause: "exit".into(), member: without_address };
    assert_eq!(format_event(&dead), "x db-2  ?  dead (exit)");
}

#[test]
fn a_conflict_at_the_own_address_points_to_a_clone() {
    let other_address = "10.0.0.2:7946".parse().unwrap();
    for (won, same_address) in [(true, true), (true, false), (false, true), (false, false)] {
        let line = format_event(&AgentEvent::Conflict { other_address, won, same_address });
        assert_eq!(line.contains("clone"), same_address, "{line}");
        assert_eq!(line.contains("keeps the name"), won, "{line}");
    }
}

#[test]
fn the_first_line_has_the_bound_address_and_the_advertised_one_if_it_differs() {
    let listening = |address: &str, advertised: &str| AgentEvent::Listening {
        id: "c0ffee".into(),
        name: "db-1".into(),
        address: address.parse().unwrap(),
        advertised: advertised.parse().unwrap(),
        generation: 0,
        pid: 42,
    };
    assert_eq!(
        format_event(&listening("0.0.0.0:7946", "10.0.0.1:7946")),
        "= db-1  listening on 0.0.0.0:7946, advertising 10.0.0.1:7946, id c0ffee, process 42"
    );
    assert_eq!(
        format_event(&listening("10.0.0.1:7946", "10.0.0.1:7946")),
        "= db-1  listening on 10.0.0.1:7946, id c0ffee, process 42"
    );
}

#[test]
fn an_unreachable_address_is_reported_with_the_option_that_fixes_it() {
    let (advertised, observed) = ("10.0.0.9:1".parse().unwrap(), "10.0.0.3:2".parse().unwrap());
    let event = Event::Warning(Warning::AddressUnreachable { advertised, observed });
    let events = to_agent_events(&Update::Event { event, member: None });
    let [line] = &events.iter().map(format_event).collect::<Vec<_>>()[..] else {
        panic!("one line: {event:?}")
    };
    for part in ["10.0.0.9:1", "--advertise 10.0.0.3:PORT", "conntrack -D"] {
        assert!(line.contains(part), "{line}");
    }
}

#[test]
fn a_leaving_seed_is_informational_and_a_rejected_join_is_a_warning() {
    let seed = "10.0.0.1:7946".parse().unwrap();
    for (reason, marker) in [(RejectReason::Leaving, '='), (RejectReason::OtherCluster, '!')] {
        let event = Event::JoinRejected { seed, reason };
        let events = to_agent_events(&Update::Event { event, member: None });
        let line = format_event(&events[0]);
        assert!(line.starts_with(marker) && line.contains("10.0.0.1:7946"), "{line}");
    }
}

#[test]
fn ambiguous_names_and_tags_are_quoted() {
    let texts = ["plain", "a b=c", "", "say \"hi\"", "rôle"].map(quote_if_needed);
    assert_eq!(texts, ["plain", "\"a b=c\"", "\"\"", "\"say \\\"hi\\\"\"", "rôle"]);
}

#[test]
fn keys_are_shown_with_their_usage() {
    let keys = |encryption| AgentEvent::Keys { ids: vec!["aa".into(), "bb".into()], encryption };
    for (encryption, expected) in [
        (EncryptionMode::Accept, "sending cleartext, accepting both (--encryption accept)"),
        (
            EncryptionMode::Send,
            "encrypting with aa, also accepting bb and cleartext (--encryption send)",
        ),
        (EncryptionMode::Require, "encrypting with aa, also accepting bb, rejecting cleartext"),
    ] {
        assert_eq!(format_event(&keys(encryption)), format!("= keys aa bb: {expected}"));
    }
    let ids = vec!["aa".to_owned()];
    for (encryption, expected) in [
        (EncryptionMode::Send, "encrypting with aa, accepting cleartext (--encryption send)"),
        (EncryptionMode::Require, "encrypting with aa, rejecting cleartext"),
    ] {
        let one = AgentEvent::Keys { ids: ids.clone(), encryption };
        assert_eq!(format_event(&one), format!("= keys aa: {expected}"));
    }
}

#[test]
fn a_key_mismatch_is_reported_with_both_keys() {
    let (from, name) = ("10.0.0.2:7946".parse().unwrap(), || Some("db 2".to_owned()));
    let unknown = |name, keys: &[&str]| AgentEvent::UnknownKey {
        key_id: "cc".into(),
        from,
        name,
        local_keys: keys.iter().map(|key| (*key).to_owned()).collect(),
    };
    let rejected = |local_key: Option<&str>| AgentEvent::PacketsRejected {
        key_id: "cc".into(),
        from,
        name: name(),
        local_key: local_key.map(str::to_owned),
    };
    for (event, expected) in [
        (
            unknown(None, &[]),
            "! the node at 10.0.0.2:7946 encrypts with key cc; this agent has no keys: restart it \
             with the cluster's --key-file",
        ),
        (
            unknown(name(), &["aa", "bb"]),
            "! \"db 2\" (10.0.0.2:7946) encrypts with key cc; this agent only has aa bb: use the \
             same key file on both",
        ),
        (
            rejected(None),
            "! \"db 2\" (10.0.0.2:7946) rejects this agent's cleartext packets; it encrypts \
             with key cc",
        ),
        (
            rejected(Some("aa")),
            "! \"db 2\" (10.0.0.2:7946) rejects this agent's primary key aa; it \
             encrypts with key cc",
        ),
        (
            AgentEvent::CleartextRejected { from, name: None },
            "! rejected cleartext from the node at 10.0.0.2:7946: restart that node with the \
             cluster's --key-file",
        ),
        (
            AgentEvent::ClockBehind { seconds: 3_600, by: "db 2".to_owned() },
            "! clock skew: the time of \"db 2\" is 3600 s ahead of this machine. Check the \
             clocks of all members, and rotate the key if this warning persists",
        ),
        (
            AgentEvent::WrongAddress {
                name: "db".to_owned(),
                advertised: "172.17.0.2:7946".parse().unwrap(),
                observed: from,
            },
            "! db is reachable only through other members: it advertises 172.17.0.2:7946, but its \
             packets come from 10.0.0.2:7946. Restart it with --advertise and an address that all \
             members reach, such as its host's",
        ),
    ] {
        assert_eq!(format_event(&event), expected);
    }
}

#[test]
fn seed_errors_and_refutations_are_one_line() {
    let seed = || "127.0.0.1:9999".to_owned();
    assert_eq!(
        format_event(&AgentEvent::SeedUnresponsive { seed: seed() }),
        "! no response from seed 127.0.0.1:9999 yet; retrying. Check that an agent is running \
         there, that its port is open, and that it uses the same key and transport"
    );
    let reason = "cannot resolve: no such host".to_owned();
    assert_eq!(
        format_event(&AgentEvent::SeedUnresolved { seed: seed(), reason }),
        "! seed 127.0.0.1:9999: cannot resolve: no such host; retrying"
    );
    let by = vec!["db-2".to_owned(), "db 3".to_owned()];
    let refuted = AgentEvent::Refuted {
        epoch: 8,
        generation: 0x3c1,
        incarnation: 3,
        claimed: Status::Suspect,
        by,
    };
    assert_eq!(
        format_event(&refuted),
        "! db-2, \"db 3\" reported this agent as failed; refuted (incarnation 8.03c1.3)"
    );
}

#[test]
fn messages_from_other_members_cannot_control_the_terminal() {
    let event = |name: &str, payload: &str| {
        let (name, payload) = (name.to_owned(), payload.to_owned());
        format_event(&AgentEvent::UserEvent {
            name,
            payload,
            from: "db-2".to_owned(),
            time: Default::default(),
        })
    };
    assert_eq!(event("deploy", "v2 now"), "> db-2  event deploy  v2 now");
    assert_eq!(event("ping", ""), "> db-2  event ping");
    assert_eq!(event("\u{1b}[2J", "a\n\u{1b}"), r#"> db-2  event "\u{1b}[2J"  a\n\u{1b}"#);
}

#[test]
fn an_event_without_its_own_format_uses_the_library_text() {
    let event = Event::Asleep(swim_tokio::AnnouncementOutcome::Acknowledged);
    let update = Update::Event { event, member: None };
    let lines: Vec<_> = to_agent_events(&update).iter().map(format_event).collect();
    assert_eq!(lines, ["* this node has announced its sleep"]);
}
