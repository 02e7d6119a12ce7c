//! The effects of forged packets: traffic amplification and forged records.

use swim_protocol::Config;
use swim_protocol::wire::{Message, TableCoverage, Welcome};

use crate::harness::*;

const VICTIM: u16 = 77;
/// An address at which no node listens.
const NOWHERE: u16 = 88;

fn bytes_to(sent: &[Sent], to: u16) -> usize {
    sent.iter().filter(|sent| sent.to == to).map(|sent| sent.bytes.len()).sum()
}

/// The forged source address is a member's. The victim never sends anything.
#[test]
fn a_forged_request_is_not_amplified_toward_third_parties() {
    let mut world = World::<64, 32>::empty(Config::lan());
    world.start(A);
    world.introduce(A, &[B, C, D]);
    [B, C, D].iter().for_each(|&member| world.add_stub(member));
    world.run(10_000);
    world.sent();
    let (mut received, mut sent) = (0, 0);
    for number in 0..2_000 {
        let mut message = request(number, VICTIM, 300);
        if let Some(Message::PingRequest(request)) = &mut message {
            request.address = VICTIM;
        }
        // Give the node something to gossip.
        let news = (number % 5 == 0).then(|| alive(200 + (number / 5 % 30) as u16, number));
        let bytes = forge(&world.header(B), message, news.as_slice());
        received += bytes.len();
        world.inject_bytes(A, B, &bytes).unwrap();
        world.run(100);
        sent += bytes_to(&world.sent(), VICTIM);
    }
    assert!(sent <= received, "{sent} bytes to the victim for {received}");
}

#[test]
fn a_forged_ping_is_not_amplified_toward_its_victim() {
    let mut world = World::<64, 32>::empty(Config::lan());
    world.start(A);
    world.introduce(A, &[B, C, D]);
    [C, D].iter().for_each(|&member| world.add_stub(member));
    world.sent();
    let (mut received, mut sent) = (0, 0);
    for number in 0..1_000 {
        let news = (number % 20 == 0).then(|| {
            let accused = world.node(A).incarnation();
            vec![suspect(A, accused, B), alive(200 + (number / 20 % 30) as u16, number)]
        });
        let bytes = forge(&world.header(B), ping(number, A), &news.unwrap_or_default());
        received += bytes.len();
        world.inject_bytes(A, B, &bytes).unwrap();
        sent += bytes_to(&world.sent(), B);
        world.now = world.now.saturating_add(std::time::Duration::from_micros(10));
    }
    assert!(sent <= received, "{sent} bytes to the member for {received}");
}

/// The table lists an alive or dead member at an implausible incarnation, so the node pings it to
/// check.
#[test]
fn a_forged_table_is_not_amplified_toward_its_victim() {
    for known in [alive(B, 0), dead(B, 0)] {
        let mut world = alone_with(passive(), &[B, C, D]);
        world.gossip(A, &[known]);
        world.act(A, |twin, now| twin.set_metadata(&[7; 30], now)).unwrap();
        let (mut received, mut sent) = (0, 0);
        for number in 0..1_000 {
            let mut forged = alive(B, (1 << 30) + 1 + number);
            forged.info.as_mut().unwrap().address = VICTIM;
            let news = (number % 20 == 0).then(|| alive(200 + (number / 20 % 8) as u16, number));
            world.gossip(A, news.as_slice());
            let bytes = forge(&world.header(C), last_page(number), &[forged]);
            received += bytes.len();
            world.sent();
            world.inject_bytes(A, C, &bytes).unwrap();
            sent += bytes_to(&world.sent(), VICTIM);
            world.run(100);
        }
        assert!(sent > 0 && sent <= received, "{sent} bytes to the victim for {received}");
    }
}

