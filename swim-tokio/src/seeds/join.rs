//! Calls that wait for seeds.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use swim_protocol::{JoinError, KeyId, NodeId, RejectReason};
use thiserror::Error;

use crate::network::DiscoveryError;

use super::{Kept, ResolveError, Seed, SeedError, SeedStatus};

/// The result of each seed, in the order of the call.
pub type JoinResults = Vec<(Seed, Result<NodeId, JoinFailure>)>;

/// A seed did not admit this member, or not yet. Unless stated otherwise, it is contacted again, at
/// growing intervals.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum JoinFailure {
    /// No answer yet, after 1.5 s or more.
    #[error("no answer yet")]
    NoAnswer,
    /// This machine cannot send to the seed, for example because it has no route there, or its own
    /// firewall forbids it.
    #[error("this machine cannot send to it: {0}")]
    NotSent(io::ErrorKind),
    /// The seed is on another machine, and this member is bound to this address on loopback, from
    /// which it reaches only its own machine.
    #[error("this member listens on {0}, from where it reaches only its own machine")]
    OnLoopback(SocketAddr),
    /// The seed rejected this member.
    #[error("rejected: {0}")]
    Rejected(RejectReason),
    /// The seed encrypts with this key, which this member lacks: see
    /// [`Event::UnknownKey`](swim_protocol::Event::UnknownKey).
    #[error("encrypts with key {0}, which this member lacks")]
    UnknownKey(KeyId),
    /// The seed cannot read the packets of this member. It uses this key: see
    /// [`Event::PacketsRejected`](swim_protocol::Event::PacketsRejected).
    #[error("cannot read the packets of this member; it uses key {0}")]
    PacketsRejected(KeyId),
    /// The seed cannot reach this member at the address set by
    /// [`Options::advertise`](crate::Options::advertise): see
    /// [`Event::AddressUnreachable`](swim_protocol::Event::AddressUnreachable).
    #[error("cannot reach this member at {announced}; its packets come from {observed}")]
    AddressUnreachable {
        /// The address that this member announces.
        announced: SocketAddr,
        /// The address its packets come from.
        observed: SocketAddr,
    },
    /// The name has no address that this member can contact.
    #[error(transparent)]
    Unresolved(ResolveError),
    /// The seed has only the address of this member. A name is looked up again, an address is not
    /// contacted.
    #[error("the address of this member itself")]
    OwnAddress,
    /// The packets to the seed come back to this member. Its address may be that of a service,
    /// which stands for several members. The next joins come from other ports, to reach another.
    #[error("its address leads back to this member")]
    LeadsBack,
    /// The seed is outside of [`Options::allow`](crate::Options::allow). A name is looked up again,
    /// an address is not contacted.
    #[error("outside of the allowed networks")]
    NotAllowed,
    /// The text is no seed. It is not contacted.
    #[error(transparent)]
    Malformed(SeedError),
    /// The seed is a broadcast address, but discovery cannot run. It is not contacted.
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    /// There are too many seeds. This one is not contacted.
    #[error("too many seeds at once")]
    TooManySeeds,
    /// This member has left, or lost its id: call [`Swim::rejoin`](crate::Swim::rejoin) first. No
    /// seed is contacted.
    #[error("this member has left its cluster, or lost its id")]
    NotAlive,
    /// The protocol rejected the seed. It is not contacted.
    #[error(transparent)]
    NotAsked(JoinError),
    /// The member has ended. No seed is contacted.
    #[error("this member has ended")]
    Closed,
}

/// A call that waits for its seeds. If it is dropped before its [end](Self::end), the member
/// forgets them.
#[derive(Debug)]
pub(crate) struct JoinCall(pub Vec<(Seed, Result<Kept, JoinFailure>)>);

impl JoinCall {
    /// Whether every seed has a result.
    pub(crate) fn is_complete(&self, seeds: &[SeedStatus]) -> bool {
        let is_open = |seed| find(seeds, seed).is_some_and(|status| !status.is_settled);
        !self.0.iter().any(|(seed, kept)| kept.is_ok() && is_open(seed))
    }

    /// The results until now. The member goes on contacting the other seeds.
    pub(crate) fn end(self, seeds: &[SeedStatus]) -> JoinResults {
        let result = |seed: &Seed, kept: Kept| {
            kept.store(true, Ordering::Relaxed);
            let status = find(seeds, seed).ok_or(JoinFailure::NoAnswer)?;
            let failure = || status.last_error.clone().unwrap_or(JoinFailure::NoAnswer);
            status.admitted_by.ok_or_else(failure)
        };
        let results = self.0.into_iter();
        results.map(|(seed, kept)| (seed.clone(), kept.and_then(|it| result(&seed, it)))).collect()
    }
}

