//! A node reconnects to the peers that it has lost, but not to another cluster.

use std::time::Duration;

use swim_protocol::driver::SnapshotRecord;
use swim_protocol::internals::LOST_PEER_TIMEOUT;
use swim_protocol::storage::MAX_LOST_PEERS;
use swim_protocol::wire::{KnownTargetState, Message, Nack, NackReason, Ping};
use swim_protocol::{Config, Event, Identity, Status};

use crate::harness::probes::*;
use crate::harness::*;

const MINUTE: u64 = 60_000;
/// The ID of the node that takes over the address of `C`.
const SUCCESSOR: u16 = 50;

// Reconnecting to lost and saved peers, and the contents of snapshots.

/// Returns a configuration in which tombstones expire after a minute.
fn short_tombstones() -> Config {
    passive().with_tombstone_timeout(Duration::from_secs(60))
}

/// Returns the next reconnect ping from `A` to `member`.
fn next_reconnect_ping(world: &mut World, member: u16) -> (Sent, Ping) {
    let sent = world.next(|sent| sent.from == A && sent.to == member && sent.ping().is_some());
    let ping = sent.ping().expect("it was looked for");
    (sent, ping)
}

fn reconnect_attempts(world: &mut World, millis: u64) -> Vec<Sent> {
    world.run(millis);
    let pings = world.sent().into_iter().filter(|sent| sent.from == A && sent.ping().is_some());
    pings.collect()
}

#[test]
fn dead_members_are_contacted_after_their_tombstones_expired() {
    let mut world = alone_with(short_tombstones(), &[B, C]);
    world.gossip(A, &[alive(C, 7)]);
    world.report_dead(A, &[C]);
    world.run(61_000);
    assert_eq!(world.status(A, C), None);
    world.sent();
    let (sent, ping) = next_reconnect_ping(&mut world, C);
    assert_eq!(
        (ping.target, ping.known_state),
        (id(C), Some(KnownTargetState { incarnation: at(7), status: Status::Dead }))
    );
    assert!(sent.about(A).is_some_and(|update| update.info.is_some()), "it introduces itself");
}

/// A node that has been suspended since before the death still reports the member as alive.
#[test]
fn a_dead_member_that_was_forgotten_does_not_join_again_because_of_old_gossip() {
    let mut world = alone_with(short_tombstones(), &[B, C]);
    world.gossip(A, &[alive(C, 7)]);
    world.report_dead(A, &[C]);
    world.run(61_000);
    assert_eq!(world.status(A, C), None);
    world.events(A);
    world.gossip_from(B, A, &[alive(C, 7)]);
    world.gossip_from(B, A, &[suspect(C, 7, B)]);
    assert_eq!((world.status(A, C), world.events(A)), (None, vec![]));
    let known_state = Some(KnownTargetState { incarnation: at(7), status: Status::Dead });
    let asked = world.sent().into_iter().filter(|sent| sent.to == C).filter_map(|it| it.ping());
    assert!(asked.into_iter().any(|ping| ping.known_state == known_state), "it could refute");
    world.gossip_from(B, A, &[alive(C, 8)]);
    assert_eq!(world.events(A), [Event::MemberJoined(id(C))]);
}

#[test]
fn a_lost_peer_that_responds_refutes_its_death_and_both_synchronize() {
    let mut world = cluster(short_tombstones(), &[A, B, C, D]);
    // Create two halves that have declared each other dead.
    world.lose(|sent| {
        sent.at < swim_protocol::Instant::from_secs(1_280) && (sent.from < C) != (sent.to < C)
    });
    for (node, others) in [(A, [C, D]), (B, [C, D]), (C, [A, B]), (D, [A, B])] {
        world.report_dead(node, &others);
    }
    world.run(150_000);
    assert_eq!([(A, C), (A, D), (C, A), (C, B)].map(|(a, b)| world.status(a, b)), [None; 4]);
    assert_eq!(world.stats(A).reconnects_acked, 0);
    world.run(150_000);
    let all: u64 = [A, B, C, D].map(|node| world.stats(node).reconnects_acked).iter().sum();
    assert!(all > 0);
    for node in [A, B, C, D] {
        assert_eq!(world.node(node).live_count(), 4, "{node}");
    }
}

