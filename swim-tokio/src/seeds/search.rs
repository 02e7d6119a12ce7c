//! The search for a synchronised member among all addresses of the seeds.
//!
//! A name is not contacted again once one of its addresses has admitted this member. That is enough
//! for membership. But the member there may be unsynchronised too, while another address has the
//! values of the cluster.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::Instant;
use swim_state::SeedCount;

use super::resolver::Lookup;
use super::seed::Place;
use super::{ADDRESSES_MAX, Change, JoinFailure, KnownSeed, Seed, Seeds, Stage, VISIT_TIME};

/// The number of addresses that are contacted in one round.
const SEARCHED_MAX: usize = 4;
/// Members that start together find each other by gossip within this time.
const SEARCH_DELAY: Duration = Duration::from_millis(300);

#[derive(Debug, Default)]
pub(super) struct Search {
    contacted: Vec<SocketAddr>,
    /// Addresses that have admitted this member. Their members may announce other addresses.
    admitted: BTreeSet<SocketAddr>,
    /// `None` before any address is missing.
    next_at: Option<Instant>,
}

impl Search {
    pub(super) fn note_admitted(&mut self, address: SocketAddr) {
        if self.contacted.contains(&address) && self.admitted.len() < ADDRESSES_MAX {
            self.admitted.insert(address);
        }
    }
}

impl Seeds {
    /// How many seed addresses have joined. `members` are the addresses of the live members.
    pub(crate) fn count(&self, members: &BTreeSet<SocketAddr>) -> SeedCount {
        let mut joined = BTreeSet::new();
        let mut missing = BTreeSet::new();
        let mut unresolved = 0;
        for known in self.known.iter().filter(|known| !known.is_broadcast) {
            if matches!(known.last_error, Some(JoinFailure::OwnAddress | JoinFailure::NotAllowed)) {
                continue;
            }
            let (present, absent) = self.split(known, members);
            unresolved += usize::from(known.addresses.is_empty());
            joined.extend(present);
            missing.extend(absent);
        }
        let mut missing = missing.difference(&joined).count() + unresolved;
        // A broadcast cannot show that all members have answered: two that restart together may
        // find each other first. So only other seeds, or an operator, can bootstrap the cluster.
        if self.has_broadcast() && joined.is_empty() && !self.includes_self {
            missing += 1;
        }
        SeedCount { joined: joined.len(), missing, includes_self: self.includes_self }
    }

    /// Contacts the missing addresses of names that have admitted this member, if that is due.
    /// Returns these names, to look them up again.
    pub(crate) fn search(&mut self, members: &BTreeSet<SocketAddr>, now: Instant) -> Vec<Lookup> {
        let mut missing = Vec::new();
        let mut lookups = Vec::new();
        for known in self.known.iter().filter(|known| !known.is_open()) {
            let Place::Name { host, port } = &known.place else { continue };
            let (_, absent) = self.split(known, members);
            if !absent.is_empty() {
                lookups.push(Lookup { seed: known.seed.clone(), host: host.clone(), port: *port });
            }
            missing.extend(absent);
        }
        if missing.is_empty() || *self.search.next_at.get_or_insert(now.after(SEARCH_DELAY)) > now {
            return Vec::new();
        }
        self.search.next_at = Some(now.after(VISIT_TIME));
        self.end_search();
        // An open seed contacts its addresses itself.
        missing.retain(|address| !self.known.iter().any(|known| known.has(*address)));
        self.rng.shuffle(&mut missing);
        missing.truncate(SEARCHED_MAX);
        self.note_change().extend(missing.iter().copied().map(Change::Join));
        self.search.contacted = missing;
        lookups
    }

    /// Cancels the requests of the search.
    pub(crate) fn end_search(&mut self) {
        for address in std::mem::take(&mut self.search.contacted) {
            if !self.contacted.contains_key(&address) {
                self.note_change().push(Change::Cancel(address));
            }
        }
    }

    /// Takes over the result of a lookup that the search has started.
    pub(super) fn refresh_admitted(
        &mut self,
        seed: &Seed,
        found: &Result<Vec<SocketAddr>, JoinFailure>,
    ) {
        let known = self.known.iter_mut().find(|known| known.seed == *seed && !known.is_open());
        if let (Some(known), Ok(addresses)) = (known, found) {
            known.addresses = addresses.iter().copied().take(ADDRESSES_MAX).collect();
        }
    }

    /// The addresses of a seed that have joined, and those that are missing.
    fn split(
        &self,
        known: &KnownSeed,
        members: &BTreeSet<SocketAddr>,
    ) -> (Vec<SocketAddr>, Vec<SocketAddr>) {
        let (joined, mut missing): (Vec<SocketAddr>, Vec<_>) =
            known.addresses.iter().partition(|it| {
                matches!(known.stage, Stage::Admitted { address, .. } if address == **it)
                    || self.search.admitted.contains(it)
                    || members.contains(it)
            });
        // A name can have an address of each IP version for the same member.
        let is_ipv4 = joined.first().or(missing.first()).is_some_and(SocketAddr::is_ipv4);
        missing.retain(|address| address.is_ipv4() == is_ipv4);
        (joined, missing)
    }
}
