//! Maintains a watch's copy of the member list, and tracks how it has changed since it was last
//! reported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swim_protocol::NodeId;
use swim_protocol::health::MemberHealth;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::TryRecvError;

use super::member_health_filter::WatchHealthTracker;
use super::watch::Changes;
use crate::shared::{MemberInfo, SharedMemberTable};

/// The maximum number of changes to apply one by one before reloading the whole list. Without this
/// limit, members could change faster than a watch can keep up.
const MAX_INCREMENTAL_CHANGES: usize = 2_048;

pub(crate) type MemberFilter = Arc<dyn Fn(&MemberInfo) -> bool + Send + Sync>;

/// The criteria that select the members of a watch.
#[derive(Clone)]
pub(super) struct Selection {
    pub table: Arc<SharedMemberTable>,
    pub filter: MemberFilter,
    pub includes_suspected: bool,
}

impl Selection {
    /// Returns a member's health for this watch. A member that does not pass the filter counts as
    /// unavailable.
    fn health(&self, member: &MemberInfo) -> MemberHealth {
        let is_kept = self.includes_suspected && member.status.is_live();
        let health = if is_kept { MemberHealth::Healthy } else { member.health() };
        let is_selected = health != MemberHealth::Unavailable && (self.filter)(member);
        if is_selected { health } else { MemberHealth::Unavailable }
    }
}

pub(super) struct Tracker {
    selection: Selection,
    changed_ids: Receiver<NodeId>,
    health: WatchHealthTracker,
    listed: BTreeMap<NodeId, MemberInfo>,
    /// For each member that has been updated since the last report, its row as of that report.
    reported: BTreeMap<NodeId, Option<MemberInfo>>,
}

impl Tracker {
    /// Creates a tracker that initially reports every member as added.
    pub(super) fn new(selection: Selection) -> Self {
        let mut tracker = Self {
            changed_ids: selection.table.changes.subscribe(),
            selection,
            health: WatchHealthTracker::default(),
            listed: BTreeMap::new(),
            reported: BTreeMap::new(),
        };
        tracker.update_all();
        tracker
    }

    /// Returns the list as of the last call to [`take_changes`](Self::take_changes).
    pub(super) fn members(&self) -> Arc<[MemberInfo]> {
        self.listed.values().cloned().collect()
    }

    /// Brings the list up to date, and returns the changes since the previous call, sorted by ID.
    pub(super) fn take_changes(&mut self) -> Changes {
        self.update_changed();
        for id in self.health.recompute_exclusions() {
            self.update(id);
        }
        let mut changes = Changes::default();
        for (id, reported) in std::mem::take(&mut self.reported) {
            match (reported, self.listed.get(&id)) {
                (None, Some(member)) => changes.added.push(member.clone()),
                (Some(reported), Some(member)) if !reported.is_same(member) => {
                    changes.changed.push(member.clone());
                }
                // Keep the row that was reported, although its incarnation or RTT may be outdated.
                (Some(reported), Some(_)) => _ = self.listed.insert(id, reported),
                (Some(reported), None) => changes.removed.push(reported),
                (None, None) => {}
            }
        }
        changes
    }

    fn update_changed(&mut self) {
        for _ in 0..MAX_INCREMENTAL_CHANGES {
            match self.changed_ids.try_recv() {
                Ok(id) => self.update(id),
                Err(TryRecvError::Lagged(_)) => break,
                Err(TryRecvError::Empty | TryRecvError::Closed) => return,
            }
        }
        // Skip the changes that are still queued, because reloading the whole list picks them up.
        self.changed_ids = self.changed_ids.resubscribe();
        self.update_all();
    }

    fn update_all(&mut self) {
        let mut ids: BTreeSet<_> = self.health.tracked_members().collect();
        ids.extend(self.selection.table.members().iter().map(|member| member.id));
        for id in ids {
            self.update(id);
        }
    }

    fn update(&mut self, id: NodeId) {
        let member = self.selection.table.member(id);
        let health =
            member.as_ref().map_or(MemberHealth::Unavailable, |it| self.selection.health(it));
        let is_listed = self.health.record_member_health(id, health);
        let previous = match member {
            Some(member) if is_listed => self.listed.insert(id, member),
            _ => self.listed.remove(&id),
        };
        self.reported.entry(id).or_insert(previous);
    }
}
