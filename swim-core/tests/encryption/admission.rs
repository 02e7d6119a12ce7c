//! An outsider replays, races and redirects the messages of admission and of ID conflicts.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::mem::{Discriminant, discriminant};

use swim_protocol::error::PacketError;
use swim_protocol::wire::Message;
use swim_protocol::{Event, Lifecycle};

use crate::attacks::run_with_forged_icmp;
use crate::harness::{OUTSIDER, Sent, World, id};

/// The ID and the address of the member that is copied or replaced.
const MEMBER: u16 = 4;
/// The address of a second process with that ID.
const RIVAL: u16 = 14;
/// The address of a third process with that ID.
const SUCCESSOR: u16 = 24;
/// A seed that never responds, so that a join request stays pending.
const SILENT_SEED: u16 = 60;
/// The epoch of the members.
const EPOCH: u32 = 10;
/// The epochs of a process that is ordered before the members, and of one that is ordered after.
const RIVAL_EPOCHS: [u32; 2] = [EPOCH - 5, EPOCH + 5];

/// Creates a converged cluster of the members `1..=MEMBER`.
fn cluster() -> World {
    let mut world = World::new();
    (1..=MEMBER).for_each(|member| world.start_in_epoch(member, member, EPOCH));
    world.join_all();
    world
}

/// Returns whether all other members list a live process with the ID of `MEMBER` at `address`.
fn is_listed_at(world: &World, address: u16) -> bool {
    (1..MEMBER).all(|observer| {
        let row = world.nodes[&observer].member(id(MEMBER));
        row.is_some_and(|row| row.status.is_live() && row.address == Some(address))
    })
}

/// Checks that `MEMBER` has had its ID, and its place in every table, all the time.
fn expect_member_undisturbed(world: &World) {
    assert!(is_listed_at(world, MEMBER));
    assert_eq!(world.nodes[&MEMBER].lifecycle(), Lifecycle::Alive);
    for (observer, event) in world.events.iter().filter(|(observer, _)| *observer < MEMBER) {
        let is_join = matches!(event, Event::MemberJoined(_) | Event::JoinAccepted { .. });
        assert!(is_join || event.member() != Some(id(MEMBER)), "{observer}: {event:?}");
    }
}

fn find(packets: &[Sent], is_wanted: fn(Message<u16>) -> bool) -> Option<Sent> {
    packets.iter().rfind(|sent| sent.message().is_some_and(is_wanted)).cloned()
}

/// Lets `joiner` send a join request, which the outsider delivers to member 1 from its own address.
/// Returns the challenge and the address report.
fn race_join(world: &mut World, joiner: u16) -> (Sent, Sent) {
    world.join(joiner, SILENT_SEED);
    world.run_millis(0);
    let join = find(&world.recorded, |it| matches!(it, Message::Join(_))).unwrap();
    assert_eq!(join.from, joiner);
    let replies = world.provoke(1, OUTSIDER, &join.bytes);
    let challenge = find(&replies, |it| matches!(it, Message::Challenge(_))).unwrap();
    let report = find(&replies, |it| matches!(it, Message::ObservedAddress(_))).unwrap();
    (challenge, report)
}

/// Replays a packet to every node for five seconds, from its original source, the outsider's
/// address and a spoofed one. Checks that no replay is amplified.
fn replay_to_all(world: &mut World, sent: &Sent) {
    let nodes: Vec<u16> = world.nodes.keys().copied().collect();
    for from in [sent.from, OUTSIDER, 77].into_iter().cycle().take(100) {
        for &to in &nodes {
            let mut lens = BTreeMap::<u16, usize>::new();
            for reply in world.provoke(to, from, &sent.bytes) {
                *lens.entry(reply.to).or_default() += reply.bytes.len();
            }
            assert!(lens.values().all(|&len| len <= 3 * sent.bytes.len()), "{to}: {lens:?}");
        }
        world.run_millis(50);
    }
}

