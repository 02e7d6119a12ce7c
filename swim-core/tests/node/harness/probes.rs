//! Configurations with predictable timeouts, and functions that step through probes and suspicions.

use std::collections::BTreeMap;
use std::time::Duration;

use swim_protocol::Config;
use swim_protocol::wire::Header;

use crate::harness::*;

/// Returns a LAN configuration with exact timing and no anti-entropy or reconnects. The probe
/// timeout is always 200 ms, so the minimum suspicion timeout equals the pause tolerance of 2.5 s.
pub fn exact() -> Config {
    let probe_timeout = Config::lan().tuning_values().min_probe_timeout;
    quiet().with_probe_timeout(probe_timeout).with_reconnect_interval(Duration::ZERO)
}

/// Like `exact`, but with one probe per hour, so that only suspicions and gossip are active.
pub fn idle() -> Config {
    exact().with_probe_interval(Duration::from_secs(3_600))
}

/// Returns `count` members other than `A`.
pub fn others(count: u16) -> Vec<u16> {
    (B..B + count).collect()
}

/// Returns the first `count` members, starting with `A`.
pub fn first(count: u16) -> Vec<u16> {
    (A..A + count).collect()
}

/// Runs until `A` starts its next probe, and returns the first ping.
pub fn next_probe(world: &mut World) -> Sent {
    world.next(|sent| sent.from == A && sent.ping().is_some_and(|ping| ping.seq & 3 == 0))
}

/// Runs until the next stage of a probe, and returns its ping requests.
pub fn next_stage(world: &mut World) -> Vec<Sent> {
    world.sent();
    world.next(|sent| sent.request().is_some());
    world.sent().into_iter().filter(|sent| sent.request().is_some()).collect()
}

/// Sends a nack from every relay that was asked.
pub fn nack_all(world: &mut World, requests: &[Sent]) {
    for request in requests {
        world.inject(A, request.to, nack(request.request().unwrap().seq), &[]).unwrap();
    }
}

/// Delivers an empty packet with the given `period` to `node`.
pub fn inject_period(world: &mut World, node: u16, period: u16) {
    let header = Header { period, ..world.header(UNKNOWN_NODE) };
    world.inject_bytes(node, UNKNOWN_NODE, &forge(&header, None, &[])).unwrap();
}

/// Runs until the next last-chance ping to `member`, and returns it.
pub fn next_last_chance(world: &mut World, member: u16) -> Sent {
    world.next(|sent| sent.to == member && sent.ping().is_some())
}

/// Returns the probe targets by period, taken from the first ping of each probe in `sent`.
pub fn periods(sent: &[Sent]) -> BTreeMap<u16, Vec<u16>> {
    let mut periods: BTreeMap<u16, Vec<u16>> = BTreeMap::new();
    for sent in sent.iter().filter(|sent| sent.ping().is_some_and(|ping| ping.seq & 3 == 0)) {
        periods.entry(sent.packet().header.period).or_default().push(sent.to);
    }
    periods.values_mut().for_each(|targets| targets.sort_unstable());
    periods
}

/// Asserts that each member is probed once per period. Skips the first two and last two periods,
/// which can be incomplete.
pub fn assert_each_probed_once(sent: &[Sent], members: &[u16], min_periods: usize) {
    let periods = periods(sent);
    assert!(periods.len() >= min_periods + 4, "{} periods", periods.len());
    let inner = periods.iter().skip(2).take(periods.len() - 4);
    inner.for_each(|(period, targets)| assert_eq!(targets, members, "period {period}"));
}

/// Creates `A` with a random seed selected by `seed`, and seven other members that ack pings.
pub fn world_with_seed<const TABLE: usize>(seed: u16) -> World<TABLE, 32> {
    let mut world = World::empty(exact());
    // Starting another process first changes the random seed of the next one.
    (0..seed).for_each(|_| world.start(100));
    world.kill(100);
    world.start(A);
    others(7).into_iter().for_each(|member| world.add_stub(member));
    world
}

/// Returns how long `A` suspects `B` with the given `accusers` before it declares the death.
pub fn suspicion_duration(world: &mut World, accusers: &[u16]) -> u128 {
    let start = world.now;
    world.gossip(A, &[accused(B, 0, accusers)]);
    millis(start, world.until_dead(A, B))
}

/// Creates `A` with a table of six members.
pub fn six_members() -> World {
    alone_with(idle(), &others(5))
}