/// Each update claims that a member has a new process at the victim's address.
#[test]
fn a_list_of_forged_addresses_is_amplified_at_most_fourfold() {
    let strangers = |generation: u16, address: Option<u16>| {
        let update = |number: u16| {
            let mut update = alive(100 + number, u32::from(generation > 0));
            let info = update.info.as_mut().unwrap();
            (info.generation, info.address) = (generation, address.unwrap_or(info.address));
            update
        };
        (0..32).map(update).collect::<Vec<_>>()
    };
    let mut world = World::<64, 32>::empty(Config::lan());
    world.start(A);
    world.introduce(A, &[B]);
    world.gossip(A, &strangers(0, None));
    world.sent();
    let bytes = forge(&world.header(B), None, &strangers(999, Some(VICTIM)));
    world.inject_bytes(A, B, &bytes).unwrap();
    world.run(3_000);
    let sent = bytes_to(&world.sent(), VICTIM);
    assert!(
        (1..=4 * bytes.len()).contains(&sent),
        "{sent} bytes to the victim for {}",
        bytes.len()
    );
}

#[test]
fn a_table_of_implausible_records_is_not_amplified_toward_one_address() {
    let mut world = alone_with(passive(), &[B, C, D, E, F]);
    let forged: Vec<_> = [B, D, E, F]
        .into_iter()
        .map(|member| {
            let mut forged = alive(member, (1 << 30) + 1);
            forged.info.as_mut().unwrap().address = VICTIM;
            forged
        })
        .collect();
    let bytes = forge(&world.header(C), last_page(1), &forged);
    world.sent();
    world.inject_bytes(A, C, &bytes).unwrap();
    let sent = bytes_to(&world.sent(), VICTIM);
    assert!((1..=bytes.len()).contains(&sent), "{sent} bytes to the victim for {}", bytes.len());
}

/// An ID conflict check carries no metadata.
#[test]
fn id_conflict_checks_send_few_bytes() {
    let mut world = World::<16, 1_024>::empty(Config::lan());
    world.start(A);
    world.introduce(A, &[B, C]);
    [B, C].iter().for_each(|&member| world.add_stub(member));
    world.act(A, |twin, now| twin.set_metadata(&[7; 1_000], now)).unwrap();
    world.run(10_000);
    world.sent();
    let mut sent = 0;
    for _ in 0..100 {
        let mut update = alive(A, world.node(A).incarnation());
        let info = update.info.as_mut().unwrap();
        (info.address, info.generation) = (VICTIM, 999);
        let bytes = forge(&world.header(100), None, &[update]);
        world.inject_bytes(A, VICTIM, &bytes).unwrap();
        world.run(2_000);
        let check_bytes = bytes_to(&world.sent(), VICTIM);
        assert!(
            check_bytes <= 4 * bytes.len(),
            "{check_bytes} bytes to the victim for {}",
            bytes.len()
        );
        sent += check_bytes;
    }
    assert!(sent > 0, "it sends no check");
}

/// Otherwise, three spoofed addresses could leave no relay slots for members.
#[test]
fn unknown_nodes_leave_relay_slots_to_members() {
    let mut world = alone_with(passive(), &[B, C]);
    for number in 0..100 {
        world.inject(A, 300 + number as u16, request(number, C, 300), &[]).unwrap();
    }
    let before = world.stats(A).relays_rejected;
    world.inject(A, B, request(7, C, 300), &[]).unwrap();
    assert_eq!(world.stats(A).relays_rejected, before, "the member was refused");
}

/// The death of an unknown node does not count as a new member.
#[test]
fn reported_deaths_of_unknown_nodes_do_not_use_the_limit_for_new_members() {
    let mut world = alone_with(passive(), &[B, C]);
    for packet in 0..40u16 {
        let dead: Vec<_> = (0..60).map(|number| dead(1_000 + packet * 60 + number, 0)).collect();
        world.gossip(A, &dead);
    }
    world.gossip(A, &[alive(D, 0)]);
    assert!(world.known(A, D).is_some(), "{:?}", world.stats(A).ignored_new_members);
}

