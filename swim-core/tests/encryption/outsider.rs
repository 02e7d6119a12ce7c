//! An outsider, who never drops or changes a packet, replays packets to nodes that are starting and
//! from their own source. The tests assert the bounds that ATTACKS.md states, and print their
//! figures with `--nocapture`.

use std::collections::HashMap;

use swim_protocol::wire::Message;
use swim_protocol::{Event, Lifecycle, Warning};

use crate::harness::{OUTSIDER, Sent, World, id};

const RUNS: u16 = 10;
const EPOCH: u32 = 10;
/// The ID and the address of the member under attack.
const MEMBER: u16 = 4;
/// The address of a second process with that ID.
const DUPLICATE: u16 = 104;
const NEWCOMER: u16 = 200;
/// A host that does not belong to the cluster.
const VICTIM: u16 = 777;

/// Creates a converged cluster. Each `run` has other secrets.
fn cluster(count: u16, run: u16) -> World {
    let mut world = World::new();
    world.skip_secrets(u64::from(run) * 101);
    (1..=count).for_each(|member| world.start_in_epoch(member, member, EPOCH));
    world.join_all();
    world
}

fn lists(world: &World, observer: u16, member: u16, address: u16) -> bool {
    let row = world.nodes[&observer].member(id(member));
    row.is_some_and(|row| row.status.is_live() && row.address == Some(address))
}

/// Starts a process that joins through member 1, and returns its first packet.
fn start_and_join(world: &mut World, member: u16, address: u16) -> Sent {
    world.start_in_epoch(member, address, EPOCH + 1);
    world.join(address, 1);
    let now = world.now;
    world.node(address).handle_timeout(now);
    let _ = world.inject(address, OUTSIDER, &[]); // only polls the output
    world.recorded.iter().rfind(|sent| sent.from == address).unwrap().clone()
}

/// Returns the seconds until no member lists a crashed one, up to 60. Another member has crashed
/// shortly before. The outsider repeats the latest ping-reqs of each path every 20 ms, with their
/// own source and destination. The test decrypts packets only to select them.
fn detection_seconds(count: u16, run: u16, is_attacked: bool) -> f64 {
    let mut world = cluster(count, run);
    let mut requests: Vec<Sent> = Vec::new();
    world.nodes.remove(&count);
    world.run(30);
    world.nodes.remove(&MEMBER);
    for step in 0..3_000 {
        requests.extend(
            std::mem::take(&mut world.recorded)
                .into_iter()
                .filter(|sent| matches!(sent.message(), Some(Message::PingRequest(_)))),
        );
        let mut per_path = HashMap::<_, u8>::new();
        for sent in requests.iter().rev().filter(|_| is_attacked) {
            let used = per_path.entry((sent.from, sent.to)).or_default();
            if *used < 8 && world.nodes.contains_key(&sent.to) {
                *used += 1;
                let _ = world.inject(sent.to, sent.from, &sent.bytes);
                let _ = world.inject(sent.to, OUTSIDER, &sent.bytes);
            }
        }
        world.run_millis(20);
        if world.nodes.keys().all(|&observer| !lists(&world, observer, MEMBER, MEMBER)) {
            return f64::from(step) / 50.0;
        }
    }
    60.0
}

#[test]
#[ignore = "slow"]
fn ping_reqs_replayed_from_their_own_source_delay_detection_by_seconds() {
    for count in [5, 30] {
        let [baseline, attacked] = [false, true].map(|is_attacked| {
            (0..5).map(|run| detection_seconds(count, run, is_attacked)).collect::<Vec<_>>()
        });
        println!("{count} members: {baseline:?} s, with replays {attacked:?} s");
        assert!(baseline.iter().all(|&seconds| seconds <= 7.5));
        assert!(attacked.iter().all(|&seconds| seconds <= 15.0));
    }
}

/// Returns the bytes that the outsider sends from the victim's address, and those that the victim
/// gets. The victim never sends anything.
fn reflect_table(forwards_cookie: bool) -> (usize, usize) {
    const REPLAYS: usize = 20;
    let mut world = cluster(30, 0);
    let now = world.now;
    world.nodes.values_mut().for_each(|node| node.set_metadata(&[7; 40], now).unwrap());
    world.run(10);
    world.far = Some(NEWCOMER);
    world.clear_traffic();
    start_and_join(&mut world, NEWCOMER, NEWCOMER);
    let is_request = |sent: &&Sent| {
        sent.from == NEWCOMER && matches!(sent.message(), Some(Message::Pull(_) | Message::Sync(_)))
    };
    let mut request = loop {
        world.run_millis(1);
        if let Some(sent) = world.recorded.iter().find(is_request) {
            break sent.clone();
        }
    };
    let cookie = world.provoke(request.to, VICTIM, &request.bytes).remove(0);
    if forwards_cookie {
        request = world.provoke(NEWCOMER, OUTSIDER, &cookie.bytes).remove(0);
    }
    let mut received = 0;
    for _ in 0..REPLAYS {
        let replies = world.provoke(request.to, VICTIM, &request.bytes);
        let replies = replies.iter().filter(|sent| sent.to == VICTIM);
        received += replies.map(|sent| sent.bytes.len()).sum::<usize>();
        world.run_millis(50);
    }
    (REPLAYS * request.bytes.len(), received)
}

