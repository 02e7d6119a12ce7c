//! Indirect probes that this node relays: its state between a ping request and the answer.

use crate::member::NodeId;
use crate::storage::{Board, Bounds, List, RELAYS_MAX};
use crate::time::{Duration, Instant};
use crate::wire::KnownState;

/// A requester may wait for at most this many probe intervals: its local health stretches its
/// timeouts up to that.
const WAIT_FACTOR_MAX: u32 = 9;

/// One requester may use one part in this many of all relay slots. All unverified requesters share
/// one such part.
const PEERS_MIN: usize = 3;

/// One indirect probe being relayed. `A` is an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Relay<A> {
    /// The member to ping, and its address.
    pub target: NodeId,
    pub address: A,
    /// The number of this node's own ping.
    pub number: u32,
    /// The address of the requester.
    pub requester: A,
    /// The number of the ping request, which the answer repeats.
    pub request: u32,
    /// What the requester knows of the target.
    pub known_state: Option<KnownState>,
    /// Maximum length of each packet that is sent for this request, to either side. `u16::MAX` if
    /// the address of the requester is verified.
    pub len_max: u16,
    /// The requester is a member that does not read "port unreachable".
    pub requester_lacks_icmp: bool,
}

impl<A> Relay<A> {
    /// Whether the address of the requester is unverified: it receives one answer only.
    pub(crate) const fn is_limited(&self) -> bool {
        self.len_max < u16::MAX
    }
}

/// When the steps of a relayed probe are due, counted from the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RelayTiming {
    /// Second ping; `None`: no second ping.
    pub again_after: Option<Duration>,
    /// Nack to the requester; zero: no nack.
    pub nack_after: Duration,
    /// Minimum time for which an ack is passed on.
    pub lifetime: Duration,
}

/// A step that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelayStep<A> {
    /// Ping the target once more.
    PingAgain(Relay<A>),
    /// Report to the requester that the target has not answered.
    Nack(Relay<A>),
}

/// The indirect probes that this node relays.
pub(crate) struct Relays<A, B: Bounds> {
    in_flight: B::List<InFlight<A>, { Board::RELAYS_MAX }, RELAYS_MAX>,
}

#[derive(Debug)]
pub(crate) struct InFlight<A> {
    relay: Relay<A>,
    begun_at: Instant,
    /// When to ping again and when to nack; [`Instant::MAX`] if that is not wanted, or done.
    again_at: Instant,
    nack_at: Instant,
    /// Until when an ack is still passed on.
    expires_at: Instant,
}

impl<A> InFlight<A> {
    fn next_at(&self) -> Instant {
        self.again_at.min(self.nack_at).min(self.expires_at)
    }
}

impl<A: Copy + PartialEq, B: Bounds> Relays<A, B> {
    pub(crate) fn new(bounds: &B) -> Self {
        Self { in_flight: bounds.list() }
    }

    /// The request in flight that `wanted` repeats.
    pub(crate) fn find(&self, wanted: &Relay<A>) -> Option<Relay<A>> {
        let request = |relay: &Relay<A>| (relay.requester, relay.request, relay.target);
        let mut relays = self.in_flight.as_slice().iter().map(|probe| probe.relay);
        relays.find(|relay| request(relay) == request(wanted))
    }

    /// Accepts a request. False if all slots are in use, or the share of the requester: see
    /// [`PEERS_MIN`]. The request expires after its lifetime, or when the nack is due if that is
    /// later, but at the latest after [`WAIT_FACTOR_MAX`] lifetimes.
    pub(crate) fn add(&mut self, relay: Relay<A>, timing: RelayTiming, now: Instant) -> bool {
        let RelayTiming { again_after, nack_after, lifetime } = timing;
        let nack_after = nack_after.min(lifetime.times(WAIT_FACTOR_MAX));
        let of_peer = |other: &Relay<A>| other.requester == relay.requester;
        let limited_too = |other: &Relay<A>| relay.is_limited() && other.is_limited();
        let per_peer_max = self.in_flight.len_max().div_ceil(PEERS_MIN);
        if self.count(of_peer).max(self.count(limited_too)) >= per_peer_max {
            return false;
        }
        let probe = InFlight {
            relay,
            begun_at: now,
            again_at: now.after(again_after.unwrap_or(Duration::MAX)),
            nack_at: if nack_after.is_zero() { Instant::MAX } else { now.after(nack_after) },
            expires_at: now.after(lifetime.max(nack_after)),
        };
        self.in_flight.push(probe).is_ok()
    }

