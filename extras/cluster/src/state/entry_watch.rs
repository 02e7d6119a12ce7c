//! Watches over the state entries whose keys start with a given prefix.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use swim_protocol::NodeId;
use swim_protocol::unstable::MemberHealth;
use swim_state::Replica;
use swim_tokio::unstable::Exclusions;
use tokio::sync::broadcast::Receiver;
use tokio::sync::watch;

use crate::shared::replica::{ChangedEntry, SharedState};
use crate::watch::change_tracking::{ChangeSubscriber, ChangeTrackingMap};
use crate::watch::shared_tracker::{ChangeTracker, SharedTracker};
use crate::watch::{RequiredHealth, Watch, WatchSource};

/// A key-value entry in a member's per-node state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The member that published the entry.
    pub member: NodeId,
    /// The key.
    pub key: Arc<str>,
    /// The value.
    pub value: Arc<[u8]>,
}

/// A watch over the entries of healthy members whose keys start with a given prefix. Created by
/// [`Entries::watch`](crate::state::Entries::watch).
///
/// All changes from a single [`update`](crate::state::Entries::update) are reported together.
pub type EntryWatch = Watch<Entry>;

/// Identifies an entry by its member and key.
type EntryId = (NodeId, Arc<str>);

/// The criteria that select the entries of a watch.
#[derive(Clone)]
pub(super) struct EntryWatchFilter {
    pub table: Arc<SharedState>,
    pub prefix: Arc<str>,
    pub scope: RequiredHealth,
}

struct EntryWatchSource {
    selection: EntryWatchFilter,
    tracker: SharedTracker<Entry>,
}

/// Maintains a copy of the selected entries and tracks changes to them.
struct EntryChangeTracker {
    selection: EntryWatchFilter,
    entries: ChangeTrackingMap<EntryId, Arc<[u8]>>,
    /// The health of the members that have selected entries.
    exclusions: Exclusions,
    changes: Receiver<ChangedEntry>,
}

impl Entry {
    /// Creates an entry, for testing code that reads entries.
    pub fn new(member: NodeId, key: &str, value: impl AsRef<[u8]>) -> Self {
        Self { member, key: key.into(), value: value.as_ref().into() }
    }
}

impl EntryWatchFilter {
    pub(super) fn watch(self) -> EntryWatch {
        Watch::new(self.into_source())
    }

    fn into_source(self) -> EntryWatchSource {
        let selection = self.clone();
        let tracker = SharedTracker::new(move || EntryChangeTracker::new(self.clone()));
        EntryWatchSource { selection, tracker }
    }

    /// Returns a member's health for this watch. A member with no matching entries counts as
    /// unavailable.
    fn health(&self, replica: &Replica, member: NodeId) -> MemberHealth {
        let has_entries = replica.state().entries(member, &self.prefix).next().is_some();
        if !has_entries || !self.table.has_current_entries(replica, member) {
            return MemberHealth::Unavailable;
        }
        match self.scope {
            RequiredHealth::Healthy => self.table.health_by_id(member),
            RequiredHealth::Live => MemberHealth::Healthy,
        }
    }
}

impl WatchSource<Entry> for EntryWatchSource {
    fn tracker(&self) -> &SharedTracker<Entry> {
        &self.tracker
    }

    fn change_notifications(&self) -> watch::Receiver<()> {
        self.selection.table.subscribe()
    }

    fn with_required_health(&self, scope: RequiredHealth) -> Arc<dyn WatchSource<Entry>> {
        Arc::new(EntryWatchFilter { scope, ..self.selection.clone() }.into_source())
    }
}

impl EntryChangeTracker {
    fn new(selection: EntryWatchFilter) -> Self {
        let changes = selection.table.subscribe_entry_changes();
        let entries = ChangeTrackingMap::new(Arc::eq);
        let mut tracker = Self { selection, entries, exclusions: Exclusions::default(), changes };
        tracker.apply_change(None);
        tracker
    }

    /// Returns the members that have state entries, either in this watch's copy or in the local
    /// replica.
    fn members_with_entries(&self) -> BTreeSet<NodeId> {
        let replica = self.selection.table.lock_replica();
        let mut members: BTreeSet<_> = replica.iter().flat_map(|it| it.state().members()).collect();
        drop(replica);
        members.extend(self.entries.current.keys().map(|(member, _)| *member));
        members.extend(self.exclusions.members());
        members
    }
}

impl ChangeTracker for EntryChangeTracker {
    type Key = EntryId;
    type Value = Arc<[u8]>;
    type Item = Entry;

    fn catch_up(&mut self) {
        self.apply_pending_changes();
        for member in self.exclusions.apply_cap() {
            self.apply_change(Some((member, None)));
        }
    }

    fn map(&mut self) -> &mut ChangeTrackingMap<EntryId, Arc<[u8]>> {
        &mut self.entries
    }

    fn item((member, key): EntryId, value: Arc<[u8]>) -> Entry {
        Entry { member, key, value }
    }
}

impl ChangeSubscriber for EntryChangeTracker {
    type Change = ChangedEntry;

    fn receiver(&mut self) -> &mut Receiver<ChangedEntry> {
        &mut self.changes
    }

    /// Applies a change, holding the replica lock only long enough to copy one member's entries.
    /// The runner needs the same lock for every packet.
    fn apply_change(&mut self, change: Option<ChangedEntry>) {
        let Some((member, key)) = change else {
            for member in self.members_with_entries() {
                self.apply_change(Some((member, None)));
            }
            return;
        };
        let EntryWatchFilter { table, prefix, .. } = &self.selection;
        if key.as_ref().is_some_and(|key| !key.starts_with(&**prefix)) {
            return;
        }
        let Some(replica) = table.lock_replica() else { return };
        let health = self.selection.health(&replica, member);
        let is_listed = self.exclusions.record(member, health);
        if let Some(key) = key {
            let value = replica.state().get(member, &key).filter(|_| is_listed).cloned();
            drop(replica);
            self.entries.set((member, key), value);
            return;
        }
        let mut entries = Vec::new();
        if is_listed {
            let current = replica.state().entries(member, prefix);
            entries.extend(current.map(|(key, value)| ((member, key.clone()), value.clone())));
        }
        drop(replica);
        self.entries.replace_range(member_key_range(member), entries);
    }
}

/// Returns the key range that covers all entries of `member`.
fn member_key_range(member: NodeId) -> (Bound<EntryId>, Bound<EntryId>) {
    let end = match member.number().checked_add(1) {
        Some(next) => Bound::Excluded((NodeId::new(next), Arc::default())),
        None => Bound::Unbounded,
    };
    (Bound::Included((member, Arc::default())), end)
}
