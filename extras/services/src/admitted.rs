//! The service entries that the catalog admits, within a memory budget.
//!
//! A parsed instance takes up to a hundred times the bytes of its entry, so the limits of the state
//! do not bound the catalog. If the members publish more than the budget, each gets a max-min fair
//! share: small members keep all their entries, and the largest do without their newest.

use std::collections::BTreeMap;
use std::sync::Arc;

use swim_tokio::{ChangedMembers, NodeId, Swim};

use crate::entry::ServiceEntry;

/// The budget in bytes: a base, and a part for each member with services, up to a maximum.
const BUDGET_BASE: usize = 8 << 20;
const BUDGET_PER_MEMBER: usize = 1 << 20;
const BUDGET_MAX: usize = 256 << 20;
/// The estimated memory of an instance in the catalog and in one reader's copy, and of each of its
/// tags, metadata pairs and checks.
const INSTANCE_COST: usize = 2 << 10;
const WORD_COST: usize = 160;

type Entries = BTreeMap<Arc<str>, Arc<[u8]>>;

/// A copy of the admitted entries of all living members.
pub(crate) struct Admitted {
    swim: Swim,
    changed: ChangedMembers,
    members: BTreeMap<NodeId, Member>,
    /// The cost up to which the entries of each member are admitted.
    share: usize,
}

#[derive(Default)]
struct Member {
    admitted: Entries,
    /// The number and the cost of all its entries, admitted or not.
    count: usize,
    cost: usize,
}

impl Admitted {
    pub(crate) fn new(swim: Swim) -> Self {
        let changed = swim.entries().changed_members(ServiceEntry::PREFIX);
        Self { swim, changed, members: BTreeMap::new(), share: usize::MAX }
    }

    pub(crate) fn get(&self, member: NodeId, key: &str) -> Option<&Arc<[u8]>> {
        self.members.get(&member)?.admitted.get(key)
    }

    /// The number of entries, including those that are not admitted.
    pub(crate) fn published_count(&self) -> usize {
        self.members.values().map(|member| member.count).sum()
    }

    /// Applies all known changes. Returns the entries that were added, changed or removed.
    pub(crate) fn catch_up(&mut self) -> Vec<(NodeId, Arc<str>)> {
        let mut stale = self.changed.take();
        if stale.is_empty() {
            return Vec::new();
        }

        // 1. Measure the members that have changed.
        for &id in &stale {
            self.measure(id);
        }

        // 2. A new share also affects the members that exceed it, or exceeded the former one.
        let costs = self.members.values().map(|member| member.cost);
        let share = fair_share(costs.filter(|cost| *cost > 0).collect());
        if share != self.share {
            let lower = share.min(self.share);
            stale.extend(self.members.iter().filter(|(_, it)| it.cost > lower).map(|(id, _)| *id));
            self.share = share;
        }

        // 3. Copy their entries.
        let mut changed = Vec::new();
        for id in stale {
            changed.extend(self.admit(id).into_iter().map(|key| (id, key)));
        }
        changed
    }

    /// Holds the lock of the replica for one pass over at most 1 MiB.
    fn measure(&mut self, id: NodeId) {
        let member = self.members.entry(id).or_default();
        member.count = 0;
        member.cost = 0;
        self.swim.entries().for_each(id, ServiceEntry::PREFIX, |_, value| {
            member.count += 1;
            member.cost += cost(value);
        });
    }

    /// Copies the entries of a member that fit its share. Returns the keys that have changed.
    fn admit(&mut self, id: NodeId) -> Vec<Arc<str>> {
        let mut admitted = Entries::new();
        let mut remaining = self.share;
        for (key, value) in self.read(id, self.share / INSTANCE_COST) {
            let Some(rest) = remaining.checked_sub(cost(&value)) else { break };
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

    /// The admitted entries come first: a new service must not displace one that clients use. The
    /// runner needs the lock of the replica for each packet, so this only clones pointers.
    fn read(&self, id: NodeId, count_max: usize) -> Vec<(Arc<str>, Arc<[u8]>)> {
        let (mut admitted, mut new) = (Vec::new(), Vec::new());
        self.swim.entries().for_each(id, ServiceEntry::PREFIX, |key, value| {
            let entries = if self.get(id, key).is_some() { &mut admitted } else { &mut new };
            if entries.len() < count_max {
                entries.push((Arc::clone(key), Arc::clone(value)));
            }
        });
        admitted.extend(new);
        admitted.truncate(count_max);
        admitted
    }
}

fn cost(value: &[u8]) -> usize {
    let words = value.iter().filter(|byte| **byte == b' ').count();
    INSTANCE_COST + words * WORD_COST + 2 * value.len()
}

/// The largest share with which members of these costs stay within the budget together.
fn fair_share(mut costs: Vec<usize>) -> usize {
    let budget = costs.len().saturating_mul(BUDGET_PER_MEMBER).saturating_add(BUDGET_BASE);
    let mut remaining = budget.min(BUDGET_MAX);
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
