//! Watches over filtered member lists, and key ownership by rendezvous hashing.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::NodeId;
use swim_protocol::health::MemberHealth;
use swim_protocol::ownership::{self, KeyHash};
use tokio::sync::broadcast::Receiver;
use tokio::sync::watch;

use super::change_tracking::{ChangeSubscriber, ChangeTrackingMap, Changes};
use super::member_health_filter::WatchHealthTracker;
use super::watch::{ChangeTracker, RequiredHealth, SharedListCache, Watch, WatchSource};
use crate::shared::{MemberInfo, SharedMemberTable};

/// How long to wait for further changes before reporting one, because a joining node learns about
/// many members at once.
const SETTLE_TIME: Duration = Duration::from_millis(5);

/// A watch over the healthy members that pass a filter. Created by
/// [`Swim::watch`](crate::Swim::watch).
///
/// A member is reported as changed when it restarts, or when its status, address or metadata
/// changes. The RTT and incarnation in the list are only refreshed with such a change. Changes that
/// occur within 5 ms are reported together.
pub type MemberWatch = Watch<MemberInfo>;

pub(crate) type MemberFilter = Arc<dyn Fn(&MemberInfo) -> bool + Send + Sync>;

impl MemberWatch {
    /// Returns the member that owns `key`, or `None` if the list is empty. Compare the owner's ID
    /// with [`Swim::id`](crate::Swim::id) to check whether the local member owns the key.
    ///
    /// ```no_run
    /// # fn route(swim: swim_tokio::Swim) {
    /// let caches = swim.watch(|member| member.tag("role") == Some("cache"));
    /// if let Some(cache) = caches.owner("user/4711") {
    ///     println!("ask {cache}");
    /// }
    /// # }
    /// ```
    ///
    /// Owners are chosen by rendezvous hashing: all members with the same list choose the same
    /// owner, and when a member is added or removed, only that member's keys move.
    ///
    /// **Ownership is not a lock.** Lists differ briefly after every change, and for the whole
    /// duration of a partition. To avoid loops, mark any request that you forward and do not
    /// forward it a second time. An owner that returns after an outage has missed the writes made
    /// in the meantime.
    ///
    /// The result is that of [`ownership::owner`] for the [list](Self::list), so it is the same
    /// under every driver and in every release. A call takes a few nanoseconds per member.
    pub fn owner(&self, key: impl AsRef<[u8]>) -> Option<MemberInfo> {
        let list = self.list();
        let owner = ownership::owner(key.as_ref(), list.iter().map(|member| member.id))?;
        list.iter().find(|member| member.id == owner).cloned()
    }

    /// Returns up to `count` members for `key` in rendezvous order: first its [owner](Self::owner),
    /// then the member that would own the key if the owner were removed, and so on. Use the list to
    /// choose replicas or fallbacks. If a member does not respond, call
    /// [`Swim::probe_now`](crate::Swim::probe_now) so that it is removed from watches sooner.
    pub fn owners(&self, key: impl AsRef<[u8]>, count: usize) -> Vec<MemberInfo> {
        let key = KeyHash::new(key.as_ref());
        let list = self.list();
        let mut members: Vec<_> = list.iter().collect();
        members.sort_unstable_by_key(|member| Reverse(key.score(member.id)));
        members.into_iter().take(count).cloned().collect()
    }

    /// Creates a watch over a fixed list of members, for tests. The watch needs no socket or
    /// runtime. Because the list never changes, the second call to `changed` returns an error.
    ///
    /// ```
    /// use swim_tokio::{MemberInfo, MemberWatch};
    ///
    /// let caches = MemberWatch::fixed([
    ///     MemberInfo::named("cache-1", &[("http", "10.0.0.1:80")])?,
    ///     MemberInfo::named("cache-2", &[("http", "10.0.0.2:80")])?,
    /// ]);
    /// assert_eq!(caches.owners("user/4711", 5).len(), 2);
    /// # Ok::<(), swim_tokio::error::TagsError>(())
    /// ```
    pub fn fixed(members: impl IntoIterator<Item = MemberInfo>) -> Self {
        let table = SharedMemberTable::default();
        for member in members {
            table.set_member(member.id, Some(member));
        }
        table.close();
        Self::with_filter(Arc::new(table), Arc::new(|_| true))
    }

