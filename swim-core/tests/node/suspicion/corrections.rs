//! Outdated records and probe results must not lead to a death.

use swim_protocol::wire::{KnownTargetState, Message, PingRequest, Update};
use swim_protocol::{Event, Identity, Incarnation, NodeInfo, Status};

use crate::harness::probes::*;
use crate::harness::*;

/// The new address of `C`.
const NEW_ADDRESS: u16 = 50;

/// The new address of a restarted member.
const NEW_PORT: u16 = 50;

// Correction of outdated state. An accuser without enough confirmations consults other members
// before it declares a death, and relays correct a requester's outdated state.

/// Returns the times and sequence numbers of the pings to `B`, and of the ping requests about `B`.
fn last_chance_pings(sent: &[Sent]) -> [Vec<(u64, u32)>; 2] {
    let pings = sent
        .iter()
        .filter(|sent| sent.to == B)
        .filter_map(|sent| Some((sent.at.as_micros(), sent.ping()?.seq)));
    let requests = sent.iter().filter_map(|sent| Some((sent.at.as_micros(), sent.request()?.seq)));
    [pings.collect(), requests.collect()]
}

/// These ping requests do not ask for a nack.
#[test]
fn a_node_asks_another_member_with_each_last_chance_ping() {
    let mut world = alone_with(idle(), &others(5));
    world.gossip(A, &[accused(B, 0, &[A, D])]);
    world.until(A, Event::MemberSuspected(id(B)));
    world.sent();
    world.until_dead(A, B);
    let sent = world.sent();
    let [pings, requests] = last_chance_pings(&sent);
    assert_eq!((pings.len(), &requests), (10, &pings));
    let known_state = Some(KnownTargetState { incarnation: at(0), status: Status::Suspect });
    let mut asked = vec![];
    for request in sent.iter().filter(|sent| sent.request().is_some()) {
        let PingRequest { target, address, known_state: told, nack_after_ms, .. } =
            request.request().unwrap();
        assert_eq!((target, address, told, nack_after_ms), (id(B), B, known_state, 0));
        asked.push(request.to);
    }
    asked.sort_unstable();
    asked.dedup();
    assert!(
        asked.len() > 1 && asked.iter().all(|member| [C, D, E, F].contains(member)),
        "{asked:?}"
    );
}

/// Other suspects may be unable to respond. If there are no other members, no request is sent.
#[test]
fn only_members_that_are_not_suspected_are_asked() {
    for (members, asked) in [(&[B, C, D][..], 10), (&[B, C], 0)] {
        let mut world = alone_with(idle(), members);
        world.gossip(A, &[suspect(C, 0, 77), accused(B, 0, &[77, 78])]);
        world.until_dead(A, B);
        let sent = world.sent();
        let about_b = |sent: &&Sent| sent.request().is_some_and(|request| request.target == id(B));
        let relays: Vec<u16> = sent.iter().filter(about_b).map(|sent| sent.to).collect();
        assert_eq!(relays, vec![D; asked]);
    }
}

/// `B` cannot reach the accuser, which only receives the acks that other members forward. Without
/// them it would declare `B` dead.
#[test]
fn an_unconfirmed_accuser_accepts_acks_forwarded_by_others() {
    for helped in [false, true] {
        let mut world = cluster(idle(), &first(6));
        world.lose(move |sent| {
            let reply = sent.ack().is_some() && sent.from != B;
            sent.to == A && !(helped && reply) || sent.from == A && sent.to == B
        });
        world.gossip(A, &[accused(B, 0, &[C, D])]);
        world.run(60_000);
        let (status, incarnation, deaths) =
            if helped { (Status::Alive, 1, 0) } else { (Status::Dead, 0, 1) };
        assert_eq!(world.known(A, B), Some((status, incarnation)), "helped: {helped}");
        assert_eq!(world.stats(A).deaths_declared, deaths);
    }
}

/// Creates a relay that knows `C` at incarnation 2 and at a new address, with no pending gossip
/// about it.
fn relay_with_newer_state() -> World {
    let mut world = alone_with(idle(), &[B, C]);
    let info = NodeInfo::new(at(2), NEW_ADDRESS);
    world.gossip(A, &[Update::alive(id(C), info)]);
    world.run(5_000);
    assert_eq!(world.poll_gossip(A).updates(), []);
    world.sent();
    world
}

/// Makes `B` request a ping of `C` at its former address, with the given known state.
fn ask_relay(world: &mut World, known_state: Option<KnownTargetState>) -> Vec<Sent> {
    ask_relay_at(world, C, known_state)
}

