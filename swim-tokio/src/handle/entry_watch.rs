//! The list of entries whose keys have a prefix.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use swim_protocol::{MemberHealth, NodeId};
use tokio::sync::broadcast::Receiver;
use tokio::sync::watch;

use super::changes::{Changes, Follow, Tracked};
use super::list_health::ListHealth;
use super::watch::{Scope, SharedList, Source, Tracker, Watch};
use crate::shared::{ChangedEntry, Replica, View};

/// An entry of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The member.
    pub member: NodeId,
    /// The key.
    pub key: Arc<str>,
    /// The value.
    pub value: Arc<[u8]>,
}

/// The entries of the members that work whose keys have a prefix: made by
/// [`Entries::watch`](crate::Entries::watch).
///
/// All changes of one [`update`](crate::Entries::update) come together.
pub type EntryWatch = Watch<Entry>;

/// The members whose entries may have changed: made by
/// [`Entries::changed_members`](crate::Entries::changed_members).
#[derive(Debug)]
pub struct ChangedMembers {
    view: Arc<View>,
    prefix: Box<str>,
    changes: Receiver<ChangedEntry>,
    changed: BTreeSet<NodeId>,
    /// The members that were reported. After missed changes, they are reported again.
    known: BTreeSet<NodeId>,
}

/// The member and the key of an entry.
type EntryId = (NodeId, Arc<str>);

/// Which entries are listed.
#[derive(Clone)]
pub(super) struct Selection {
    pub view: Arc<View>,
    pub prefix: Arc<str>,
    pub scope: Scope,
}

struct Entries {
    selection: Selection,
    list: SharedList<Entry, EntryTracker>,
}

/// A copy of the selected entries.
pub(super) struct EntryTracker {
    selection: Selection,
    entries: Tracked<EntryId, Arc<[u8]>>,
    health: ListHealth,
    changes: Receiver<ChangedEntry>,
}

impl Entry {
    /// An entry with these fields, for tests of code that reads entries.
    pub fn new(member: NodeId, key: &str, value: impl AsRef<[u8]>) -> Self {
        Self { member, key: key.into(), value: value.as_ref().into() }
    }
}

impl ChangedMembers {
    pub(super) fn new(view: Arc<View>, prefix: &str) -> Self {
        let changes = view.entry_changes();
        let (changed, known) = Default::default();
        let mut members = Self { view, prefix: prefix.into(), changes, changed, known };
        members.update(None);
        members
    }

    /// The members whose entries or health may have changed since the last call; at first, all that
    /// have entries. Read their entries with [`Entries::for_each`](crate::Entries::for_each). Does
    /// not wait.
    pub fn take(&mut self) -> BTreeSet<NodeId> {
        self.follow();
        self.known.extend(&self.changed);
        if self.known.len() > 2 * self.view.read().len() {
            self.known.retain(|&member| self.view.status(member).is_some());
        }
        std::mem::take(&mut self.changed)
    }
}

impl Follow for ChangedMembers {
    type Change = ChangedEntry;

    fn changes(&mut self) -> &mut Receiver<ChangedEntry> {
        &mut self.changes
    }

    fn update(&mut self, change: Option<ChangedEntry>) {
        let Some((member, key)) = change else {
            self.changed.extend(&self.known);
            self.changed.extend(self.view.replica().iter().flat_map(|it| it.state().members()));
            return;
        };
        if key.is_none_or(|key| key.starts_with(&*self.prefix)) {
            self.changed.insert(member);
        }
    }
}

impl Selection {
    pub(super) fn watch(self) -> EntryWatch {
        Watch::new(Entries { selection: self, list: SharedList::new() })
    }

    /// A member without a selected entry counts as unavailable.
    fn health(&self, replica: &Replica, member: NodeId) -> MemberHealth {
        let has_entries = replica.state().entries(member, &self.prefix).next().is_some();
        if !has_entries || !replica.counts(&self.view, member) {
            return MemberHealth::Unavailable;
        }
        match self.scope {
            Scope::Working => self.view.health_of(member),
            Scope::Living => MemberHealth::Healthy,
        }
    }
}

impl Source<Entry> for Entries {
    fn list(&self) -> Arc<[Entry]> {
        self.list.get(|| EntryTracker::new(self.selection.clone()), EntryTracker::items)
    }

    fn tracker(&self) -> Box<dyn Tracker<Entry>> {
        Box::new(EntryTracker::new(self.selection.clone()))
    }

    fn notices(&self) -> watch::Receiver<()> {
        self.selection.view.notices.subscribe()
    }

    fn with_scope(&self, scope: Scope) -> Arc<dyn Source<Entry>> {
        let selection = Selection { scope, ..self.selection.clone() };
        Arc::new(Self { selection, list: SharedList::new() })
    }
}

impl EntryTracker {
    pub(super) fn new(selection: Selection) -> Self {
        let changes = selection.view.entry_changes();
        let entries = Tracked::new(Arc::eq);
        let mut tracker = Self { selection, entries, health: ListHealth::default(), changes };
        tracker.update(None);
        tracker
    }

    fn items(&self) -> Arc<[Entry]> {
        let entries = self.entries.present.clone().into_iter();
        entries.map(|((member, key), value)| Entry { member, key, value }).collect()
    }

    /// The members that have entries, here or in the replica.
    fn members(&self) -> BTreeSet<NodeId> {
        let replica = self.selection.view.replica();
        let mut members: BTreeSet<_> = replica.iter().flat_map(|it| it.state().members()).collect();
        drop(replica);
        members.extend(self.entries.present.keys().map(|(member, _)| *member));
        members.extend(self.health.members());
        members
    }
}

impl Tracker<Entry> for EntryTracker {
    fn catch_up(&mut self) {
        self.follow();
        for member in self.health.refresh() {
            self.update(Some((member, None)));
        }
    }

    fn report(&mut self) -> Changes<Entry> {
        self.entries.report(|(member, key), value| Entry { member, key, value })
    }

    fn change_count(&self) -> u64 {
        self.entries.change_count()
    }
}

impl Follow for EntryTracker {
    type Change = ChangedEntry;

    fn changes(&mut self) -> &mut Receiver<ChangedEntry> {
        &mut self.changes
    }

    /// The runner needs the lock of the replica for each packet. So entries are only copied while
    /// it is held, and those of one member at a time.
    fn update(&mut self, change: Option<ChangedEntry>) {
        let Some((member, key)) = change else {
            for member in self.members() {
                self.update(Some((member, None)));
            }
            return;
        };
        let Selection { view, prefix, .. } = &self.selection;
        if key.as_ref().is_some_and(|key| !key.starts_with(&**prefix)) {
            return;
        }
        let Some(replica) = view.replica() else { return };
        let is_listed = self.health.set(member, self.selection.health(&replica, member));
        if let Some(key) = key {
            let value = replica.state().get(member, &key).filter(|_| is_listed).cloned();
            drop(replica);
            self.entries.set((member, key), value);
            return;
        }
        let mut entries = Vec::new();
        if is_listed {
            let present = replica.state().entries(member, prefix);
            entries.extend(present.map(|(key, value)| ((member, key.clone()), value.clone())));
        }
        drop(replica);
        self.entries.replace(keys_of(member), entries);
    }
}

/// The range of all entries of a member.
fn keys_of(member: NodeId) -> (Bound<EntryId>, Bound<EntryId>) {
    let end = match member.number().checked_add(1) {
        Some(next) => Bound::Excluded((NodeId::new(next), Arc::default())),
        None => Bound::Unbounded,
    };
    (Bound::Included((member, Arc::default())), end)
}
