//! `swim-sim congestion`: measures whether a cluster on a slow link recovers from a fault.

use core::time::Duration;

use swim_sim::{Bottleneck, BottleneckId, Cluster, Failure, Link, Scenario, one_key, storage};

use crate::common_options::{ExperimentDefaults, parse_duration};
use crate::metric_aggregation::Measurement;
use crate::testbed::{DetectionTracker, Testbed};
use crate::{Experiment, Trial};

/// The number of probe intervals over which traffic is averaged.
const WINDOW: usize = 30;
/// The shorter average for charts of the traffic over time.
const SHORT_WINDOW: usize = 10;
/// A cluster that has recovered sends less than this multiple of its idle traffic.
const MAX_RECOVERED_LOAD: f64 = 2.0;
/// The least number of probe intervals for the cluster to form. Partial views take the longest.
const WARM_UP_INTERVALS: u32 = 128;
const DEFAULT_FAULT_INTERVALS: u32 = 30;
const DEFAULT_OBSERVED_INTERVALS: u32 = 600;
const MAX_DETECTION_INTERVALS: u32 = 300;
/// During a slowdown, the link's rate is divided by this value.
const SLOWDOWN_DIVISOR: u64 = 10;
const TOLERANT_FACTOR: u32 = 3;
const SEED_NODE: usize = 0;

/// Measure whether a cluster on a slow link recovers from a fault.
///
/// Two sites share one link. The cluster forms while the link is unlimited, with a seed at the
/// local site. It has recovered once its lists stay correct, and the traffic offered to the link
/// stays below twice the idle traffic, averaged over 30 probe intervals. Times count from the end
/// of the fault, and are "never" unless 30 such intervals follow within the run. "False deaths"
/// include those during an outage.
///
/// There are 32 members by default, with a loss of 1 permille. Rates include 28 bytes of headers
/// per packet. For a tunnel or a bus with another overhead, compute --headroom instead.
#[derive(clap::Args)]
pub struct CongestionExperiment {
    /// Rate of the link in each direction, in kbit/s. [default: from --headroom]
    #[arg(long, value_name = "KBITS", conflicts_with = "headroom", value_parser = parse_positive)]
    rate: Option<f64>,

    /// Rate of the link, as a multiple of the idle traffic in its busier direction.
    #[arg(long, value_name = "X", default_value_t = 8.0, value_parser = parse_positive)]
    headroom: f64,

    /// Longest time that a packet waits in the link's queue.
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_duration)]
    queue: Duration,

    /// One-way latency of the link.
    #[arg(long, value_name = "TIME", default_value = "20ms", value_parser = parse_duration)]
    latency: Duration,

    /// Number of members at the remote site. [default: half]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    remote: Option<u32>,

    /// Send all packets over one half-duplex channel without collisions, such as a bus.
    #[arg(long)]
    channel: bool,

    /// What happens to the cluster.
    #[arg(long, value_enum, default_value_t = Fault::Outage)]
    fault: Fault,

    /// Length of an outage, a restart or a slowdown. [default: 30 probe intervals]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    fault_duration: Option<Duration>,

    /// How long the cluster is observed after the fault. [default: 600 probe intervals]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    time_after_fault: Option<Duration>,

    /// Then crash a host, and measure its detection.
    #[arg(long)]
    then_crash: bool,

    /// Crash the seed before the idle traffic is measured.
    #[arg(long)]
    dead_seed: bool,

    /// Give one member in N three times the pause tolerance of the others.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(2..))]
    tolerant_one_in: Option<u16>,

    /// Give the remote members three times the pause tolerance of the others.
    #[arg(long, conflicts_with = "tolerant_one_in")]
    tolerant_remote: bool,

    /// Encrypt all packets.
    #[arg(long)]
    encrypted: bool,

    /// Give all members the limits of a microcontroller, and a table of this many rows.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(2..))]
    device_rows: Option<u16>,

    /// Count a list as correct if it only lacks the member that would fill the device's table.
    #[arg(long, requires = "device_rows")]
    ignore_last_row: bool,

    /// Length of each member's name and tags, up to what fits a datagram of the profile.
    #[arg(long, value_name = "BYTES", default_value_t = 0)]
    metadata: u8,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Fault {
    /// The link is down. On a channel, the remote members are unplugged.
    Outage,
    /// A remote host crashes.
    Crash,
    /// A remote process is killed, and its host sends ICMP errors.
    Kill,
    /// The remote members lose power, and start again together.
    Restart,
    /// The link loses 90% of its rate.
    Slowdown,
    /// The seed crashes. The idle traffic includes the retries to it, as with --dead-seed.
    SeedCrash,
}