#[test]
fn a_replayed_address_report_moves_no_member() {
    const JOINER: u16 = 5;
    let mut world = cluster();
    world.start_in_epoch(JOINER, JOINER, EPOCH);
    let (_, report) = race_join(&mut world, JOINER);
    for member in 1..=MEMBER {
        world.join(member, SILENT_SEED);
        assert_eq!(world.inject(member, 1, &report.bytes), Err(PacketError::WrongReceiver));
    }
    // The report overtakes the challenge.
    (0..10).for_each(|_| world.inject(JOINER, 1, &report.bytes).unwrap());
    replay_to_all(&mut world, &report);

    world.start_in_epoch(JOINER, JOINER, EPOCH + 1);
    world.join(JOINER, SILENT_SEED);
    assert_eq!(world.inject(JOINER, 1, &report.bytes), Err(PacketError::WrongReceiver));
    replay_to_all(&mut world, &report);
    world.join(JOINER, 1);
    world.run(5);
    world.expect_no_unreachable_address();
    for node in world.nodes.values() {
        assert!((1..=JOINER).all(|it| node.member(id(it)).unwrap().address == Some(it)));
    }
}

/// The node keeps sending join requests, and no challenge resets its count of reports.
#[test]
fn an_address_report_counts_for_one_request_only() {
    let mut world = cluster();
    world.start_in_epoch(5, 5, EPOCH);
    let (_, report) = race_join(&mut world, 5);
    world.clear_traffic();
    for _ in 0..6 {
        replay_to_all(&mut world, &report);
    }
    assert!(world.stats(5).joins_sent > 4 && world.nodes[&5].live_count() == 1);
    world.expect_no_unreachable_address();
}

/// The challenge names no holder, so a duplicate that responded to it would replace the member.
#[test]
fn a_replayed_challenge_evicts_no_member_and_is_not_amplified() {
    let mut world = World::new();
    (1..MEMBER).for_each(|member| world.start_in_epoch(member, member, EPOCH));
    world.join_all();
    world.start_in_epoch(MEMBER, MEMBER, EPOCH);
    let (challenge, _) = race_join(&mut world, MEMBER);
    replay_to_all(&mut world, &challenge);
    expect_member_undisturbed(&world);

    world.start_in_epoch(MEMBER, RIVAL, EPOCH + 1);
    world.join(RIVAL, SILENT_SEED);
    assert_eq!(world.inject(RIVAL, 1, &challenge.bytes), Err(PacketError::WrongReceiver));
    replay_to_all(&mut world, &challenge);
    expect_member_undisturbed(&world);

    world.nodes.retain(|&address, _| address < MEMBER);
    world.start_in_epoch(MEMBER, SUCCESSOR, EPOCH + 2);
    world.join(SUCCESSOR, 1);
    replay_to_all(&mut world, &challenge);
    assert!(is_listed_at(&world, SUCCESSOR));
}

#[test]
fn a_replayed_challenge_that_names_a_holder_evicts_no_member_and_is_not_amplified() {
    for epoch in RIVAL_EPOCHS {
        let mut world = cluster();
        world.far = Some(MEMBER);
        world.start_in_epoch(MEMBER, RIVAL, epoch);
        let (challenge, _) = race_join(&mut world, RIVAL);
        replay_to_all(&mut world, &challenge);
        expect_member_undisturbed(&world);
        assert_eq!(world.nodes[&RIVAL].lifecycle(), Lifecycle::IdLost);

        world.nodes.retain(|&address, _| address < MEMBER);
        world.start_in_epoch(MEMBER, SUCCESSOR, epoch);
        let (challenge, _) = race_join(&mut world, SUCCESSOR);
        world.join(SUCCESSOR, 1);
        replay_to_all(&mut world, &challenge);
        assert!(is_listed_at(&world, SUCCESSOR));
    }
}

/// Each replayed `JoinRequired` yields a join request, and that yields an address report. The
/// outsider completes many such rounds before the first challenge reaches the distant node.
#[test]
fn join_requests_that_an_outsider_provokes_neither_move_nor_lock_out_a_node() {
    let mut world = cluster();
    world.nodes.remove(&MEMBER);
    world.start_in_epoch(MEMBER, RIVAL, EPOCH + 1);
    world.far = Some(RIVAL);
    world.clear_traffic();
    let now = world.now;
    world.node(RIVAL).add_saved_peer(id(1), 1, now).unwrap();
    while !world.recorded.iter().any(|sent| sent.from == RIVAL) {
        world.run_millis(1);
    }
    let ping = world.recorded.iter().find(|sent| sent.from == RIVAL).unwrap().clone();
    let replies = world.provoke(1, OUTSIDER, &ping.bytes);
    let demand = find(&replies, |it| matches!(it, Message::JoinRequired(_))).unwrap();
    for _ in 0..1_000 {
        for join in world.provoke(RIVAL, OUTSIDER, &demand.bytes) {
            let replies = world.provoke(1, OUTSIDER, &join.bytes);
            for reply in replies.iter().filter(|sent| sent.to == OUTSIDER) {
                let _ = world.inject(RIVAL, 1, &reply.bytes);
            }
        }
        world.run_millis(2);
    }
    world.expect_no_unreachable_address();
    assert!(is_listed_at(&world, RIVAL));
}