fn find<'s>(seeds: &'s [SeedStatus], seed: &Seed) -> Option<&'s SeedStatus> {
    seeds.iter().find(|status| status.seed == *seed)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swim_protocol::Instant;

    use super::*;
    use crate::network::AllowList;
    use crate::seeds::{Backoff, Found, LocalAddrs, Seeds};

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn seed(port: u16) -> Seed {
        address(port).into()
    }

    /// The seeds of the member at port 99.
    fn seeds() -> Seeds {
        let allow = AllowList::default();
        let link = std::sync::Arc::default();
        let local = LocalAddrs {
            local_addr: address(99),
            advertised: crate::lock::Lock::new(address(99)),
            allow,
            link,
        };
        let second = Duration::from_secs(1);
        Seeds::new(
            std::sync::Arc::new(local),
            Backoff { min: second, max: second, answer_timeout: second },
            1,
        )
    }

    fn join(seeds: &mut Seeds, names: &[Seed]) -> JoinCall {
        let add = |seed: &Seed| (seed.clone(), seeds.add(seed, Instant::ZERO));
        let call = JoinCall(names.iter().map(add).collect());
        seeds.step(1, Instant::ZERO);
        call
    }

    fn found(seeds: &mut Seeds, name: &str, addresses: Result<Vec<SocketAddr>, ResolveError>) {
        seeds.found(Found { seed: name.into(), addresses }, 1, Instant::ZERO);
    }

    /// The seeds that are still contacted.
    fn left(seeds: &mut Seeds) -> Vec<Seed> {
        seeds.take_changes();
        seeds.status().into_iter().map(|status| status.seed).collect()
    }

    #[test]
    fn every_seed_has_its_own_result() {
        let mut seeds = seeds();
        let call = join(&mut seeds, &[seed(1), seed(2), seed(3)]);
        seeds.admitted(address(2), NodeId::new(9));
        seeds.rejected(address(3), RejectReason::OtherCluster);
        assert!(!call.is_complete(&seeds.status()), "one seed has not answered yet");
        let rejected = JoinFailure::Rejected(RejectReason::OtherCluster);
        let expected = [
            (seed(1), Err(JoinFailure::NoAnswer)),
            (seed(2), Ok(NodeId::new(9))),
            (seed(3), Err(rejected)),
        ];
        assert_eq!(call.end(&seeds.status()), expected);
    }

    #[test]
    fn a_seed_that_answers_under_another_key_is_not_silent() {
        let mut seeds = seeds();
        let call = join(&mut seeds, &[seed(1), seed(2)]);
        let failure = JoinFailure::UnknownKey(KeyId(7));
        seeds.note_error(address(1), &failure);
        let expected = [(seed(1), Err(failure)), (seed(2), Err(JoinFailure::NoAnswer))];
        assert_eq!(call.end(&seeds.status()), expected);
        assert_eq!(left(&mut seeds), [seed(1), seed(2)], "both are contacted again");
    }

    #[test]
    fn a_seed_is_reported_as_the_caller_wrote_it() {
        let mut seeds = seeds();
        let mapped = Seed::from("[::ffff:127.0.0.1]:1");
        let call = join(&mut seeds, std::slice::from_ref(&mapped));
        seeds.admitted(address(1), NodeId::new(9));
        assert!(call.is_complete(&seeds.status()));
        assert_eq!(call.end(&seeds.status()), [(mapped, Ok(NodeId::new(9)))]);
    }

    #[test]
    fn seeds_that_cannot_be_contacted_have_a_result_at_once() {
        let mut seeds = seeds();
        let call = join(&mut seeds, &[seed(99), "no where".into()]);
        assert!(call.is_complete(&seeds.status()));
        let expected = [
            (seed(99), Err(JoinFailure::OwnAddress)),
            ("no where".into(), Err(JoinFailure::Malformed(SeedError::Host))),
        ];
        assert_eq!(call.end(&seeds.status()), expected);
        assert_eq!(left(&mut seeds), []);
        assert!(join(&mut seeds, &[]).is_complete(&[]));
    }

    #[test]
    fn a_name_that_is_not_found_is_looked_up_again_and_its_error_reported() {
        let mut seeds = seeds();
        let call = join(&mut seeds, &["db:1".into()]);
        found(&mut seeds, "db:1", Err(ResolveError::TimedOut));
        assert!(!call.is_complete(&seeds.status()), "it may be found in time");
        let timed_out = JoinFailure::Unresolved(ResolveError::TimedOut);
        assert_eq!(call.end(&seeds.status()), [("db:1".into(), Err(timed_out))]);
        assert_eq!(left(&mut seeds), ["db:1".into()]);
    }

    #[test]
    fn the_first_member_of_a_cluster_does_not_wait() {
        let mut seeds = seeds();
        let call = join(&mut seeds, &["db:99".into()]);
        found(&mut seeds, "db:99", Ok(vec![address(99)]));
        assert!(call.is_complete(&seeds.status()));
        let expected = [("db:99".into(), Err(JoinFailure::OwnAddress))];
        assert_eq!(call.end(&seeds.status()), expected);
        assert_eq!(left(&mut seeds), ["db:99".into()], "and is looked up again");
    }

    #[test]
    fn a_name_of_the_node_that_admitted_this_member_joins_it_again() {
        let mut seeds = seeds();
        let _first = join(&mut seeds, &[seed(1)]);
        seeds.admitted(address(1), NodeId::new(9));
        let call = join(&mut seeds, &["db:1".into()]);
        found(&mut seeds, "db:1", Ok(vec![address(2), address(1)]));
        assert!(!call.is_complete(&seeds.status()));
        seeds.admitted(address(1), NodeId::new(9));
        assert_eq!(call.end(&seeds.status()), [("db:1".into(), Ok(NodeId::new(9)))]);
    }

    #[test]
    fn a_dropped_call_forgets_the_seeds_that_no_other_call_needs() {
        let mut seeds = seeds();
        let dropped = join(&mut seeds, &[seed(1), seed(2), seed(3), seed(4)]);
        seeds.admitted(address(4), NodeId::new(9));
        let _other = join(&mut seeds, &[seed(2)]);
        join(&mut seeds, &[seed(3)]).end(&[]);
        assert_eq!(left(&mut seeds), [seed(1), seed(2), seed(3), seed(4)]);
        drop(dropped);
        assert_eq!(left(&mut seeds), [seed(2), seed(3), seed(4)]);
    }

    #[test]
    fn a_seed_that_did_not_answer_in_time_is_contacted_again() {
        let mut seeds = seeds();
        join(&mut seeds, &[seed(1)]).end(&[]);
        drop(join(&mut seeds, &[seed(1)]));
        assert_eq!(left(&mut seeds), [seed(1)]);
    }
}