    pub(crate) fn with_filter(table: Arc<SharedMemberTable>, filter: MemberFilter) -> Self {
        let selection = MemberWatchFilter { table, filter, scope: RequiredHealth::Healthy };
        Self::new(MemberWatchSource { selection, list: SharedListCache::new() })
    }
}

/// The criteria that select the members of a watch.
#[derive(Clone)]
struct MemberWatchFilter {
    table: Arc<SharedMemberTable>,
    filter: MemberFilter,
    scope: RequiredHealth,
}

struct MemberWatchSource {
    selection: MemberWatchFilter,
    list: SharedListCache<MemberInfo, MemberChangeTracker>,
}

struct MemberChangeTracker {
    selection: MemberWatchFilter,
    members: ChangeTrackingMap<NodeId, MemberInfo>,
    health: WatchHealthTracker,
    changes: Receiver<NodeId>,
}

impl MemberWatchFilter {
    /// Returns a member's health for this watch. A member that does not pass the filter counts as
    /// unavailable.
    fn effective_health(&self, member: &MemberInfo) -> MemberHealth {
        let health = match self.scope {
            RequiredHealth::Healthy => member.health(),
            RequiredHealth::Live if member.status.is_live() => MemberHealth::Healthy,
            RequiredHealth::Live => MemberHealth::Unavailable,
        };
        let is_selected = health != MemberHealth::Unavailable && (self.filter)(member);
        if is_selected { health } else { MemberHealth::Unavailable }
    }
}

impl WatchSource<MemberInfo> for MemberWatchSource {
    fn list(&self) -> Arc<[MemberInfo]> {
        self.list.refreshed_list(|| MemberChangeTracker::new(self.selection.clone()))
    }

    fn new_change_tracker(&self) -> Box<dyn ChangeTracker<MemberInfo>> {
        Box::new(MemberChangeTracker::new(self.selection.clone()))
    }

    fn change_notifications(&self) -> watch::Receiver<()> {
        self.selection.table.notifier.subscribe()
    }

    fn with_required_health(&self, scope: RequiredHealth) -> Arc<dyn WatchSource<MemberInfo>> {
        let selection =
            MemberWatchFilter { scope: scope.max(self.selection.scope), ..self.selection.clone() };
        Arc::new(Self { selection, list: SharedListCache::new() })
    }
}

impl MemberChangeTracker {
    fn new(selection: MemberWatchFilter) -> Self {
        let changes = selection.table.changes.subscribe();
        let members = ChangeTrackingMap::new(MemberInfo::is_same);
        let mut tracker =
            Self { selection, members, health: WatchHealthTracker::default(), changes };
        tracker.apply_change(None);
        tracker
    }
}

impl ChangeTracker<MemberInfo> for MemberChangeTracker {
    fn items(&self) -> Arc<[MemberInfo]> {
        self.members.current.values().cloned().collect()
    }

    fn catch_up(&mut self) {
        self.apply_pending_changes();
        for id in self.health.recompute_exclusions() {
            self.apply_change(Some(id));
        }
    }

    fn take_changes(&mut self) -> Changes<MemberInfo> {
        self.members.take_changes(|_, member| member)
    }

    fn change_count(&self) -> u64 {
        self.members.change_count()
    }

    fn debounce_delay(&self) -> Duration {
        SETTLE_TIME
    }
}

impl ChangeSubscriber for MemberChangeTracker {
    type Change = NodeId;

    fn receiver(&mut self) -> &mut Receiver<NodeId> {
        &mut self.changes
    }

