//! `messages`: measures the delivery latency and traffic of broadcast messages.

use core::time::Duration;

use swim_experiments::{Experiment, ExperimentDefaults, Measurement, Testbed, Trial};
use swim_extras_sim::{DeliveryReport, DeliveryTracker, Layers, Messaging};
use swim_messages::Stats;
use swim_protocol::Instant;
use swim_protocol::internals::Rng;
use swim_sim::{BandwidthLimit, Failure, HEADERS_LEN, Link, NodeTraffic};

/// XORed with the seed so that message senders are chosen independently of the cluster's random
/// numbers.
const RNG_STREAM: u64 = 0xe0e0_0002;
/// The interval between messages in the steady workload.
const STEADY_INTERVAL: Duration = Duration::from_millis(100);
/// The length of each message in the steady workload, in bytes.
const STEADY_LEN: usize = 256;
const STEADY_COUNT: u32 = 200;
const BURST_COUNT: u32 = 1_000;
const BURST_LEN: usize = 100;
const LARGE_LEN: usize = 1 << 20;
/// The number of messages sent during the 60 s partition.
const MESSAGES_DURING_PARTITION: u32 = 600;
const RESTARTS: usize = 20;
/// The number of messages sent in the 5 s between a member's crash and its restart.
const MESSAGES_PER_RESTART: u32 = 50;
/// How long to wait for late deliveries after the workload ends.
const DRAIN_TIME: Duration = Duration::from_secs(60);

/// Measure broadcast messages: the time until all members have received them, losses and traffic.
///
/// Packet latency is 0.25 to 0.75 ms, and links run at 1 Gbit/s. A node takes 5 us to read a packet
/// and drops packets while 256 are queued. Byte counts include 28 bytes of IP and UDP headers per
/// packet, and exclude membership traffic.
#[derive(clap::Args)]
pub struct BroadcastExperiment {
    /// The workload, and the faults to inject while it runs.
    #[arg(long, value_enum, default_value_t = Workload::Steady)]
    event: Workload,
}

/// A pattern of messages, and the faults to inject while they are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Workload {
    /// Random members send 256-byte messages, 10 per second for 20 s.
    Steady,
    /// One member sends 1,000 messages of 100 bytes at once.
    Burst,
    /// Random members send 1,000 messages of 100 bytes at once.
    Bursts,
    /// One member sends a 1 MiB message.
    Large,
    /// Steady messages while the cluster is partitioned into halves for 60 s.
    Partition,
    /// Steady messages during a rolling restart: every 5 s, one member crashes and the previous one
    /// restarts.
    Restarts,
}

impl Experiment for BroadcastExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { nodes: 100, seeds: 10, ..ExperimentDefaults::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        // To subtract the membership traffic, first measure it in a baseline cluster that goes
        // through the same faults without sending any messages.
        let mut baseline = BroadcastCluster::new(trial, true)?;
        baseline.run_workload(self.event, trial.seed)?;
        let mut cluster = BroadcastCluster::new(trial, false)?;
        let end = cluster.run_workload(self.event, trial.seed)?;
        let measurements = cluster.compute_measurements(baseline.total_traffic(), end);
        Ok(cluster.testbed.finish_with_common_measurements(measurements))
    }
}

/// A converged cluster whose members send messages.
struct BroadcastCluster {
    testbed: Testbed,
    deliveries: DeliveryTracker,
    is_baseline: bool,
    /// The total length of all broadcast messages, in bytes.
    bytes: u64,
    /// Each node's traffic counters before the first message.
    initial_loads: Vec<NodeTraffic>,
    /// The message bytes that each member has sent, accumulated across its restarts.
    payload_bytes_sent: Vec<u64>,
    /// The message bytes that were received more than once.
    duplicate_bytes: u64,
}

impl BroadcastCluster {
    fn new(trial: &Trial, is_baseline: bool) -> Result<Self, Failure> {
        let (min_latency, max_latency) = (Duration::from_micros(250), Duration::from_micros(750));
        let scenario = trial.scenario(Link { min_latency, max_latency, ..Link::lan() });
        let mut testbed = Testbed::empty(trial, scenario);
        Layers::default().with_lan_messaging().install(&mut testbed.cluster);
        testbed.cluster.network.limit_bandwidth(BandwidthLimit::gigabit());
        (0..trial.nodes).for_each(|_| _ = testbed.add_node());
        testbed.warm_up(trial)?;
        Ok(Self {
            initial_loads: (0..trial.nodes)
                .map(|node| testbed.cluster.node_traffic(node))
                .collect(),
            testbed,
            deliveries: DeliveryTracker::default(),
            is_baseline,
            bytes: 0,
            payload_bytes_sent: vec![0; trial.nodes],
            duplicate_bytes: 0,
        })
    }