#[test]
fn members_that_left_or_returned_are_not_contacted_as_lost_peers() {
    let mut world = alone_with(short_tombstones(), &[B, C, D]);
    world.report_dead(A, &[B, C]);
    world.gossip(A, &[alive(C, 1), left(B, 0), left(D, 0)]);
    let has_departed = |record: &_| matches!(record, SnapshotRecord::Departed { .. });
    let running = saved_peers(&world).into_iter().filter(|record| !has_departed(record));
    assert_eq!(running.count(), 2, "itself and C");
    world.add_stub(C);
    world.run(61_000);
    world.sent();
    // `C` gets only probes.
    let pings = reconnect_attempts(&mut world, 600_000);
    assert!(pings.len() <= 1 && pings.iter().all(|sent| sent.to == C), "{pings:?}");
}

#[test]
fn lost_peers_are_limited_and_the_rest_is_counted() {
    let members: Vec<u16> = (2..52).collect();
    let mut world = World::<64, 0>::empty(short_tombstones());
    world.start(A);
    world.introduce(A, &members);
    world.report_dead(A, &members[..40]);
    assert_eq!(world.stats(A).lost_peers_full, 40 - MAX_LOST_PEERS as u64);
    assert_eq!(saved_peers(&world).len(), 1 + 50, "all have a row");
    world.run(70_000);
    assert_eq!(world.stats(A).reaped, 40);
    assert_eq!(saved_peers(&world).len(), 1 + 10 + MAX_LOST_PEERS);
    // With eleven live members, the node makes one attempt every ten seconds on average.
    let reconnect_attempts = world.stats(A).reconnects;
    world.run(1_600_000);
    assert!((140..180).contains(&(world.stats(A).reconnects - reconnect_attempts)));
}

#[test]
fn saved_peers_are_pinged_soon_after_the_start() {
    let mut world = world(quiet());
    world.start(A);
    world.start(B);
    world.events(A);
    assert!(world.node(A).is_alone());
    assert!(world.act(A, |twin, now| twin.add_saved_peer(B, now)));
    let (sent, ping) = next_reconnect_ping(&mut world, B);
    assert!(millis(world.now, sent.at) == 0 && ping.known_state.is_none());
    world.run(1_000);
    assert_eq!((world.stats(A).reconnects, world.stats(A).reconnects_acked), (1, 1));
    assert_eq!(
        (world.known(A, B), world.known(B, A)),
        (Some((Status::Alive, 0)), Some((Status::Alive, 0)))
    );
    assert!(!world.node(A).is_alone());
    assert_eq!(world.events(A), [Event::MemberJoined(id(B))]);
}

#[test]
fn known_members_are_not_added_to_the_limited_list_of_saved_peers() {
    let mut world = alone_with(passive(), &[B, C]);
    world.gossip(A, &[left(C, 0)]);
    for settled in [A, B, C] {
        assert!(!world.act(A, |twin, now| twin.add_saved_peer(settled, now)), "{settled}");
    }
    for member in 0..MAX_LOST_PEERS as u16 {
        assert!(world.act(A, |twin, now| twin.add_saved_peer(100 + member, now)));
        assert!(world.act(A, |twin, now| twin.add_saved_peer(100 + member, now)), "as it was");
    }
    assert!(!world.act(A, |twin, now| twin.add_saved_peer(200, now)), "all have yet to be tried");
    next_reconnect_ping(&mut world, 100);
    assert!(world.act(A, |twin, now| twin.add_saved_peer(200, now)));
}

/// The members that are listed as live may all have new addresses, while one that is listed as dead
/// may still have its old address.
#[test]
fn an_isolated_node_contacts_lost_peers_at_the_join_interval() {
    let [in_contact, isolated] = [false, true].map(|isolated| {
        let mut world = alone_with(quiet(), &[B, C, D]);
        world.report_dead(A, &[D]);
        if !isolated {
            world.add_stub(B);
            world.add_stub(C);
        }
        world.run(40_000);
        assert_eq!(world.node(A).is_isolated(), isolated);
        world.sent();
        world.run(60_000);
        world
            .sent()
            .iter()
            .filter(|sent| (isolated || sent.to == D) && sent.ping().is_some())
            .count()
    });
    assert!(in_contact <= 8 && isolated >= 12, "{in_contact} {isolated}");
}