    fn count(&self, counts: impl Fn(&Relay<A>) -> bool) -> usize {
        self.in_flight.as_slice().iter().filter(|probe| counts(&probe.relay)).count()
    }

    /// Whether the answer to a ping with this number is awaited.
    pub(crate) fn is_awaited(&self, number: u32) -> bool {
        self.in_flight.as_slice().iter().any(|probe| probe.relay.number == number)
    }

    /// Removes the request that this ack answers.
    pub(crate) fn ack(&mut self, number: u32, sender: NodeId) -> Option<Relay<A>> {
        let answers = |relay: &Relay<A>| relay.number == number && relay.target == sender;
        let found = self.in_flight.as_slice().iter().position(|probe| answers(&probe.relay))?;
        self.in_flight.swap_remove(found).map(|probe| probe.relay)
    }

    /// Removes a request to reach `address`, whose host reported the port as unreachable. The
    /// report was read at `read_at`; later requests stay. Repeat until `None`.
    pub(crate) fn pop_unreachable(&mut self, address: A, read_at: Instant) -> Option<Relay<A>> {
        let is_unreachable =
            |probe: &InFlight<A>| probe.relay.address == address && probe.begun_at <= read_at;
        let found = self.in_flight.as_slice().iter().position(is_unreachable)?;
        self.in_flight.swap_remove(found).map(|probe| probe.relay)
    }

    /// A step that is due at `now`. If none is, removes expired requests.
    pub(crate) fn step(&mut self, now: Instant) -> Option<RelayStep<A>> {
        let is_due = |at: Instant| at <= now && at < Instant::MAX;
        for probe in self.in_flight.as_mut_slice() {
            if is_due(probe.nack_at) {
                probe.nack_at = Instant::MAX;
                probe.again_at = Instant::MAX;
                if probe.relay.is_limited() {
                    probe.expires_at = now;
                }
                return Some(RelayStep::Nack(probe.relay));
            }
            if is_due(probe.again_at) {
                probe.again_at = Instant::MAX;
                return Some(RelayStep::PingAgain(probe.relay));
            }
        }
        self.in_flight.retain(|probe| probe.expires_at > now);
        None
    }

    /// Removes all requests.
    pub(crate) fn clear(&mut self) {
        self.in_flight.reset();
    }

