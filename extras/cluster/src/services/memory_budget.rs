//! Admission control: selects the service entries that fit the catalog's memory budget.
//!
//! A parsed instance can take a hundred times as much memory as its entry, so the limits on
//! per-node state do not bound the size of the catalog. If the published entries exceed the budget,
//! each member gets a max-min fair share: members with few entries keep all of them, and the
//! members with the most lose their newest entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use swim_tokio::NodeId;

use super::service_entry::ServiceEntry;
use crate::Cluster;
use crate::state::ChangedMembers;

/// The memory budget, in bytes, is `BUDGET_BASE` plus `BUDGET_PER_MEMBER` for each member that has
/// services, capped at `MAX_BUDGET`.
const BUDGET_BASE: usize = 8 << 20;
const BUDGET_PER_MEMBER: usize = 1 << 20;
const MAX_BUDGET: usize = 256 << 20;
/// The estimated memory use of an instance, in bytes, counting the catalog and one reader's copy.
/// Each tag, metadata pair and check adds `FIELD_COST`.
const INSTANCE_COST: usize = 2 << 10;
const FIELD_COST: usize = 160;

type Entries = BTreeMap<Arc<str>, Arc<[u8]>>;

/// A copy of the service entries of all live members, limited to those that fit the memory budget.
pub(crate) struct BudgetedServiceEntries {
    swim: Cluster,
    changed: ChangedMembers,
    members: BTreeMap<NodeId, MemberEntries>,
    /// Each member's share of the memory budget for service entries, in bytes.
    share: usize,
}

#[derive(Default)]
struct MemberEntries {
    admitted: Entries,
    /// The count and estimated memory use of the member's service entries, including those that do
    /// not fit the memory budget.
    count: usize,
    cost: usize,
}

impl BudgetedServiceEntries {
    pub(crate) fn new(swim: Cluster) -> Self {
        let changed = ChangedMembers::new(Arc::clone(&swim.shared.table), ServiceEntry::PREFIX);
        Self { swim, changed, members: BTreeMap::new(), share: usize::MAX }
    }

    pub(crate) fn get(&self, member: NodeId, key: &str) -> Option<&Arc<[u8]>> {
        self.members.get(&member)?.admitted.get(key)
    }

    /// Returns the number of published service entries, including those that do not fit the memory
    /// budget.
    pub(crate) fn published_count(&self) -> usize {
        self.members.values().map(|member| member.count).sum()
    }

    /// Applies all pending changes, and returns the entries that were added, changed or removed.
    pub(crate) fn apply_changes(&mut self) -> Vec<(NodeId, Arc<str>)> {
        let mut stale = self.changed.take();
        if stale.is_empty() {
            return Vec::new();
        }

        // 1. Recompute the memory cost of the members whose entries have changed.
        for &id in &stale {
            self.update_memory_cost(id);
        }

        // 2. If the fair share changes, also revisit the members that exceed the old or the new
        //    share.
        let costs = self.members.values().map(|member| member.cost);
        let share = fair_memory_share(costs.filter(|cost| *cost > 0).collect());
        if share != self.share {
            let lower = share.min(self.share);
            stale.extend(self.members.iter().filter(|(_, it)| it.cost > lower).map(|(id, _)| *id));
            self.share = share;
        }

        // 3. Copy the entries of the affected members.
        let mut changed = Vec::new();
        for id in stale {
            changed.extend(self.admit_entries_within_share(id).into_iter().map(|key| (id, key)));
        }
        changed
    }

    /// Recomputes the number and memory cost of a member's entries. The replicated state stays
    /// locked while at most 1 MiB of entries is scanned.
    fn update_memory_cost(&mut self, id: NodeId) {
        let member = self.members.entry(id).or_default();
        member.count = 0;
        member.cost = 0;
        self.swim.entries().for_each(id, ServiceEntry::PREFIX, |_, value| {
            member.count += 1;
            member.cost += estimate_memory_cost(value);
        });
    }

    /// Copies as many of a member's entries as fit its fair share, and returns the keys that
    /// changed.
    fn admit_entries_within_share(&mut self, id: NodeId) -> Vec<Arc<str>> {
        let mut admitted = Entries::new();
        let mut remaining = self.share;
        for (key, value) in self.read_candidate_entries(id, self.share / INSTANCE_COST) {
            let Some(rest) = remaining.checked_sub(estimate_memory_cost(&value)) else { break };
            remaining = rest;
            admitted.insert(key, value);
        }
        let member = self.members.entry(id).or_default();
        let mut changed = Vec::new();
        for (key, value) in &admitted {
            if member.admitted.remove(key).as_ref() != Some(value) {
                changed.push(Arc::clone(key));
            }
        }
        let removed = std::mem::replace(&mut member.admitted, admitted);
        changed.extend(removed.into_keys());
        if member.count == 0 && member.admitted.is_empty() {
            self.members.remove(&id);
        }
        changed
    }

    /// Returns up to `max_count` of a member's entries. Entries that are already admitted come
    /// first, so that a new service cannot displace one that clients are using.
    ///
    /// This method clones only `Arc` pointers, to hold the replica's lock briefly: the protocol
    /// task needs that lock for every packet.
    fn read_candidate_entries(&self, id: NodeId, max_count: usize) -> Vec<(Arc<str>, Arc<[u8]>)> {
        let (mut admitted, mut new) = (Vec::new(), Vec::new());
        self.swim.entries().for_each(id, ServiceEntry::PREFIX, |key, value| {
            let entries = if self.get(id, key).is_some() { &mut admitted } else { &mut new };
            if entries.len() < max_count {
                entries.push((Arc::clone(key), Arc::clone(value)));
            }
        });
        admitted.extend(new);
        admitted.truncate(max_count);
        admitted
    }
}

fn estimate_memory_cost(value: &[u8]) -> usize {
    let fields = value.iter().filter(|byte| **byte == b' ').count();
    INSTANCE_COST + fields * FIELD_COST + 2 * value.len()
}

/// Returns the largest per-member limit that keeps the sum of `costs` within the memory budget.
fn fair_memory_share(mut costs: Vec<usize>) -> usize {
    let budget = costs.len().saturating_mul(BUDGET_PER_MEMBER).saturating_add(BUDGET_BASE);
    let mut remaining = budget.min(MAX_BUDGET);
    costs.sort_unstable();
    for (position, cost) in costs.iter().enumerate() {
        let share = remaining / (costs.len() - position);
        if *cost > share {
            return share;
        }
        remaining -= cost;
    }
    usize::MAX
}
