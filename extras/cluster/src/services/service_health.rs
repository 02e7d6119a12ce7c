//! The health of the instances of one service, where it depends on the other instances.
//!
//! A fallback is in use while nothing else is, and a suspected or flapping member is avoided while
//! enough others remain. Clients filter by tag, so both rules apply to the service and to each of
//! its tags. Each of these groups keeps counts, so that a change revisits other instances only if
//! it changes the outcome for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swim_protocol::unstable::MemberExt;
use swim_tokio::swim_protocol::unstable::{HealthFilter, MemberHealth};
use swim_tokio::{MemberInfo, NodeId};

use super::change_log::InstanceState;
use super::instance::parse_entry;
use super::instance_list::InstanceFilter;

/// Identifies an instance within its service by member and key.
pub(super) type EntryId = (NodeId, Arc<str>);
/// A tag, or `None` for the whole service.
type GroupId = Option<Arc<str>>;

/// The instances of one service. Call [`settle`](Self::settle) between changing and reading them.
#[derive(Debug, Default)]
pub(super) struct ServiceHealth {
    instances: BTreeMap<EntryId, Registration>,
    groups: BTreeMap<GroupId, Group>,
    /// The instances that were set or removed since the last `settle`.
    edited: BTreeSet<EntryId>,
    /// The groups whose counts have changed since then.
    touched: BTreeSet<GroupId>,
    /// The number of instances whose state is healthy, and of those whose state is failing.
    healthy: usize,
    failing: usize,
}

/// An instance, and what its health is derived from.
#[derive(Clone, Debug)]
pub(super) struct Registration {
    state: InstanceState,
    member_health: MemberHealth,
    is_published_as_failing: bool,
    is_on_probation: bool,
}

/// The instances of the service, or those with one tag.
#[derive(Debug, Default)]
struct Group {
    len: usize,
    /// The number of instances that are responsive without being promoted.
    regular: usize,
    /// The number of responsive instances.
    responsive: usize,
    /// The sum of the [costs](MemberHealth::exclusion_cost) of the instances on flapping members.
    exclusion_cost: usize,
    /// The instances on probation or on an impaired member, with their health. Only their state
    /// depends on the others.
    dependents: BTreeMap<EntryId, MemberHealth>,
    /// The outcomes as of the last `settle`.
    has_regular: bool,
    has_responsive: bool,
    filter: HealthFilter,
}

impl ServiceHealth {
    pub(super) fn is_empty(&self) -> bool {
        self.instances.is_empty()
    }

    pub(super) fn count(&self, filter: InstanceFilter) -> usize {
        match filter {
            InstanceFilter::Healthy => self.healthy,
            InstanceFilter::Passing => self.instances.len() - self.failing,
            InstanceFilter::All => self.instances.len(),
        }
    }

    pub(super) fn get(&self, id: &EntryId) -> Option<&InstanceState> {
        Some(&self.instances.get(id)?.state)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&EntryId, &InstanceState)> {
        self.instances.iter().map(|(id, registration)| (id, &registration.state))
    }

    /// Adds, replaces or removes an instance.
    pub(super) fn set(&mut self, id: EntryId, registration: Option<Registration>) {
        let previous = self.remove(&id);
        if previous.is_some() || registration.is_some() {
            self.edited.insert(id.clone());
        }
        if let Some(registration) = registration {
            self.insert(id, registration);
        }
    }

    pub(super) fn set_member_health(&mut self, id: EntryId, member_health: MemberHealth) {
        let Some(registration) = self.remove(&id) else { return };
        self.edited.insert(id.clone());
        self.insert(id, Registration { member_health, ..registration });
    }

    /// Updates the states that depend on the edited instances. Returns the instances that were
    /// edited or have changed.
    pub(super) fn settle(&mut self) -> BTreeSet<EntryId> {
        let mut changed = std::mem::take(&mut self.edited);

        // 1. Promote and demote fallbacks, which changes the counts for the next step.
        let mut affected = self.update_touched_groups(Group::update_has_regular);
        affected.extend(changed.iter().cloned());
        for id in affected {
            let Some(registration) = self.instances.get(&id) else { continue };
            let is_failing = self.is_failing(registration);
            if is_failing != registration.state.is_failing
                && let Some(mut registration) = self.remove(&id)
            {
                registration.state.is_failing = is_failing;
                self.insert(id.clone(), registration);
                changed.insert(id);
            }
        }

        // 2. Decide which instances clients should avoid.
        let mut affected = self.update_touched_groups(Group::update_filter);
        affected.extend(changed.iter().cloned());
        for id in affected {
            let Some(registration) = self.instances.get_mut(&id) else { continue };
            self.healthy -= usize::from(registration.state.is_healthy);
            if registration.apply_filters(id.0, &self.groups) {
                changed.insert(id);
            }
            self.healthy += usize::from(registration.state.is_healthy);
        }

        for id in std::mem::take(&mut self.touched) {
            if self.groups.get(&id).is_some_and(|group| group.len == 0) {
                self.groups.remove(&id);
            }
        }
        changed
    }

