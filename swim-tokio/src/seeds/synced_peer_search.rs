//! Searches all seed addresses for a member whose KV store is synchronized.
//!
//! A host name is normally not contacted again once one of its addresses has admitted this member,
//! which is enough for membership. However, the member at that address may be unsynchronized too,
//! while a member at another address holds the KV data.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::Instant;
use swim_state::SeedCount;

use super::resolver::DnsLookupRequest;
use super::seed::ParsedSeed;
use super::{
    ATTEMPT_DURATION, JoinAction, JoinFailure, MAX_ADDRESSES_PER_NAME, Seed, SeedEntry,
    SeedJoinStage, SeedList,
};

/// The maximum number of addresses to contact in one round of the search.
const MAX_ADDRESSES_PER_ROUND: usize = 4;
/// The delay before the search starts. Members that start together find each other by gossip within
/// this time.
const SEARCH_DELAY: Duration = Duration::from_millis(300);

#[derive(Debug, Default)]
pub(super) struct SyncedPeerSearch {
    contacted: Vec<SocketAddr>,
    /// The addresses that have admitted this member. The members behind them may advertise
    /// different addresses.
    admitted: BTreeSet<SocketAddr>,
    /// When to contact the next batch of seed addresses, or `None` if none has needed contacting
    /// yet.
    next_at: Option<Instant>,
}

impl SyncedPeerSearch {
    pub(super) fn record_admission(&mut self, address: SocketAddr) {
        if self.contacted.contains(&address) && self.admitted.len() < MAX_ADDRESSES_PER_NAME {
            self.admitted.insert(address);
        }
    }
}

impl SeedList {
    /// Counts the seed addresses that have joined and those that are missing. `members` contains
    /// the addresses of the live members.
    pub(crate) fn count_joined_and_missing_seeds(
        &self,
        members: &BTreeSet<SocketAddr>,
    ) -> SeedCount {
        let mut joined = BTreeSet::new();
        let mut missing = BTreeSet::new();
        let mut unresolved = 0;
        for entry in self.entries.iter().filter(|entry| !entry.is_broadcast) {
            if matches!(entry.last_error, Some(JoinFailure::LocalAddress | JoinFailure::NotAllowed))
            {
                continue;
            }
            let (present, absent) = self.split_joined_and_missing(entry, members);
            unresolved += usize::from(entry.addresses.is_empty());
            joined.extend(present);
            missing.extend(absent);
        }
        let mut missing = missing.difference(&joined).count() + unresolved;
        // A broadcast cannot prove that all members have responded, because two members that
        // restart together may find each other first. So bootstrapping requires another seed or an
        // operator.
        if self.has_broadcast_seed() && joined.is_empty() && !self.includes_self {
            missing += 1;
        }
        SeedCount { joined: joined.len(), missing, includes_self: self.includes_self }
    }

    /// If a search round is due, sends join requests to seed addresses that have not joined yet.
    /// Only host names through which this member has already joined are considered. Returns the DNS
    /// lookups that refresh those names.
    pub(crate) fn contact_missing_addresses(
        &mut self,
        members: &BTreeSet<SocketAddr>,
        now: Instant,
    ) -> Vec<DnsLookupRequest> {
        let mut missing = Vec::new();
        let mut lookups = Vec::new();
        for entry in self.entries.iter().filter(|entry| !entry.is_join_pending()) {
            let ParsedSeed::Name { host, port } = &entry.target else { continue };
            let (_, absent) = self.split_joined_and_missing(entry, members);
            if !absent.is_empty() {
                lookups.push(DnsLookupRequest {
                    seed: entry.seed.clone(),
                    host: host.clone(),
                    port: *port,
                });
            }
            missing.extend(absent);
        }
        if missing.is_empty()
            || *self.search.next_at.get_or_insert(now.saturating_add(SEARCH_DELAY)) > now
        {
            return Vec::new();
        }
        self.search.next_at = Some(now.saturating_add(ATTEMPT_DURATION));
        self.cancel_search_joins();
        // The addresses of a pending seed are already contacted by the regular join attempts.
        missing.retain(|address| {
            !self.entries.iter().any(|entry| entry.is_pending_with_address(*address))
        });
        self.rng.shuffle(&mut missing);
        missing.truncate(MAX_ADDRESSES_PER_ROUND);
        self.pending_actions_mut().extend(missing.iter().copied().map(JoinAction::Join));
        self.search.contacted = missing;
        lookups
    }

    /// Cancels the join requests that the search has started.
    pub(crate) fn cancel_search_joins(&mut self) {
        for address in std::mem::take(&mut self.search.contacted) {
            if !self.contacted.contains_key(&address) {
                self.pending_actions_mut().push(JoinAction::Cancel(address));
            }
        }
    }

    /// Updates the addresses of a seed that has already admitted this member, from a lookup that
    /// the search started.
    pub(super) fn update_joined_seed_addresses(
        &mut self,
        seed: &Seed,
        found: &Result<Vec<SocketAddr>, JoinFailure>,
    ) {
        let entry =
            self.entries.iter_mut().find(|entry| entry.seed == *seed && !entry.is_join_pending());
        if let (Some(entry), Ok(addresses)) = (entry, found) {
            entry.addresses = addresses.iter().copied().take(MAX_ADDRESSES_PER_NAME).collect();
        }
    }

    /// Splits the addresses of a seed into those that have joined and those that are missing.
    fn split_joined_and_missing(
        &self,
        entry: &SeedEntry,
        members: &BTreeSet<SocketAddr>,
    ) -> (Vec<SocketAddr>, Vec<SocketAddr>) {
        let (joined, mut missing): (Vec<SocketAddr>, Vec<_>) =
            entry.addresses.iter().partition(|it| {
                matches!(entry.stage, SeedJoinStage::Admitted { address, .. } if address == **it)
                    || self.search.admitted.contains(it)
                    || members.contains(it)
            });
        // Count only one IP version, because a name can have both an IPv4 and an IPv6 address for
        // the same member.
        let is_ipv4 = joined.first().or(missing.first()).is_some_and(SocketAddr::is_ipv4);
        missing.retain(|address| address.is_ipv4() == is_ipv4);
        (joined, missing)
    }
}
