//! The results of joining through seeds, and the state of a pending `join` call.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use swim_protocol::{JoinError, KeyId, NodeId, RejectReason};
use thiserror::Error;

use crate::network::DiscoveryError;

use super::{KeepRetryingFlag, ResolveError, Seed, SeedError, SeedStatus};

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
    /// [`Options::join_timeout`](crate::Options::join_timeout). The member stays in the cluster and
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
    /// [`Event::UnknownKey`](swim_protocol::Event::UnknownKey).
    #[error("encrypts with key {0}, which this member lacks")]
    UnknownKey(KeyId),
    /// The seed, which uses the given key, cannot read this member's packets. See
    /// [`Event::PacketsRejected`](swim_protocol::Event::PacketsRejected).
    #[error("cannot read the packets of this member; it uses key {0}")]
    PacketsRejected(KeyId),
    /// The seed cannot reach this member at the address set by
    /// [`Options::advertise`](crate::Options::advertise). See
    /// [`Event::AddressUnreachable`](swim_protocol::Event::AddressUnreachable).
    #[error("cannot reach this member at {advertised}; its packets come from {observed}")]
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
    /// The seed is outside [`Options::allow`](crate::Options::allow). A host name is resolved again
    /// later, but an IP address is not retried.
    #[error("outside the allowed networks")]
    NotAllowed,
    /// The string is not a valid seed address. The seed is not retried.
    #[error(transparent)]
    Malformed(SeedError),
    /// The seed is a broadcast address, but discovery cannot be started. The seed is not retried.
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    /// The limit on the number of seeds has been reached. The seed is not retried.
    #[error("too many seeds at once")]
    TooManySeeds,
    /// This member has left the cluster or lost its ID, so no seed is contacted. Call
    /// [`Swim::rejoin`](crate::Swim::rejoin) first.
    #[error("this member has left its cluster, or lost its ID")]
    NotAlive,
    /// The local node rejected the seed's address, so the seed was not contacted.
    #[error(transparent)]
    NotContacted(JoinError),
    /// The member has shut down, so no seed is contacted.
    #[error("this member has stopped")]
    Closed,
}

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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swim_protocol::Instant;

    use super::*;
    use crate::network::IpAllowList;
    use crate::seeds::{DnsLookupResult, JoinBackoff, SeedAddressFilter, SeedList};

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn seed(port: u16) -> Seed {
        address(port).into()
    }

    /// The seeds of the member at port 99.
    fn seeds() -> SeedList {
        let allow = IpAllowList::default();
        let routes = std::sync::Arc::default();
        let local = SeedAddressFilter {
            local_addr: address(99),
            advertised: crate::lock::NonPoisoningMutex::new(address(99)),
            allow,
            routes,
        };
        let second = Duration::from_secs(1);
        SeedList::new(
            std::sync::Arc::new(local),
            JoinBackoff { min: second, max: second, response_timeout: second },
            1,
        )
    }

    fn join(seeds: &mut SeedList, names: &[Seed]) -> PendingJoin {
        let add = |seed: &Seed| (seed.clone(), seeds.add(seed, Instant::ZERO));
        let call = PendingJoin(names.iter().map(add).collect());
        seeds.handle_timeout(1, Instant::ZERO);
        call
    }

    fn found(seeds: &mut SeedList, name: &str, addresses: Result<Vec<SocketAddr>, ResolveError>) {
        seeds.handle_lookup_result(
            DnsLookupResult { seed: name.into(), addresses },
            1,
            Instant::ZERO,
        );
    }

    /// Returns the seeds that are still being contacted.
    fn remaining_seeds(seeds: &mut SeedList) -> Vec<Seed> {
        seeds.take_join_actions();
        seeds.status().into_iter().map(|status| status.seed).collect()
    }

    #[test]
    fn every_seed_has_its_own_result() {
        let mut seeds = seeds();
        let call = join(&mut seeds, &[seed(1), seed(2), seed(3)]);
        seeds.handle_join_accepted(address(2), NodeId::new(9));
        seeds.handle_join_rejected(address(3), RejectReason::OtherCluster);
        assert!(!call.is_complete(&seeds.status()), "one seed has not answered yet");
        let rejected = JoinFailure::Rejected(RejectReason::OtherCluster);
        let expected = [
            (seed(1), Err(JoinFailure::NoResponse)),
            (seed(2), Ok(NodeId::new(9))),
            (seed(3), Err(rejected)),
        ];
        assert_eq!(call.into_results(&seeds.status()), expected);
    }

    #[test]
    fn a_seed_that_responds_with_another_key_is_not_unresponsive() {
        let mut seeds = seeds();
        let call = join(&mut seeds, &[seed(1), seed(2)]);
        let failure = JoinFailure::UnknownKey(KeyId(7));
        seeds.record_join_failure(address(1), &failure);
        let expected = [(seed(1), Err(failure)), (seed(2), Err(JoinFailure::NoResponse))];
        assert_eq!(call.into_results(&seeds.status()), expected);
        assert_eq!(remaining_seeds(&mut seeds), [seed(1), seed(2)], "both are contacted again");
    }

    #[test]
    fn a_seed_is_reported_as_the_caller_wrote_it() {
        let mut seeds = seeds();
        let mapped = Seed::from("[::ffff:127.0.0.1]:1");
        let call = join(&mut seeds, std::slice::from_ref(&mapped));
        seeds.handle_join_accepted(address(1), NodeId::new(9));
        assert!(call.is_complete(&seeds.status()));
        assert_eq!(call.into_results(&seeds.status()), [(mapped, Ok(NodeId::new(9)))]);
    }

    #[test]
    fn seeds_that_cannot_be_contacted_have_a_result_at_once() {
        let mut seeds = seeds();
        let call = join(&mut seeds, &[seed(99), "no where".into()]);
        assert!(call.is_complete(&seeds.status()));
        let expected = [
            (seed(99), Err(JoinFailure::LocalAddress)),
            ("no where".into(), Err(JoinFailure::Malformed(SeedError::Host))),
        ];
        assert_eq!(call.into_results(&seeds.status()), expected);
        assert_eq!(remaining_seeds(&mut seeds), []);
        assert!(join(&mut seeds, &[]).is_complete(&[]));
    }

    #[test]
    fn a_name_that_is_not_found_is_looked_up_again_and_its_error_reported() {
        let mut seeds = seeds();
        let call = join(&mut seeds, &["db:1".into()]);
        found(&mut seeds, "db:1", Err(ResolveError::TimedOut));
        assert!(!call.is_complete(&seeds.status()), "it may be found in time");
        let timed_out = JoinFailure::Unresolved(ResolveError::TimedOut);
        assert_eq!(call.into_results(&seeds.status()), [("db:1".into(), Err(timed_out))]);
        assert_eq!(remaining_seeds(&mut seeds), ["db:1".into()]);
    }

    #[test]
    fn the_first_member_of_a_cluster_does_not_wait() {
        let mut seeds = seeds();
        let call = join(&mut seeds, &["db:99".into()]);
        found(&mut seeds, "db:99", Ok(vec![address(99)]));
        assert!(call.is_complete(&seeds.status()));
        let expected = [("db:99".into(), Err(JoinFailure::LocalAddress))];
        assert_eq!(call.into_results(&seeds.status()), expected);
        assert_eq!(remaining_seeds(&mut seeds), ["db:99".into()], "and is looked up again");
    }

    #[test]
    fn a_name_of_the_node_that_admitted_this_member_joins_it_again() {
        let mut seeds = seeds();
        let _first = join(&mut seeds, &[seed(1)]);
        seeds.handle_join_accepted(address(1), NodeId::new(9));
        let call = join(&mut seeds, &["db:1".into()]);
        found(&mut seeds, "db:1", Ok(vec![address(2), address(1)]));
        assert!(!call.is_complete(&seeds.status()));
        seeds.handle_join_accepted(address(1), NodeId::new(9));
        assert_eq!(call.into_results(&seeds.status()), [("db:1".into(), Ok(NodeId::new(9)))]);
    }

    #[test]
    fn a_dropped_call_forgets_the_seeds_that_no_other_call_needs() {
        let mut seeds = seeds();
        let dropped = join(&mut seeds, &[seed(1), seed(2), seed(3), seed(4)]);
        seeds.handle_join_accepted(address(4), NodeId::new(9));
        let _other = join(&mut seeds, &[seed(2)]);
        join(&mut seeds, &[seed(3)]).into_results(&[]);
        assert_eq!(remaining_seeds(&mut seeds), [seed(1), seed(2), seed(3), seed(4)]);
        drop(dropped);
        assert_eq!(remaining_seeds(&mut seeds), [seed(2), seed(3), seed(4)]);
    }

    #[test]
    fn a_seed_that_did_not_respond_in_time_is_retried() {
        let mut seeds = seeds();
        join(&mut seeds, &[seed(1)]).into_results(&[]);
        drop(join(&mut seeds, &[seed(1)]));
        assert_eq!(remaining_seeds(&mut seeds), [seed(1)]);
    }
}
