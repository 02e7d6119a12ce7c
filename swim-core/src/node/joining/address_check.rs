//! The state machine that finds out whether the advertised address is reachable. It sends nothing:
//! it gets the responses to join requests, and `own_address.rs` acts on its verdicts.
//!
//! A member sends its challenge to the advertised address, and its report to the source address.
//! So if several requests in a row get only a report, the advertised address is unreachable.
//!
//! Rules in `PROTOCOL.md`: **Admission**, **Advertised address**.

use crate::address::Address;
use crate::event::{Event, Warning};
use crate::member::NodeId;
use crate::node::joining::advertised_address::ObservedBy;
use crate::time::Instant;

/// The advertised address counts as unreachable once this many join requests in a row have got only
/// a report. One is not enough, because its challenge may have been lost.
const REPORTS_BEFORE_UNREACHABLE: u8 = 4;

/// Matches challenges and address reports to this node's join requests, so that replays do not
/// count, and finds out whether the advertised address is reachable.
#[derive(Clone, Copy)]
pub(crate) struct AddressCheck<A> {
    /// The secret number in join requests. Requests share it until one of them gets a response.
    nonce: Option<u32>,
    /// Whether a response has echoed `nonce`. Further reports with it are duplicates.
    is_answered: bool,
    /// The earliest time at which `nonce` is replaced. Replays can provoke join requests at any
    /// rate, and their reports must not outrun the challenges.
    renewable_at: Instant,
    /// The nonce before. Its challenge may still arrive, because a report can overtake it.
    previous_nonce: Option<u32>,
    /// The number of consecutive requests that got a report but no challenge.
    reports: u8,
    observation: Option<Observation<A>>,
    /// The observed address in the last event.
    reported_source: Option<A>,
    pub event: Option<Event<A>>,
}

/// The source address in the last report.
#[derive(Clone, Copy)]
struct Observation<A> {
    address: A,
    first_reporter: NodeId,
    /// Whether a second member has reported the same address.
    is_confirmed: bool,
}

/// The port from which a join request was sent.
#[derive(Clone, Copy)]
pub(super) enum SourcePort {
    Usual,
    /// A new port. If this node has a peer, its usual port must be open.
    Temporary {
        has_peer: bool,
    },
}

pub(super) enum Verdict {
    /// Members cannot reach the advertised address, so try the one that they observe.
    Unreachable(ObservedBy),
    /// Only a temporary port gets responses. The address must not change, because each new
    /// incarnation would revive this node in the tables of its peers.
    Firewalled,
}

impl<A: Address> AddressCheck<A> {
    pub(crate) const fn new() -> Self {
        Self {
            nonce: None,
            is_answered: false,
            renewable_at: Instant::ZERO,
            previous_nonce: None,
            reports: 0,
            observation: None,
            reported_source: None,
            event: None,
        }
    }

    /// Returns the nonce for a join request, or `None` if a [new one](Self::set_nonce) is due.
    pub(super) fn nonce(&self, now: Instant) -> Option<u32> {
        self.nonce.filter(|_| !self.is_answered || now < self.renewable_at)
    }

    pub(super) const fn set_nonce(&mut self, nonce: u32, renewable_at: Instant) {
        self.previous_nonce = self.nonce.replace(nonce);
        self.is_answered = false;
        self.renewable_at = renewable_at;
    }

    /// Rejects all further responses to the requests so far.
    pub(super) fn expire_nonces(&mut self) {
        self.nonce = None;
        self.previous_nonce = None;
    }

    pub(super) fn is_recent(&self, nonce: u32) -> bool {
        [self.nonce, self.previous_nonce].contains(&Some(nonce))
    }

    /// Handles the report that the member `by` has seen a request come from `observed`.
    pub(super) fn record_report(
        &mut self,
        nonce: u32,
        port: SourcePort,
        observed: A,
        by: NodeId,
    ) -> Option<Verdict> {
        let verdict = match port {
            SourcePort::Usual => {
                let observed_by = self.record_observation(observed, by);
                Verdict::Unreachable(observed_by)
            }
            SourcePort::Temporary { has_peer: false } if self.observation.is_none() => {
                Verdict::Firewalled
            }
            // A peer or an earlier report shows that the usual port is open.
            SourcePort::Temporary { .. } => return None,
        };
        // Only the first response to each nonce counts.
        if self.nonce != Some(nonce) || self.is_answered {
            return None;
        }
        self.is_answered = true;
        self.reports = self.reports.saturating_add(1);
        (self.reports >= REPORTS_BEFORE_UNREACHABLE).then_some(verdict)
    }

    fn record_observation(&mut self, address: A, by: NodeId) -> ObservedBy {
        self.observation.take_if(|observation| observation.address != address);
        let first = Observation { address, first_reporter: by, is_confirmed: false };
        let observation = self.observation.get_or_insert(first);
        observation.is_confirmed |= observation.first_reporter != by;
        if observation.is_confirmed { ObservedBy::TwoPeers } else { ObservedBy::OnePeer }
    }

    /// Records that a member has reached or admitted this node at its advertised address.
    pub(super) fn record_reachable(&mut self) {
        self.is_answered = true;
        self.reports = 0;
        self.reported_source = None;
    }

    /// Warns once for each observed host, because a NAT may use another port for each seed.
    pub(super) fn warn(&mut self, advertised: A, observed: A) {
        let previous = self.reported_source.replace(observed);
        if previous.is_none_or(|last| last.with_host_of(observed) != last.with_host_of(last)) {
            self.event = Some(Event::Warning(Warning::AddressUnreachable { advertised, observed }));
        }
    }

    /// Takes over the warning from the check of the previous address, so that it is neither lost
    /// nor repeated.
    pub(super) const fn keep_warning_of(&mut self, previous: Self) {
        self.reported_source = previous.reported_source;
        self.event = previous.event;
    }
}
