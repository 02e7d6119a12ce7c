//! An outsider that is faster than the network: it sees each packet when it is sent, and gets its
//! replays and forged ICMP errors in before that packet arrives. It drops and changes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use swim_protocol::Instant;
use swim_protocol::wire::Message;
use swim_sim::{SimStorage, storage};

use crate::harness::{OUTSIDER, Sent, World, id};

const SECOND: Duration = Duration::from_secs(1);
const SERVER: SimStorage = storage::server(32, 0);
/// A device has four relay slots, of which one requester gets two.
const DEVICE: SimStorage = storage::embedded(32, 0);
const VICTIM: u16 = 3;

fn cluster(count: u16, storage: SimStorage, run: u64) -> World {
    let mut world = World::new();
    world.storage = storage;
    world.latency = Duration::from_millis(5);
    world.skip_secrets(run * 101);
    for member in 1..=count {
        world.start_in_epoch(member, member, 1);
        world.run_millis(130);
    }
    world.join_all();
    world.recorded.clear();
    world
}

/// An error for the victim starts the first stage, and errors for the relays end all three before
/// the victim's ack can arrive.
#[test]
fn forged_errors_for_relays_get_no_responsive_member_suspected() {
    for storage in [SERVER, DEVICE] {
        let mut world = cluster(12, storage, 0);
        let mut attacked_until = BTreeMap::new();
        let end = world.now + 10 * SECOND;
        while world.now < end {
            for sent in world.next_packets() {
                let until = attacked_until.entry(sent.from).or_insert(world.now);
                let is_attacked = world.now < *until;
                if sent.to == VICTIM && !is_attacked {
                    *until = world.now + Duration::from_millis(8);
                }
                if (sent.to == VICTIM) != is_attacked {
                    world.report_unreachable(sent.from, sent.to, &sent.bytes);
                }
            }
        }
        assert!(world.stats(1).probes_indirect > 0);
        world.expect_no_suspicion();
    }
}

#[test]
fn replayed_ping_reqs_do_not_hide_a_crash() {
    check_detection(&[5], 1);
}

#[test]
#[ignore = "slow"]
fn replayed_ping_reqs_do_not_hide_a_crash_at_any_size() {
    check_detection(&[3, 5, 8], 3);
    check_detection(&[30], 1);
}

fn check_detection(sizes: &[u16], runs: u64) {
    let mut slowest = Duration::ZERO;
    for &count in sizes {
        for (kind, storage) in [("servers", SERVER), ("devices", DEVICE)] {
            for forges_for in [20 * SECOND, 100 * SECOND] {
                let worlds = (0..runs).map(|run| cluster(count, storage, run));
                let times = Vec::from_iter(worlds.map(|world| detection_time(world, forges_for)));
                println!("{count} {kind}, errors for {forges_for:?}: {times:.1?}");
                slowest = times.into_iter().fold(slowest, Duration::max);
            }
        }
    }
    assert!(slowest <= 12 * SECOND, "{slowest:?}");
}

/// Returns the time until no member lists the victim, up to 40 s. It crashes after 25 s.
///
/// The outsider collects ping-reqs by forging errors for other members' pings. After the crash, it
/// fills a relay's slots just ahead of each ping-req for the victim. The test decrypts packets only
/// to select them.
fn detection_time(mut world: World, forges_for: Duration) -> Duration {
    let forges_until = world.now + forges_for;
    let crash_at = world.now + 25 * SECOND;
    let mut requests = Vec::new();
    while is_victim_listed(&world) && world.now < crash_at + 40 * SECOND {
        if world.now >= crash_at {
            world.nodes.remove(&VICTIM);
        }
        attack_next_packets(&mut world, forges_until, &mut requests);
    }
    world.now - crash_at
}

/// Forges errors for the probes among the other members, and replays the recorded `requests`
/// whenever one asks about the victim.
fn attack_next_packets(world: &mut World, forges_until: Instant, requests: &mut Vec<Sent>) {
    for sent in world.next_packets() {
        if sent.from == VICTIM || sent.to == VICTIM {
            continue;
        }
        match sent.message() {
            Some(Message::Ping(ping)) if ping.digest.is_some() && world.now < forges_until => {
                world.report_unreachable(sent.from, sent.to, &sent.bytes);
            }
            Some(Message::PingRequest(request)) => {
                if request.target == id(VICTIM) {
                    fill_slots(world, &sent, requests);
                }
                requests.push(sent);
            }
            _ => {}
        }
    }
}

/// Replays the newest requests from their own sources, and `next` from other addresses.
fn fill_slots(world: &mut World, next: &Sent, requests: &[Sent]) {
    for address in OUTSIDER..OUTSIDER + 6 {
        let _ = world.inject(next.to, address, &next.bytes);
    }
    for old in requests.iter().rev().filter(|old| old.to == next.to).take(32) {
        let _ = world.inject(old.to, old.from, &old.bytes);
    }
}

/// Returns the refutations in the two minutes after the link between 1 and the victim has broken.
fn refutations(mut world: World, forges_for: Duration) -> u64 {
    let (forges_until, breaks_at) = (world.now + forges_for, world.now + 25 * SECOND);
    let mut requests = Vec::new();
    while world.now < breaks_at + 120 * SECOND {
        if world.now >= breaks_at {
            world.broken_link = [1, VICTIM];
        }
        attack_next_packets(&mut world, forges_until, &mut requests);
    }
    world.stats(VICTIM).refutations
}

#[test]
fn replayed_ping_reqs_and_a_broken_link_cause_no_suspicion() {
    assert_eq!(refutations(cluster(5, DEVICE, 0), 200 * SECOND), 0);
}

#[test]
#[ignore = "slow"]
fn replayed_ping_reqs_and_a_broken_link_cause_no_suspicion_at_any_size() {
    for (kind, storage) in [("servers", SERVER), ("devices", DEVICE)] {
        for (count, run) in [(3, 0), (5, 1), (5, 2), (8, 0), (8, 1)] {
            for forges_for in [20 * SECOND, 200 * SECOND] {
                let refutations = refutations(cluster(count, storage, run), forges_for);
                assert_eq!(refutations, 0, "{count} {kind}, errors for {forges_for:?}");
            }
        }
    }
}

fn is_victim_listed(world: &World) -> bool {
    let mut rows = world.nodes.values().filter_map(|node| node.member(id(VICTIM)));
    rows.any(|row| row.status.is_live())
}

/// With a replay window for each sender, the copy would get the response, and the original would be
/// discarded.
#[test]
fn an_early_copy_from_another_address_does_not_suppress_the_original() {
    for storage in [SERVER, DEVICE] {
        let mut world = cluster(5, storage, 0);
        let end = world.now + 30 * SECOND;
        while world.now < end {
            for sent in world.next_packets().into_iter().filter(|sent| sent.to != OUTSIDER) {
                world.inject(sent.to, OUTSIDER, &sent.bytes).unwrap();
            }
        }
        world.expect_no_suspicion();
        world.expect_all_alive();
    }
}
