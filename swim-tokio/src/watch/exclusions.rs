//! Which flapping members a watch omits.
//!
//! The result is that of a [`HealthFilter`](swim_protocol::unstable::HealthFilter), which would
//! have to read the whole list after each change.

use std::collections::{BTreeSet, HashMap};

use swim_protocol::NodeId;
use swim_protocol::unstable::MemberHealth;

/// The health of the members that pass a watch's filter. A watch may omit only a fraction of its
/// members for flapping, so a change in one member's health can add or remove another member.
#[derive(Debug, Default)]
pub struct Exclusions {
    /// All members that are not unavailable.
    health: HashMap<NodeId, MemberHealth>,
    responsive_count: usize,
    /// The flapping members with the lowest IDs.
    excluded: BTreeSet<NodeId>,
    /// The sum of their [costs](MemberHealth::exclusion_cost).
    excluded_cost: usize,
    /// The other flapping members.
    spared: BTreeSet<NodeId>,
}

impl Exclusions {
    /// Records a member's health, and returns `true` if the member belongs in the list. For a
    /// flapping member, the result is provisional until the next [`apply_cap`](Self::apply_cap).
    pub fn record(&mut self, id: NodeId, health: MemberHealth) -> bool {
        let is_excluded = health.is_flapping() && Some(&id) <= self.excluded.last();
        let previous = match health {
            MemberHealth::Unavailable => self.health.remove(&id),
            _ => self.health.insert(id, health),
        };
        if let Some(previous) = previous {
            self.responsive_count -= usize::from(previous.is_responsive());
            if previous.is_flapping() && !self.spared.remove(&id) {
                self.excluded.remove(&id);
                self.excluded_cost -= previous.exclusion_cost();
            }
        }
        self.responsive_count += usize::from(health.is_responsive());
        if is_excluded {
            self.excluded.insert(id);
            self.excluded_cost += health.exclusion_cost();
        } else if health.is_flapping() {
            self.spared.insert(id);
        }
        health.is_responsive() && !is_excluded
    }

    /// Returns all members that are not unavailable, in any order.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.health.keys().copied()
    }

    /// Excludes as many flapping members as the cap allows, and returns those that were excluded or
    /// spared as a result.
    pub fn apply_cap(&mut self) -> Vec<NodeId> {
        let mut moved = Vec::new();
        while self.excluded_cost > self.responsive_count
            && let Some(id) = self.excluded.pop_last()
        {
            self.excluded_cost -= self.health[&id].exclusion_cost();
            self.spared.insert(id);
            moved.push(id);
        }
        while let Some(&id) = self.spared.first() {
            let cost = self.excluded_cost + self.health[&id].exclusion_cost();
            if cost > self.responsive_count {
                break;
            }
            self.excluded_cost = cost;
            self.spared.remove(&id);
            self.excluded.insert(id);
            moved.push(id);
        }
        moved
    }
}

#[cfg(test)]
mod tests {
    use swim_protocol::unstable::HealthFilter;
    use swim_protocol::unstable::MemberHealth::*;

    use super::*;

    #[test]
    fn one_change_moves_few_members_and_gives_the_result_of_a_health_filter() {
        let mut rng = fastrand::Rng::with_seed(5);
        for len in [1, 3, 8, 60] {
            let mut exclusions = Exclusions::default();
            let mut members = std::collections::BTreeMap::new();
            for _ in 0..3_000 {
                let id = NodeId::new(rng.u64(..len));
                let health = [Healthy, Flapping, FlappingSuspect, Unavailable][rng.usize(..4)];
                let is_listed = exclusions.record(id, health);
                members.insert(id, (health, is_listed));
                let moved = exclusions.apply_cap();
                assert!(moved.len() <= 3, "{moved:?}");
                for id in moved {
                    let (health, is_listed) = members.get_mut(&id).unwrap();
                    *is_listed = exclusions.record(id, *health);
                }
                let filter = HealthFilter::new(members.iter().map(|(&id, it)| (id, it.0)));
                for (&id, &(health, is_listed)) in &members {
                    assert_eq!(is_listed, filter.includes(id, health), "{id} in {members:?}");
                }
            }
        }
    }
}
