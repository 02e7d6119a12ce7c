//! The join requests to one address of a seed. Some come from a new source port, to escape a stale
//! NAT flow. See `docs/decisions/040-stale-flows.md`.

use crate::member::NodeId;
use crate::time::{Duration, Instant};
use crate::wire::RejectReason;

/// How long an address may be silent before it counts as unresponsive.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// One address of a seed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeedAddress<A> {
    pub(super) address: A,
    /// The sequence number of the join requests, which responses echo.
    pub(super) seq: u32,
    /// Whether the current attempt has yet to send a request to this address.
    pub(super) is_due: bool,
    /// The last request, until it is admitted. Without one, responses are ignored.
    request: Option<RequestKind>,
    uses_new_port: bool,
    response: Option<JoinResponse>,
    /// When the oldest unanswered request was sent, or [`Instant::MAX`] if there is none.
    pub(super) silent_since: Instant,
}

/// The purpose of a join request. Both kinds are the same on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// The local node needs to be admitted through the seed.
    Join,
    /// The seed has admitted the local node, but may also lead to a separate cluster.
    Revisit,
}

/// The outcome of a join request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinResponse {
    Admitted {
        by: NodeId,
    },
    Rejected(RejectReason),
    /// A load balancer has routed the request back to the local node.
    Hairpin,
}

impl<A> SeedAddress<A> {
    pub(crate) const fn new(address: A, seq: u32) -> Self {
        Self {
            address,
            seq,
            is_due: false,
            request: None,
            uses_new_port: false,
            response: None,
            silent_since: Instant::MAX,
        }
    }

    /// Returns whether the last request should come from a new source port.
    pub(super) const fn uses_new_port(&self) -> bool {
        self.uses_new_port
    }

    pub(super) const fn request(&self) -> Option<RequestKind> {
        self.request
    }

    pub(super) const fn response(&self) -> Option<JoinResponse> {
        self.response
    }

    pub(super) fn is_awaiting_response(&self) -> bool {
        self.request == Some(RequestKind::Join) && self.response.is_none()
    }

    pub(super) fn is_unresponsive(&self, now: Instant) -> bool {
        now.duration_since(self.silent_since) >= RESPONSE_TIMEOUT
    }

    pub(super) fn record_request(&mut self, kind: RequestKind, now: Instant) {
        // Once it is known where the usual flow leads, only a new flow can reach another node. The
        // ports alternate, because a firewall may accept only the usual one.
        let is_flow_known = self.response.is_some() || self.is_unresponsive(now);
        self.uses_new_port = is_flow_known && !self.uses_new_port;
        self.is_due = false;
        self.request = Some(kind);
        self.silent_since = self.silent_since.min(now);
    }

    /// Returns whether the response differs from the previous one.
    pub(super) fn record_response(&mut self, response: JoinResponse) -> bool {
        if matches!(response, JoinResponse::Admitted { .. }) {
            self.request = None;
        }
        self.silent_since = Instant::MAX;
        self.response.replace(response) != Some(response)
    }

    /// Leaves this address out of the current attempt, because a live member has it.
    pub(super) const fn skip(&mut self) {
        self.is_due = false;
        self.silent_since = Instant::MAX;
    }

    /// Forgets any silence, and any admission so that the next one is reported.
    pub(super) fn restart(&mut self) {
        self.silent_since = Instant::MAX;
        self.response.take_if(|it| matches!(it, JoinResponse::Admitted { .. }));
    }
}
