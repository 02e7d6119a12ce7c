//! Six hosts in three zones, in virtual time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use swim_test_support::TempDir;
use swim_tokio::testing::TestNetwork;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::sleep;

use crate::disk::Entry;
use crate::store::{Network, Request, Response, Store};
use crate::{RESTART_TIME, start};

/// The name, zone and weight of each host.
const HOSTS: [(&str, &str, &str); 6] = [
    ("a1", "a", "1"),
    ("a2", "a", "2"),
    ("b1", "b", "1"),
    ("b2", "b", "1.5"),
    ("c1", "c", "1"),
    ("c2", "c", "1"),
];
const KEYS: usize = 120;
const READ_INTERVAL: Duration = Duration::from_millis(20);
const DOWNTIME: Duration = Duration::from_secs(30);
/// Longer than it takes to notice a change of the members, and to repair after it.
const SETTLE_TIME: Duration = Duration::from_secs(30);

#[tokio::test(start_paused = true)]
async fn a_rollout_copies_no_value_and_no_read_fails() {
    with_cluster(async |cluster| {
        for host in 0..HOSTS.len() {
            cluster.store(host).swim.stop_for(RESTART_TIME).await.unwrap();
            sleep(DOWNTIME).await;
            cluster.start(host, None).await;
        }
        sleep(SETTLE_TIME).await;
        assert_eq!(cluster.copied(), 0);
        cluster.assert_one_replica_per_zone();
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_whole_zone_can_restart_at_once() {
    with_cluster(async |cluster| {
        for (first, second) in [(0, 1), (2, 3), (4, 5)] {
            let stop = async |host| cluster.store(host).swim.stop_for(RESTART_TIME).await.unwrap();
            tokio::join!(stop(first), stop(second));
            sleep(DOWNTIME).await;
            tokio::join!(cluster.start(first, None), cluster.start(second, None));
        }
        sleep(SETTLE_TIME).await;
        assert_eq!(cluster.copied(), 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn after_a_stop_of_all_members_none_reports_a_key_as_missing() {
    for gap in [Duration::ZERO, Duration::from_secs(5)] {
        with_cluster(async |cluster| {
            cluster.may_reads_fail.set(true);
            for host in 0..HOSTS.len() {
                let swim = cluster.store(host).swim.clone();
                spawn_local(async move { swim.stop_for(RESTART_TIME).await.unwrap() });
                sleep(gap).await;
            }
            for host in 0..HOSTS.len() {
                sleep(DOWNTIME).await;
                cluster.spawn(host, None).await;
            }
            sleep(SETTLE_TIME).await;
            assert!((0..HOSTS.len()).all(|host| cluster.store(host).is_ready()));
            assert_eq!(cluster.copied(), 0);
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_copies_no_value_if_the_member_returns_in_time() {
    with_cluster(async |cluster| {
        cluster.store(1).swim.shutdown().await;
        sleep(RESTART_TIME / 2).await;
        // This member learns of the crash only from the others.
        cluster.store(0).swim.stop_for(RESTART_TIME).await.unwrap();
        cluster.start(0, None).await;
        sleep(RESTART_TIME / 3).await;
        cluster.start(1, None).await;
        sleep(SETTLE_TIME).await;
        assert_eq!(cluster.copied(), 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_scale_down_copies_the_share_of_each_member_once_it_is_removed() {
    with_cluster(async |cluster| {
        let mut shares = 0;
        for host in [1, 3, 5] {
            let store = cluster.store(host);
            store.swim.stop_for(RESTART_TIME).await.unwrap();
            sleep(SETTLE_TIME).await;
            assert_eq!(cluster.copied(), shares);
            cluster.store(0).swim.force_leave(store.swim.id()).await.unwrap();
            sleep(SETTLE_TIME).await;
            shares += store.disk.versions().len();
            assert_eq!(cluster.copied(), shares);
        }
        cluster.assert_one_replica_per_zone();
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_rollout_with_leaves_copies_every_value() {
    with_cluster(async |cluster| {
        for host in 0..HOSTS.len() {
            cluster.store(host).swim.leave().await.unwrap();
            cluster.store(host).swim.shutdown().await;
            sleep(DOWNTIME).await;
            cluster.start(host, None).await;
        }
        assert_eq!(cluster.copied(), 3 * KEYS);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn only_the_share_of_a_member_that_stays_away_is_copied() {
    with_cluster(async |cluster| {
        let share = cluster.store(1).disk.versions().len();
        assert!((KEYS / 2..KEYS).contains(&share), "the heavier host of its zone has {share}");
        cluster.store(1).swim.shutdown().await;
        sleep(RESTART_TIME + SETTLE_TIME).await;
        assert_eq!(cluster.copied(), share);
        cluster.assert_one_replica_per_zone();
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_member_fetches_only_the_writes_that_it_has_missed() {
    with_cluster(async |cluster| {
        let key = cluster.store(1).disk.versions().into_keys().next().unwrap();
        cluster.store(1).swim.stop_for(RESTART_TIME).await.unwrap();
        cluster.store(0).put(&key, Entry { version: 2, value: key.clone() }).await.unwrap();
        cluster.start(1, None).await;
        sleep(SETTLE_TIME).await;
        assert_eq!((cluster.copied(), cluster.store(1).disk.versions()[&key]), (1, 2));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_directory_of_commit_48e5ca09_opens() {
    let directory = TempDir::new();
    for (name, contents) in [
        ("values.log", "\n[\"color\",{\"version\":1,\"value\":\"blue\"}]"),
        ("values.members", "1"),
        ("swim.json", r#"{"epoch":1800000000,"peers":[],"departed":[]}"#),
    ] {
        std::fs::write(directory.path().join(name), contents).unwrap();
    }
    let builder = TestNetwork::new(1).builder("a1");
    let store = start(builder, "a", "1", directory.path(), Stores::default()).await.unwrap();
    store.swim.wait_synchronized().await.unwrap();
    assert_eq!(store.get("color").await.unwrap().as_deref(), Some("blue"));
}

/// Runs `test` on a cluster with data, while a client keeps reading it through all ready members.
async fn with_cluster(test: impl AsyncFnOnce(&Cluster)) {
    let cluster = Cluster {
        network: TestNetwork::new(1),
        directory: TempDir::new(),
        stores: Stores::default(),
        copied_by_earlier_processes: Cell::new(0),
        may_reads_fail: Cell::new(false),
    };
    cluster.network.set_loss(0.01);
    let run = async {
        for host in 0..HOSTS.len() {
            cluster.start(host, (host > 0).then_some("a1")).await;
        }
        sleep(SETTLE_TIME).await;
        for key in keys() {
            cluster.store(0).put(&key, Entry { version: 1, value: key.clone() }).await.unwrap();
        }
        cluster.assert_one_replica_per_zone();
        tokio::select! {
            () = test(&cluster) => {}
            () = cluster.keep_reading() => {}
        }
    };
    LocalSet::new().run_until(run).await;
}

fn keys() -> impl Iterator<Item = String> + Clone {
    (0..KEYS).map(|number| format!("user/{number}"))
}

struct Cluster {
    network: TestNetwork,
    directory: TempDir,
    stores: Stores,
    copied_by_earlier_processes: Cell<usize>,
    /// Whether all replicas of a key may be away.
    may_reads_fail: Cell<bool>,
}

impl Cluster {
    async fn start(&self, host: usize, seed: Option<&str>) {
        self.spawn(host, seed).await;
        self.store(host).swim.wait_synchronized().await.unwrap();
    }

    async fn spawn(&self, host: usize, seed: Option<&str>) {
        let (name, zone, weight) = HOSTS[host];
        let builder = self.network.builder(name).seeds(seed);
        let directory = self.directory.path().join(name);
        let store = start(builder, zone, weight, &directory, self.stores.clone()).await.unwrap();
        let earlier = self.stores.0.borrow_mut().insert(store.swim.address(), Rc::clone(&store));
        let copied = earlier.map_or(0, |earlier| earlier.copied.load(Ordering::Relaxed));
        self.copied_by_earlier_processes.update(|sum| sum + copied);
        spawn_local(async move { store.keep_repairing().await });
    }

    fn store(&self, host: usize) -> Rc<Store<Stores>> {
        Rc::clone(&self.stores.0.borrow()[&self.network.address(HOSTS[host].0)])
    }

    fn copied(&self) -> usize {
        let current = (0..HOSTS.len()).map(|host| self.store(host).copied.load(Ordering::Relaxed));
        self.copied_by_earlier_processes.get() + current.sum::<usize>()
    }

    async fn keep_reading(&self) {
        for key in keys().cycle() {
            for store in (0..HOSTS.len()).map(|host| self.store(host)) {
                match store.get(&key).await {
                    Ok(value) => assert_eq!(value.as_ref(), Some(&key)),
                    Err(error) => {
                        assert!(self.may_reads_fail.get() || !store.is_ready(), "{error}")
                    }
                }
            }
            sleep(READ_INTERVAL).await;
        }
    }

    fn assert_one_replica_per_zone(&self) {
        for key in keys() {
            let holders = (0..HOSTS.len()).filter(|&host| {
                let store = self.store(host);
                !store.swim.is_closed() && store.disk.read(&key).is_some()
            });
            let zones: Vec<_> = holders.map(|host| HOSTS[host].1).collect();
            assert_eq!(zones, ["a", "b", "c"], "{key}");
        }
    }
}

/// The latest process at each address.
#[derive(Clone, Default)]
struct Stores(Rc<RefCell<BTreeMap<SocketAddr, Rc<Store<Self>>>>>);

impl Network for Stores {
    async fn call(&self, to: SocketAddr, request: &Request) -> io::Result<Response> {
        let store = self.0.borrow().get(&to).filter(|store| !store.swim.is_closed()).cloned();
        store.ok_or(io::ErrorKind::ConnectionRefused)?.respond(request.clone())
    }
}