/// Neither member can reach the other, and a third member's records of them may look implausible to
/// both. At most incarnations, there is no way to tell that the records are forged.
#[test]
fn members_with_forged_records_of_each_other_are_reunited() {
    for sixteenth in 0..16 {
        let incarnation = (sixteenth << 28) + (1 << 27);
        let mut world = world(Config::lan());
        [A, B, C].iter().for_each(|&member| world.start(member));
        world.fill_tables(&[A, C]);
        world.fill_tables(&[B, C]);
        for (node, member) in [(A, B), (B, A)] {
            let mut forged = alive(member, incarnation);
            forged.info.as_mut().unwrap().address = NOWHERE;
            world.inject(node, UNKNOWN_NODE, last_page(0), &[forged]).unwrap();
            assert_eq!(address_of(&world, node, member), Some(NOWHERE));
        }
        world.run(60_000);
        for (node, member) in [(A, B), (B, A)] {
            let found = address_of(&world, node, member);
            assert_eq!(found, Some(member), "at {incarnation:x}: {:?}", world.known(node, member));
        }
    }
}

/// All records on both sides are forged, so no table holds an address through which the two sides
/// could meet.
#[test]
fn a_member_with_forged_records_of_all_others_finds_them_again() {
    let others = [B, C, D];
    let mut world = cluster(Config::lan(), &[A, B, C, D]);
    world.run(10_000);
    for (node, member) in others.into_iter().flat_map(|other| [(A, other), (other, A)]) {
        let generation = world.node(member).local().generation;
        let mut forged = alive(member, 1);
        // Keep the generation, because a member pings the known process before it accepts a
        // different one.
        let info = forged.info.as_mut().unwrap();
        (info.generation, info.address) = (generation, NOWHERE);
        world.inject(node, UNKNOWN_NODE, last_page(0), &[forged]).unwrap();
        assert_eq!(address_of(&world, node, member), Some(NOWHERE));
    }
    world.run(60_000);
    for other in others {
        assert_eq!(address_of(&world, A, other), Some(other));
        assert_eq!(address_of(&world, other, A), Some(A));
    }
}

fn address_of(world: &World, node: u16, member: u16) -> Option<u16> {
    world.node(node).member(member)?.address
}

#[test]
fn a_relay_does_not_help_to_verify_a_suspect_that_may_be_fake() {
    let mut world = alone_with(passive(), &[B]);
    let forged = forge(&world.header(B), None, &[alive(C, 0)]);
    world.inject_bytes(A, B, &forged).unwrap();
    world.gossip_from(B, A, &[suspect(C, 0, B)]);
    world.inject(A, B, request(1, C, 0), &[]).unwrap();
    assert_eq!((world.stats(A).relays, world.stats(A).relays_unverified), (0, 1));
    world.inject(A, B, request(2, C, 100), &[]).unwrap();
    assert_eq!(world.stats(A).relays, 1, "a probe is still relayed");
}

#[test]
fn a_seed_that_lies_about_its_table_cannot_keep_a_node_unsynchronized() {
    for table in [TableCoverage::Complete, TableCoverage::Syncing, TableCoverage::Partial] {
        for members in [0, 12, u32::MAX] {
            let mut world = cluster(Config::lan(), &[A, B]);
            world.start(C);
            world.lose(|sent| matches!(sent.message(), Some(Message::Welcome(_))));
            world.join(C, A);
            let sent = world.next(|sent| matches!(sent.message(), Some(Message::Join(_))));
            let Some(Message::Join(join)) = sent.message() else { panic!("a join request") };
            let welcome = Welcome { seq: join.seq, members, cookie: 0, table };
            world.inject(C, A, Some(Message::Welcome(welcome)), &[]).unwrap();
            world.run(10_000);
            assert!(world.node(C).is_synchronized(), "{welcome:?}");
            assert_eq!(world.node(C).live_count(), 3, "{welcome:?}");
        }
    }
}

/// An unknown score calls for a vote, whose result would be sent to the claimed address.
#[test]
fn a_forged_id_claim_is_amplified_at_most_fourfold() {
    let mut world = cluster(quiet(), &[A, B, C]);
    world.sent();
    let mut claim = alive(A, 0);
    let info = claim.info.as_mut().unwrap();
    (info.address, info.generation) = (VICTIM, 999);
    let bytes = forge(&world.header(A), conflict_ping(7, 0), &[claim]);
    world.inject_bytes(A, 100, &bytes).unwrap();
    world.run(10_000);
    assert!(bytes_to(&world.sent(), VICTIM) <= 4 * bytes.len());
}
