//! Members on a custom transport, and on the in-memory test network.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swim_tokio::error::StartError;
use swim_tokio::net::{Inbox, Resolver, Transport};
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Config, Swim, Update};
use tokio::time::{self, Instant};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

async fn sleep(seconds: u64) {
    time::sleep(Duration::from_secs(seconds)).await;
}

async fn start_cluster(network: &TestNetwork) -> Vec<Swim> {
    let mut members = Vec::new();
    for name in NAMES {
        members.push(network.builder(name).seed("a").start().await.unwrap());
    }
    members
}

fn live_counts(members: &[Swim]) -> Vec<usize> {
    members.iter().map(Swim::live_count).collect()
}

/// The events of five members during a partition in which one sets a value, with their times. The
/// runtime has no I/O driver.
fn event_log(seed: u64) -> Vec<String> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
        let (network, start) = (TestNetwork::new(seed), Instant::now());
        network.set_loss(0.02);
        network.set_delay(Duration::from_millis(1)..=Duration::from_millis(20));
        let members = start_cluster(&network).await;
        let log = Arc::new(Mutex::new(Vec::new()));
        for (name, swim) in NAMES.into_iter().zip(&members) {
            let (log, mut events) = (Arc::clone(&log), swim.events());
            tokio::spawn(async move {
                while let Some(Update::Event { event, member }) = events.next().await {
                    let line = format!("{:?} {name}: {event:?} {member:?}", start.elapsed());
                    log.lock().unwrap().push(line);
                }
            });
        }
        sleep(10).await;
        network.partition(["d", "e"]);
        sleep(30).await;
        assert_eq!(live_counts(&members), [3, 3, 3, 2, 2]);
        network.heal();
        sleep(40).await;
        assert_eq!(live_counts(&members), [5; 5]);
        log.lock().unwrap().drain(..).collect()
    })
}

#[test]
#[ignore = "slow"]
fn equal_seeds_give_identical_event_logs() {
    let logs = Vec::from_iter((0..10).map(event_log));
    for (seed, log) in (0..).zip(&logs) {
        assert_eq!(event_log(seed), *log, "seed {seed}");
    }
    assert!(logs.windows(2).all(|pair| pair[0] != pair[1]));
}

#[tokio::test(start_paused = true)]
async fn the_test_network_blocks_one_direction_and_restarts_members_under_their_names() {
    let network = TestNetwork::new(1);
    let mut members = start_cluster(&network).await;
    sleep(10).await;
    NAMES.iter().for_each(|name| network.block("e", name));
    sleep(20).await;
    assert_eq!(live_counts(&members[..4]), [4; 4]);
    network.heal();

    members[2].shutdown().await;
    sleep(30).await;
    assert_eq!(members[4].live_count(), 4);
    members[2] = network.builder("c").seed("a").start().await.unwrap();
    sleep(10).await;
    assert_eq!(live_counts(&members), [5; 5]);
    assert_eq!(members[2].address(), network.address("c"));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn an_isolated_member_finds_a_cluster_at_new_addresses_through_the_name_of_its_seed() {
    let network = TestNetwork::new(2);
    let old = start_cluster(&network).await;
    let seed = Arc::new(Mutex::new(network.address("a")));
    let resolver = Resolver::new({
        let seed = Arc::clone(&seed);
        move |_, _| std::future::ready(Ok(vec![*seed.lock().unwrap()]))
    });
    let survivor = network.builder("survivor").resolver(resolver);
    let survivor = survivor.config(Config::lan().with_isolation_timeout(Duration::MAX));
    let survivor = survivor.seed("cluster.example.org").start().await.unwrap();
    sleep(30).await;
    for swim in old {
        swim.shutdown().await;
    }
    sleep(280).await;
    assert!(survivor.is_isolated() && survivor.live_count() == 6);

    let new = network.builder("new").start().await.unwrap();
    *seed.lock().unwrap() = new.address();
    sleep(90).await;
    assert_eq!((new.live_count(), survivor.live_count(), survivor.is_isolated()), (2, 2, false));
}

#[tokio::test(start_paused = true)]
async fn errors_of_a_transport_are_counted_and_its_member_needs_a_complete_address() {
    let failing = |kind: io::ErrorKind| Transport::new(Inbox::new(), move |_, _| Err(kind.into()));
    for address in ["0.0.0.0:7946", "10.0.0.1:0"] {
        let builder = Swim::builder("a").bind(address).transport(failing(io::ErrorKind::Other));
        assert!(matches!(builder.start().await, Err(StartError::TransportAddress { .. })));
    }
    for kind in [io::ErrorKind::WouldBlock, io::ErrorKind::ConnectionRefused] {
        let builder = Swim::builder("a").bind("10.0.0.1:7946").transport(failing(kind));
        let swim = builder.seed(SocketAddr::from(([10, 0, 0, 2], 7946))).start().await.unwrap();
        sleep(1).await;
        let stats = swim.socket_stats();
        let is_full = kind == io::ErrorKind::WouldBlock;
        assert_eq!((stats.datagrams_dropped > 0, stats.send_errors > 0), (is_full, !is_full));
    }
}
