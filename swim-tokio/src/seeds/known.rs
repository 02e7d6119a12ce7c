//! One seed, with its addresses and what came of them.

use std::net::SocketAddr;

use swim_protocol::{Instant, NodeId};

use super::{JoinFailure, Kept, Lookup, Place, Seed};

/// A seed of a member.
#[derive(Debug)]
pub(super) struct KnownSeed {
    pub seed: Seed,
    pub place: Place,
    pub kept: Kept,
    pub addresses: Vec<SocketAddr>,
    /// Its only address is a broadcast address, at which discovery runs.
    pub is_broadcast: bool,
    pub stage: Stage,
    /// Whether a member at this seed has admitted this one, and has died or left since.
    pub is_lost: bool,
    pub contacted_since: Instant,
    pub last_error: Option<JoinFailure>,
}

/// How far this member has come with a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Its addresses can be contacted.
    Ready,
    /// Its name is being looked up. Its addresses may have changed, so no further one is contacted.
    LookingUp,
    /// The node `by` has admitted this member at `address`. The seed is not contacted until that
    /// node is gone.
    Admitted { address: SocketAddr, by: NodeId },
}

impl KnownSeed {
    /// Whether it has not admitted this member.
    pub(super) fn is_open(&self) -> bool {
        self.admitted_by().is_none()
    }

    pub(super) fn admitted_by(&self) -> Option<NodeId> {
        match self.stage {
            Stage::Admitted { by, .. } => Some(by),
            Stage::Ready | Stage::LookingUp => None,
        }
    }

    /// Whether this member can be admitted at `address` through this seed.
    pub(super) fn has(&self, address: SocketAddr) -> bool {
        self.is_open() && self.addresses.contains(&address)
    }

    /// Whether it has no address that can admit this member now. The first member of a cluster need
    /// not wait for others.
    pub(super) fn has_failed(&self) -> bool {
        use JoinFailure::{NotAllowed, NotAsked, OwnAddress, Rejected};
        matches!(self.last_error, Some(Rejected(_) | OwnAddress | NotAllowed | NotAsked(_)))
    }

    /// The name to look up before the next attempt.
    pub(super) fn look_up(&mut self) -> Option<Lookup> {
        let Place::Name { host, port } = &self.place else { return None };
        if !self.is_open() {
            return None;
        }
        self.stage = Stage::LookingUp;
        Some(Lookup { seed: self.seed.clone(), host: host.clone(), port: *port })
    }
}
