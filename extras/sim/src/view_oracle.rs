//! The test oracle for consistent views and leases, which checks their guarantees after every input
//! to every process.

use core::time::Duration;
use std::collections::BTreeMap;

use swim_protocol::Instant;
use swim_sim::{Host, Violation};
use swim_views::{Candidacy, Lease, View, Views};

use crate::views_host::ViewsHost;

/// Maximum cluster size for which per-key leases are checked. In larger clusters, only leader
/// leases are checked, because finding a key's owner scans the whole view.
const MAX_NODES_FOR_KEY_CHECKS: usize = 64;

/// The subject of a lease: either the leadership or the ownership of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseTarget {
    /// Whether the holder is chosen among the candidates for [`ROLE`](crate::ROLE), rather than
    /// among all members.
    pub is_for_role: bool,
    /// The key that is owned, or `None` for the leadership lease.
    pub key: Option<u8>,
}

#[derive(Default)]
pub struct ViewOracle {
    views: BTreeMap<u64, View>,
    holders: BTreeMap<LeaseTarget, LeaseHolder>,
    pub handovers: u64,
}

/// The most recent holder of a lease. The lease counts as held until it expires, even if the
/// process has crashed, because work that the process started may still be running.
struct LeaseHolder {
    /// Identifies the holder by node index, start count and candidacy.
    identity: (usize, u32, Candidacy),
    token: u64,
    /// The expiry time of the lease, in simulation time.
    expires_at: Instant,
}

impl LeaseTarget {
    /// The leadership among all members.
    pub const LEADER: Self = Self { is_for_role: false, key: None };
    /// The leader lease that the candidates for [`ROLE`](crate::ROLE) compete for.
    pub const ROLE_LEADER: Self = Self { is_for_role: true, key: None };

    /// Returns all lease targets that the oracle checks.
    pub fn all() -> impl Iterator<Item = Self> {
        let keys = [None, Some(0), Some(1), Some(2)];
        keys.into_iter().flat_map(|key| [false, true].map(|is_for_role| Self { is_for_role, key }))
    }

    pub(crate) fn held_lease(
        self,
        views: &Views,
        role: Option<Candidacy>,
        now: Instant,
    ) -> Option<Lease> {
        let candidacy = self.candidacy_for_lease(role)?;
        match self.key {
            None => views.leadership(candidacy, now),
            Some(key) => views.ownership(candidacy, &[key], now),
        }
    }

    fn candidacy_for_lease(self, role: Option<Candidacy>) -> Option<Candidacy> {
        if self.is_for_role { role } else { Some(Candidacy::MEMBER) }
    }
}

impl ViewOracle {
    pub fn distinct_view_count(&self) -> usize {
        self.views.len()
    }

    pub fn latest_view(&self) -> Option<&View> {
        self.views.values().next_back()
    }

    /// Checks a node's view and leases against those of all other nodes.
    pub(crate) fn check(
        &mut self,
        views: &Views,
        machine: &mut ViewsHost,
        host: &Host<'_>,
        node_count: usize,
    ) -> Result<(), Violation> {
        let Some(view) = views.view() else { return Ok(()) };
        let Host { index, now, clock, .. } = *host;
        let has_keys = node_count <= MAX_NODES_FOR_KEY_CHECKS;

        let former_number = core::mem::replace(&mut machine.checked_number, view.number());
        if view.number() < former_number {
            return Err(Violation::ExpectationFailed("view numbers never decrease"));
        }
        if view.number() > former_number
            && self.views.entry(view.number()).or_insert_with(|| view.clone()) != view
        {
            return Err(Violation::ExpectationFailed("views with the same number are equal"));
        }

        for target in LeaseTarget::all().filter(|target| has_keys || target.key.is_none()) {
            let Some(candidacy) = target.candidacy_for_lease(machine.candidacy) else { continue };
            let identity = (index, machine.start_count, candidacy);
            let lease_at =
                |at| target.held_lease(views, machine.candidacy, clock.to_local_time(at));
            let lease = lease_at(now);
            let former = self.holders.get(&target);
            // Also check the last instant of the other holder's lease, because an application can
            // query its lease at any time, even between inputs.
            if let Some(other) = former.filter(|it| it.identity != identity && it.expires_at > now)
                && lease
                    .or(lease_at(other.expires_at.saturating_sub(Duration::from_micros(1))))
                    .is_some()
            {
                return Err(Violation::ExpectationFailed("no two leases overlap"));
            }
            let Some(Lease { token, expires_at, .. }) = lease else { continue };
            let same = former.filter(|former| former.identity == identity);
            if former.is_some_and(|former| token < former.token + u64::from(same.is_none())) {
                return Err(Violation::ExpectationFailed("a later holder has a greater token"));
            }
            self.handovers += u64::from(same.is_none());
            let expires_at = clock.to_sim_time(expires_at);
            let expires_at = same.map_or(expires_at, |same| expires_at.max(same.expires_at));
            self.holders.insert(target, LeaseHolder { identity, token, expires_at });
        }
        Ok(())
    }

    /// Ends the leases of one process that it won as the candidate `candidacy`, or all of its
    /// leases if `candidacy` is `None`.
    pub(crate) fn release_leases(
        &mut self,
        node: usize,
        starts: u32,
        candidacy: Option<Candidacy>,
        now: Instant,
    ) {
        for holder in self.holders.values_mut() {
            if holder.identity == (node, starts, candidacy.unwrap_or(holder.identity.2)) {
                holder.expires_at = holder.expires_at.min(now);
            }
        }
    }
}
