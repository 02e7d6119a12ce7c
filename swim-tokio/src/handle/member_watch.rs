//! The list of members that pass a filter, and the owners of keys.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::{MemberHealth, NodeId};
use tokio::sync::broadcast::Receiver;
use tokio::sync::watch;

use super::changes::{Changes, Follow, Tracked};
use super::list_health::ListHealth;
use super::watch::{Scope, SharedList, Source, Tracker, Watch};
use crate::shared::{Clock, MemberInfo, View};

/// A new member learns of many others at once.
const SETTLE_TIME: Duration = Duration::from_millis(5);

/// The members that work and pass a filter: made by [`Swim::watch`](crate::Swim::watch).
///
/// A member has changed if it has restarted, or has another status, address or metadata. Its round
/// trip and incarnation are those of its last change. Changes within 5 ms are reported together.
pub type MemberWatch = Watch<MemberInfo>;

pub(crate) type Filter = Arc<dyn Fn(&MemberInfo) -> bool + Send + Sync>;

impl MemberWatch {
    /// The member that owns a key. `None` if the list is empty.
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
    /// This is rendezvous hashing: all members with the same list get the same owner, and if a
    /// member comes or goes, only its own keys move. Lists differ for a moment after each change,
    /// and for as long as the network is cut: an owner holds no lock. So mark a request that you
    /// pass on, and do not pass it on again. An owner that returns has missed what was written
    /// meanwhile. This member is the owner if the id is [`Swim::id`](crate::Swim::id).
    ///
    /// The result is the same on all machines and in all releases. The owner has the greatest
    /// `mix(fnv(key) ^ mix(id))`, where `fnv` is FNV-1a with 64 bits, `id` is [`NodeId::number`],
    /// and `mix` is the finalizer of SplitMix64. A call takes some nanoseconds for each member.
    pub fn owner(&self, key: impl AsRef<[u8]>) -> Option<MemberInfo> {
        let hash = fnv1a(key.as_ref());
        self.list().iter().max_by_key(|member| score(hash, member.id)).cloned()
    }

    /// Up to `count` members for a key: its [owner](Self::owner), then the member that would own it
    /// without that one, and so on. Use them for replicas, or to ask the next one. If one does not
    /// answer, call [`Swim::check`](crate::Swim::check): it then leaves the lists sooner.
    pub fn owners(&self, key: impl AsRef<[u8]>, count: usize) -> Vec<MemberInfo> {
        let hash = fnv1a(key.as_ref());
        let list = self.list();
        let mut members: Vec<_> = list.iter().collect();
        members.sort_unstable_by_key(|member| Reverse(score(hash, member.id)));
        members.into_iter().take(count).cloned().collect()
    }

    /// A watch of these members, which never changes: the second call of `changed` returns an
    /// error. Tests need no socket and no runtime for it:
    ///
    /// ```
    /// use swim_tokio::{MemberInfo, MemberWatch};
    ///
    /// let caches = MemberWatch::fixed([
    ///     MemberInfo::named("cache-1", &[("http", "10.0.0.1:80")])?,
    ///     MemberInfo::named("cache-2", &[("http", "10.0.0.2:80")])?,
    /// ]);
    /// assert_eq!(caches.owners("user/4711", 5).len(), 2);
    /// # Ok::<(), swim_tokio::TagsError>(())
    /// ```
    pub fn fixed(members: impl IntoIterator<Item = MemberInfo>) -> Self {
        let view = View::new(Clock::start(None));
        for member in members {
            view.set(member.id, Some(member));
        }
        view.close();
        Self::of(Arc::new(view), Arc::new(|_| true))
    }

    pub(crate) fn of(view: Arc<View>, filter: Filter) -> Self {
        let selection = Selection { view, filter, scope: Scope::Working };
        Self::new(Members { selection, list: SharedList::new() })
    }
}

fn score(hash: u64, member: NodeId) -> u64 {
    mix(hash ^ mix(member.number()))
}

/// The protocol has the same two functions. These stay as they are if it changes.
fn fnv1a(bytes: &[u8]) -> u64 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in bytes {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    }
    hash
}

fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// Which members are listed.
#[derive(Clone)]
struct Selection {
    view: Arc<View>,
    filter: Filter,
    scope: Scope,
}

struct Members {
    selection: Selection,
    list: SharedList<MemberInfo, MemberTracker>,
}

