//! Compares the index, its lists, the watches and the feed with a computation from all entries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use swim_protocol::unstable::MemberExt;
use swim_tokio::testing::TestNetwork;
use tokio::time::sleep;

use super::service_health::tests::{plain_state, promote_fallbacks};
use super::*;
use crate::random_cluster::{RandomCluster, start_member};

fn id_of(instance: &Instance) -> InstanceId {
    let Instance { service, member, key, .. } = instance.clone();
    InstanceId { service, member: member.id, key }
}

/// Removes what may change without a notification or a report.
fn comparable<'i>(instances: impl IntoIterator<Item = &'i Instance>) -> Vec<String> {
    let describe = |it: &Instance| {
        let Instance { member, address, failing, value, .. } = it;
        format!("{:?}", (id_of(it), address, failing, value, it.health(), &member.metadata))
    };
    instances.into_iter().map(describe).collect()
}

/// Returns the instances of each service.
fn plain_services(catalog: &Catalog) -> BTreeMap<Arc<str>, Vec<Instance>> {
    let mut services = BTreeMap::<_, Vec<_>>::new();
    for member in catalog.swim().members() {
        let mut counts = BTreeMap::new();
        catalog.swim().entries().for_each(member.id, ServiceEntry::PREFIX, |key, value| {
            let Some(name) = ServiceEntry::service_name_from_key(key) else { return };
            let name: Arc<str> = name.to_ascii_lowercase().into();
            let count = counts.entry(name.clone()).or_insert(0);
            *count += 1;
            if *count <= ServiceEntry::MAX_INSTANCES && catalog.permits(&name, &member) {
                let instance = Instance::new(&name, &member, member.health(), key, value);
                services.entry(name).or_default().extend(instance);
            }
        });
    }
    services.values_mut().for_each(|instances| promote_fallbacks(instances));
    services
}

/// A watch, and the sum of its reports.
struct Follower {
    watch: ServiceWatch,
    reported: BTreeMap<InstanceId, Instance>,
}

impl Follower {
    fn assert_lists(&mut self, expected: &[&Instance]) {
        let changes = self.watch.take_changes();
        assert!(changes.removed.iter().all(|it| self.reported.remove(&id_of(it)).is_some()));
        assert!(changes.added.into_iter().all(|it| self.reported.insert(id_of(&it), it).is_none()));
        assert!(
            changes.changed.into_iter().all(|it| self.reported.insert(id_of(&it), it).is_some())
        );
        let expected = comparable(expected.iter().copied());
        assert_eq!(comparable(self.reported.values()), expected);
        assert_eq!(comparable(&*self.watch.list()), expected);
        assert_eq!(self.watch.len(), expected.len());
    }
}

struct Readers {
    catalog: Catalog,
    /// All instances, the passing ones, the healthy ones, and the healthy ones of `web`.
    followers: [Follower; 4],
    feed: ChangeFeed,
    states: BTreeMap<InstanceId, InstanceState>,
}

impl Readers {
    fn new(catalog: &Catalog) -> Self {
        let all = || catalog.services();
        let watches = [all().with_failing(), all().with_suspected(), all(), catalog.service("web")];
        Self {
            catalog: catalog.clone(),
            followers: watches.map(|watch| Follower { watch, reported: BTreeMap::new() }),
            feed: catalog.change_feed(),
            states: BTreeMap::new(),
        }
    }

    fn assert_current(&mut self) {
        let services = plain_services(&self.catalog);
        let all = Vec::from_iter(services.values().flatten());
        let states = all.iter().map(|it| (id_of(it), plain_state(it, &services[&it.service])));
        let states = BTreeMap::from_iter(states);

        let changes = self.feed.take_changes();
        if changes.is_snapshot {
            self.states.clear();
        }
        for (id, state) in changes.instances {
            match state {
                Some(state) => self.states.insert(id, state),
                None => self.states.remove(&id),
            };
        }
        assert_eq!(self.states, states);

        let select = |is_listed: &dyn Fn(&Instance) -> bool| {
            Vec::from_iter(all.iter().copied().filter(|it| is_listed(it)))
        };
        let web = select(&|it| &*it.service == "web" && states[&id_of(it)].is_healthy);
        self.followers[0].assert_lists(&all);
        self.followers[1].assert_lists(&select(&|it| it.failing.is_none()));
        self.followers[2].assert_lists(&select(&|it| states[&id_of(it)].is_healthy));
        self.followers[3].assert_lists(&web);

        let addresses = BTreeSet::from_iter(web.iter().map(|it| it.address));
        let watch = &self.followers[3].watch;
        assert_eq!(BTreeSet::from_iter(watch.addresses()), addresses);
        assert!(watch.first().map_or(addresses.is_empty(), |first| addresses.contains(&first)));

        let swim = self.catalog.swim();
        let mut entry_count = 0;
        for id in swim.members().iter().map(|member| member.id) {
            let own = select(&|it| it.member.id == id);
            assert_eq!(comparable(&self.catalog.instances_of(id)), comparable(own.clone()));
            assert!(own.iter().all(|it| self.catalog.instance(id, &it.key).is_some()));
            swim.entries().for_each(id, ServiceEntry::PREFIX, |_, _| entry_count += 1);
        }
        assert_eq!(self.catalog.entry_count(), entry_count);
    }
}

