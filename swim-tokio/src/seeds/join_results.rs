//! The results of joining through seeds, and the state of a pending `join` call.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use swim_protocol::encryption::KeyId;
use swim_protocol::{NodeId, RejectReason};
use thiserror::Error;

use crate::network::{DiscoveryError, PUBLIC_ADDRESS_HINT};

use super::{ResolveError, Seed, SeedError, SeedStatus};

/// The join result for each seed, in the order in which the seeds were passed.
pub type JoinResults = Vec<(Seed, Result<NodeId, JoinFailure>)>;

/// Why joining through a seed has not completed. Unless a variant says otherwise, the seed is
/// retried with exponential backoff.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum JoinFailure {
    /// The seed has not responded for at least 1.5 s.
    #[error("no response yet")]
    NoResponse,
    /// The seed has admitted this member, but the member list was not complete within
    /// [`Builder::join_timeout`](crate::Builder::join_timeout). The member stays in the cluster and
    /// keeps fetching the list; see [`Swim::wait_synchronized`](crate::Swim::wait_synchronized).
    #[error("admitted, but the member list has not arrived yet; check for packet loss")]
    SyncTimedOut,
    /// This host cannot send to the seed, for example because it has no route or its local firewall
    /// blocks the packets.
    #[error("this machine cannot send to it: {0}")]
    SendFailed(io::ErrorKind),
    /// The seed is on another host, but this member is bound to the given loopback address and can
    /// reach only the local host.
    #[error("this member is bound to the loopback address {0} and cannot reach other machines")]
    BoundToLoopback(SocketAddr),
    /// The seed rejected this member.
    #[error("rejected: {0}")]
    Rejected(RejectReason),
    /// The seed encrypts with the given key, which this member does not have. See
    /// [`Warning::UnknownKey`](swim_protocol::Warning::UnknownKey).
    #[error("encrypts with key {0}, which this member lacks")]
    UnknownKey(KeyId),
    /// The seed, which uses the given key, cannot read this member's packets. See
    /// [`Warning::PacketsRejected`](swim_protocol::Warning::PacketsRejected).
    #[error("cannot read the packets of this member; it uses key {0}")]
    PacketsRejected(KeyId),
    /// The seed cannot reach this member at the address that it
    /// [advertises](crate::Builder::advertise). See
    /// [`Warning::AddressUnreachable`](swim_protocol::Warning::AddressUnreachable).
    #[error(
        "cannot reach this member at {advertised}; its packets come from {observed}: open or \
         forward the port, or advertise a reachable address"
    )]
    AddressUnreachable {
        /// The address that this member advertises.
        advertised: SocketAddr,
        /// The source address of this member's packets, as seen by the seed.
        observed: SocketAddr,
    },
    /// The host name did not resolve to an address that this member can contact.
    #[error(transparent)]
    Unresolved(ResolveError),
    /// The seed resolves only to this member's own address. A host name is resolved again later,
    /// but an IP address is not retried.
    #[error("the address of this member itself")]
    LocalAddress,
    /// Packets sent to the seed loop back to this member. The seed may be a load-balanced service
    /// address with several members behind it, so later joins use new source ports to reach another
    /// member.
    #[error("its address leads back to this member")]
    Hairpin,
    /// The seed is outside [`Builder::allow`](crate::Builder::allow). A host name is resolved again
    /// later, but an IP address is not retried.
    #[error("outside the allowed networks")]
    NotAllowed,
    /// The seed has only public addresses, which are not [allowed](crate::Builder::allow) by
    /// default while this member accepts cleartext. A host name is resolved again later, but an IP
    /// address is not retried.
    #[error("its address is public, and cleartext is accepted; {PUBLIC_ADDRESS_HINT}")]
    PublicAddress,
    /// Another process has this member's ID. This member rejoins once that process is gone, and
    /// accepts no new seeds until then. See [`Swim::id_holder`](crate::Swim::id_holder).
    #[error("the node at {other_address} has this member's ID; stop it, or use another name")]
    IdLost {
        /// The address of the conflicting node.
        other_address: SocketAddr,
    },
    /// The string is not a valid seed address. The seed is not retried.
    #[error(transparent)]
    Malformed(SeedError),
    /// The seed is a broadcast address, but discovery cannot be started. The seed is not retried.
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    /// The limit on the number of seeds has been reached. The seed is not retried.
    #[error("too many seeds at once")]
    TooManySeeds,
    /// This member has left the cluster, so no seed is contacted. Call
    /// [`Swim::rejoin`](crate::Swim::rejoin) first.
    #[error("this member has left its cluster")]
    NotAlive,
    /// The member has shut down, so no seed is contacted.
    #[error("this member has stopped")]
    Closed,
}

/// A shared flag that says whether a seed is still contacted when no `join` call is waiting for it.
/// Each waiting `join` call holds a clone. If the flag is unset, the seed is removed when the last
/// of those calls ends.
pub(crate) type KeepRetryingFlag = Arc<AtomicBool>;

/// A `join` call that is waiting for its seeds. If it is dropped before
/// [`into_results`](Self::into_results) is called, the member stops contacting those seeds.
#[derive(Debug)]
pub(crate) struct PendingJoin(pub Vec<(Seed, Result<KeepRetryingFlag, JoinFailure>)>);

impl PendingJoin {
    /// Returns `true` if every seed has a result.
    pub(crate) fn is_complete(&self, seeds: &[SeedStatus]) -> bool {
        let is_pending =
            |seed| find_seed_status(seeds, seed).is_some_and(|status| !status.is_settled);
        !self.0.iter().any(|(seed, persist_flag)| persist_flag.is_ok() && is_pending(seed))
    }

    /// Returns the results so far. The member keeps retrying the seeds that have not admitted it
    /// yet.
    pub(crate) fn into_results(self, seeds: &[SeedStatus]) -> JoinResults {
        let result = |seed: &Seed, persist_flag: KeepRetryingFlag| {
            persist_flag.store(true, Ordering::Relaxed);
            let status = find_seed_status(seeds, seed).ok_or(JoinFailure::NoResponse)?;
            let failure = || status.last_error.clone().unwrap_or(JoinFailure::NoResponse);
            status.admitted_by.ok_or_else(failure)
        };
        let results = self.0.into_iter();
        results
            .map(|(seed, persist_flag)| {
                (seed.clone(), persist_flag.and_then(|it| result(&seed, it)))
            })
            .collect()
    }
}

fn find_seed_status<'s>(seeds: &'s [SeedStatus], seed: &Seed) -> Option<&'s SeedStatus> {
    seeds.iter().find(|status| status.seed == *seed)
}
