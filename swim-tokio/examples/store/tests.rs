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
/// Longer than the detection of a crash and the repair after it.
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
    with_cluster(async |cluster| {
        let stop = async |host| _ = cluster.store(host).swim.stop_for(RESTART_TIME).await;
        cluster.is_reading.set(false);
        tokio::join!(stop(0), stop(1), stop(2), stop(3), stop(4), stop(5));
        sleep(DOWNTIME).await;
        tokio::join!(cluster.start(0, None), cluster.start(1, None));
        for host in 2..HOSTS.len() {
            sleep(DOWNTIME).await;
            // A read fails while all of its replicas are away.
            for key in keys() {
                assert!(!matches!(cluster.store(0).get(&key).await, Ok(None)), "{key}");
            }
            cluster.start(host, None).await;
        }
        sleep(SETTLE_TIME).await;
        assert!((0..HOSTS.len()).all(|host| cluster.store(host).is_ready()));
        assert_eq!(cluster.copied(), 0);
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
async fn after_a_kill_only_the_share_of_that_member_is_copied() {
    with_cluster(async |cluster| {
        let share = cluster.store(1).disk.versions().len();
        assert!((KEYS / 2..KEYS).contains(&share), "the heavier host of its zone has {share}");
        cluster.store(1).swim.shutdown().await;
        sleep(SETTLE_TIME).await;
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

/// Runs `test` on a cluster with data, while a client keeps reading it through all ready members.
async fn with_cluster(test: impl AsyncFnOnce(&Cluster)) {
    let cluster = Cluster {
        network: TestNetwork::new(1),
        directory: TempDir::new(),
        stores: Stores::default(),
        copied_by_earlier_processes: Cell::new(0),
        is_reading: Cell::new(true),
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
    is_reading: Cell<bool>,
}

impl Cluster {
    async fn start(&self, host: usize, seed: Option<&str>) {
        let (name, zone, weight) = HOSTS[host];
        let builder = self.network.builder(name).seeds(seed);
        let directory = self.directory.path().join(name);
        let store = start(builder, zone, weight, &directory, self.stores.clone()).await.unwrap();
        let earlier = self.stores.0.borrow_mut().insert(store.swim.address(), Rc::clone(&store));
        let copied = earlier.map_or(0, |earlier| earlier.copied.load(Ordering::Relaxed));
        self.copied_by_earlier_processes.update(|sum| sum + copied);
        let swim = store.swim.clone();
        spawn_local(async move { store.keep_repairing().await });
        swim.wait_synchronized().await.unwrap();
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
                if self.is_reading.get() && store.is_ready() {
                    assert_eq!(store.get(&key).await.unwrap().as_ref(), Some(&key));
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
