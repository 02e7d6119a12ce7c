//! Tracks which state entries have changed, for an index that keeps its own copy of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swim_protocol::NodeId;
use tokio::sync::broadcast::Receiver;

use crate::shared::replica::{ChangedEntry, SharedState};
use crate::watch::change_tracking::ChangeSubscriber;

/// Tracks changes to the entries under a prefix. Unlike a watch it keeps no entries, so it suits an
/// index that has its own memory budget.
#[derive(Debug)]
pub(crate) struct ChangedEntries {
    table: Arc<SharedState>,
    prefix: Box<str>,
    changes: Receiver<ChangedEntry>,
    changed: BTreeMap<NodeId, EntryChanges>,
    /// Whether any member's entries may have changed, because this subscriber is new or has lagged.
    has_missed_changes: bool,
    /// The members reported so far. They are all reported again after missed changes.
    known: BTreeSet<NodeId>,
}

/// How the entries of one member have changed.
#[derive(Debug)]
pub(crate) enum EntryChanges {
    /// The member's health or any of its entries may have changed. Read the entries with
    /// [`Entries::for_each`](crate::state::Entries::for_each).
    Any,
    /// Only these entries may have changed. A value of `None` means that the entry is gone.
    Only(BTreeMap<Arc<str>, Option<Arc<[u8]>>>),
}

impl ChangedEntries {
    pub(crate) fn new(table: Arc<SharedState>, prefix: &str) -> Self {
        let changes = table.subscribe_entry_changes();
        let (changed, known) = Default::default();
        Self { table, prefix: prefix.into(), changes, changed, has_missed_changes: true, known }
    }

    /// Returns the changes since the previous call. The first call returns every member that has
    /// entries. Does not wait.
    pub(crate) fn take(&mut self) -> BTreeMap<NodeId, EntryChanges> {
        if self.changes.is_empty() && !self.has_missed_changes {
            return BTreeMap::new();
        }
        // Read the keys and their values under one lock, to see all of an update or none.
        let table = Arc::clone(&self.table);
        let replica = table.lock_replica();
        self.apply_pending_changes();
        let mut changed = std::mem::take(&mut self.changed);
        if std::mem::take(&mut self.has_missed_changes) {
            let stored = replica.iter().flat_map(|it| it.state().members());
            let all = stored.chain(self.known.iter().copied());
            changed.extend(all.map(|member| (member, EntryChanges::Any)));
        }
        for (&member, changes) in &mut changed {
            let EntryChanges::Only(entries) = changes else { continue };
            match replica.as_ref().filter(|replica| table.has_current_entries(replica, member)) {
                Some(replica) => entries
                    .iter_mut()
                    .for_each(|(key, value)| *value = replica.state().get(member, key).cloned()),
                None => *changes = EntryChanges::Any,
            }
        }
        self.known.extend(changed.keys());
        if self.known.len() > 2 * table.live_count() {
            self.known.retain(|&member| table.is_live(member));
        }
        changed
    }
}

impl ChangeSubscriber for ChangedEntries {
    type Change = ChangedEntry;

    fn receiver(&mut self) -> &mut Receiver<ChangedEntry> {
        &mut self.changes
    }

    fn apply_change(&mut self, change: Option<ChangedEntry>) {
        match change {
            None => self.has_missed_changes = true,
            Some((member, None)) => _ = self.changed.insert(member, EntryChanges::Any),
            Some((member, Some(key))) if key.starts_with(&*self.prefix) => {
                let changes =
                    self.changed.entry(member).or_insert(EntryChanges::Only(BTreeMap::new()));
                if let EntryChanges::Only(entries) = changes {
                    entries.insert(key, None);
                }
            }
            Some(_) => {}
        }
    }
}
