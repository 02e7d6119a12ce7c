//! `swim-sim sensor`: measures for how long a battery device keeps its radio on.

use core::time::Duration;

use swim_protocol::{Event, Node};
use swim_sim::{Cluster, Failure, Link, Name, Operation, Scenario, SimNode, one_key, storage};

use crate::common_options::ExperimentDefaults;
use crate::metric_aggregation::Measurement;
use crate::{Experiment, Trial};

const SERVER: usize = 0;
const ONE_WAY_LATENCY: Duration = Duration::from_millis(3);
const READING: &[u8] = b"21.5";
const CYCLES: u32 = 5;
const SLEEP: Duration = Duration::from_secs(60);
/// The maximum time to wait for the member list, and for the end of an announcement.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// Measure the radio time and traffic of a sensor with deep sleep.
///
/// The cluster has one server, the sensor, and devices that stay awake. The RTT is 6 ms. Five
/// times, the sensor boots without a wall clock, joins through the server, waits for the member
/// list, reports a reading in its metadata, announces a minute of sleep, and powers down. Times
/// exclude bringing the link up. Suspicions and deaths are the events about the sensor, summed over
/// all members.
#[derive(clap::Args)]
pub struct SensorExperiment {
    /// Whether the members share a key.
    #[arg(long, value_name = "BOOL", default_value_t = false, action = clap::ArgAction::Set)]
    key: bool,

    /// Capacity of each device's member table.
    #[arg(long, value_name = "N", default_value_t = 32)]
    rows: usize,
}

impl Experiment for SensorExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { nodes: 12, seeds: 20, loss_permille: 0, ..Default::default() }
    }

    fn faulty_node_count(&self) -> usize {
        1
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut cluster = self.start_cluster(trial)?;
        let sensor = trial.nodes - 1;
        cluster.apply(&Operation::SetWallClock { member: Name(sensor), lead_secs: None })?;
        let (mut joins, mut announcements, mut cycles) = (Vec::new(), Vec::new(), Vec::new());
        let mut bytes = 0;
        for _ in 0..CYCLES {
            cluster.restart(sensor);
            cluster.join(sensor, SERVER);
            let join = time_until(&mut cluster, sensor, Node::is_synchronized)?;
            cluster.set_metadata(sensor, READING);
            cluster.sleep(sensor, SLEEP);
            let is_asleep =
                |node: &SimNode| node.departure_result(node.latest_departure()).is_some();
            let announcement = time_until(&mut cluster, sensor, is_asleep)?;
            let stats = cluster.node(sensor).map(Node::stats);
            bytes += stats.map_or(0, |stats| stats.bytes_sent + stats.bytes_received);
            cluster.crash_host(sensor);
            cluster.run_for(SLEEP)?;
            joins.push(join);
            announcements.push(announcement);
            cycles.push(join.zip(announcement).map(|(join, announcement)| join + announcement));
        }
        let count = |is_match: fn(&Event<_>) -> bool| {
            let events = cluster.events().iter().map(|it| it.event);
            events.filter(|it| it.member() == Some(cluster.id(sensor)) && is_match(it)).count()
                as f64
        };
        Ok(vec![
            Measurement::from_durations("join", joins),
            Measurement::from_durations("announcement", announcements),
            Measurement::from_durations("radio on", cycles),
            Measurement::mean("bytes per cycle", bytes as f64 / f64::from(CYCLES)),
            Measurement::mean("suspicions", count(|it| matches!(it, Event::MemberSuspected(_)))),
            Measurement::mean("deaths", count(|it| matches!(it, Event::MemberDead { .. }))),
        ])
    }
}

impl SensorExperiment {
    /// Returns a cluster that has settled, and whose last node has never joined.
    fn start_cluster(&self, trial: &Trial) -> Result<Cluster, Failure> {
        let link =
            Link { min_latency: ONE_WAY_LATENCY, max_latency: ONE_WAY_LATENCY, ..Link::lan() };
        let mut cluster = Cluster::new(Scenario {
            storage: storage::embedded(self.rows, READING.len()),
            keys: self.key.then_some(one_key),
            ..trial.scenario(link)
        });
        let server = cluster.random_id();
        cluster.add_node_with_storage(server, storage::server(trial.nodes.max(64), READING.len()));
        cluster.add_nodes(trial.nodes - 2);
        cluster.join_all(SERVER);
        cluster.run_for(2 * SLEEP)?;
        cluster.add_nodes(1);
        Ok(cluster)
    }
}

/// Returns the time until `node` meets a condition, which is checked after each input.
fn time_until(
    cluster: &mut Cluster,
    node: usize,
    is_done: impl Fn(&SimNode) -> bool,
) -> Result<Option<Duration>, Failure> {
    let start = cluster.now();
    while !cluster.node(node).is_some_and(&is_done) {
        if cluster.step(start + MAX_WAIT)?.is_none() && cluster.now() >= start + MAX_WAIT {
            return Ok(None);
        }
    }
    Ok(Some(cluster.now() - start))
}
