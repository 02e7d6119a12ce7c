//! Admission control: selects the service entries that fit the catalog's memory budget.
//!
//! A parsed instance can take a hundred times as much memory as its entry, so the limits on
//! per-node state do not bound the size of the catalog. Each member has a fixed share, or a max-min
//! fair one if all members together exceed the total. A member keeps the first of its entries in
//! key order, so catalogs with the same entries admit the same ones, in whatever order they came.

use std::collections::BTreeMap;
use std::ops::{AddAssign, SubAssign};
use std::sync::Arc;

use swim_tokio::NodeId;

use super::service_entry::ServiceEntry;
use crate::Cluster;
use crate::state::{ChangedEntries, EntryChanges};

/// The estimated memory use of an instance, in bytes, counting the catalog and one reader's copy.
/// Each tag, metadata pair and check adds `FIELD_COST`.
const INSTANCE_COST: usize = 2 << 10;
const FIELD_COST: usize = 160;
/// A fair share is a multiple of this, because all members above it are revisited when it changes.
const SHARE_STEP: usize = 64 << 10;
/// Registrations leave this part of a share free, for the reasons of failures and maintenance.
const RESERVE_DIVISOR: usize = 5;

type Entries = BTreeMap<Arc<str>, Arc<[u8]>>;

/// Limits on the estimated memory use of instances, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Budget {
    per_member: usize,
    total: usize,
}

/// A copy of the service entries of all live members, limited to those that fit the memory budget.
pub(crate) struct BudgetedServiceEntries {
    swim: Cluster,
    budget: Budget,
    changed: ChangedEntries,
    members: BTreeMap<NodeId, MemberEntries>,
    /// Each member's share of the memory budget for service entries, in bytes.
    share: usize,
    /// The sum over all members.
    published: Usage,
}

#[derive(Default)]
struct MemberEntries {
    admitted: Entries,
    published: Usage,
}

/// The count and estimated memory use of service entries, including those that do not fit the
/// memory budget.
#[derive(Clone, Copy, Default)]
struct Usage {
    count: usize,
    cost: usize,
}

impl Budget {
    pub(crate) const DEFAULT: Self = Self { per_member: 40 << 20, total: 256 << 20 };

    /// Returns the largest per-member limit that keeps all entries within the budget. `sum` is the
    /// sum of `costs`, which are only read if it exceeds the total.
    fn share(self, costs: impl Iterator<Item = usize>, sum: usize) -> usize {
        if sum <= self.total {
            return self.per_member;
        }
        let mut costs = Vec::from_iter(costs);
        costs.sort_unstable();
        let mut remaining = self.total;
        for (position, cost) in costs.iter().enumerate() {
            let share = remaining / (costs.len() - position);
            if *cost > share {
                return (share - share % SHARE_STEP).min(self.per_member);
            }
            remaining -= cost;
        }
        self.per_member
    }
}

impl BudgetedServiceEntries {
    pub(crate) fn new(swim: Cluster, budget: Budget) -> Self {
        let changed = ChangedEntries::new(Arc::clone(&swim.shared.table), ServiceEntry::PREFIX);
        Self {
            swim,
            budget,
            changed,
            members: BTreeMap::new(),
            share: budget.per_member,
            published: Usage::default(),
        }
    }

    pub(crate) fn get(&self, member: NodeId, key: &str) -> Option<&Arc<[u8]>> {
        self.members.get(&member)?.admitted.get(key)
    }

    /// Returns the number of published service entries, including those that do not fit the memory
    /// budget.
    pub(crate) fn published_count(&self) -> usize {
        self.published.count
    }

