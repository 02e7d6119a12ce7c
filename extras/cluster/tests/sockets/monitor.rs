//! φ-accrual monitors, on the in-memory network in virtual time.

use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::monitor::{InvalidThreshold, MAX_MONITORS, MonitorError};
use swim_protocol::layer::{Context, Layer};
use swim_protocol::storage::Storage;
use swim_protocol::{Address, Instant as NodeInstant};
use swim_tokio::error::CallError;
use swim_tokio::testing::TestNetwork;
use swim_tokio::{NodeId, Status};
use tokio::time::{Instant, sleep, timeout};

use crate::common::without_logs;

const INTERVAL: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn each_reader_learns_of_a_silence_at_its_own_threshold() {
    let (network, [a, b, _c]) = cluster().await;
    let mut eager = a.monitor(b.id(), INTERVAL).await.unwrap();
    let mut patient = eager.clone();
    assert!(timeout(10 * SECOND, eager.above(1.0)).await.is_err());

    network.partition(["b"]);
    let start = Instant::now();
    eager.above(3.0).await.unwrap();
    assert!(patient.phi() < 8.0);
    patient.above(8.0).await.unwrap();
    assert!(start.elapsed() <= Duration::from_millis(350), "{:?}", start.elapsed());
    assert_eq!(a.member(b.id()).unwrap().status, Status::Alive);

    network.heal();
    timeout(INTERVAL, patient.below(1.0)).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn readers_share_pings_which_end_with_the_last_handle() {
    let (_network, [a, b, _c]) = cluster().await;
    let idle = packets_in_ten_seconds(&a).await;
    let first = a.monitor(b.id(), INTERVAL).await.unwrap();
    let second = a.monitor(b.id(), INTERVAL).await.unwrap();
    let monitored = idle + 80..idle + 120;
    assert!(monitored.contains(&packets_in_ten_seconds(&a).await));
    drop(first);
    assert!(monitored.contains(&packets_in_ten_seconds(&a).await));
    drop(second);
    assert!(packets_in_ten_seconds(&a).await < idle + 10);
}

#[tokio::test(start_paused = true)]
async fn a_reader_with_another_interval_has_its_own_monitor() {
    let (network, [a, b, _c]) = cluster().await;
    let slow = a.monitor(b.id(), 10 * SECOND).await.unwrap();
    let mut fast = a.monitor(b.id(), INTERVAL).await.unwrap();
    sleep(SECOND).await;
    network.partition(["b"]);
    timeout(SECOND / 2, fast.above(8.0)).await.unwrap().unwrap();
    assert_eq!(slow.phi(), 0.0);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_not_joined_yet_has_the_highest_phi() {
    let (network, [a, _b, _c]) = cluster().await;
    let mut monitor = a.monitor(NodeId::from_name("d"), INTERVAL).await.unwrap();
    assert_eq!(monitor.phi(), 100.0);
    let _d = without_logs(network.builder("d").seed("a")).start().await.unwrap();
    timeout(SECOND, monitor.below(1.0)).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn invalid_arguments_and_too_many_monitors_are_rejected() {
    let (_network, [a, b, _c]) = cluster().await;
    for interval in [Duration::ZERO, Duration::MAX] {
        let result = a.monitor(b.id(), interval).await;
        assert!(matches!(result, Err(CallError::Failed(MonitorError::Interval(_)))));
    }
    let own = a.monitor(a.id(), INTERVAL).await;
    assert_eq!(own.err(), Some(CallError::Failed(MonitorError::LocalId)));

    let mut monitors = Vec::new();
    for number in 0..MAX_MONITORS as u64 {
        monitors.push(a.monitor(NodeId::new(number), INTERVAL).await.unwrap());
    }
    let surplus = a.monitor(b.id(), INTERVAL).await;
    assert_eq!(surplus.err(), Some(CallError::Failed(MonitorError::TooMany)));
    assert_eq!(a.layer_stats().monitors_rejected, 1);
    assert!(a.monitor(monitors[0].id(), INTERVAL).await.is_ok(), "it is shared");
    monitors.pop();
    let mut monitor = a.monitor(b.id(), INTERVAL).await.unwrap();

    for threshold in [f64::NAN, f64::INFINITY, -1.0, 0.0, 100.1] {
        assert_eq!(monitor.above(threshold).await, Err(CallError::Failed(InvalidThreshold)));
        assert_eq!(monitor.below(threshold).await, Err(CallError::Failed(InvalidThreshold)));
        assert_eq!(monitor.timeout_for_threshold(threshold), Err(InvalidThreshold));
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_of_the_observer_is_an_error_and_not_a_suspicion() {
    let (_network, [a, b, _c]) = cluster().await;
    let mut monitor = a.monitor(b.id(), INTERVAL).await.unwrap();
    sleep(SECOND).await;
    a.leave().await.unwrap();
    assert!(timeout(10 * SECOND, monitor.above(8.0)).await.is_err());
    a.shutdown().await;
    assert_eq!(monitor.above(8.0).await, Err(CallError::Closed));
    assert_eq!(monitor.below(8.0).await, Err(CallError::Closed));
}

#[tokio::test(start_paused = true)]
async fn all_monitors_and_measurements_can_ping_at_once() {
    let (network, [a, _b, _c]) = cluster().await;
    let mut targets = Vec::new();
    for number in 0..MAX_MONITORS {
        targets.push(network.builder(&format!("db-{number}")).seed("a").start().await.unwrap());
    }
    sleep(5 * SECOND).await;
    // With equal delays, all monitors stay due at the same instant.
    network.set_delay(INTERVAL / 100..=INTERVAL / 100);
    let before = a.stats();
    let mut monitors = Vec::new();
    for target in &targets {
        monitors.push(a.monitor(target.id(), INTERVAL).await.unwrap());
    }
    for round in 0..20 {
        a.set_tag("round", &round.to_string()).await.unwrap();
        a.nearest(1, |_| true).await.unwrap();
        sleep(INTERVAL).await;
        assert!(monitors.iter().all(|monitor| monitor.phi() < 1.0));
    }
    assert!(a.stats().packets_sent - before.packets_sent >= 19 * MAX_MONITORS as u64);
    assert_eq!(a.stats().outbox_full, before.outbox_full);
}

#[tokio::test(start_paused = true)]
async fn monitors_and_measurements_do_not_keep_a_member_running_after_its_leave() {
    let (network, [a, _b, _c]) = cluster().await;
    let (d, runner) = Cluster::builder(network.builder("d").seed("a")).build().await.unwrap();
    let task = tokio::spawn(runner.run());
    d.wait_synchronized().await.unwrap();
    let mut monitor = d.monitor(a.id(), INTERVAL).await.unwrap();
    assert_eq!(d.nearest(9, |_| true).await.unwrap().len(), 3);
    d.leave().await.unwrap();
    drop(d);
    timeout(10 * SECOND, task).await.unwrap().unwrap().unwrap();
    assert_eq!(monitor.above(8.0).await, Err(CallError::Closed));
}

#[tokio::test(start_paused = true)]
async fn the_pings_of_a_monitor_do_not_end_a_flush() {
    let network = TestNetwork::new(1);
    let a = network.builder("a").start().await.unwrap();
    let (member, _layer) = network.builder("b").seed("a").add_layer(SlowFlush);
    let b = without_logs(member).start().await.unwrap();
    b.wait_synchronized().await.unwrap();
    let _monitor = b.monitor(a.id(), INTERVAL).await.unwrap();
    assert!(timeout(2 * SECOND, b.leave()).await.is_err());
    assert_eq!(a.member(b.id()).unwrap().status, Status::Alive);
}

/// Delays a leave for ten seconds.
struct SlowFlush;

impl<A: Address, S: Storage> Layer<A, S> for SlowFlush {
    fn flush(&mut self, cx: &mut Context<'_, A, S>, since: NodeInstant) -> Option<NodeInstant> {
        (cx.now() < since + 10 * SECOND).then(|| cx.now() + Duration::from_millis(1))
    }
}

async fn cluster() -> (TestNetwork, [Cluster; 3]) {
    let network = TestNetwork::new(1);
    let a = without_logs(network.builder("a")).start().await.unwrap();
    let b = without_logs(network.builder("b").seed("a")).start().await.unwrap();
    let c = without_logs(network.builder("c").seed("a")).start().await.unwrap();
    sleep(10 * SECOND).await;
    (network, [a, b, c])
}

async fn packets_in_ten_seconds(swim: &Cluster) -> u64 {
    let before = swim.stats().packets_sent;
    sleep(10 * SECOND).await;
    swim.stats().packets_sent - before
}
