//! A list of entries that is kept up to date.

use std::collections::{BTreeSet, btree_map};
use std::ops::Bound;
use std::sync::Arc;

use swim_protocol::NodeId;
use tokio::sync::broadcast::Receiver;

use crate::shared::{ChangedEntry, Closed, Shared};

use super::changes::{Changes, Follow, Tracked};

/// An entry of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateEntry {
    /// The member.
    pub member: NodeId,
    /// The key.
    pub key: Arc<str>,
    /// The value.
    pub value: Arc<[u8]>,
}

/// The entries of the living members whose keys have a prefix: made by
/// [`State::watch`](crate::State::watch).
///
/// The list changes only in [`changed`](Self::changed) and [`wait_for`](Self::wait_for). A slow
/// reader misses no entry: it gets the latest value of each one that has changed since.
#[derive(Debug)]
pub struct StateWatch {
    entries: Tracked<(NodeId, Arc<str>), Arc<[u8]>>,
    prefix: Box<str>,
    changes: Receiver<ChangedEntry>,
    shared: Arc<Shared>,
}

impl StateWatch {
    pub(super) fn new(prefix: &str, shared: Arc<Shared>) -> Self {
        let changes = shared.view.entry_changes();
        let mut watch =
            Self { entries: Tracked::new(Arc::eq), prefix: prefix.into(), changes, shared };
        watch.update(None);
        watch
    }

    /// Waits until an entry was set or removed, and returns what has changed. The first call
    /// returns at once, with the present entries. Cancel safe.
    ///
    /// The entries of a member count while it lives: they are removed if it dies or leaves, and
    /// added if it returns. All changes of one [`update`](crate::State::update) come together.
    ///
    /// # Errors
    ///
    /// The member has ended, so the list will not change any more.
    pub async fn changed(&mut self) -> Result<Changes<StateEntry>, Closed> {
        self.wait_until(|watch| watch.entries.is_due()).await?;
        Ok(self.report())
    }

    /// As [`changed`](Self::changed), but does not wait: there may be no change.
    pub fn take_changes(&mut self) -> Changes<StateEntry> {
        self.catch_up();
        self.report()
    }

    fn report(&mut self) -> Changes<StateEntry> {
        self.entries.report(|(member, key), value| StateEntry { member, key, value })
    }

    /// Waits until `condition` is true for the list. A later call of [`changed`](Self::changed)
    /// returns what has changed meanwhile. Cancel safe.
    ///
    /// ```no_run
    /// # async fn start(swim: swim_tokio::Swim) -> Result<(), swim_tokio::Closed> {
    /// let mut databases = swim.state().watch("db/address");
    /// databases.wait_for(|databases| databases.len() >= 3).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`changed`](Self::changed).
    pub async fn wait_for(&mut self, condition: impl FnMut(&Self) -> bool) -> Result<(), Closed> {
        self.wait_until(condition).await
    }

    /// Members and keys of the entries, in this order, with their values.
    pub fn iter(&self) -> btree_map::Iter<'_, (NodeId, Arc<str>), Arc<[u8]>> {
        self.entries.present.iter()
    }

    /// How many entries there are.
    pub fn len(&self) -> usize {
        self.entries.present.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.entries.present.is_empty()
    }

    pub(super) fn get(&self, member: NodeId, key: &Arc<str>) -> Option<&Arc<[u8]>> {
        self.entries.present.get(&(member, Arc::clone(key)))
    }

    /// The members that have entries, here or in the replica.
    fn members(&self) -> BTreeSet<NodeId> {
        let replica = self.shared.view.replica();
        let mut members: BTreeSet<_> = replica.iter().flat_map(|it| it.state.members()).collect();
        drop(replica);
        members.extend(self.entries.present.keys().map(|(member, _)| *member));
        members
    }
}

impl Follow for StateWatch {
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
        if key.as_ref().is_some_and(|key| !key.starts_with(&*self.prefix)) {
            return;
        }
        let Some(replica) = self.shared.view.replica() else { return };
        let counts = replica.counts(&self.shared.view, member);
        if let Some(key) = key {
            let value = replica.state.get(member, &key).filter(|_| counts).cloned();
            drop(replica);
            self.entries.set((member, key), value);
            return;
        }
        let mut entries = Vec::new();
        if counts {
            let present = replica.state.entries(member, &self.prefix);
            entries.extend(present.map(|(key, value)| ((member, key.clone()), value.clone())));
        }
        drop(replica);
        self.entries.replace(keys_of(member), entries);
    }
}

/// The member and the key of an entry.
type EntryId = (NodeId, Arc<str>);

/// The range of all entries of a member.
pub(super) fn keys_of(member: NodeId) -> (Bound<EntryId>, Bound<EntryId>) {
    let end = match member.number().checked_add(1) {
        Some(next) => Bound::Excluded((NodeId::new(next), Arc::default())),
        None => Bound::Unbounded,
    };
    (Bound::Included((member, Arc::default())), end)
}

impl<'a> IntoIterator for &'a StateWatch {
    type Item = (&'a (NodeId, Arc<str>), &'a Arc<[u8]>);
    type IntoIter = btree_map::Iter<'a, (NodeId, Arc<str>), Arc<[u8]>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