type MessageKind = Option<Discriminant<Message<u16>>>;

/// An outsider that keeps the first and the latest packet of each kind from each node, including
/// the replies to its own replays.
#[derive(Default)]
struct Replayer {
    packets: Vec<[Sent; 2]>,
    positions: HashMap<(u16, MessageKind), usize>,
}

impl Replayer {
    fn capture(&mut self, world: &mut World) {
        for sent in std::mem::take(&mut world.recorded) {
            let kind = (sent.from, sent.message().as_ref().map(discriminant));
            let position = *self.positions.entry(kind).or_insert(self.packets.len());
            match self.packets.get_mut(position) {
                Some([_, latest]) => *latest = sent,
                None => self.packets.push([sent.clone(), sent]),
            }
        }
    }

    /// Sends all packets to all nodes five times a second, in turn from their original source and
    /// from the outsider's address.
    fn run(&mut self, world: &mut World, seconds: u64) {
        let nodes: Vec<u16> = world.nodes.keys().copied().collect();
        for turn in 0..seconds * 5 {
            self.capture(world);
            for sent in self.packets.iter().flatten() {
                let from = if turn % 2 == 0 { sent.from } else { OUTSIDER };
                nodes.iter().for_each(|&to| _ = world.inject(to, from, &sent.bytes));
            }
            world.run_millis(200);
        }
    }
}

/// Replays fill the duplicate's table, as if it were a member.
#[test]
fn a_duplicate_that_has_received_replays_still_gives_way_to_the_member() {
    let mut world = cluster();
    let welcome = find(&world.recorded, |it| matches!(it, Message::Welcome(_))).unwrap();
    world.start_in_epoch(MEMBER, RIVAL, EPOCH + 1);
    world.inject(RIVAL, 1, &welcome.bytes).unwrap();
    assert!(world.nodes[&RIVAL].live_count() > 1);
    world.join(RIVAL, 1);
    world.run(5);
    expect_member_undisturbed(&world);
    assert_eq!(world.nodes[&RIVAL].lifecycle(), Lifecycle::IdLost);
}

/// The duplicate responds to the member's requests, and its responses carry its own record.
#[test]
fn requests_that_are_redirected_to_a_duplicate_evict_no_member() {
    let mut world = cluster();
    let requests = std::mem::take(&mut world.recorded);
    world.start_in_epoch(MEMBER, RIVAL, EPOCH + 1);
    for request in requests.iter().filter(|sent| sent.from != MEMBER) {
        for response in world.provoke(RIVAL, OUTSIDER, &request.bytes) {
            (1..=MEMBER).for_each(|to| _ = world.inject(to, RIVAL, &response.bytes));
        }
    }
    world.run(5);
    expect_member_undisturbed(&world);
}

/// The relay's nack reaches the duplicate before the response of the distant member.
#[test]
fn forged_port_unreachable_messages_do_not_let_a_duplicate_evict_a_responsive_member() {
    for epoch in RIVAL_EPOCHS {
        let mut world = cluster();
        world.far = Some(MEMBER);
        world.start_in_epoch(MEMBER, RIVAL, epoch);
        world.clear_traffic();
        world.join(RIVAL, 1);
        assert!(run_with_forged_icmp(&mut world, MEMBER, 3_000) > 0);
        expect_member_undisturbed(&world);
        assert_eq!(world.nodes[&RIVAL].lifecycle(), Lifecycle::IdLost);
    }
}