/// The node makes four attempts per join interval, which backs off to one attempt every 2.5 s.
#[test]
fn a_node_that_is_alone_contacts_saved_peers_at_the_join_interval() {
    let mut world = world(quiet());
    world.start(A);
    assert!((100..116).all(|member| world.act(A, |twin, now| twin.add_saved_peer(member, now))));
    let early = reconnect_attempts(&mut world, 20_000);
    let mut tried: Vec<u16> = early.iter().take(MAX_LOST_PEERS).map(|sent| sent.to).collect();
    tried.sort_unstable();
    assert_eq!(tried, (100..116).collect::<Vec<_>>(), "each has its turn");
    assert!((15..30).contains(&early.len()), "{}", early.len());
    world.run(100_000);
    world.sent();
    let late = reconnect_attempts(&mut world, 250_000);
    assert!((80..125).contains(&late.len()), "{}", late.len());
}

/// A node that has members contacts saved peers at the faster rate only until it has tried each
/// once.
#[test]
fn a_node_with_members_contacts_saved_peers_at_the_reconnect_interval() {
    let mut world = alone_with(passive(), &[B, C]);
    assert!((100..116).all(|member| world.act(A, |twin, now| twin.add_saved_peer(member, now))));
    assert!((15..24).contains(&reconnect_attempts(&mut world, 30_000).len()));
    assert!((7..14).contains(&reconnect_attempts(&mut world, 100_000).len()));
}

#[test]
#[ignore = "slow"]
fn saved_peers_expire() {
    let mut world = world(passive());
    world.start(A);
    assert!(world.act(A, |twin, now| twin.add_saved_peer(B, now)));
    world.run(LOST_PEER_TIMEOUT.as_millis() as u64 - 1);
    assert_eq!(world.stats(A).lost_peers_expired, 0);
    world.run(20_000);
    assert_eq!(world.stats(A).lost_peers_expired, 1);
    world.sent();
    assert_eq!(reconnect_attempts(&mut world, 600_000).len(), 0);
}

#[test]
fn without_a_reconnect_interval_lost_peers_are_contacted_only_for_the_initial_sync() {
    let mut world = world(Config::lan().with_reconnect_interval(Duration::ZERO));
    world.start(A);
    world.start(B);
    for peer in [B, C] {
        assert!(world.act(A, |twin, now| twin.add_saved_peer(peer, now)));
    }
    world.run(5_000);
    assert_eq!((world.node(A).is_synchronized(), world.node(A).live_count()), (true, 2));
    world.kill(B);
    world.until_dead(A, B);
    world.sent();
    assert_eq!(reconnect_attempts(&mut world, 600_000).len(), 0);
}

#[test]
fn a_snapshot_has_the_node_its_members_and_its_lost_peers() {
    let mut world = world(passive());
    let identity = Identity::new(id(A), A).with_epoch(5);
    world.start_as(A, identity);
    world.introduce(A, &[B, C, D]);
    world.report_dead(A, &[C]);
    world.gossip(A, &[left(D, 0)]);
    assert!(world.act(A, |twin, now| twin.add_saved_peer(E, now)));
    let mut records = saved_peers(&world);
    let local = SnapshotRecord::Local { id: id(A), incarnation: at(5 << 16) };
    assert_eq!(records.remove(0), local);
    records.sort_by_key(|record| match record {
        SnapshotRecord::Member { address, .. } | SnapshotRecord::Departed { address, .. } => {
            *address
        }
        _ => 0,
    });
    let member =
        |address, generation| SnapshotRecord::Member { id: id(address), address, generation };
    let departed = SnapshotRecord::Departed { id: id(D), address: D };
    assert_eq!(records, [member(B, Some(0)), member(C, None), departed, member(E, None)]);
}

#[test]
fn a_seed_is_joined_again_only_when_its_member_is_gone() {
    let mut world = cluster(Config::lan(), &[B, C]);
    world.start(A);
    world.join(A, B);
    world.run(60_000);
    assert_eq!(world.stats(A).joins_sent, 1);
    world.kill(B);
    world.run(120_000);
    assert!(world.stats(A).joins_sent > 1);
}

// A node of another cluster takes over a dead member's address, and there are no keys or labels to
// tell the clusters apart.

/// Creates two clusters, one of `A`, `B` and `C` and one of `D` and `E`.
fn two_clusters() -> World {
    let mut world = cluster(Config::lan(), &[A, B, C]);
    [D, E].into_iter().for_each(|node| world.start(node));
    world.fill_tables(&[D, E]);
    world
}

/// Kills `C` and starts a different node at its address `after` milliseconds later.
fn replace(world: &mut World, after: u64) {
    world.kill(C);
    world.run(after);
    world.start_as(C, Identity::new(id(SUCCESSOR), C));
}