    /// Applies all pending changes, and returns the entries that were added, changed or removed.
    pub(crate) fn apply_changes(&mut self) -> Vec<(NodeId, Arc<str>)> {
        let mut stale = self.changed.take();
        if stale.is_empty() {
            return Vec::new();
        }

        // 1. Recompute the memory cost of the members whose entries have changed.
        for (&id, changes) in &mut stale {
            self.update_memory_cost(id, changes);
        }

        // 2. If the fair share changes, also revisit the members that exceed the old or the new
        //    share.
        let costs = self.members.values().map(|it| it.published.cost);
        let share = self.budget.share(costs, self.published.cost);
        if share != self.share {
            let lower = share.min(self.share);
            let large = self.members.iter().filter(|(_, it)| it.published.cost > lower);
            stale.extend(large.map(|(id, _)| (*id, EntryChanges::Any)));
            self.share = share;
        }

        // 3. Copy the entries of the affected members.
        let mut changed = Vec::new();
        for (id, changes) in stale {
            let fits = self.members.get(&id).is_none_or(|it| it.published.cost <= share);
            let keys = match changes {
                EntryChanges::Only(entries) if fits => self.admit_entries(id, entries),
                _ => self.admit_entries_within_share(id),
            };
            changed.extend(keys.into_iter().map(|key| (id, key)));
            if self.members.get(&id).is_some_and(|it| it.published.count == 0) {
                self.members.remove(&id);
            }
        }
        changed
    }

    /// Returns whether all entries of the local member would fit after these changes, or would at
    /// least take no more memory than now.
    pub(crate) fn has_room_for(&self, changes: &BTreeMap<&str, Option<&[u8]>>) -> bool {
        let (id, entries) = (self.swim.id(), self.swim.entries());
        let (mut added, mut removed) = (0, 0);
        for (key, value) in changes.iter().filter(|(key, _)| key.starts_with(ServiceEntry::PREFIX))
        {
            added += value.map_or(0, estimate_memory_cost);
            removed += Usage::of(entries.get(id, key).as_ref()).cost;
        }
        let growth = added.saturating_sub(removed);
        let before = self.members.get(&id).map_or(0, |it| it.published.cost);
        let others = self.members.iter().filter(|(member, _)| **member != id);
        let costs = others.map(|(_, it)| it.published.cost).chain([before + growth]);
        let share = self.budget.share(costs, self.published.cost + growth);
        growth == 0 || before + growth <= share - share / RESERVE_DIVISOR
    }

    /// Recomputes the number and memory cost of a member's entries. Widens `changes` if some of the
    /// entries are not admitted, because any of them may fit now. The replicated state then stays
    /// locked while at most 1 MiB of entries is scanned.
    fn update_memory_cost(&mut self, id: NodeId, changes: &mut EntryChanges) {
        let member = self.members.get(&id);
        let mut usage = member.map_or_else(Usage::default, |it| it.published);
        match changes {
            EntryChanges::Only(entries) if member.is_none_or(MemberEntries::is_fully_admitted) => {
                for (key, value) in entries {
                    usage -= Usage::of(self.get(id, key));
                    usage += Usage::of(value.as_ref());
                }
            }
            _ => {
                *changes = EntryChanges::Any;
                usage = Usage::default();
                self.swim.entries().for_each(id, ServiceEntry::PREFIX, |_, value| {
                    usage += Usage::of(Some(value));
                });
            }
        }
        self.set_usage(id, usage);
    }

    fn set_usage(&mut self, id: NodeId, usage: Usage) {
        let member = self.members.entry(id).or_default();
        self.published -= std::mem::replace(&mut member.published, usage);
        self.published += usage;
    }

    /// Copies the changes of a member whose entries all fit, and returns the keys that changed.
    fn admit_entries(
        &mut self,
        id: NodeId,
        entries: BTreeMap<Arc<str>, Option<Arc<[u8]>>>,
    ) -> Vec<Arc<str>> {
        let member = self.members.entry(id).or_default();
        let mut changed = Vec::new();
        for (key, value) in entries {
            let previous = match value.clone() {
                Some(value) => member.admitted.insert(Arc::clone(&key), value),
                None => member.admitted.remove(&key),
            };
            if previous != value {
                changed.push(key);
            }
        }
        changed
    }

    /// Copies as many of a member's entries as fit its fair share, and returns the keys that
    /// changed.
    fn admit_entries_within_share(&mut self, id: NodeId) -> Vec<Arc<str>> {
        let (mut admitted, mut published) = (Vec::new(), Usage::default());
        // The protocol task needs the replica's lock for every packet, so only clone pointers here.
        self.swim.entries().for_each(id, ServiceEntry::PREFIX, |key, value| {
            published += Usage::of(Some(value));
            if published.cost <= self.share {
                admitted.push((Arc::clone(key), Arc::clone(value)));
            }
        });
        let admitted = Entries::from_iter(admitted);
        // The entries may have changed since they were counted, and later changes are subtracted
        // from this sum.
        self.set_usage(id, published);
        let member = self.members.entry(id).or_default();
        let mut changed = Vec::new();
        for (key, value) in &admitted {
            if member.admitted.remove(key).as_ref() != Some(value) {
                changed.push(Arc::clone(key));
            }
        }
        let removed = std::mem::replace(&mut member.admitted, admitted);
        changed.extend(removed.into_keys());
        changed
    }
}