#[test]
fn replays_neither_let_a_duplicate_in_nor_keep_it_out_after_the_member_has_left() {
    for epoch in RIVAL_EPOCHS {
        let (mut world, mut replayer) = (cluster(), Replayer::default());
        world.start_in_epoch(MEMBER, RIVAL, epoch);
        world.join(RIVAL, 1);
        replayer.run(&mut world, 5);
        expect_member_undisturbed(&world);
        assert_eq!(world.nodes[&RIVAL].lifecycle(), Lifecycle::IdLost);
        assert!(!world.events.contains(&(RIVAL, Event::IdDefended { other_address: MEMBER })));

        let now = world.now;
        world.node(MEMBER).leave(now);
        replayer.run(&mut world, 5);
        assert!(is_listed_at(&world, RIVAL), "epoch {epoch}");
        world.expect_no_unreachable_address();
    }
}

/// The responses say that the ID is free, but a new process has taken it since.
#[test]
fn replayed_responses_do_not_return_a_lost_id() {
    let mut world = cluster();
    world.start_in_epoch(MEMBER, RIVAL, EPOCH + 1);
    world.join(RIVAL, 1);
    world.run(2);
    let query = find(&world.recorded, |it| matches!(it, Message::IdQuery(_))).unwrap();
    // The loser is paused while the member restarts, so only the outsider gets the response.
    let loser = world.nodes.remove(&RIVAL).unwrap();
    let now = world.now;
    world.node(MEMBER).leave(now);
    world.run(2);
    let replies = world.provoke(1, OUTSIDER, &query.bytes);
    let status = find(&replies, |it| matches!(it, Message::IdStatus(_))).unwrap();
    world.start_in_epoch(MEMBER, MEMBER, EPOCH + 2);
    world.join(MEMBER, 1);
    world.run(2);
    world.nodes.insert(RIVAL, loser);
    // The members are not asked before the replay, which finds the loser in its next round.
    let now = world.now;
    world.node(RIVAL).handle_timeout(now);
    world.inject(RIVAL, 1, &status.bytes).unwrap();
    assert_eq!(world.nodes[&RIVAL].lifecycle(), Lifecycle::IdLost);
}

/// Each replayed record of the predecessor starts a check, and the outsider relays no ping.
#[test]
fn replayed_records_do_not_lock_out_a_successor_in_an_earlier_epoch() {
    let mut world = cluster();
    let recorded = std::mem::take(&mut world.recorded);
    let mut welcomes =
        recorded.iter().filter(|it| matches!(it.message(), Some(Message::Welcome(_))));
    let welcome = welcomes.find(|sent| sent.to == MEMBER).unwrap();
    world.nodes.remove(&MEMBER);
    world.run(15);
    world.start_in_epoch(MEMBER, SUCCESSOR, 0);
    world.join(SUCCESSOR, 1);
    for _ in 0..2_000 {
        world.inject(SUCCESSOR, OUTSIDER, &welcome.bytes).unwrap();
        world.run_millis(1);
    }
    assert!(world.recorded.iter().any(|sent| sent.to == OUTSIDER), "no check was started");
    assert!(is_listed_at(&world, SUCCESSOR));
}

/// Each replay has a source address of its own, so that delayed replies are counted too.
#[test]
fn no_replayed_packet_is_amplified_more_than_threefold_to_a_spoofed_source() {
    let (mut world, mut replayer) = (cluster(), Replayer::default());
    world.start_in_epoch(MEMBER, RIVAL, EPOCH - 1);
    race_join(&mut world, RIVAL);
    world.start_in_epoch(5, 5, EPOCH);
    race_join(&mut world, 5);
    world.start_in_epoch(6, 6, EPOCH);
    let now = world.now;
    world.node(6).add_saved_peer(id(1), SILENT_SEED, now).unwrap();
    replayer.run(&mut world, 1);
    world.nodes.remove(&3);
    replayer.run(&mut world, 3);
    let kinds: HashSet<_> = replayer.positions.keys().map(|(_, kind)| kind).collect();
    assert!(kinds.len() >= 13, "{kinds:?}");

    let nodes: Vec<u16> = world.nodes.keys().copied().collect();
    let mut allowed = BTreeMap::new();
    for sent in replayer.packets.iter().flatten() {
        for &to in &nodes {
            let victim = 1_000 + allowed.len() as u16;
            allowed.insert(victim, (3 * sent.bytes.len(), sent));
            let _ = world.inject(to, victim, &sent.bytes);
        }
    }
    world.run(30);
    for reply in &world.recorded {
        let Some((left, replayed)) = allowed.get_mut(&reply.to) else { continue };
        assert!(reply.bytes.len() <= *left, "{:?}: {:?}", replayed.message(), reply.message());
        *left -= reply.bytes.len();
    }
}