#[test]
fn a_forwarded_cookie_sends_no_table_to_a_spoofed_source() {
    for forwards_cookie in [false, true] {
        let (sent, received) = reflect_table(forwards_cookie);
        assert!(received <= sent, "{sent} bytes became {received}");
    }
}

/// Starts a duplicate of the member. The outsider repeats its join request to the newcomer, and
/// delivers the welcome ahead of the seed's challenge.
fn redirect_join_of_duplicate(world: &mut World) {
    let join = start_and_join(world, MEMBER, DUPLICATE);
    for welcome in world.provoke(NEWCOMER, DUPLICATE, &join.bytes) {
        let _ = world.inject(DUPLICATE, NEWCOMER, &welcome.bytes);
    }
}

fn expect_duplicate_gives_way(world: &mut World) {
    world.run(15);
    let lifecycles = [MEMBER, DUPLICATE].map(|address| world.nodes[&address].lifecycle());
    assert_eq!(lifecycles, [Lifecycle::Alive, Lifecycle::IdLost]);
    assert!(lists(world, 1, MEMBER, MEMBER));
}

#[test]
fn a_redirected_join_of_a_duplicate_evicts_no_member() {
    for run in 0..RUNS {
        let mut world = cluster(5, run);
        start_and_join(&mut world, NEWCOMER, NEWCOMER);
        redirect_join_of_duplicate(&mut world);
        expect_duplicate_gives_way(&mut world);
    }
}

/// The runs cover a whole probe interval, so in some the newcomer probes the duplicate before the
/// challenge arrives. If the newcomer has a nearby seed, gossip can also win the race for the ID
/// that ATTACKS.md describes, and only then may the member be evicted.
#[test]
fn a_redirected_join_evicts_no_member_if_the_seed_is_far() {
    for (newcomer_seed, runs) in [(None, 40), (Some(1), 40), (Some(2), 200)] {
        let mut races = 0;
        for run in 0..runs {
            let mut world = cluster(5, run);
            world.far = Some(1);
            world.start_in_epoch(NEWCOMER, NEWCOMER, EPOCH);
            world.run_millis((2_000 + 25 * (run % 40)).into());
            world.recorded.clear();
            redirect_join_of_duplicate(&mut world);
            if let Some(seed) = newcomer_seed {
                world.join(NEWCOMER, seed);
            }
            world.run(1);
            if newcomer_seed == Some(2) && has_record_overtaken_challenge(&world) {
                races += 1;
                world.run(15);
                let lifecycles = [MEMBER, DUPLICATE].map(|it| world.nodes[&it].lifecycle());
                assert!(
                    lifecycles.contains(&Lifecycle::Alive)
                        && lifecycles.contains(&Lifecycle::IdLost)
                );
            } else {
                expect_duplicate_gives_way(&mut world);
            }
        }
        println!("seed {newcomer_seed:?}: gossip wins the race in {races} of {runs} runs");
        assert!(races < runs / 2, "too few runs test the challenge");
    }
}

/// Returns whether the duplicate's record has reached the member before the seed's challenge has
/// reached the duplicate.
fn has_record_overtaken_challenge(world: &World) -> bool {
    let mut to_duplicate = world.recorded.iter().filter(|sent| sent.to == DUPLICATE);
    let challenge = to_duplicate.find(|sent| matches!(sent.message(), Some(Message::Challenge(_))));
    let challenged_at = world.arrival(challenge.expect("the seed lists the member"));
    let mut to_member = world.recorded.iter().filter(|sent| sent.to == MEMBER);
    to_member.any(|sent| world.arrival(sent) < challenged_at && sent.has_record_at(DUPLICATE))
}

/// The first Join of a member is challenged if it comes from another source, although the member
/// is listed. The outsider forwards each report, but cannot hold back the challenge.
#[test]
fn a_first_join_replayed_from_spoofed_sources_causes_no_warning_and_no_amplification() {
    for run in 0..RUNS {
        let mut world = cluster(5, run);
        world.far = Some(NEWCOMER);
        let join = start_and_join(&mut world, NEWCOMER, NEWCOMER);
        for step in 0..100 {
            let source = [OUTSIDER, VICTIM, MEMBER][step % 3];
            let mut replies = world.provoke(1 + step as u16 % 2, source, &join.bytes);
            replies.retain(|reply| reply.to == source);
            assert!(replies.iter().map(|it| it.bytes.len()).sum::<usize>() <= join.bytes.len());
            for reply in replies {
                assert!(matches!(reply.message(), Some(Message::ObservedAddress(_))));
                let _ = world.inject(NEWCOMER, reply.from, &reply.bytes);
            }
            world.run_millis(30);
        }
        world.expect_all_alive();
        world.expect_no_unreachable_address();
        assert!(lists(&world, 3, NEWCOMER, NEWCOMER));
    }
}