struct MemberTracker {
    selection: Selection,
    members: Tracked<NodeId, MemberInfo>,
    health: ListHealth,
    changes: Receiver<NodeId>,
}

impl Selection {
    /// A member that does not pass the filter counts as unavailable.
    fn health(&self, member: &MemberInfo) -> MemberHealth {
        let health = match self.scope {
            Scope::Working => self.view.health(member),
            Scope::Living if member.status.is_live() => MemberHealth::Healthy,
            Scope::Living => MemberHealth::Unavailable,
        };
        let is_selected = health != MemberHealth::Unavailable && (self.filter)(member);
        if is_selected { health } else { MemberHealth::Unavailable }
    }
}

impl Source<MemberInfo> for Members {
    fn list(&self) -> Arc<[MemberInfo]> {
        self.list.get(|| MemberTracker::new(self.selection.clone()), MemberTracker::items)
    }

    fn tracker(&self) -> Box<dyn Tracker<MemberInfo>> {
        Box::new(MemberTracker::new(self.selection.clone()))
    }

    fn notices(&self) -> watch::Receiver<()> {
        self.selection.view.notices.subscribe()
    }

    fn with_scope(&self, scope: Scope) -> Arc<dyn Source<MemberInfo>> {
        let selection =
            Selection { scope: scope.max(self.selection.scope), ..self.selection.clone() };
        Arc::new(Self { selection, list: SharedList::new() })
    }
}

impl MemberTracker {
    fn new(selection: Selection) -> Self {
        let changes = selection.view.changes.subscribe();
        let members = Tracked::new(MemberInfo::is_same);
        let mut tracker = Self { selection, members, health: ListHealth::default(), changes };
        tracker.update(None);
        tracker
    }

    fn items(&self) -> Arc<[MemberInfo]> {
        self.members.present.values().cloned().collect()
    }
}

impl Tracker<MemberInfo> for MemberTracker {
    fn catch_up(&mut self) {
        self.follow();
        for id in self.health.refresh() {
            self.update(Some(id));
        }
    }

    fn report(&mut self) -> Changes<MemberInfo> {
        self.members.report(|_, member| member)
    }

    fn change_count(&self) -> u64 {
        self.members.change_count()
    }

    fn settle_time(&self) -> Duration {
        SETTLE_TIME
    }
}

impl Follow for MemberTracker {
    type Change = NodeId;

    fn changes(&mut self) -> &mut Receiver<NodeId> {
        &mut self.changes
    }

