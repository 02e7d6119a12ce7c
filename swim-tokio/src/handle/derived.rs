//! Watches of lists that a program derives from members and entries, such as a service catalog.

use std::collections::BTreeMap;
use std::sync::Arc;

use swim_protocol::{HealthFilter, MemberHealth};
use tokio::sync::watch::Receiver;

use super::Swim;
use super::changes::{Changes, Tracked};
use super::watch::{Scope, Source, Tracker, Watch};
use crate::shared::{MemberInfo, Notices};

/// A list that a program derives from the members, entries or values of a cluster.
/// [`Swim::watch_derived`] makes a [`Watch`] of it.
pub trait DerivedList: Send + Sync + 'static {
    /// An item of the list.
    type Item: Clone + Send + Sync;
    /// Identifies an item.
    type Key: Ord + Clone + Send + Sync;

    /// The present items. `with_suspected` is true after
    /// [`Watch::with_suspected`].
    ///
    /// This is called on every read of the watch and after each change in the cluster. So cache the
    /// result, and return the same `Arc` while the items are unchanged.
    fn list(&self, with_suspected: bool) -> Arc<[Self::Item]>;

    /// The key of an item.
    fn key(item: &Self::Item) -> Self::Key;

    /// Whether two items with the same key are equal, as far as [`Watch::changed`] is concerned.
    fn is_same(one: &Self::Item, other: &Self::Item) -> bool;
}

struct Derived<L> {
    list: Arc<L>,
    scope: Scope,
    notices: Arc<Notices>,
}

struct DerivedTracker<L: DerivedList> {
    source: Derived<L>,
    /// The list that `items` were made of.
    seen: Arc<[L::Item]>,
    items: Tracked<L::Key, L::Item>,
}

/// # Derived lists
impl Swim {
    /// Watches a list of your own, which is read again after each change of a member, an entry or a
    /// value.
    pub fn watch_derived<L: DerivedList>(&self, list: L) -> Watch<L::Item> {
        let notices = Arc::clone(&self.shared.view.notices);
        Watch::new(Derived { list: Arc::new(list), scope: Scope::Working, notices })
    }

    /// Classifies a member for a list of your own. Pass the health of all members of the list to a
    /// [`HealthFilter`] to select the same ones as a [`Watch`] would.
    pub fn health(&self, member: &MemberInfo) -> MemberHealth {
        self.shared.view.health(member)
    }

    /// Whether a [`Watch`] of all members would list this member. Shorter lists can exclude fewer
    /// unstable members, so use [`health`](Self::health) for those.
    pub fn is_healthy(&self, member: &MemberInfo) -> bool {
        let health = self.health(member);
        if health != MemberHealth::Unstable {
            return health.is_responsive();
        }
        let members = self.members();
        let filter = HealthFilter::new(members.iter().map(|it| (it.id, self.health(it))));
        filter.includes(member.id, health)
    }

    /// A number that changes whenever a member or its [health](Self::health) does, apart from
    /// round trips. Use it to validate a cache.
    pub fn members_version(&self) -> u64 {
        self.shared.view.version()
    }
}

impl<L> Derived<L> {
    fn in_scope(&self, scope: Scope) -> Self {
        Self { list: Arc::clone(&self.list), scope, notices: Arc::clone(&self.notices) }
    }
}

impl<L: DerivedList> Source<L::Item> for Derived<L> {
    fn list(&self) -> Arc<[L::Item]> {
        self.list.list(self.scope == Scope::Living)
    }

    fn tracker(&self) -> Box<dyn Tracker<L::Item>> {
        let (source, items) = (self.in_scope(self.scope), Tracked::new(L::is_same));
        Box::new(DerivedTracker { source, seen: [].into(), items })
    }

    fn notices(&self) -> Receiver<()> {
        self.notices.subscribe()
    }

    fn with_scope(&self, scope: Scope) -> Arc<dyn Source<L::Item>> {
        Arc::new(self.in_scope(scope))
    }
}

impl<L: DerivedList> Tracker<L::Item> for DerivedTracker<L> {
    fn catch_up(&mut self) {
        let present = self.source.list();
        if Arc::ptr_eq(&present, &self.seen) {
            return;
        }
        let keyed = present.iter().map(|item| (L::key(item), item.clone()));
        self.items.replace(.., keyed.collect::<BTreeMap<_, _>>());
        self.seen = present;
    }

    fn report(&mut self) -> Changes<L::Item> {
        self.items.report(|_, item| item)
    }

    fn change_count(&self) -> u64 {
        self.items.change_count()
    }
}
