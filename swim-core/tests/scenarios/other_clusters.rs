//! A node of another cluster takes over a dead member's address, and there are no keys or labels to
//! tell the clusters apart.

use std::time::Duration;

use swim_protocol::{Config, Event, Identity};

use crate::harness::*;
use crate::probe_fixtures::*;

const MINUTE: u64 = 60_000;

/// The ID of the node that takes over the address of `C`.
const SUCCESSOR: u16 = 50;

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

/// Before it declares `B` dead, `A` asks a relay to ping `B` (R8). The only relay is `C`, whose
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
    world.until(A, Event::MemberDead(id(B)));

    assert!(!world.node(A).is_alone(), "a node that is alone may join any cluster");
    assert_eq!([C, D, E].map(|node| world.status(node, A)), [None; 3]);
    assert_eq!([SUCCESSOR, D, E].map(|member| world.status(A, member)), [None; 3]);
}

/// The seed's host name is still being resolved, or the seed does not respond yet.
#[test]
fn a_new_node_waits_for_its_seed() {
    for is_known in [false, true] {
        let mut world = two_clusters();
        replace(&mut world, 5_000);
        match is_known {
            true => world.join(C, 99),
            false => world.act(C, |twin, _| twin.expect_seeds(true)),
        }
        world.run(5 * MINUTE);
        assert_eq!(live_counts(&world, [A, B, C]), [2, 2, 1]);
        world.join(C, D);
        world.run(5 * MINUTE);
        assert_eq!(live_counts(&world, [A, B, C, D, E]), [2, 2, 3, 3, 3]);
    }
}

#[test]
fn a_member_that_was_replaced_under_another_name_is_found_without_seeds() {
    for after in [0, 1_000, 5_000, 20 * MINUTE] {
        let mut world = cluster(Config::lan(), &[A, B, C]);
        replace(&mut world, after);
        world.run(MINUTE);
        assert_eq!(live_counts(&world, [A, B, C]), [3; 3], "after {after} ms");
    }
}

/// The node has lost its whole cluster, whose members were replaced one by one.
#[test]
fn a_single_node_without_a_seed_is_found_by_any_cluster() {
    let mut world = cluster(Config::lan(), &[A, C]);
    [D, E].into_iter().for_each(|node| world.start(node));
    world.fill_tables(&[D, E]);
    replace(&mut world, MINUTE);
    world.lose(|sent| {
        sent.at < swim_protocol::Instant::from_secs(1_100) && (sent.from == A || sent.to == A)
    });
    world.join(C, D);
    world.run(5 * MINUTE);
    assert_eq!(live_counts(&world, [A, C, D, E]), [4; 4]);
}

/// During the partition, the members of one half swap their addresses.
#[test]
fn halves_of_a_cluster_find_each_other_at_swapped_addresses() {
    let mut world = cluster(Config::lan(), &[A, B, C, D]);
    let end = world.now.saturating_add(Duration::from_secs(1_800));
    world.lose(move |sent| sent.at < end && (sent.from < C) != (sent.to < C));
    world.run(MINUTE);
    for (address, name) in [(C, D), (D, C)] {
        world.kill(address);
        world.start_as(address, Identity::new(id(name), address));
    }
    world.join(C, D);
    world.run_to(end);
    assert_eq!(live_counts(&world, [A, B, C, D]), [2; 4]);
    world.run(3 * MINUTE);
    assert_eq!(live_counts(&world, [A, B, C, D]), [4; 4]);
}

/// `C` returns at the address of `B`, in a new cluster and with no knowledge of its former one.
#[test]
fn a_member_known_to_only_one_side_merges_both_clusters() {
    let mut world = cluster(Config::lan(), &[A, B, C, D]);
    [B, C].into_iter().for_each(|dead| world.kill(dead));
    world.run(MINUTE);
    world.start_as(B, Identity::new(id(C), B));
    world.start(E);
    world.join(B, E);
    world.run(5 * MINUTE);
    assert_eq!(live_counts(&world, [A, B, D, E]), [4; 4]);
}

/// All nodes have restarted with saved peers, and none has its old address.
#[test]
fn a_cluster_that_restarted_at_swapped_addresses_reconverges() {
    for (count, distance) in (3..9).flat_map(|count| (1..count).map(move |it| (count, it))) {
        let mut world = world(Config::lan());
        let names = 1..=count;
        for name in names.clone() {
            let address = (name + distance - 1) % count + 1;
            world.start_as(address, Identity::new(id(name), address));
            for other in names.clone() {
                let _ = world.act(address, |twin, now| twin.add_lost_peer(other, now));
            }
        }
        world.run(MINUTE);
        let counts: Vec<_> = names.map(|node| world.node(node).live_count()).collect();
        assert_eq!(counts, vec![usize::from(count); counts.len()], "{distance} further");
    }
}