    fn update(&mut self, changed: Option<NodeId>) {
        let Some(id) = changed else {
            let mut ids: BTreeSet<_> = self.health.members().collect();
            ids.extend(self.selection.view.members().iter().map(|member| member.id));
            return ids.into_iter().for_each(|id| self.update(Some(id)));
        };
        let member = self.selection.view.member(id);
        let health =
            member.as_ref().map_or(MemberHealth::Unavailable, |it| self.selection.health(it));
        let is_listed = self.health.set(id, health);
        self.members.set(id, member.filter(|_| is_listed));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use swim_protocol::Status;
    use tokio::time::Instant;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn caches(numbers: impl IntoIterator<Item = u32>) -> MemberWatch {
        let names = numbers.into_iter().map(|number| format!("cache-{number}"));
        MemberWatch::fixed(names.map(|name| MemberInfo::named(&name, &[]).unwrap()))
    }

    /// Computed in Python from the description at `owner`.
    #[test]
    fn the_owners_of_a_key_never_change() {
        assert_eq!(score(fnv1a(b"user/4711"), NodeId::new(1)), 2_036_919_072_320_813_946);
        let owners = caches(1..=5).owners("user/4711", 3);
        assert_eq!(
            owners.iter().map(|it| it.name().unwrap()).collect::<Vec<_>>(),
            ["cache-4", "cache-2", "cache-5"]
        );
    }

    #[test]
    fn keys_spread_evenly_and_only_those_of_a_member_that_goes_move() {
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
    fn suspected_and_sleeping_members_are_listed_on_request_and_in_an_isolation() {
        let view = Arc::new(View::new(Clock::start(None)));
        let mut working = MemberWatch::of(Arc::clone(&view), Arc::new(|_| true));
        let living = working.clone().with_suspected();
        let member = MemberInfo::named("cache", &[]).unwrap();
        for (status, asleep, is_isolated, expected) in [
            (Status::Alive, false, false, (1, 1)),
            (Status::Suspect, false, false, (0, 1)),
            (Status::Suspect, false, true, (1, 1)),
            (Status::Suspect, false, false, (0, 1)),
            (Status::Alive, false, false, (1, 1)),
            (Status::Alive, true, false, (0, 1)),
            (Status::Dead, false, false, (0, 0)),
        ] {
            if view.member(member.id).is_none_or(|it| it.status != status) || asleep {
                view.set(member.id, Some(MemberInfo { status, asleep, ..member.clone() }));
            }
            view.keep_suspects(is_isolated);
            assert_eq!((working.len(), living.len()), expected, "{status} {asleep} {is_isolated}");
            assert_eq!(working.take_changes().added.len(), expected.0);
        }
    }

    fn set(view: &View, number: u64, status: Status, unstable: bool) {
        let id = NodeId::new(number);
        view.set(id, Some(MemberInfo { status, unstable, ..MemberInfo::unknown(id) }));
    }

    fn numbers(members: &[MemberInfo]) -> Vec<u64> {
        members.iter().map(|member| member.id.number()).collect()
    }

    #[test]
    fn each_watch_caps_the_unstable_members_that_it_excludes() {
        let view = Arc::new(View::new(Clock::start(None)));
        let is_selected = |member: &MemberInfo| !member.id.number().is_multiple_of(3);
        let watch = MemberWatch::of(Arc::clone(&view), Arc::new(is_selected));
        let mut rng = fastrand::Rng::with_seed(1);
        let mut exclusions = 0;
        for round in 0..500 {
            // Some rounds have more changes than a reader can follow one by one.
            for _ in 0..if round % 100 == 99 { 2_000 } else { rng.usize(1..4) } {
                let status = [Status::Alive, Status::Alive, Status::Suspect, Status::Dead];
                set(&view, rng.u64(0..20), status[rng.usize(0..4)], rng.bool());
            }
            let mut expected = view.members();
            expected.retain(|member| is_selected(member) && member.status.is_live());
            let alive = expected.iter().filter(|member| member.status == Status::Alive).count();
            view.retain_healthy(&mut expected, |member| member);
            assert_eq!(numbers(&watch.list()), numbers(&expected), "round {round}");
            exclusions += alive - expected.len();
        }
        assert!(exclusions > 100, "{exclusions}");
    }

    /// A batching watch of ten healthy members, after its first report.
    fn batching() -> (Arc<View>, MemberWatch) {
        let view = Arc::new(View::new(Clock::start(None)));
        (0..10).for_each(|number| set(&view, number, Status::Alive, false));
        let watch = MemberWatch::of(Arc::clone(&view), Arc::new(|it| it.id.number() < 10));
        let mut watch = watch.batched(2 * SECOND, 5 * SECOND).with_suspected().clone();
        assert_eq!(watch.take_changes().added.len(), 10);
        (view, watch)
    }

    /// Declares these members dead, one each second.
    fn fail_in_turn(
        view: Arc<View>,
        numbers: impl IntoIterator<Item = u64, IntoIter: Send + 'static>,
    ) {
        let numbers = numbers.into_iter();
        tokio::spawn(async move {
            for number in numbers {
                set(&view, number, Status::Dead, false);
                tokio::time::sleep(SECOND).await;
            }
        });
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_ends_after_a_quiet_period_whatever_happens_outside_its_list() {
        let (view, mut watch) = batching();
        let start = Instant::now();
        fail_in_turn(view, [0, 1].into_iter().chain(10..20));
        // A cancelled wait loses neither changes nor their times.
        assert!(tokio::time::timeout(2 * SECOND, watch.changed()).await.is_err());
        assert_eq!(watch.len(), 8, "the list itself is not delayed");
        assert_eq!(numbers(&watch.changed().await.unwrap().removed), [0, 1]);
        assert_eq!(start.elapsed().as_secs(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_ends_at_its_bound_and_when_the_member_stops() {
        let (view, mut watch) = batching();
        let start = Instant::now();
        fail_in_turn(Arc::clone(&view), 0..10);
        assert_eq!(watch.changed().await.unwrap().removed.len(), 6);
        assert_eq!(start.elapsed().as_secs(), 5);
        set(&view, 9, Status::Dead, false);
        view.close();
        assert_eq!(numbers(&watch.changed().await.unwrap().removed), [9]);
        assert!(watch.changed().await.is_err());
    }
}