#[tokio::test(start_paused = true)]
async fn all_readers_agree_with_the_entries_through_random_changes_and_failures() {
    for seed in 0..2 {
        let (mut cluster, mut rng) = (RandomCluster::start(seed).await, Rng::with_seed(seed));
        let catalog = Catalog::with_rules(&cluster.reader, vec!["db=a,b".parse().unwrap()]);
        let (mut eager, mut lazy) = (Readers::new(&catalog), Readers::new(&catalog));
        for _ in 0..300 {
            cluster.step().await;
            eager.assert_current();
            if rng.u8(..20) == 0 {
                lazy.assert_current();
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_entry_at_the_limit_of_instances_displaces_or_admits_another() {
    let swim = start_member(&TestNetwork::new(1), "reader").await;
    let key = |number: usize| format!("service/web/{number}");
    let catalog = Catalog::new(&swim);
    let mut watch = Follower { watch: catalog.service("web"), reported: BTreeMap::new() };
    let mut rng = Rng::with_seed(1);
    let limit = ServiceEntry::MAX_INSTANCES;
    swim.entries().update((0..limit).map(|it| (key(it), Some("80")))).await.unwrap();
    for _ in 0..40 {
        let numbers = [rng.usize(limit - 8..limit + 8), rng.usize(94..100), rng.usize(990..994)];
        let changes = numbers.map(|number| (key(number), rng.bool().then_some("81")));
        swim.entries().update(changes).await.unwrap();
        watch.assert_lists(&Vec::from_iter(&plain_services(&catalog)["web"]));
    }
}

#[tokio::test(start_paused = true)]
async fn readers_that_fall_behind_start_over() {
    let swim = start_member(&TestNetwork::new(1), "reader").await;
    let catalog = Catalog::new(&swim);
    let (mut readers, mut feed) = (Readers::new(&catalog), catalog.change_feed());
    swim.entries().set("service/web/gone", "80").await.unwrap();
    readers.assert_current();
    feed.take_changes();
    swim.entries().remove("service/web/gone").await.unwrap();
    for port in 0..1_100 {
        swim.entries().set("service/web/1", port.to_string()).await.unwrap();
        assert_eq!(catalog.entry_count(), 1);
    }
    assert!(feed.take_changes().is_snapshot, "the log is bounded");
    readers.assert_current();

    for number in 0..1_100 {
        swim.entries().set("service/web/2", number.to_string()).await.unwrap();
        swim.set_tag("number", &number.to_string()).await.unwrap();
    }
    assert!(feed.take_changes().is_snapshot, "the index has missed changes");
    readers.assert_current();
}

#[tokio::test(start_paused = true)]
async fn a_change_leaves_the_other_instances_and_lists_alone() {
    let network = TestNetwork::new(1);
    let (reader, writer) =
        (start_member(&network, "reader").await, start_member(&network, "a").await);
    let entries = (0..200).map(|port| (format!("service/big/{port}"), Some(port.to_string())));
    reader.entries().update(entries).await.unwrap();
    writer.entries().set("service/web/1", "1").await.unwrap();
    sleep(Duration::from_secs(10)).await;
    let catalog = Catalog::new(&reader);
    let mut feed = catalog.change_feed();
    assert_eq!(feed.take_changes().instances.len(), 201);
    let big = catalog.service("big").list();
    let mut assert_changes = async |members, instances| {
        sleep(Duration::from_secs(2)).await;
        let changes = feed.take_changes();
        assert_eq!((changes.members.len(), changes.instances.len()), (members, instances));
        assert!(Arc::ptr_eq(&big, &catalog.service("big").list()));
    };
    reader.entries().set("service/other/1", "1").await.unwrap();
    assert_changes(0, 1).await;
    writer.set_tag("color", "blue").await.unwrap();
    assert_changes(1, 0).await;
    writer.leave().await.unwrap();
    assert_changes(1, 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_cached_list_follows_an_rtt_that_changes_significantly() {
    let network = TestNetwork::new(1);
    let (reader, writer) =
        (start_member(&network, "reader").await, start_member(&network, "a").await);
    writer.entries().set("service/web/1", "1").await.unwrap();
    let web = Catalog::new(&reader).service("web");
    let mut rtts = Vec::new();
    for delay in [5, 6, 60].map(Duration::from_millis) {
        network.set_delay(delay..=delay);
        sleep(Duration::from_secs(60)).await;
        rtts.push(web.list()[0].member.rtt.unwrap());
    }
    assert!(rtts[0] == rtts[1] && rtts[2] > rtts[1] * 4, "{rtts:?}");
}