fn ask_relay_at(
    world: &mut World,
    address: u16,
    known_state: Option<KnownTargetState>,
) -> Vec<Sent> {
    let request = PingRequest { seq: 77, target: id(C), address, known_state, nack_after_ms: 0 };
    world.inject(A, B, Some(Message::PingRequest(request)), &[]).unwrap();
    world.sent()
}

fn known_alive(incarnation: u32) -> Option<KnownTargetState> {
    Some(KnownTargetState { incarnation: at(incarnation), status: Status::Alive })
}

#[test]
fn a_relay_corrects_the_known_state_and_pings_the_current_address() {
    // In the second case, the request shows that `B` knows the incarnation of `C` but not its new
    // address.
    for known_state in [known_alive(1), known_alive(2)] {
        let mut world = relay_with_newer_state();
        let sent = ask_relay(&mut world, known_state);
        let [correction, ping] = &sent[..] else { panic!("{sent:?}") };
        assert_eq!((correction.to, correction.message()), (B, None));
        let update = correction.about(C).expect("what it knows");
        assert_eq!((update.state.status, update.state.incarnation), (Status::Alive, at(2)));
        assert_eq!(update.info.map(|info| info.address), Some(NEW_ADDRESS));
        assert_eq!(
            (ping.to, ping.ping().unwrap().known_state),
            (NEW_ADDRESS, known_state),
            "as asked"
        );
    }
}

/// The correction can be lost, and the target can refute between the request and the ack.
#[test]
fn a_forwarded_ack_carries_the_latest_state_of_the_target() {
    for known_before in [false, true] {
        let mut world = match known_before {
            true => relay_with_newer_state(),
            false => alone_with(idle(), &[B, C]),
        };
        let sent = ask_relay(&mut world, known_alive(0));
        let ping = sent.iter().find_map(Sent::ping).expect("a ping for the requester");
        let news = [alive(C, 2)];
        let reply = forge(&world.header(C), ack(ping.seq), if known_before { &[] } else { &news });
        world.inject_bytes(A, NEW_ADDRESS, &reply).unwrap();
        let passed = world.sent().into_iter().find(|sent| sent.to == B).expect("an ack");
        assert_eq!(passed.ack().map(|ack| ack.seq), Some(77));
        let update = passed.about(C).expect("what the target has said");
        assert_eq!(update.state.incarnation, at(2));
    }
}

/// A requester with an equal or newer state, or with none, receives only the ack. A death does not
/// count as newer, because it does not come from the member itself.
#[test]
fn a_relay_without_newer_state_pings_the_requested_address() {
    let death = Some(dead(C, 2));
    let cases = [
        (NEW_ADDRESS, known_alive(2), None),
        (C, known_alive(3), None),
        (C, None, None),
        (C, known_alive(0), death),
    ];
    for (address, known_state, death) in cases {
        let mut world = relay_with_newer_state();
        if let Some(death) = death {
            world.gossip(A, &[death]);
            world.run(5_000);
            world.sent();
        }
        let sent = ask_relay_at(&mut world, address, known_state);
        let [ping] = &sent[..] else { panic!("{sent:?}") };
        assert_eq!((ping.to, ping.ping().unwrap().known_state), (address, known_state));
        world.inject(A, C, ack(ping.ping().unwrap().seq), &[]).unwrap();
        let passed: Vec<_> = world.sent().into_iter().filter(|sent| sent.to == B).collect();
        assert_eq!(passed.len(), 1);
        assert_eq!((passed[0].ack().map(|ack| ack.seq), passed[0].updates()), (Some(77), vec![]));
    }
}

/// Combines all corrections: `A` missed the restart of `F` at another address, and receives no
/// packets from `F`.
#[test]
fn a_member_that_moved_is_found_through_the_relays() {
    let mut world = cluster(exact(), &first(5));
    let elsewhere = Identity::new(id(F), NEW_ADDRESS).with_epoch(1);
    world.start_with_secret(NEW_ADDRESS, elsewhere, 7);
    world.fill_tables(&[B, C, D, E, NEW_ADDRESS]);
    world.introduce(A, &[F]);
    world.lose(|sent| sent.from == NEW_ADDRESS && sent.to == A);
    world.next(|sent| sent.from == A && sent.to == F && sent.ping().is_some());
    world.run(20_000);
    assert_eq!(world.status(A, F), Some(Status::Alive));
    assert_eq!(world.node(A).member(F).unwrap().address, Some(NEW_ADDRESS));
    assert_eq!(world.events(A), [Event::MemberRestarted(id(F))]);
    for member in first(5) {
        assert_eq!(world.stats(member).suspected, 0, "at {member}");
    }
}

