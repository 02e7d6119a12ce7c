//! `swim-sim mixed`: measures servers in a cluster with devices on unreliable links.

use core::time::Duration;

use swim_protocol::{Instant, Status};
use swim_sim::{Failure, IcmpReaders, Link, Scenario, storage};

use crate::common_options::{ExperimentDefaults, parse_duration};
use crate::metric_aggregation::Measurement;
use crate::testbed::Testbed;
use crate::{Experiment, Trial};

const STEP: Duration = Duration::from_millis(50);
const MIN_GAP: Duration = Duration::from_millis(200);
const MAX_DETECTION_TIME: Duration = Duration::from_secs(300);
const HOUR: Duration = Duration::from_secs(3_600);

/// Measure servers in a cluster with devices on unreliable links.
///
/// Each device has a link of its own, which holds back all packets during a gap. The number of gaps
/// that exceed a length is inversely proportional to that length, from 200 ms on. The defaults
/// model a cellular link in a moving car. After --duration, a device crashes, and then a server.
/// Times count until all running servers agree. --pause-tolerance applies to the servers.
#[derive(clap::Args)]
pub struct MixedClusterExperiment {
    /// Number of servers. The other members are devices.
    #[arg(long, value_name = "N", default_value_t = 5,
        value_parser = clap::value_parser!(u16).range(2..))]
    servers: u16,

    /// Pause tolerance of the devices.
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = parse_duration)]
    device_tolerance: Duration,

    /// One-way latency of a device's link.
    #[arg(long, value_name = "TIME", default_value = "30ms", value_parser = parse_duration)]
    latency: Duration,

    /// Mean time between the gaps of a link.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_duration)]
    gap_interval: Duration,

    /// Length of the longest gap.
    #[arg(long, value_name = "TIME", default_value = "6s", value_parser = parse_duration)]
    longest_gap: Duration,

    /// How long the cluster runs before the crashes.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    duration: Duration,
}

/// A cluster whose first members are servers.
struct MixedCluster<'a> {
    options: &'a MixedClusterExperiment,
    testbed: Testbed,
    /// Each device, and when its next gap begins.
    next_gaps: Vec<(usize, Instant)>,
}

impl Experiment for MixedClusterExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { nodes: 35, seeds: 20, loss_permille: 1, ..Default::default() }
    }

    /// There must be a device.
    fn faulty_node_count(&self) -> usize {
        self.servers.into()
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut mixed = self.form_cluster(trial)?;
        let end = mixed.testbed.now().saturating_add(self.duration);
        while mixed.testbed.now() < end {
            mixed.step()?;
        }
        mixed.testbed.stop_measuring_traffic();
        let deaths = mixed.testbed.cluster.run_summary().false_deaths as f64;
        let deaths_per_hour = deaths * HOUR.div_duration_f64(self.duration.max(STEP));

        let [_, device_dead] = mixed.crash(trial.nodes - 1)?;
        let [server_suspected, server_dead] = mixed.crash(0)?;
        Ok(mixed.testbed.finish_with_common_measurements(vec![
            Measurement::from_duration("server suspected", server_suspected),
            Measurement::from_duration("server dead", server_dead),
            Measurement::from_duration("device dead", device_dead),
            Measurement::mean("false deaths per hour", deaths_per_hour),
        ]))
    }
}

impl MixedClusterExperiment {
    fn form_cluster(&self, trial: &Trial) -> Result<MixedCluster<'_>, Failure> {
        let scenario = Scenario { icmp: IcmpReaders::Servers, ..trial.scenario(Link::lan()) };
        let mut testbed = Testbed::empty(trial, scenario);
        let devices = usize::from(self.servers)..trial.nodes;
        let mut tolerances = vec![trial.config.pause_tolerance; devices.start];
        tolerances.resize(trial.nodes, self.device_tolerance);
        let is_valid = trial.config.with_pause_tolerance(self.device_tolerance).validate().is_ok();
        testbed.cluster.expect("--device-tolerance is from 1ms to 1h", is_valid)?;
        testbed.cluster.set_pause_tolerances(&tolerances);

        for _ in 0..devices.start {
            testbed.add_node();
        }
        testbed.cluster.network.start_subnet();
        for _ in devices.clone() {
            testbed.add_node_with_storage(storage::embedded(trial.nodes + 1, 0));
        }
        for from in 0..trial.nodes {
            for to in 0..trial.nodes {
                let hops = u32::from(devices.contains(&from)) + u32::from(devices.contains(&to));
                let mut link = scenario.link;
                link.min_latency += self.latency * hops;
                link.max_latency += self.latency * hops;
                testbed.cluster.network.set_link(from, to, link);
            }
        }
        testbed.warm_up(trial)?;

        let now = testbed.now();
        let mut first_gap = || now.saturating_add(testbed.rng.duration_below(self.gap_interval));
        let next_gaps = devices.map(|device| (device, first_gap())).collect();
        Ok(MixedCluster { options: self, testbed, next_gaps })
    }
}

impl MixedCluster<'_> {
    /// Crashes a host. Returns the times until no server lists it as alive, and as live.
    fn crash(&mut self, victim: usize) -> Result<[Option<Duration>; 2], Failure> {
        self.testbed.mark_faulty(victim);
        self.testbed.cluster.crash_host(victim);
        let [mut suspected, mut dead] = [None; 2];
        let mut elapsed = Duration::ZERO;
        while dead.is_none() && elapsed < MAX_DETECTION_TIME {
            self.step()?;
            elapsed += STEP;
            let statuses: Vec<Status> = (0..self.options.servers.into())
                .filter_map(|server| self.testbed.cluster.status_seen_by(server, victim))
                .collect();
            if !statuses.contains(&Status::Alive) {
                suspected.get_or_insert(elapsed);
            }
            if !statuses.iter().any(|status| status.is_live()) {
                dead = Some(elapsed);
            }
        }
        Ok([suspected, dead])
    }

    fn step(&mut self) -> Result<(), Failure> {
        let now = self.testbed.now();
        let Testbed { cluster, rng, .. } = &mut self.testbed;
        let longest = self.options.longest_gap.max(MIN_GAP);
        for (device, next_gap) in self.next_gaps.iter_mut().filter(|(_, at)| *at <= now) {
            // The reciprocal of a uniform number has a Pareto distribution.
            let divisor = MIN_GAP + rng.duration_below(longest - MIN_GAP);
            let end = now.saturating_add(longest.mul_f64(MIN_GAP.div_duration_f64(divisor)));
            cluster.network.hold_packets(*device, end);
            *next_gap = end.saturating_add(rng.duration_below(2 * self.options.gap_interval));
        }
        self.testbed.run_for(STEP)
    }
}
