use super::paths::Channels::{self, Both, Fallback, Primary};
use super::paths::FallbackChange::{Ended, Gone, Started};
use super::paths::{LAYER_TESTS_PER_INTERVAL, MAX_SILENT_PATHS, Paths};
use crate::member::NodeId;
use crate::time::{CompactDuration, Instant};

const INTERVAL: CompactDuration = CompactDuration::from_secs(1);
const TIMEOUT: CompactDuration = CompactDuration::from_millis(50);
const PEER: u32 = 7;

/// Drives the tests as a node does, on a network whose primary channel has a length limit.
struct Lab {
    paths: Paths<u32>,
    now: Instant,
    /// `None` blocks the primary channel.
    max_len: Option<u16>,
    pings: u32,
}

fn id(address: u32) -> NodeId {
    NodeId::from_name(&alloc::format!("{address}"))
}

impl Lab {
    fn new(max_len: Option<u16>) -> Self {
        Self { paths: Paths::new(INTERVAL, 8), now: Instant::ZERO, max_len, pings: 0 }
    }

    fn request(&mut self, to: u32) -> Channels {
        self.paths.route_request(to, false, self.now)
    }

    fn run(&mut self, millis: u64) {
        let end = self.now.saturating_add(CompactDuration::from_millis(millis));
        while self.paths.deadline() <= end {
            self.now = self.now.max(self.paths.deadline());
            let Some((to, _)) = self.paths.pop_due_test(8, self.now) else { continue };
            let next = (self.pings, self.now.saturating_add(TIMEOUT));
            let Some(ping) = self.paths.step_test(to, Some(next)) else { continue };
            let channels = ping.channels.unwrap_or_else(|| self.request(to));
            if channels != Fallback && self.max_len >= Some(ping.len) {
                self.paths.record_response(to, Some(self.pings), Primary, self.now);
            }
            if channels != Primary {
                self.paths.record_response(to, Some(self.pings), Fallback, self.now);
            }
            self.pings += 1;
        }
        self.now = end;
    }

    fn test(&mut self, address: u32) {
        self.paths.start_test(address, id(address), self.now);
        self.run(1_000);
    }
}

#[test]
fn the_third_request_takes_both_channels_until_the_primary_one_responds() {
    let mut lab = Lab::new(None);
    assert_eq!([(); 4].map(|()| lab.request(PEER)), [Primary, Primary, Both, Both]);
    assert_eq!(lab.paths.route(PEER), Primary);
    lab.paths.record_response(PEER, None, Fallback, lab.now);
    assert_eq!(lab.paths.route(PEER), Both);
    lab.paths.record_response(PEER, None, Primary, lab.now);
    assert_eq!((lab.request(PEER), lab.paths.pop_change()), (Primary, None));
}

#[test]
fn a_test_moves_a_member_to_the_fallback_and_back() {
    let mut lab = Lab::new(None);
    lab.test(PEER);
    assert_eq!(lab.paths.pop_change(), Some(Started(id(PEER))));
    assert_eq!(lab.paths.route(PEER), Fallback);
    lab.max_len = Some(u16::MAX);
    lab.run(2_000);
    assert_eq!(lab.paths.pop_change(), Some(Ended(id(PEER))));
    assert_eq!((lab.paths.len(), lab.paths.deadline()), (0, Instant::MAX));
}

#[test]
fn a_silent_member_on_the_fallback_gets_every_request_there() {
    let mut lab = Lab::new(None);
    lab.test(PEER);
    for _ in 0..1_000 {
        assert_ne!(lab.request(PEER), Primary);
        lab.now = lab.now.saturating_add(INTERVAL);
    }
}

#[test]
fn a_path_that_loses_long_packets_stays_on_the_fallback_despite_short_responses() {
    let mut lab = Lab::new(Some(1_000));
    for round in 0..100 {
        let channels = lab.paths.route_layer_packet(PEER, id(PEER), 1_200, lab.now);
        assert!(round < 20 || channels == Fallback, "{channels:?} in round {round}");
        lab.paths.record_response(PEER, Some(u32::MAX), Primary, lab.now);
        lab.run(100);
    }
    assert_eq!((lab.paths.pop_change(), lab.paths.pop_change()), (Some(Started(id(PEER))), None));
}

#[test]
fn the_tests_for_a_layer_have_one_rate_and_reach_every_receiver() {
    let mut lab = Lab::new(Some(u16::MAX));
    let send_for = |lab: &mut Lab, seconds| {
        for _ in 0..seconds {
            (0..100).for_each(|to| _ = lab.paths.route_layer_packet(to, id(to), 100, lab.now));
            lab.run(1_000);
        }
    };
    send_for(&mut lab, 60);
    assert!((100..=60 * LAYER_TESTS_PER_INTERVAL).contains(&lab.pings), "{}", lab.pings);
    lab.max_len = None;
    send_for(&mut lab, 55);
    assert!((0..100).all(|address| lab.paths.has_moved(address)));
}

#[test]
fn a_closed_port_counts_only_if_the_fallback_is_silent_too() {
    let mut lab = Lab::new(None);
    let confirm = |lab: &mut Lab, to| lab.paths.confirm_closed_port(to, id(to), TIMEOUT, lab.now);
    assert!(!confirm(&mut lab, PEER));
    assert_eq!(lab.request(PEER), Both);
    assert!(!confirm(&mut lab, PEER));
    lab.now = lab.now.saturating_add(TIMEOUT);
    assert!(confirm(&mut lab, PEER));
    lab.paths.record_response(PEER, None, Fallback, lab.now);
    assert!(!confirm(&mut lab, PEER));
}

#[test]
fn only_a_longer_handshake_extends_a_wait() {
    let mut paths = Lab::new(None).paths;
    let is_longest =
        [TIMEOUT, TIMEOUT, INTERVAL, TIMEOUT].map(|it| paths.record_handshake(PEER, it));
    assert_eq!(is_longest, [true, false, true, false]);
    assert_eq!(paths.handshake_rtt(PEER), Some(INTERVAL));
    (0..100_000).for_each(|address| _ = paths.record_handshake(address, TIMEOUT));
    assert!(paths.len() <= MAX_SILENT_PATHS + 16);
}

#[test]
fn a_member_that_is_gone_is_no_longer_tested() {
    let mut lab = Lab::new(None);
    lab.test(PEER);
    assert!(lab.paths.pop_change().is_some());
    lab.now = lab.paths.deadline();
    assert_eq!(lab.paths.pop_due_test(8, lab.now), Some((PEER, id(PEER))));
    lab.paths.forget_member(PEER);
    assert_eq!(lab.paths.pop_change(), Some(Gone(id(PEER))));
    assert_eq!(lab.paths.deadline(), Instant::MAX);
}

#[test]
fn silent_addresses_and_unpolled_changes_take_bounded_space() {
    let mut lab = Lab::new(None);
    for round in 0..100 {
        lab.max_len = (round % 2 == 0).then_some(u16::MAX);
        lab.test(PEER);
        lab.run(2_000);
        assert!(lab.paths.len() <= 1);
    }
    (100..100_000).for_each(|to| _ = lab.request(to));
    assert!(lab.paths.len() <= MAX_SILENT_PATHS + 16);
    assert_eq!(lab.paths.route(PEER), Fallback);
}