    /// A fallback (an instance on probation) counts as healthy if a lookup of its service, or of
    /// one of its tags, would otherwise find nothing. The service thus stays available when its
    /// last regular instance fails.
    fn is_failing(&self, registration: &Registration) -> bool {
        let mut groups = registration.group_ids().filter_map(|id| self.groups.get(&id));
        let is_promoted = registration.is_on_probation && groups.any(|group| !group.has_regular);
        registration.is_published_as_failing && !is_promoted
    }

    /// Returns the dependents of the touched groups for which `update` reports a change.
    fn update_touched_groups(&mut self, update: fn(&mut Group) -> bool) -> Vec<EntryId> {
        let mut affected = Vec::new();
        for id in &self.touched {
            if let Some(group) = self.groups.get_mut(id)
                && update(group)
            {
                affected.extend(group.dependents.keys().cloned());
            }
        }
        affected
    }

    fn insert(&mut self, id: EntryId, registration: Registration) {
        for group_id in registration.group_ids() {
            self.groups.entry(group_id.clone()).or_default().add(&id, &registration);
            self.touched.insert(group_id);
        }
        self.healthy += usize::from(registration.state.is_healthy);
        self.failing += usize::from(registration.state.is_failing);
        self.instances.insert(id, registration);
    }

    fn remove(&mut self, id: &EntryId) -> Option<Registration> {
        let registration = self.instances.remove(id)?;
        self.healthy -= usize::from(registration.state.is_healthy);
        self.failing -= usize::from(registration.state.is_failing);
        for group_id in registration.group_ids() {
            self.groups.entry(group_id.clone()).or_default().remove(id, &registration);
            self.touched.insert(group_id);
        }
        Some(registration)
    }
}

impl Registration {
    /// Parses a state entry. Returns `None` if it is no valid instance.
    pub(super) fn new(member: &MemberInfo, value: &Arc<[u8]>) -> Option<Self> {
        let (entry, address) = parse_entry(member, value)?;
        let tags = BTreeSet::from_iter(entry.tags);
        let state = InstanceState {
            value: Arc::clone(value),
            address,
            tags: tags.into_iter().map(Arc::from).collect(),
            is_failing: entry.failing.is_some(),
            is_avoided: false,
            is_healthy: false,
        };
        Some(Self {
            is_published_as_failing: state.is_failing,
            is_on_probation: entry.on_probation,
            member_health: member.health(),
            state,
        })
    }

    /// Updates the state from the filters of the groups, and returns whether it has changed.
    fn apply_filters(&mut self, member: NodeId, groups: &BTreeMap<GroupId, Group>) -> bool {
        let health = self.health();
        let is_healthy = groups.get(&None).is_some_and(|all| all.filter.includes(member, health));
        // A false suspicion must not remove the last instance of the service or of a tag.
        let is_avoided = !self.state.is_failing
            && self
                .group_ids()
                .filter_map(|id| groups.get(&id))
                .all(|group| group.has_responsive && !group.filter.includes(member, health));
        let previous = (self.state.is_healthy, self.state.is_avoided);
        (self.state.is_healthy, self.state.is_avoided) = (is_healthy, is_avoided);
        previous != (is_healthy, is_avoided)
    }

    fn group_ids(&self) -> impl Iterator<Item = GroupId> {
        [None].into_iter().chain(self.state.tags.iter().cloned().map(Some))
    }

    fn health(&self) -> MemberHealth {
        if self.state.is_failing { MemberHealth::Unavailable } else { self.member_health }
    }

    fn is_regular(&self) -> bool {
        !self.is_published_as_failing && self.member_health.is_responsive()
    }
}

impl Group {
    fn add(&mut self, id: &EntryId, registration: &Registration) {
        let health = registration.health();
        self.len += 1;
        self.regular += usize::from(registration.is_regular());
        self.responsive += usize::from(health.is_responsive());
        self.exclusion_cost += health.exclusion_cost();
        if registration.is_on_probation || registration.member_health != MemberHealth::Healthy {
            self.dependents.insert(id.clone(), health);
        }
    }

    fn remove(&mut self, id: &EntryId, registration: &Registration) {
        let health = registration.health();
        self.len -= 1;
        self.regular -= usize::from(registration.is_regular());
        self.responsive -= usize::from(health.is_responsive());
        self.exclusion_cost -= health.exclusion_cost();
        self.dependents.remove(id);
    }

    /// Returns whether the outcome has changed.
    fn update_has_regular(&mut self) -> bool {
        std::mem::replace(&mut self.has_regular, self.regular > 0) != self.has_regular
    }

    /// Returns whether the outcome has changed.
    fn update_filter(&mut self) -> bool {
        let previous = (self.has_responsive, self.filter);
        self.has_responsive = self.responsive > 0;
        let dependents = self.dependents.iter().map(|((member, _), health)| (*member, *health));
        self.filter = HealthFilter::from_totals(self.responsive, self.exclusion_cost, dependents);
        previous != (self.has_responsive, self.filter)
    }
}

#[cfg(test)]
pub(super) mod tests;