    /// Runs the workload and waits for late deliveries. Returns the time at which the workload
    /// ended.
    fn run_workload(&mut self, event: Workload, seed: u64) -> Result<Instant, Failure> {
        let (count, mut rng) = (self.initial_loads.len(), Rng::new(seed ^ RNG_STREAM));
        match event {
            Workload::Steady => self.broadcast_at_steady_rate(STEADY_COUNT, || rng.below(count))?,
            Workload::Burst => (0..BURST_COUNT).for_each(|_| self.broadcast(0, BURST_LEN)),
            Workload::Bursts => {
                (0..BURST_COUNT).for_each(|_| self.broadcast(rng.below(count), BURST_LEN))
            }
            Workload::Large => self.broadcast(0, LARGE_LEN),
            Workload::Partition => {
                let half: Vec<_> = (0..count / 2).collect();
                self.testbed.cluster.network.partition(&[&half]);
                self.broadcast_at_steady_rate(MESSAGES_DURING_PARTITION, || rng.below(count))?;
                self.testbed.cluster.network.heal_partitions();
            }
            Workload::Restarts => {
                for node in (1..count).take(RESTARTS) {
                    self.add_node_counters_to_totals(node);
                    self.testbed.mark_faulty(node);
                    self.testbed.cluster.crash_host(node);
                    let origin = || (node + 1 + rng.below(count - 1)) % count;
                    self.broadcast_at_steady_rate(MESSAGES_PER_RESTART, origin)?;
                    self.testbed.cluster.restart(node);
                    self.deliveries.record_restart(node, self.testbed.now());
                    self.testbed.cluster.join(node, 0);
                }
            }
        }
        let end = self.testbed.now();
        self.testbed.run_for(DRAIN_TIME)?;
        (0..count).for_each(|node| self.add_node_counters_to_totals(node));
        Ok(end)
    }

    fn broadcast_at_steady_rate(
        &mut self,
        messages: u32,
        mut origin: impl FnMut() -> usize,
    ) -> Result<(), Failure> {
        for _ in 0..messages {
            self.broadcast(origin(), STEADY_LEN);
            self.testbed.run_for(STEADY_INTERVAL)?;
        }
        Ok(())
    }

    fn broadcast(&mut self, origin: usize, len: usize) {
        if !self.is_baseline {
            let accepted = self.deliveries.broadcast(&mut self.testbed.cluster, origin, len);
            accepted.expect("the logs have capacity for all messages");
            self.bytes += len as u64;
        }
    }

    /// Adds the counters of the node's current process to the totals.
    fn add_node_counters_to_totals(&mut self, node: usize) {
        let stats = self.testbed.cluster.messaging_layer(node).map(|messages| *messages.stats());
        let Stats { bytes_sent, duplicate_bytes, .. } = stats.unwrap_or_default();
        self.payload_bytes_sent[node] += bytes_sent;
        self.duplicate_bytes += duplicate_bytes;
    }

    /// Returns the combined traffic of all members since the workload started.
    fn total_traffic(&self) -> NodeTraffic {
        let loads = self.initial_loads.iter().enumerate();
        let loads =
            loads.map(|(node, initial)| self.testbed.cluster.node_traffic(node).since(*initial));
        loads.fold(NodeTraffic::default(), NodeTraffic::plus)
    }

    /// Computes the measurements. `baseline` is the membership traffic to subtract.
    fn compute_measurements(&mut self, baseline: NodeTraffic, end: Instant) -> Vec<Measurement> {
        let delivered = self.deliveries.collect_report(&mut self.testbed.cluster);
        let (sent, members) = (self.total_traffic(), self.initial_loads.len() as u64);
        let (messages, others) = (self.deliveries.len() as u64, members - 1);
        let packets = sent.packets_out as f64 - baseline.packets_out as f64;
        let bytes =
            sent.bytes_out as f64 - baseline.bytes_out as f64 + packets * HEADERS_LEN as f64;
        let missing = delivered.missing as f64 / (messages * others) as f64;
        let duplicates = self.duplicate_bytes as f64 / (self.bytes * others) as f64;
        let busiest = self.payload_bytes_sent.iter().max().copied().unwrap_or_default();
        let all = (delivered.missing == 0).then(|| delivered.last.saturating_duration_since(end));
        vec![
            Measurement::from_duration(
                "all have a message, median",
                delivery_time_quantile(&delivered, 0.5),
            ),
            Measurement::from_duration(
                "all have a message, slowest",
                delivery_time_quantile(&delivered, 1.0),
            ),
            Measurement::from_duration("all have everything after the event", all),
            Measurement::proportion("deliveries missing", delivered.missing, messages * others),
            Measurement::mean("bytes per member and message", bytes / (messages * members) as f64),
            Measurement::mean("copies received", 1.0 - missing + duplicates),
            Measurement::mean("copies from the busiest member", busiest as f64 / self.bytes as f64),
        ]
    }
}

/// Returns the given quantile of the delivery times, or `None` if the message at that quantile
/// never reached every member.
fn delivery_time_quantile(delivered: &DeliveryReport, quantile: f64) -> Option<Duration> {
    Some(delivered.delivery_time_quantile(quantile)).filter(|time| *time < Duration::MAX)
}
