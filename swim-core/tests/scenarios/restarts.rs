//! Checks that earlier probe results no longer count once a member has restarted, moved or refuted.

use swim_protocol::wire::Update;
use swim_protocol::{Incarnation, NodeInfo, Status};

use crate::harness::*;
use crate::probe_fixtures::*;

/// The new address of a restarted member.
const NEW_PORT: u16 = 50;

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