/// A cluster, and the link that its members share.
struct Sites {
    testbed: Testbed,
    remote: Vec<usize>,
    directions: Vec<BottleneckId>,
    probe_interval: Duration,
    are_tables_complete: fn(&Cluster) -> bool,
}

/// What happened in one probe interval.
struct Sample {
    /// The traffic that was offered to the link, as a multiple of its idle traffic.
    load: f64,
    are_lists_correct: bool,
}

impl Experiment for CongestionExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { nodes: 32, seeds: 5, loss_permille: 1, ..Default::default() }
    }

    fn faulty_node_count(&self) -> usize {
        self.remote.map_or(0, |remote| remote as usize + usize::from(self.dead_seed))
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let interval = trial.config.probe_interval;
        let mut sites = self.form_cluster(trial)?;
        if self.dead_seed && !matches!(self.fault, Fault::SeedCrash) {
            sites.lose_member(SEED_NODE)?;
        }
        // Retries to a dead seed count as idle traffic, at the rate that they have afterward. One
        // crash can multiply that rate, if it lets the cluster fit into the devices' tables.
        let idle = match self.fault {
            Fault::SeedCrash => self.idle_rates_without(&[SEED_NODE], trial)?,
            Fault::Crash | Fault::Kill if self.dead_seed => {
                self.idle_rates_without(&[SEED_NODE, sites.victim()], trial)?
            }
            _ => sites.idle_rates()?,
        };
        let busiest = idle.iter().copied().fold(0.0, f64::max);
        let rate = self.rate.map_or(self.headroom * busiest, |kbits| kbits * 1e3);
        sites.set_rate(rate as u64);

        self.inject_fault(&mut sites, rate as u64)?;
        sites.testbed.start_measuring_traffic();
        let deaths_before = sites.false_death_reports();
        let observed = self.time_after_fault.unwrap_or(interval * DEFAULT_OBSERVED_INTERVALS);
        let samples = sites.observe(observed, idle.iter().sum())?;
        sites.testbed.stop_measuring_traffic();

        let lists_correct = settling_time(&samples, |past| {
            past.last().is_some_and(|sample| sample.are_lists_correct)
        });
        let quiet = settling_time(&samples, |past| mean_load(past, WINDOW) < MAX_RECOVERED_LOAD);
        let recovery = lists_correct.zip(quiet).map(|(lists, quiet)| lists.max(quiet));
        let false_reports = sites.false_death_reports() - deaths_before;
        let mut measurements = vec![
            Measurement::from_duration("recovery", recovery.map(|count| interval * count)),
            Measurement::from_duration(
                "lists correct",
                lists_correct.map(|count| interval * count),
            ),
            Measurement::mean("traffic relative to idle", mean_load(&samples, SHORT_WINDOW)),
            Measurement::mean("idle kbits per second", busiest / 1e3),
            Measurement::mean("headroom", rate / busiest),
            Measurement::mean("false death reports after the fault", false_reports as f64),
        ];
        if self.then_crash {
            measurements.extend(sites.measure_crash_detection()?);
        }
        Ok(sites.testbed.finish_with_common_measurements(measurements))
    }
}

