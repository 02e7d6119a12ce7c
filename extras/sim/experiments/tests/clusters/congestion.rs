//! The layers at two sites that share a slow link. Their retries must not keep the link full after
//! a fault, and leases must stay exclusive while the failure detector backs off.

use core::time::Duration;

use swim_extras_sim::{
    ConsistentViews, Layers, LeaseTarget, MessageEventKind, Messaging, Replication, ViewScenario,
};
use swim_protocol::internals::fnv1a;
use swim_sim::{
    Bottleneck, BottleneckId, CheckLevel, Cluster, Failure, Link, Scenario, one_key, storage,
    test_rng_seeds,
};
use swim_state::EntryUpdate;
use swim_views::BootstrapMode;

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);
/// The length of a fault, and the time over which traffic is averaged.
const WINDOW: Duration = Duration::from_secs(30);
const QUEUE: Duration = Duration::from_secs(3);
const FULL_BACKOFF: Duration = Duration::from_millis(6_200);
const KEY: &str = "service";

#[test]
fn messages_and_state_recover_on_a_slow_link() -> Outcome {
    let layers = Layers::default().with_lan_messaging().with_state();
    for seed in test_rng_seeds(1..2) {
        for fault in [Fault::Restart, Fault::Burst(200)] {
            let mut sites = Sites::new(layers, 16, seed)?;
            sites.expect_recovery(8, fault)?;
            expect_delivery(&mut sites)?;
        }
    }
    Ok(())
}

#[test]
fn lease_renewals_do_not_keep_a_slow_link_full() -> Outcome {
    for seed in test_rng_seeds(1..2) {
        Sites::new(views(), 8, seed)?.expect_recovery(4, Fault::Outage)?;
    }
    Ok(())
}