/// The duplicate has given way and exited. Its join request is replayed to a node that starts
/// later: one with a clock after a minute, or one without a clock after the replay window.
#[test]
fn the_replayed_join_of_a_rejected_duplicate_moves_a_member_only_briefly() {
    for (age, is_attacked) in [(60, false), (60, true), (180, true)] {
        let run = |run| {
            let mut world = cluster(5, run);
            let join = start_and_join(&mut world, MEMBER, DUPLICATE);
            world.run(2);
            assert_eq!(world.nodes.remove(&DUPLICATE).unwrap().lifecycle(), Lifecycle::IdLost);
            world.run(age);
            world.clear_traffic();
            match age {
                60 => world.start_in_epoch(NEWCOMER, NEWCOMER, EPOCH),
                _ => world.start_encrypted(NEWCOMER, &[1], 0),
            }
            if is_attacked {
                world.inject(NEWCOMER, DUPLICATE, &join.bytes).unwrap();
            }
            world.join(NEWCOMER, 1);
            let mut millis = 0;
            for _ in 0..3_000 {
                world.run_millis(10);
                millis += if lists(&world, 2, MEMBER, MEMBER) { 0 } else { 10 };
            }
            assert_eq!(world.nodes[&MEMBER].lifecycle(), Lifecycle::Alive);
            world.expect_all_alive();
            millis
        };
        let millis: Vec<u32> = (0..RUNS).map(run).collect();
        println!("age {age} s, attack {is_attacked}: wrong for {millis:?} ms");
        let limit = if is_attacked { 2_000 } else { 0 };
        assert!(millis.iter().all(|&it| it <= limit));
    }
}

/// A node that joins after a leave has no tombstone.
#[test]
fn a_replay_revives_a_departed_member_only_briefly_and_only_at_a_newcomer() {
    for (has_left, is_attacked) in [(false, false), (true, false), (false, true), (true, true)] {
        let run = |run| {
            let mut world = cluster(5, run);
            let join = world.recorded.iter().find(|sent| sent.from == MEMBER).unwrap().clone();
            if has_left {
                let now = world.now;
                world.node(MEMBER).leave(now);
                world.run(5);
            }
            world.nodes.remove(&MEMBER);
            world.run(45);
            start_and_join(&mut world, NEWCOMER, NEWCOMER);
            world.run(10);
            if is_attacked {
                world.inject(NEWCOMER, MEMBER, &join.bytes).unwrap();
            }
            let mut millis = 0;
            for _ in 0..300 {
                millis += if lists(&world, NEWCOMER, MEMBER, MEMBER) { 100 } else { 0 };
                assert!(!lists(&world, 2, MEMBER, MEMBER));
                world.run_millis(100);
            }
            millis
        };
        let millis: Vec<u32> = (0..RUNS).map(run).collect();
        println!("left {has_left}, attack {is_attacked}: listed for {millis:?} ms");
        let limit = if is_attacked { 7_000 } else { 0 };
        assert!(millis.iter().all(|&it| it <= limit));
    }
}

/// Every packet of a history with a death, a restart, a move and a duplicate is sent to every
/// member, from its own source and from another, and so is every reply.
#[test]
fn replays_make_no_settled_member_lose_its_id_or_report_its_death() {
    let is_harm = |(_, event): &(u16, Event<u16>)| {
        matches!(
            event,
            Event::DeclaredDead { .. }
                | Event::IdLost { .. }
                | Event::Warning(Warning::AddressUnreachable { .. })
        ) || event.member().is_some()
    };
    for run in 0..2 {
        let mut world = cluster(5, run);
        let paused = world.nodes.remove(&3).unwrap();
        world.run(15);
        world.nodes.insert(3, paused);
        start_and_join(&mut world, 2, 2);
        world.run(5);
        world.nodes.remove(&5);
        start_and_join(&mut world, 5, 105);
        start_and_join(&mut world, MEMBER, DUPLICATE);
        world.run(10);
        assert!(world.events.iter().any(|it| matches!(it, (3, Event::DeclaredDead { .. }))));
        let recorded = std::mem::take(&mut world.recorded);
        let nodes: Vec<u16> = world.nodes.keys().copied().collect();
        world.clear_traffic();
        for sent in &recorded {
            for (&to, from) in nodes.iter().flat_map(|to| [(to, sent.from), (to, OUTSIDER)]) {
                for reply in world.provoke(to, from, &sent.bytes) {
                    nodes.iter().for_each(|&to| _ = world.inject(to, reply.from, &reply.bytes));
                }
            }
            world.run_millis(10);
        }
        world.run(20);
        assert_eq!(world.events.iter().find(|it| is_harm(it)), None, "run {run}");
    }
}