impl CongestionExperiment {
    fn form_cluster(&self, trial: &Trial) -> Result<Sites, Failure> {
        let keys = self.encrypted.then_some(one_key as _);
        let mut testbed = Testbed::empty(trial, Scenario { keys, ..trial.scenario(Link::lan()) });
        let storage = match self.device_rows {
            Some(rows) => storage::embedded(rows.into(), self.metadata.into()),
            None => storage::server(2 * trial.nodes, self.metadata.into()),
        };
        let first_remote =
            trial.nodes - self.remote.map_or(trial.nodes / 2, |count| count as usize);
        let tolerance = |node: usize| {
            let is_tolerant = match self.tolerant_one_in {
                Some(count) => node.is_multiple_of(count.into()),
                None => self.tolerant_remote && node >= first_remote,
            };
            trial.config.pause_tolerance * if is_tolerant { TOLERANT_FACTOR } else { 1 }
        };
        testbed.cluster.set_pause_tolerances(&Vec::from_iter((0..trial.nodes).map(tolerance)));
        for node in 0..trial.nodes {
            if node == first_remote && !self.channel {
                testbed.cluster.network.start_subnet();
            }
            testbed.add_node_with_storage(storage);
            let fits = testbed.cluster.set_metadata(node, &vec![b'x'; self.metadata.into()]);
            testbed.cluster.expect("--metadata fits a datagram", fits)?;
        }

        let local = Vec::from_iter(0..first_remote);
        let remote = Vec::from_iter(first_remote..trial.nodes);
        let link = Bottleneck::new(u64::MAX, self.queue).with_latency(self.latency);
        let links = if self.channel { vec![link] } else { link.between(&local, &remote).into() };
        let mut directions = Vec::new();
        for link in links {
            directions.push(testbed.cluster.network.add_bottleneck(link));
        }

        let probe_interval = trial.config.probe_interval;
        testbed.cluster.join_all(SEED_NODE);
        let warm_up = probe_interval * WARM_UP_INTERVALS;
        // Whether a hold-down is allowed depends on the period number.
        let extra = testbed.rng.duration_below(warm_up);
        testbed.run_for(warm_up + extra)?;
        let are_tables_complete = if self.ignore_last_row {
            Cluster::all_tables_complete_except_last_row
        } else {
            Cluster::all_tables_complete
        };
        Ok(Sites { testbed, remote, directions, probe_interval, are_tables_complete })
    }

    /// Measures the idle traffic of an identical cluster that has lost `members`.
    ///
    /// If the rest fill the devices' tables exactly, the two clusters can differ by a factor of
    /// two. Chance then decides which views stop being partial, and retry a dead seed more often.
    fn idle_rates_without(&self, members: &[usize], trial: &Trial) -> Result<Vec<f64>, Failure> {
        let mut twin = self.form_cluster(trial)?;
        for &member in members {
            twin.lose_member(member)?;
        }
        twin.idle_rates()
    }

    /// Returns at the end of the fault.
    fn inject_fault(&self, sites: &mut Sites, rate: u64) -> Result<(), Failure> {
        let duration =
            self.fault_duration.unwrap_or(sites.probe_interval * DEFAULT_FAULT_INTERVALS);
        let victim = sites.victim();
        let Sites { testbed, remote, .. } = sites;
        match self.fault {
            Fault::Outage if self.channel => {
                for &node in &*remote {
                    testbed.cluster.network.drop_inbound(node);
                    testbed.cluster.network.drop_outbound(node);
                }
                testbed.run_for(duration)?;
                remote.iter().for_each(|&node| testbed.cluster.network.clear_node_faults(node));
            }
            Fault::Outage => {
                testbed.cluster.network.partition(&[remote]);
                testbed.run_for(duration)?;
                testbed.cluster.network.heal_partitions();
            }
            Fault::Crash => sites.crash_host(victim),
            Fault::SeedCrash => sites.crash_host(SEED_NODE),
            Fault::Kill => {
                testbed.mark_faulty(victim);
                testbed.cluster.kill_process(victim);
            }
            Fault::Restart => {
                remote.iter().for_each(|&node| testbed.cluster.crash_host(node));
                testbed.run_for(duration)?;
                let seed = testbed.healthy_nodes().next().unwrap_or(SEED_NODE);
                for &node in &*remote {
                    testbed.cluster.restart(node);
                    testbed.cluster.join(node, seed);
                    if self.dead_seed {
                        testbed.cluster.join(node, SEED_NODE);
                    }
                }
            }
            Fault::Slowdown => {
                sites.set_rate(rate / SLOWDOWN_DIVISOR);
                sites.testbed.run_for(duration)?;
                sites.set_rate(rate);
            }
        }
        Ok(())
    }
}