    /// When the next step is due; [`Instant::MAX`] if there is none.
    pub(crate) fn deadline(&self) -> Instant {
        self.in_flight.as_slice().iter().map(InFlight::next_at).min().unwrap_or(Instant::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{RELAYS_MAX, Server};

    const TARGET: NodeId = NodeId::new(1);
    const RELAY: Relay<u16> = Relay {
        target: TARGET,
        address: 1,
        number: 1,
        requester: 9,
        request: 70,
        known_state: None,
        len_max: u16::MAX,
        requester_lacks_icmp: false,
    };
    const TIMING: RelayTiming = RelayTiming {
        again_after: None,
        nack_after: Duration::from_millis(400),
        lifetime: Duration::from_millis(1_000),
    };

    fn at(millis: u64) -> Instant {
        Instant::from_millis(millis)
    }

    fn relaying(timing: RelayTiming) -> Relays<u16, Server> {
        let mut relays = Relays::new(&Server);
        assert!(relays.add(RELAY, timing, at(0)));
        relays
    }

    #[test]
    fn a_nack_is_sent_once_and_a_late_ack_still_passed_on() {
        let mut relays = relaying(TIMING);
        assert_eq!(relays.deadline(), at(400));
        assert_eq!(relays.step(at(399)), None);
        assert_eq!(relays.step(at(400)), Some(RelayStep::Nack(RELAY)));
        assert_eq!(relays.step(at(400)), None);
        assert_eq!(relays.ack(1, NodeId::new(5)), None, "not the target");
        assert_eq!(relays.ack(1, TARGET), Some(RELAY));
        assert_eq!(relays.ack(1, TARGET), None);
    }

    #[test]
    fn the_target_is_pinged_once_more_unless_it_has_answered() {
        let timing = RelayTiming { again_after: Some(Duration::from_millis(200)), ..TIMING };
        let mut relays = relaying(timing);
        assert_eq!(relays.step(at(199)), None);
        assert_eq!(relays.step(at(200)), Some(RelayStep::PingAgain(RELAY)));
        assert_eq!(relays.step(at(300)), None);
        let mut late = relaying(timing);
        assert_eq!(late.step(at(500)), Some(RelayStep::Nack(RELAY)));
        assert_eq!(late.step(at(500)), None, "too late to ping");
        let mut answered = relaying(timing);
        assert!(answered.ack(1, TARGET).is_some());
        assert_eq!(answered.deadline(), Instant::MAX);
    }

    #[test]
    fn an_unreachable_port_ends_all_requests_for_that_address() {
        let mut relays = relaying(TIMING);
        relays.add(Relay { number: 2, requester: 8, ..RELAY }, TIMING, at(0));
        relays.add(Relay { number: 3, address: 2, ..RELAY }, TIMING, at(0));
        assert_eq!(relays.pop_unreachable(1, at(1)), Some(RELAY));
        assert_eq!(relays.pop_unreachable(1, at(1)).map(|relay| relay.requester), Some(8));
        assert_eq!(relays.pop_unreachable(1, at(1)), None);
        assert_eq!(relays.ack(3, TARGET).map(|relay| relay.number), Some(3));
    }

    #[test]
    fn an_unreachable_port_reported_before_a_request_does_not_end_it() {
        let mut relays = relaying(TIMING);
        assert!(relays.add(Relay { number: 2, ..RELAY }, TIMING, at(5)));
        assert_eq!(relays.pop_unreachable(1, at(4)), Some(RELAY));
        assert_eq!(relays.pop_unreachable(1, at(4)), None);
    }

    #[test]
    fn a_relay_waits_as_long_as_its_requester() {
        let mut relays = relaying(RelayTiming { nack_after: Duration::from_secs(2), ..TIMING });
        assert_eq!(relays.step(at(1_500)), None);
        assert!(relays.ack(1, TARGET).is_some());
    }

    #[test]
    fn no_requester_can_occupy_a_slot_for_longer_than_nine_lifetimes() {
        let relays = relaying(RelayTiming { nack_after: Duration::MAX, ..TIMING });
        assert_eq!(relays.deadline(), at(9_000));
    }

    #[test]
    fn requests_expire_and_are_rejected_when_all_slots_are_in_use() {
        let mut relays = Relays::new(&Server);
        let of_peers = |peer| Relay { requester: peer as u16, ..RELAY };
        assert!((0..RELAYS_MAX).all(|peer| relays.add(of_peers(peer), TIMING, at(0))));
        assert!(!relays.add(of_peers(RELAYS_MAX), TIMING, at(0)));
        while relays.step(at(1_000)).is_some() {}
        assert_eq!(relays.deadline(), Instant::MAX);
    }

    #[test]
    fn one_requester_gets_a_third_of_the_slots() {
        let mut relays = Relays::new(&Server);
        let taken = (0..RELAYS_MAX).filter(|_| relays.add(RELAY, TIMING, at(0))).count();
        assert_eq!(taken, RELAYS_MAX.div_ceil(3));
        assert!(relays.add(Relay { requester: 8, ..RELAY }, TIMING, at(0)));
    }

    #[test]
    fn all_unverified_requesters_share_a_third_of_the_slots() {
        let mut relays = Relays::new(&Server);
        let limited = |peer| Relay { requester: peer as u16, len_max: 40, ..RELAY };
        let taken = (0..RELAYS_MAX).filter(|&peer| relays.add(limited(peer), TIMING, at(0)));
        assert_eq!(taken.count(), RELAYS_MAX.div_ceil(3));
        assert!(relays.add(Relay { requester: 1, ..RELAY }, TIMING, at(0)));
    }

    #[test]
    fn a_repeated_request_is_recognized() {
        let relays = relaying(TIMING);
        assert_eq!(relays.find(&Relay { number: 5, address: 4, ..RELAY }), Some(RELAY));
        for other in [
            Relay { request: 71, ..RELAY },
            Relay { requester: 8, ..RELAY },
            Relay { target: NodeId::new(2), ..RELAY },
        ] {
            assert_eq!(relays.find(&other), None);
        }
    }

    #[test]
    fn an_unverified_requester_gets_one_answer() {
        let mut relays = Relays::<u16, Server>::new(&Server);
        let limited = Relay { len_max: 40, ..RELAY };
        assert!(relays.add(limited, TIMING, at(0)));
        assert_eq!(relays.step(at(400)), Some(RelayStep::Nack(limited)));
        assert_eq!(relays.step(at(400)), None);
        assert_eq!(relays.ack(1, TARGET), None);
    }
}