/// The simulator checks after every input that no two leases overlap.
#[test]
fn leases_stay_exclusive_and_fail_over_after_a_full_backoff() -> Outcome {
    for seed in test_rng_seeds(3..4) {
        for is_crash in [true, false] {
            let mut sites = Sites::new(views(), 10, seed)?;
            back_off_fully(&mut sites)?;
            let cluster = &mut sites.cluster;
            let former = leader(cluster).unwrap();
            if is_crash {
                cluster.crash_host(former);
            } else {
                cluster.network.partition(&[&[former]]);
            }
            cluster.run_for(ViewScenario::default().config.lease_duration)?;
            let has_stepped_down = !cluster.holds_lease(former, LeaseTarget::LEADER);
            cluster.expect("the leader steps down", has_stepped_down)?;
            cluster.expect_within(3 * SECOND, "a successor leads", |it| leader(it).is_some())?;
            cluster.network.heal_partitions();
            cluster.run_for(10 * SECOND)?;
        }
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum Fault {
    Outage,
    /// The remote site loses power.
    Restart,
    /// Every member broadcasts and writes this many bytes per second, for ten seconds.
    Burst(usize),
}

struct Sites {
    cluster: Cluster,
    remote: Vec<usize>,
    directions: [BottleneckId; 2],
}

impl Sites {
    /// Forms a cluster while the link is unlimited.
    fn new(layers: Layers, count: usize, seed: u64) -> Result<Self, Failure> {
        let mut cluster = layers.cluster(Scenario {
            keys: Some(one_key),
            link: Link::lan().with_loss(1),
            checks: CheckLevel::Light,
            ..Scenario::new("congestion", seed, storage::server(2 * count, 0))
        });
        let local = Vec::from_iter(0..count / 2);
        let remote = Vec::from_iter(count / 2..count);
        cluster.add_nodes(local.len());
        cluster.network.start_subnet();
        cluster.add_nodes(remote.len());
        let link = Bottleneck::new(u64::MAX, QUEUE).with_latency(Duration::from_millis(20));
        let directions = link.between(&local, &remote).map(|it| cluster.network.add_bottleneck(it));
        cluster.join_all(0);
        cluster.run_for(5 * SECOND)?;
        if cluster.views(0).is_some() {
            cluster.bootstrap_views(0, BootstrapMode::First).unwrap().unwrap();
        }
        let mut sites = Self { cluster, remote, directions };
        (0..count).for_each(|node| sites.publish(node, &[0; 50]));
        // Whether the detector may hold down depends on the period number.
        sites.cluster.run_for(Duration::from_secs(90 + seed * 37 % 128))?;
        Ok(sites)
    }

    /// Limits the link to `headroom` times its idle traffic, and checks that the cluster is correct
    /// and quiet from five to ten minutes after `fault`.
    fn expect_recovery(&mut self, headroom: u64, fault: Fault) -> Outcome {
        let idle = self.offered_rate(2 * WINDOW)?;
        self.set_rate(headroom * idle);
        self.inject(fault)?;
        self.cluster.run_for(9 * WINDOW)?;
        for _ in 0..11 {
            let rate = self.offered_rate(WINDOW)?;
            self.cluster.expect("less than twice the idle traffic", rate < 2 * idle)?;
            self.cluster.expect("the cluster has converged", has_converged(&self.cluster))?;
        }
        Ok(())
    }

    fn publish(&mut self, node: usize, bytes: &[u8]) {
        if self.cluster.messaging_layer(node).is_some() {
            self.cluster.broadcast(node, bytes).unwrap();
        }
        if self.cluster.replica(node).is_some() {
            let update = EntryUpdate { key: KEY, value: Some(bytes) };
            self.cluster.update_state(node, &[update]).unwrap();
        }
    }

    /// Returns at the end of the fault.
    fn inject(&mut self, fault: Fault) -> Outcome {
        match fault {
            Fault::Outage => {
                self.cluster.network.partition(&[&self.remote]);
                self.cluster.run_for(WINDOW)?;
                self.cluster.network.heal_partitions();
            }
            Fault::Restart => {
                self.remote.iter().for_each(|&node| self.cluster.crash_host(node));
                self.cluster.run_for(WINDOW)?;
                for node in self.remote.clone() {
                    self.cluster.restart(node);
                    self.cluster.join(node, 0);
                    self.publish(node, &[1; 50]);
                }
            }
            Fault::Burst(len) => {
                for round in 0..10 {
                    let bytes = vec![round; len];
                    (0..self.cluster.len()).for_each(|node| self.publish(node, &bytes));
                    self.cluster.run_for(SECOND)?;
                }
            }
        }
        Ok(())
    }

    fn set_rate(&mut self, bits_per_second: u64) {
        for id in self.directions {
            self.cluster.network.bottleneck_mut(id).set_rate(bits_per_second);
        }
    }

    /// Runs the cluster, and returns the bits per second that it offers to the busier direction.
    fn offered_rate(&mut self, duration: Duration) -> Result<u64, Failure> {
        let before = self.bytes_offered();
        self.cluster.run_for(duration)?;
        let after = self.bytes_offered();
        Ok(8 * (after[0] - before[0]).max(after[1] - before[1]) / duration.as_secs())
    }

    fn bytes_offered(&self) -> [u64; 2] {
        self.directions.map(|id| self.cluster.network.bottleneck(id).stats().bytes_offered)
    }
}

/// Returns whether the member lists, the state and the views are all correct.
fn has_converged(cluster: &Cluster) -> bool {
    let nodes = Vec::from_iter(cluster.live_nodes());
    let is_replicated = nodes.iter().all(|&owner| {
        nodes.iter().all(|&viewer| entry(cluster, viewer, owner) == entry(cluster, owner, owner))
    });
    let is_view_settled = cluster.views(0).is_none()
        || (cluster.all_agree_on_view(&nodes) && leader(cluster).is_some());
    cluster.all_tables_complete() && is_replicated && is_view_settled
}

fn entry(cluster: &Cluster, viewer: usize, owner: usize) -> Option<&[u8]> {
    cluster.replicated_state(viewer)?.get(cluster.id(owner), KEY).map(|value| &**value)
}

fn leader(cluster: &Cluster) -> Option<usize> {
    cluster.live_nodes().find(|&node| cluster.holds_lease(node, LeaseTarget::LEADER))
}

fn views() -> Layers {
    Layers::default().with_views(ViewScenario::default())
}

fn is_at_full_backoff(cluster: &Cluster) -> bool {
    cluster
        .live_nodes()
        .all(|node| cluster.node(node).unwrap().congestion_backoff() == FULL_BACKOFF)
}

/// Overloads the link until all members have backed off fully, and lets the views settle again.
/// That can suspend the backoff, until the next fault resumes it.
fn back_off_fully(sites: &mut Sites) -> Outcome {
    let idle = sites.offered_rate(WINDOW)?;
    for _ in 0..20 {
        sites.set_rate(idle);
        sites.inject(Fault::Outage)?;
        sites.cluster.run_for(WINDOW)?;
        let is_full = is_at_full_backoff(&sites.cluster);
        sites.set_rate(u64::MAX);
        sites.cluster.expect_within(2 * WINDOW, "the cluster converges", has_converged)?;
        if is_full {
            return Ok(());
        }
    }
    sites.cluster.expect("all members reach the full backoff", false)
}

/// Checks that a new broadcast from the local site reaches all remote members.
fn expect_delivery(Sites { cluster, remote, .. }: &mut Sites) -> Outcome {
    let message = b"recovered";
    cluster.broadcast(0, message).unwrap();
    cluster.run_for(5 * SECOND)?;
    for &node in &*remote {
        let last = cluster.take_message_events(node).pop().map(|event| event.kind);
        let expected = MessageEventKind::Message(message.len(), fnv1a(message));
        cluster.expect("a new broadcast arrives", last == Some(expected))?;
    }
    Ok(())
}
