//! The state of a single seed: its addresses and the outcome of contacting them.

use std::net::SocketAddr;

use swim_protocol::{Instant, NodeId};

use super::{DnsLookupRequest, JoinFailure, KeepRetryingFlag, ParsedSeed, Seed};

/// An entry in a member's seed list.
#[derive(Debug)]
pub(super) struct SeedEntry {
    pub seed: Seed,
    pub target: ParsedSeed,
    pub persist_flag: KeepRetryingFlag,
    pub addresses: Vec<SocketAddr>,
    /// Whether the seed is a broadcast address that is used for discovery.
    pub is_broadcast: bool,
    pub stage: SeedJoinStage,
    /// Whether this member joined through the seed, and the peer at that address has since died or
    /// left.
    pub is_lost: bool,
    pub contacted_since: Instant,
    pub last_error: Option<JoinFailure>,
}

/// The progress of joining through a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SeedJoinStage {
    /// The seed's addresses can be contacted.
    Ready,
    /// The seed's host name is being resolved. Its addresses may have changed, so no new join
    /// request is started.
    Resolving,
    /// The node `by` at `address` accepted this member's join request. The seed is not contacted
    /// again until that node is gone.
    Admitted { address: SocketAddr, by: NodeId },
}

impl SeedEntry {
    /// Returns `true` if this seed has not admitted this member.
    pub(super) fn is_join_pending(&self) -> bool {
        self.admitted_by().is_none()
    }

    pub(super) fn admitted_by(&self) -> Option<NodeId> {
        match self.stage {
            SeedJoinStage::Admitted { by, .. } => Some(by),
            SeedJoinStage::Ready | SeedJoinStage::Resolving => None,
        }
    }

    /// Returns `true` if `address` belongs to this seed and the seed has not accepted this member's
    /// join yet.
    pub(super) fn is_pending_with_address(&self, address: SocketAddr) -> bool {
        self.is_join_pending() && self.addresses.contains(&address)
    }

    /// Returns `true` if the last error shows that this seed cannot admit this member at present. A
    /// `join` call need not wait for such a seed, so the first member of a cluster starts without
    /// delay.
    pub(super) fn has_failed(&self) -> bool {
        use JoinFailure::{LocalAddress, NotAllowed, NotContacted, Rejected};
        matches!(self.last_error, Some(Rejected(_) | LocalAddress | NotAllowed | NotContacted(_)))
    }

    /// Marks a pending host name as being resolved, and returns the lookup to run before the next
    /// attempt. Returns `None` for IP addresses and for seeds that have admitted this member.
    pub(super) fn start_lookup(&mut self) -> Option<DnsLookupRequest> {
        let ParsedSeed::Name { host, port } = &self.target else { return None };
        if !self.is_join_pending() {
            return None;
        }
        self.stage = SeedJoinStage::Resolving;
        Some(DnsLookupRequest { seed: self.seed.clone(), host: host.clone(), port: *port })
    }
}