    fn apply_change(&mut self, changed: Option<NodeId>) {
        let Some(id) = changed else {
            let mut ids: BTreeSet<_> = self.health.tracked_members().collect();
            ids.extend(self.selection.table.members().iter().map(|member| member.id));
            return ids.into_iter().for_each(|id| self.apply_change(Some(id)));
        };
        let member = self.selection.table.member(id);
        let health = member
            .as_ref()
            .map_or(MemberHealth::Unavailable, |it| self.selection.effective_health(it));
        let is_listed = self.health.record_member_health(id, health);
        self.members.set(id, member.filter(|_| is_listed));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use swim_protocol::Status;
    use tokio::time::Instant;

    use super::*;

    impl SharedMemberTable {
        fn publish(&self, id: NodeId, member: Option<MemberInfo>) {
            self.set_member(id, member);
            self.notify_watches(id);
        }
    }

    const SECOND: Duration = Duration::from_secs(1);

    fn caches(numbers: impl IntoIterator<Item = u32>) -> MemberWatch {
        let names = numbers.into_iter().map(|number| format!("cache-{number}"));
        MemberWatch::fixed(names.map(|name| MemberInfo::named(&name, &[]).unwrap()))
    }

    /// The expected values were computed in Python from the formula in the documentation of
    /// `KeyHash::score`.
    #[test]
    fn the_owners_of_a_key_never_change() {
        let owners = caches(1..=5).owners("user/4711", 3);
        assert_eq!(
            owners.iter().map(|it| it.name().unwrap()).collect::<Vec<_>>(),
            ["cache-4", "cache-2", "cache-5"]
        );
    }

    #[test]
    fn keys_spread_evenly_and_only_those_of_a_removed_member_move() {
        let all = caches(1..=5);
        let rest = caches(2..=5);
        let mut counts = BTreeMap::new();
        for key in (0..10_000).map(|number| format!("user/{number}")) {
            let owners = all.owners(&key, 2);
            assert_eq!(all.owner(&key).as_ref(), owners.first());
            let next = owners.iter().find(|owner| owner.name() != Some("cache-1"));
            assert_eq!(rest.owner(&key).map(|owner| owner.id), next.map(|owner| owner.id));
            *counts.entry(owners[0].id).or_insert(0) += 1;
        }
        assert!(counts.values().all(|count| (1_850..2_150).contains(count)), "{counts:?}");
        assert_eq!(caches([]).owner("key"), None);
    }

    #[test]
    fn suspected_and_sleeping_members_are_listed_on_request_and_while_isolated() {
        let table = Arc::new(SharedMemberTable::default());
        let mut healthy = MemberWatch::with_filter(Arc::clone(&table), Arc::new(|_| true));
        let live = healthy.clone().with_suspected();
        let member = MemberInfo::named("cache", &[]).unwrap();
        for (status, asleep, withheld, expected) in [
            (Status::Alive, false, false, (1, 1)),
            (Status::Suspect, false, false, (0, 1)),
            (Status::Suspect, false, true, (1, 1)),
            (Status::Suspect, false, false, (0, 1)),
            (Status::Alive, false, false, (1, 1)),
            (Status::Alive, true, false, (0, 1)),
            (Status::Dead, false, false, (0, 0)),
        ] {
            table.publish(
                member.id,
                Some(MemberInfo { status, asleep, withheld, ..member.clone() }),
            );
            assert_eq!((healthy.len(), live.len()), expected, "{status} {asleep} {withheld}");
            assert_eq!(healthy.take_changes().added.len(), expected.0);
        }
    }

    fn set(table: &SharedMemberTable, number: u64, status: Status, unstable: bool) {
        let id = NodeId::new(number);
        table.publish(id, Some(MemberInfo { status, unstable, ..MemberInfo::placeholder(id) }));
    }

    fn numbers(members: &[MemberInfo]) -> Vec<u64> {
        members.iter().map(|member| member.id.number()).collect()
    }

    #[test]
    fn each_watch_caps_the_unstable_members_that_it_excludes() {
        let table = Arc::new(SharedMemberTable::default());
        let is_selected = |member: &MemberInfo| !member.id.number().is_multiple_of(3);
        let watch = MemberWatch::with_filter(Arc::clone(&table), Arc::new(is_selected));
        let mut rng = fastrand::Rng::with_seed(1);
        let mut exclusions = 0;
        for round in 0..500 {
            // Some rounds have more changes than a watch can apply incrementally.
            for _ in 0..if round % 100 == 99 { 2_000 } else { rng.usize(1..4) } {
                let status = [Status::Alive, Status::Alive, Status::Suspect, Status::Dead];
                set(&table, rng.u64(0..20), status[rng.usize(0..4)], rng.bool());
            }
            let mut expected = table.members();
            expected.retain(|member| is_selected(member) && member.status.is_live());
            let alive = expected.iter().filter(|member| member.status == Status::Alive).count();
            MemberInfo::retain_healthy(&mut expected, |member| member);
            assert_eq!(numbers(&watch.list()), numbers(&expected), "round {round}");
            exclusions += alive - expected.len();
        }
        assert!(exclusions > 100, "{exclusions}");
    }

    /// Returns a batching watch over ten healthy members, whose first report has been consumed.
    fn batching() -> (Arc<SharedMemberTable>, MemberWatch) {
        let table = Arc::new(SharedMemberTable::default());
        (0..10).for_each(|number| set(&table, number, Status::Alive, false));
        let watch =
            MemberWatch::with_filter(Arc::clone(&table), Arc::new(|it| it.id.number() < 10));
        let mut watch = watch.batched(2 * SECOND, 5 * SECOND).with_suspected().clone();
        assert_eq!(watch.take_changes().added.len(), 10);
        (table, watch)
    }

    /// Declares these members dead, one per second.
    fn fail_in_turn(
        table: Arc<SharedMemberTable>,
        numbers: impl IntoIterator<Item = u64, IntoIter: Send + 'static>,
    ) {
        let numbers = numbers.into_iter();
        tokio::spawn(async move {
            for number in numbers {
                set(&table, number, Status::Dead, false);
                tokio::time::sleep(SECOND).await;
            }
        });
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_ends_after_a_quiet_period_whatever_happens_outside_its_list() {
        let (table, mut watch) = batching();
        let start = Instant::now();
        fail_in_turn(table, [0, 1].into_iter().chain(10..20));
        // A canceled wait loses neither the changes nor their timing.
        assert!(tokio::time::timeout(2 * SECOND, watch.changed()).await.is_err());
        assert_eq!(watch.len(), 10, "the list is the one that was reported");
        assert_eq!(numbers(&watch.changed().await.unwrap().removed), [0, 1]);
        assert_eq!((start.elapsed().as_secs(), watch.len()), (3, 8));
    }

    #[tokio::test(start_paused = true)]
    async fn a_clone_that_only_reads_follows_the_reports_of_a_batched_watch() {
        let (table, mut watch) = batching();
        let (reader, mut reporter) = (watch.clone(), watch.clone());
        assert_eq!(reporter.take_changes().added.len(), 10);
        set(&table, 0, Status::Dead, false);
        assert_eq!(reader.wait_for(|list| list.len() == 9).await.unwrap().len(), 9);
        assert_eq!(reader.len(), 10);
        watch.changed().await.unwrap();
        assert_eq!([watch.len(), reader.len(), reporter.len()], [9, 9, 10]);
        set(&table, 1, Status::Dead, false);
        drop(watch);
        assert_eq!(reader.len(), 8);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_ends_at_its_bound_and_when_the_member_stops() {
        let (table, mut watch) = batching();
        let start = Instant::now();
        fail_in_turn(Arc::clone(&table), 0..10);
        assert_eq!(watch.changed().await.unwrap().removed.len(), 6);
        assert_eq!(start.elapsed().as_secs(), 5);
        set(&table, 9, Status::Dead, false);
        table.close();
        assert_eq!(numbers(&watch.changed().await.unwrap().removed), [9]);
        assert!(watch.changed().await.is_err());
    }
}
