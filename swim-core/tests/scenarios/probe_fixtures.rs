//! Configurations with predictable timeouts, and functions that step through probes and suspicions.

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


/// Runs until the next verification ping to `member`, and returns it.
pub fn next_verification(world: &mut World, member: u16) -> Sent {
    world.next(|sent| sent.to == member && sent.ping().is_some())
}