impl Sites {
    fn victim(&self) -> usize {
        self.remote[0]
    }

    fn lose_member(&mut self, member: usize) -> Result<(), Failure> {
        self.crash_host(member);
        self.testbed.run_for(self.probe_interval * WARM_UP_INTERVALS)
    }

    fn idle_rates(&mut self) -> Result<Vec<f64>, Failure> {
        // The rotation crosses the link unevenly, so only whole passes give the true mean.
        let pass = self.testbed.cluster.live_nodes().count() - 1;
        self.offered_rates(self.probe_interval * (2 * WINDOW).next_multiple_of(pass) as u32)
    }

    /// Runs the cluster, and returns a sample for each probe interval.
    fn observe(&mut self, duration: Duration, idle_rate: f64) -> Result<Vec<Sample>, Failure> {
        let count = duration.div_duration_f64(self.probe_interval).ceil().max(1.0) as usize;
        let mut samples = Vec::new();
        for _ in 0..count {
            let deaths = self.testbed.deaths.len();
            let rate: f64 = self.offered_rates(self.probe_interval)?.iter().sum();
            // A false death can be refuted between two samples.
            let are_lists_correct = self.testbed.deaths.len() == deaths
                && (self.are_tables_complete)(&self.testbed.cluster);
            samples.push(Sample { load: rate / idle_rate, are_lists_correct });
        }
        Ok(samples)
    }

    fn measure_crash_detection(&mut self) -> Result<[Measurement; 2], Failure> {
        let victims = self.testbed.pick_faulty_nodes(1);
        victims.iter().for_each(|&victim| self.crash_host(victim));
        let mut tracker = DetectionTracker::new(&self.testbed, victims);
        let limit = self.probe_interval * MAX_DETECTION_INTERVALS;
        tracker.run_until_detected(&mut self.testbed, limit)?;
        Ok(Measurement::from_detection_times(&tracker.detection_times(&self.testbed)))
    }

    /// Runs the cluster, and returns the bits per second that it offers to each direction.
    fn offered_rates(&mut self, duration: Duration) -> Result<Vec<f64>, Failure> {
        let before = self.bytes_offered();
        self.testbed.run_for(duration)?;
        let bytes = self.bytes_offered().into_iter().zip(before).map(|(now, then)| now - then);
        Ok(bytes.map(|bytes| 8.0 * bytes as f64 / duration.as_secs_f64()).collect())
    }

    fn bytes_offered(&self) -> Vec<u64> {
        let network = &self.testbed.cluster.network;
        self.directions.iter().map(|&id| network.bottleneck(id).stats().bytes_offered).collect()
    }

    fn set_rate(&mut self, bits_per_second: u64) {
        for &id in &self.directions {
            self.testbed.cluster.network.bottleneck_mut(id).set_rate(bits_per_second);
        }
    }

    fn crash_host(&mut self, node: usize) {
        self.testbed.mark_faulty(node);
        self.testbed.cluster.crash_host(node);
    }

    fn false_death_reports(&self) -> usize {
        self.testbed.deaths.iter().filter(|death| self.testbed.is_healthy(death.subject)).count()
    }
}

/// Returns after how many samples `holds` stays true of the samples so far. A short lull at the end
/// of the run does not count.
fn settling_time(samples: &[Sample], holds: impl Fn(&[Sample]) -> bool) -> Option<u32> {
    let last_violation = (1..=samples.len()).rfind(|&len| !holds(&samples[..len])).unwrap_or(0);
    (last_violation + WINDOW <= samples.len()).then_some(last_violation as u32)
}

/// Returns the mean load of the last `window` samples.
fn mean_load(samples: &[Sample], window: usize) -> f64 {
    let latest = &samples[samples.len().saturating_sub(window)..];
    latest.iter().map(|sample| sample.load).sum::<f64>() / latest.len() as f64
}

fn parse_positive(text: &str) -> Result<f64, &'static str> {
    match text.parse::<f64>() {
        Ok(number) if number > 0.0 && number.is_finite() => Ok(number),
        _ => Err("expected a positive number"),
    }
}
