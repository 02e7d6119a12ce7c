//! Presents the member watch of `swim-tokio` as a [`Watch`], so that it can be batched too.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::NodeId;
use swim_protocol::ownership::{self, KeyHash};
use tokio::sync::watch::Receiver;

use super::change_tracking::{ChangeTrackingMap, Changes};
use super::{ChangeTracker, RequiredHealth, Watch, WatchSource};
use crate::handle::Swim;
use crate::shared::{ChangeNotifier, MemberInfo};

/// How long to wait for further changes before reporting one, because a joining node learns about
/// many members at once.
pub(super) const SETTLE_TIME: Duration = Duration::from_millis(5);

/// A [`swim_tokio::MemberWatch`] that can also be [batched](Watch::batched). Created by
/// [`Swim::watch`].
pub type MemberWatch = Watch<MemberInfo>;

/// # Members
impl Swim {
    /// See [`swim_tokio::Swim::watch`].
    pub fn watch(
        &self,
        filter: impl Fn(&MemberInfo) -> bool + Send + Sync + 'static,
    ) -> MemberWatch {
        let notifier = Arc::clone(&self.shared.table.notifier);
        Watch::new(Source { members: self.base.watch(filter), notifier })
    }
}

impl MemberWatch {
    /// See [`swim_tokio::MemberWatch::owner`].
    pub fn owner(&self, key: impl AsRef<[u8]>) -> Option<MemberInfo> {
        let list = self.list();
        let owner = ownership::owner(key.as_ref(), list.iter().map(|member| member.id))?;
        list.iter().find(|member| member.id == owner).cloned()
    }

    /// See [`swim_tokio::MemberWatch::owners`].
    pub fn owners(&self, key: impl AsRef<[u8]>, count: usize) -> Vec<MemberInfo> {
        let key = KeyHash::new(key.as_ref());
        let list = self.list();
        let mut members: Vec<_> = list.iter().collect();
        members.sort_unstable_by_key(|member| Reverse(key.score(member.id)));
        members.into_iter().take(count).cloned().collect()
    }

    /// See [`swim_tokio::MemberWatch::fixed`].
    pub fn fixed(members: impl IntoIterator<Item = MemberInfo>) -> Self {
        let notifier = Arc::new(ChangeNotifier::default());
        notifier.close();
        Self::new(Source { members: swim_tokio::MemberWatch::fixed(members), notifier })
    }
}

struct Source {
    members: swim_tokio::MemberWatch,
    notifier: Arc<ChangeNotifier>,
}

impl WatchSource<MemberInfo> for Source {
    fn list(&self) -> Arc<[MemberInfo]> {
        self.members.list()
    }

    fn new_change_tracker(&self) -> Box<dyn ChangeTracker<MemberInfo>> {
        let listed = ChangeTrackingMap::new(MemberInfo::is_same);
        Box::new(Tracker { members: self.members.clone(), listed })
    }

    fn change_notifications(&self) -> Receiver<()> {
        self.notifier.subscribe()
    }

    fn with_required_health(&self, scope: RequiredHealth) -> Arc<dyn WatchSource<MemberInfo>> {
        let members = match scope {
            RequiredHealth::Healthy => self.members.clone(),
            RequiredHealth::Live => self.members.clone().with_suspected(),
        };
        Arc::new(Self { members, notifier: Arc::clone(&self.notifier) })
    }
}

struct Tracker {
    members: swim_tokio::MemberWatch,
    listed: ChangeTrackingMap<NodeId, MemberInfo>,
}

impl ChangeTracker<MemberInfo> for Tracker {
    fn items(&self) -> Arc<[MemberInfo]> {
        self.listed.current.values().cloned().collect()
    }

    fn catch_up(&mut self) {
        let changes = self.members.take_changes();
        for member in changes.added.into_iter().chain(changes.changed) {
            self.listed.set(member.id, Some(member));
        }
        for member in changes.removed {
            self.listed.set(member.id, None);
        }
    }

    fn take_changes(&mut self) -> Changes<MemberInfo> {
        self.listed.take_changes(|_, member| member)
    }

    fn change_count(&self) -> u64 {
        self.listed.change_count()
    }

    fn debounce_delay(&self) -> Duration {
        SETTLE_TIME
    }
}
