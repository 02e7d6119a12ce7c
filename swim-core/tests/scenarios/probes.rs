//! Settings with round times, and helpers that follow probes and suspicions.

use std::time::Duration;

use swim_protocol::Config;
use swim_protocol::wire::Header;

use crate::harness::*;

/// A LAN with exact times: the answer timeout is always 200 ms, so the minimum suspicion is the
/// tolerance itself, 2.5 s. No table synchronization, no reconnects.
pub fn exact() -> Config {
    let probe_timeout = Config::lan().tuning_values().probe_timeout_min;
    Config { probe_timeout, reconnect_interval: Duration::ZERO, ..quiet() }
}

/// The same with one probe an hour: only suspicions and gossip are active.
pub fn idle() -> Config {
    Config { probe_interval: Duration::from_secs(3_600), ..exact() }
}

/// `count` members that are not `A`.
pub fn others(count: u16) -> Vec<u16> {
    (B..B + count).collect()
}

/// `A` and `count` - 1 further members.
pub fn first(count: u16) -> Vec<u16> {
    (A..A + count).collect()
}

/// The next first ping of a probe by `A`.
pub fn next_probe(world: &mut World) -> Sent {
    world.next(|sent| sent.from == A && sent.ping().is_some_and(|ping| ping.number & 3 == 0))
}

/// Waits for the next stage of a probe, and returns its requests.
pub fn next_stage(world: &mut World) -> Vec<Sent> {
    world.sent();
    world.next(|sent| sent.request().is_some());
    world.sent().into_iter().filter(|sent| sent.request().is_some()).collect()
}

/// Sends a nack from every relay that was asked.
pub fn nack_all(world: &mut World, requests: &[Sent]) {
    for request in requests {
        world.tell(A, request.to, nack(request.request().unwrap().number), &[]).unwrap();
    }
}

/// Delivers empty packets of two members in `period` to `node`.
pub fn tell_period(world: &mut World, node: u16, period: u16) {
    for member in [B, C, D].into_iter().filter(|&member| member != node).take(2) {
        tell_period_of(world, node, member, period);
    }
}

/// Delivers an empty packet of `member` in `period` to `node`.
pub fn tell_period_of(world: &mut World, node: u16, member: u16, period: u16) {
    let header = Header { period, ..world.header(member) };
    world.hand(node, member, &forge(&header, None, &[])).unwrap();
}

/// The number of the current verification, from its next ping to `member`.
pub fn next_verification(world: &mut World, member: u16) -> Sent {
    world.next(|sent| sent.to == member && sent.ping().is_some())
}