/// A suspect that the relay has reached refutes, and the forwarded ack carries that record.
#[test]
fn only_the_record_counts_in_a_relayed_ack_to_a_last_chance_ping() {
    for (records, status) in [(&[][..], Status::Dead), (&[alive(B, 1)], Status::Alive)] {
        let mut world = six_members();
        world.gossip(A, &[accused(B, 0, &[A, C, D, E])]);
        let start = world.now;
        let request = world.next(|sent| sent.request().is_some());
        world.inject(A, request.to, ack(request.request().unwrap().seq), records).unwrap();
        world.run_to(start.saturating_add(world.config.pause_tolerance));
        assert_eq!((world.status(A, B), world.stats(A).suspicions_extended), (Some(status), 0));
    }
}

// Checks that earlier probe results no longer count once a member has restarted, moved or refuted.

/// Returns the updates of all processes that can succeed `member`: on the same or another port, and
/// in the same epoch or the next one.
fn successors(member: u16) -> [Update<'static, u16>; 4] {
    [(member, 0), (member, 1), (NEW_PORT, 0), (NEW_PORT, 1)].map(|(address, epoch)| {
        Update::alive(id(member), NodeInfo::new(Incarnation::new(epoch, 500, 0), address))
    })
}

fn nack_port_unreachable(world: &mut World, request: &Sent) {
    world.inject(A, request.to, port_unreachable(request.request().unwrap().seq), &[]).unwrap();
}

/// The prober learns of the new process while relays receive port unreachable messages for the old
/// one.
#[test]
fn port_unreachable_messages_about_a_former_process_do_not_count_for_the_current_one() {
    for (life, heard_after) in (0..4).flat_map(|life| (0..3).map(move |after| (life, after))) {
        let mut world = alone_with(exact(), &others(12));
        let target = next_probe(&mut world).to;
        world.unreachable(A, target);
        let requests = next_stage(&mut world);
        for (errors, request) in requests.iter().take(3).enumerate() {
            if errors == heard_after {
                world.gossip(A, &[successors(target)[life]]);
            }
            match errors {
                0 => world.unreachable(A, target),
                _ => nack_port_unreachable(&mut world, request),
            }
        }
        assert_eq!(world.stats(A).deaths_declared, 0, "life {life} after {heard_after}");
        assert_eq!(world.status(A, target), Some(Status::Alive), "life {life}, {heard_after}");
    }
}

/// A failed probe only counts against the process that it started with.
#[test]
fn a_probe_of_a_former_process_is_dropped_and_the_current_one_is_probed() {
    for (life, stage) in (0..4).flat_map(|life| (0..3).map(move |stage| (life, stage))) {
        let mut world = alone_with(exact(), &others(12));
        let first = next_probe(&mut world);
        let target = first.to;
        let next = successors(target)[life];
        for number in 0..=stage {
            let requests = next_stage(&mut world);
            if number == stage {
                world.gossip(A, &[next]);
            }
            nack_all(&mut world, &requests);
        }
        let address = next.info.unwrap().address;
        let anew = world.next(|sent| sent.to == address && sent.ping().is_some());
        let number = anew.ping().unwrap().seq;
        assert!(!is_same_probe(number, first.ping().unwrap().seq), "a probe of its own");
        assert_eq!(millis(first.at, anew.at), 200, "life {life}, stage {stage}: at once");
        world.inject(A, target, ack(number), &[]).unwrap();
        world.run(700);
        assert_eq!(world.stats(A).suspected, 0, "life {life}, stage {stage}");
        assert_eq!(world.status(A, target), Some(Status::Alive), "life {life}, stage {stage}");
    }
}

/// A relay reached the former process, while the current one is suspect.
#[test]
fn an_ack_from_a_former_process_does_not_extend_the_suspicion_of_the_current_one() {
    for (life, suspicions_extended) in [(None, 1), (Some(1), 0), (Some(3), 0)] {
        let mut world = alone_with(exact(), &others(12));
        let target = next_probe(&mut world).to;
        let requests = next_stage(&mut world);
        if let Some(life) = life {
            world.gossip(A, &[successors(target)[life]]);
        }
        let mut suspicion = suspect(target, 0, requests[1].to);
        suspicion.state.incarnation = world.node(A).member(target).unwrap().incarnation;
        world.gossip(A, &[suspicion]);
        let number = requests[0].request().unwrap().seq;
        world.inject(A, requests[0].to, ack(number), &[]).unwrap();
        assert_eq!(world.stats(A).suspicions_extended, suspicions_extended, "{life:?}");
    }
}