impl MemberEntries {
    fn is_fully_admitted(&self) -> bool {
        self.published.count == self.admitted.len()
    }
}

impl Usage {
    fn of(value: Option<&Arc<[u8]>>) -> Self {
        value.map_or_else(Self::default, |it| Self { count: 1, cost: estimate_memory_cost(it) })
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.count += other.count;
        self.cost += other.cost;
    }
}

impl SubAssign for Usage {
    fn sub_assign(&mut self, other: Self) {
        self.count -= other.count;
        self.cost -= other.cost;
    }
}

fn estimate_memory_cost(value: &[u8]) -> usize {
    let fields = value.iter().filter(|byte| **byte == b' ').count();
    INSTANCE_COST + fields * FIELD_COST + 2 * value.len()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swim_tokio::testing::TestNetwork;

    use super::*;

    const BUDGET: Budget = Budget { per_member: 5 << 20, total: 9 << 20 };

    type Admitted = BTreeMap<(NodeId, Arc<str>), Arc<[u8]>>;

    /// Admits entries by looking at all of them. Also returns each member's share.
    fn admit_from_scratch(swim: &Cluster) -> (Admitted, usize) {
        let members = swim.members().into_iter().map(|member| member.id);
        let lists =
            Vec::from_iter(members.map(|id| (id, swim.entries().list(id, ServiceEntry::PREFIX))));
        let costs =
            lists.iter().map(|(_, list)| list.iter().map(|it| estimate_memory_cost(&it.1)).sum());
        let costs: Vec<usize> = costs.collect();
        let fits = |share: usize| {
            let sum: usize = costs.iter().map(|it| share.min(*it)).sum();
            share <= BUDGET.per_member && sum <= BUDGET.total
        };
        let bits = (SHARE_STEP.ilog2()..32).rev().map(|bit| 1 << bit);
        let share = bits.fold(0, |share, bit| if fits(share | bit) { share | bit } else { share });
        let mut admitted = Admitted::new();
        for (id, list) in lists {
            let mut used = 0;
            for (key, value) in list {
                used += estimate_memory_cost(&value);
                admitted.extend((used <= share).then_some(((id, key), value)));
            }
        }
        (admitted, share)
    }

    #[tokio::test(start_paused = true)]
    async fn the_reported_changes_add_up_to_the_entries_that_fit_whatever_their_history() {
        let (network, mut rng) = (TestNetwork::new(1), fastrand::Rng::with_seed(1));
        let mut members = Vec::new();
        for name in ["a", "b"] {
            members.push(Cluster::builder(network.builder(name).seed("a")).start().await.unwrap());
        }
        let mut entries = BudgetedServiceEntries::new(members[0].clone(), BUDGET);
        let mut reported = Admitted::new();
        let (mut steps_over_total, mut steps_over_member_limit) = (0, 0);
        for step in 0..200 {
            let key = format!("service/web/{}", rng.u8(..12));
            // A space takes one byte to replicate, but counts as a field.
            let value = (rng.u8(..4) > 0).then(|| " ".repeat(rng.usize(..7_000)));
            members[rng.usize(..2)].entries().update([(key, value)]).await.unwrap();
            tokio::time::sleep(Duration::from_secs(2)).await;
            for (member, key) in entries.apply_changes() {
                match entries.get(member, &key) {
                    Some(value) => reported.insert((member, key), Arc::clone(value)),
                    None => reported.remove(&(member, key)),
                };
            }
            let (expected, share) = admit_from_scratch(&members[0]);
            assert!(reported == expected, "step {step}");
            if share < BUDGET.per_member {
                steps_over_total += 1;
            } else if expected.len() < entries.published_count() {
                steps_over_member_limit += 1;
            }
        }
        assert!((10..190).contains(&steps_over_total), "{steps_over_total}");
        assert!(steps_over_member_limit >= 5, "{steps_over_member_limit}");
    }
}