fn live_counts<const NODES: usize>(world: &World, nodes: [u16; NODES]) -> [usize; NODES] {
    nodes.map(|node| world.node(node).live_count())
}

#[test]
#[ignore = "slow"]
fn two_clusters_stay_separate_if_one_inherits_an_address_of_the_other() {
    for after in [0, 1_000, 5_000, 20 * MINUTE] {
        let mut world = two_clusters();
        world.run(2_000);
        replace(&mut world, after);
        world.join(C, D);
        world.run(10 * MINUTE);
        assert_eq!(live_counts(&world, [A, B, C, D, E]), [2, 2, 3, 3, 3], "after {after} ms");
    }
}

/// Before it declares `B` dead, `A` asks a relay to ping `B`. The only relay is `C`, whose
/// address has been taken over, and the request carries gossip.
#[test]
fn a_ping_request_to_an_inherited_address_does_not_merge_two_clusters() {
    let mut world = cluster(idle(), &[A, B, C]);
    [D, E].into_iter().for_each(|node| world.start(node));
    world.fill_tables(&[D, E]);
    replace(&mut world, 0);
    world.join(C, D);
    world.run(1_000);
    world.kill(B);
    world.gossip(A, &[accused(B, 0, &[77, 78])]);

    assert_eq!(world.next(|sent| sent.request().is_some()).to, C);
    // Give the following requests something to gossip.
    world.act(A, |twin, now| twin.set_metadata(b"new", now)).expect("the metadata fits");
    world.until_dead(A, B);

    assert_eq!([C, D, E].map(|node| world.status(node, A)), [None; 3]);
    assert_eq!([SUCCESSOR, D, E].map(|member| world.status(A, member)), [None; 3]);
}

/// The seed's host name is still being resolved, or the seed does not respond yet.
#[test]
#[ignore = "slow"]
fn a_new_node_waits_for_its_seed() {
    for is_known in [false, true] {
        let mut world = two_clusters();
        replace(&mut world, 5_000);
        match is_known {
            true => world.join(C, 99),
            false => world.act(C, |twin, now| twin.start_discovery(now)),
        }
        world.run(5 * MINUTE);
        assert_eq!(live_counts(&world, [A, B, C]), [2, 2, 1]);
        world.join(C, D);
        world.run(5 * MINUTE);
        assert_eq!(live_counts(&world, [A, B, C, D, E]), [2, 2, 3, 3, 3]);
    }
}

/// All nodes have restarted with saved peers, and none has its old address.
#[test]
#[ignore = "slow"]
fn a_cluster_that_restarted_at_swapped_addresses_reconverges_through_a_seed() {
    for (count, distance) in (3..9).flat_map(|count| (1..count).map(move |it| (count, it))) {
        let mut world = world(Config::lan());
        let names = 1..=count;
        for name in names.clone() {
            let address = (name + distance - 1) % count + 1;
            world.start_as(address, Identity::new(id(name), address));
            for other in names.clone() {
                let _ = world.act(address, |twin, now| twin.add_saved_peer(other, now));
            }
        }
        (2..=count).for_each(|node| world.join(node, 1));
        world.run(MINUTE);
        let counts: Vec<_> = names.map(|node| world.node(node).live_count()).collect();
        assert_eq!(counts, vec![usize::from(count); counts.len()], "{distance} further");
    }
}

#[test]
fn a_ping_for_another_id_merges_nothing_and_is_nacked_only_if_its_target_is_live() {
    for (status, nacks) in [(Status::Alive, 1), (Status::Suspect, 1), (Status::Dead, 0)] {
        let mut world = alone_with(passive(), &[]);
        let known_state = Some(KnownTargetState { incarnation: at(0), status });
        let ping = Message::Ping(Ping { seq: 7, target: id(C), known_state, digest: None });
        world.inject(A, B, Some(ping), &[alive(B, 0), alive(D, 0)]).unwrap();
        let replies: Vec<_> = world.sent().iter().map(Sent::nack).collect();
        assert_eq!(replies, vec![Some(Nack { seq: 7, reason: NackReason::WrongTarget }); nacks]);
        assert!(world.node(A).is_alone());
    }
}

/// Returns the snapshot of `A` without the absences that a long tolerance adds.
fn saved_peers<const MEMBERS: usize, const METADATA: usize>(
    world: &World<MEMBERS, METADATA>,
) -> Vec<SnapshotRecord<u16>> {
    let mut records = world.node(A).snapshot();
    records.retain(|record| !matches!(record, SnapshotRecord::Absent { .. }));
    records
}
