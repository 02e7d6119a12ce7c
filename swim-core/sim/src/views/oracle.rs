//! The guarantees of views and leases, checked after every input of every process.

use core::time::Duration;
use std::collections::BTreeMap;

use swim_protocol::Instant;
use swim_views::{Candidacy, Lease, View, Views};

use crate::cluster::Cluster;
use crate::oracle::Violation;

/// Larger clusters have only their leaders checked, because finding an owner reads the whole view.
const MAX_NODES_WITH_KEYS: usize = 64;

/// What a lease can be held on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Right {
    /// Among the candidates for [`ROLE`](super::ROLE), instead of among all members.
    pub of_role: bool,
    /// `None` for the leadership.
    pub key: Option<u8>,
}

#[derive(Default)]
pub struct ViewOracle {
    views: BTreeMap<u64, View>,
    holders: BTreeMap<Right, Holder>,
    pub handovers: u64,
}

/// The latest holder of a right. Its lease counts until it expires, even if the process has
/// crashed: something that it started may still be running.
struct Holder {
    /// The node, the count of its starts, and its candidacy.
    seat: (usize, u32, Candidacy),
    token: u64,
    /// In simulated time.
    expires_at: Instant,
}

impl Right {
    /// The leadership of all members.
    pub const LEADER: Self = Self { of_role: false, key: None };
    /// The leadership of [`ROLE`](super::ROLE).
    pub const ROLE_LEADER: Self = Self { of_role: true, key: None };

    /// All rights that the oracle checks.
    pub fn all() -> impl Iterator<Item = Self> {
        let keys = [None, Some(0), Some(1), Some(2)];
        keys.into_iter().flat_map(|key| [false, true].map(|of_role| Self { of_role, key }))
    }

    pub(super) fn lease(
        self,
        views: &Views,
        role: Option<Candidacy>,
        now: Instant,
    ) -> Option<Lease> {
        let candidacy = self.candidacy(role)?;
        match self.key {
            None => views.leadership(candidacy, now),
            Some(key) => views.ownership(candidacy, &[key], now),
        }
    }

    fn candidacy(self, role: Option<Candidacy>) -> Option<Candidacy> {
        if self.of_role { role } else { Some(Candidacy::MEMBER) }
    }
}

impl ViewOracle {
    pub fn view_count(&self) -> usize {
        self.views.len()
    }
}

impl Cluster {
    pub(super) fn check_views(&mut self, index: usize) -> Result<(), Violation> {
        let has_keys = self.len() <= MAX_NODES_WITH_KEYS;
        let (oracle, process) = (&mut self.view_oracle, &mut self.processes[index]);
        let views = process.node.as_ref().and_then(|node| node.layers.1.1.as_ref());
        let Some((views, view)) = views.and_then(|it| Some((it, it.view()?))) else {
            return Ok(());
        };
        let (host, clock) = (&mut process.view_host, process.clock);

        let former_number = core::mem::replace(&mut host.checked_number, view.number());
        if view.number() < former_number {
            return Err(Violation::ExpectationFailed("the number of a view only grows"));
        }
        if view.number() > former_number
            && oracle.views.entry(view.number()).or_insert_with(|| view.clone()) != view
        {
            return Err(Violation::ExpectationFailed("two views with one number are equal"));
        }

        for right in Right::all().filter(|right| has_keys || right.key.is_none()) {
            let Some(candidacy) = right.candidacy(host.candidacy) else { continue };
            let seat = (index, host.starts, candidacy);
            let lease_at = |at| right.lease(views, host.candidacy, clock.local(at));
            let lease = lease_at(self.now);
            let former = oracle.holders.get(&right);
            // The application can ask at any time, also if no further input arrives.
            if let Some(other) = former.filter(|it| it.seat != seat && it.expires_at > self.now)
                && lease.or(lease_at(other.expires_at.before(Duration::from_micros(1)))).is_some()
            {
                return Err(Violation::ExpectationFailed("no two leases overlap"));
            }
            let Some(Lease { token, expires_at, .. }) = lease else { continue };
            let same = former.filter(|former| former.seat == seat);
            if former.is_some_and(|former| token < former.token + u64::from(same.is_none())) {
                return Err(Violation::ExpectationFailed("a later holder has a greater token"));
            }
            oracle.handovers += u64::from(same.is_none());
            let expires_at = clock.moment(expires_at);
            let expires_at = same.map_or(expires_at, |same| expires_at.max(same.expires_at));
            oracle.holders.insert(right, Holder { seat, token, expires_at });
        }
        Ok(())
    }

    /// The application of a node stops using the leases of one candidacy, or of all.
    pub(super) fn release_leases(&mut self, node: usize, candidacy: Option<Candidacy>) {
        let starts = self.processes[node].view_host.starts;
        for holder in self.view_oracle.holders.values_mut() {
            if holder.seat == (node, starts, candidacy.unwrap_or(holder.seat.2)) {
                holder.expires_at = holder.expires_at.min(self.now);
            }
        }
    }
}
