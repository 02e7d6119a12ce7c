//! Processes that have one ID and one address, and the restarts and replays that resemble them.

use swim_protocol::{Config, Event, Identity, Lifecycle, Status};

use crate::harness::*;

const SERVERS: [u16; 3] = [A, B, C];
/// The ID and the address of all boards.
const BOARD: u16 = 50;
const ORIGINAL: u16 = 51;
const CLONE: u16 = 52;
const LOST: Event<u16> = Event::IdLost { other_address: BOARD };
const DEFENDED: Event<u16> = Event::IdDefended { other_address: BOARD };

fn servers(delivery: Delivery) -> World {
    let mut world = cluster(Config::lan(), &SERVERS);
    world.share_address(BOARD, &[ORIGINAL, CLONE], delivery);
    world
}

fn boot(world: &mut World, node: u16, epoch: u32, secret: u128) {
    world.start_with_secret(node, Identity::new(id(BOARD), BOARD).with_epoch(epoch), secret);
    SERVERS.into_iter().for_each(|seed| world.join(node, seed));
}

fn conflicts(world: &mut World, node: u16) -> Vec<Event<u16>> {
    let mut events = world.events(node);
    events.retain(|event| matches!(event, Event::IdLost { .. } | Event::IdDefended { .. }));
    events
}

fn is_listed(world: &World, node: u16) -> bool {
    let actual = world.node(node).local().incarnation;
    SERVERS.iter().all(|&server| {
        let listed = world.node(server).member(BOARD);
        listed.is_some_and(|it| it.status.is_live() && it.generation == actual.generation())
    })
}

#[test]
fn a_clone_gives_way_and_both_report_the_conflict() {
    for delivery in [Delivery::LastSender, Delivery::BySender, Delivery::All] {
        // A board has lost its epoch, and a cloned machine has a later one from its clock.
        for (secret, epoch) in [(1, 1), (2, 1), (3, 1_000), (4, 1_000)] {
            let mut world = servers(delivery);
            boot(&mut world, ORIGINAL, 1, secret);
            world.run(10_000);
            boot(&mut world, CLONE, epoch, secret + 100);
            world.run(120_000);
            let context = format!("{delivery:?}, secret {secret}");
            assert_eq!(conflicts(&mut world, ORIGINAL), [DEFENDED], "{context}");
            assert_eq!(conflicts(&mut world, CLONE), [LOST], "{context}");
            assert!(is_listed(&world, ORIGINAL), "{context}");
            assert!(world.node(ORIGINAL).local().incarnation.epoch() <= epoch + 12, "{context}");
            assert!(world.sent().iter().all(|sent| sent.from != sent.to), "{context}");
        }
    }
}

#[test]
fn twins_that_start_together_and_keep_changing_their_metadata_settle_too() {
    for secret in 1..6 {
        let mut world = servers(Delivery::LastSender);
        boot(&mut world, ORIGINAL, 1, secret);
        boot(&mut world, CLONE, 1, secret + 100);
        for byte in 0..200 {
            for node in [ORIGINAL, CLONE] {
                world.act(node, |twin, now| twin.set_metadata(&[byte], now)).unwrap();
                world.run(150);
            }
        }
        let reports = [ORIGINAL, CLONE].map(|node| conflicts(&mut world, node)).concat();
        assert!(reports == [LOST, DEFENDED] || reports == [DEFENDED, LOST], "{reports:?}");
    }
}

#[test]
fn a_twin_takes_over_when_the_other_is_switched_off() {
    let mut world = servers(Delivery::All);
    boot(&mut world, ORIGINAL, 1, 1);
    world.run(10_000);
    boot(&mut world, CLONE, 1, 2);
    world.until(CLONE, LOST);
    world.kill(ORIGINAL);
    world.run(30_000);
    assert_eq!(world.node(CLONE).lifecycle(), Lifecycle::Alive);
    assert!(is_listed(&world, CLONE));
}

#[test]
fn earlier_clones_do_not_count_against_the_original() {
    let mut world = servers(Delivery::All);
    boot(&mut world, ORIGINAL, 1, 1);
    for secret in 2..10 {
        world.run(15_000);
        boot(&mut world, CLONE, 1, secret);
        world.run(5_000);
        assert_eq!(conflicts(&mut world, CLONE), [LOST], "clone {secret}");
    }
    assert!(!conflicts(&mut world, ORIGINAL).contains(&LOST));
}

#[test]
fn a_board_that_keeps_rebooting_with_a_lost_epoch_has_no_conflict() {
    let mut world = servers(Delivery::All);
    for secret in 0..200 {
        boot(&mut world, ORIGINAL, 1, secret);
        world.run([0, 50, 400, 2_000][secret as usize % 4]);
    }
    world.run(30_000);
    assert_eq!(conflicts(&mut world, ORIGINAL), []);
    assert!(is_listed(&world, ORIGINAL));
}

/// The recorded records supersede the new process again and again, as those of a twin would.
#[test]
fn the_replayed_records_of_a_conflict_cause_no_other() {
    let mut world = servers(Delivery::All);
    for secret in 1..6 {
        world.kill(CLONE);
        boot(&mut world, ORIGINAL, 1, secret);
        world.run(3_000);
        boot(&mut world, CLONE, 1, secret + 100);
        world.until(CLONE, LOST);
        world.events(CLONE);
    }
    let mut recorded = world.sent();
    recorded.retain(|sent| sent.to == BOARD && sent.about(BOARD).is_some());

    for secret in 1_000..1_020 {
        let mut world = servers(Delivery::All);
        boot(&mut world, ORIGINAL, 1, secret);
        for sent in &recorded {
            let _ = world.inject_bytes(ORIGINAL, sent.from, &sent.bytes);
            world.run(60);
        }
        world.run(30_000);
        assert!(world.stats(ORIGINAL).refutations > 10, "the replays have no effect");
        assert_eq!(conflicts(&mut world, ORIGINAL), []);
        assert_eq!(world.status(A, BOARD), Some(Status::Alive));
    }
}
