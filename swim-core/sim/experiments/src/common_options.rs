//! Command-line options common to all experiments.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use swim_protocol::Config;
use swim_sim::RttMatrix;

/// The size of the smallest cluster in which a probe has a relay.
const MIN_NODES: u32 = 3;

// This struct has no doc comment, because clap would show it instead of the experiment's help text.
#[derive(clap::Args)]
#[command(next_help_heading = "Common options")]
#[allow(missing_docs)]
pub struct CommonOptions {
    /// Number of nodes in the cluster. [default: the hosts of --rtt-matrix, or 128 in most
    /// experiments]
    #[arg(long, global = true, value_name = "N",
        value_parser = clap::value_parser!(u32).range(i64::from(MIN_NODES)..=100_000))]
    nodes: Option<u32>,

    /// Number of runs, each with its own random seed. [default: 2 to 100, depending on the
    /// experiment]
    #[arg(long, global = true, value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub seeds: Option<u64>,

    /// Random seed of the first run. It is incremented for each following run.
    #[arg(long, global = true, value_name = "SEED", default_value_t = 1)]
    pub first_seed: u64,

    /// Packet loss, in permille. [default: 10 in most experiments]
    #[arg(long, global = true, value_name = "PERMILLE",
        value_parser = clap::value_parser!(u16).range(..=1000))]
    pub loss: Option<u16>,

    /// Take all latencies from a square matrix of measured round-trip times.
    ///
    /// Each line has the RTTs from one host, separated by commas or whitespace. A packet takes half
    /// of its sender's entry. An entry that is zero, negative, NaN or - is replaced by that of the
    /// opposite direction, or else by the median. Nodes are assigned to hosts round-robin.
    #[arg(long, global = true, value_name = "FILE")]
    rtt_matrix: Option<PathBuf>,

    /// Unit of the numbers in --rtt-matrix, such as 1us or 1s.
    #[arg(long, global = true, value_name = "TIME", default_value = "1ms",
        requires = "rtt_matrix", value_parser = parse_duration)]
    rtt_unit: Duration,

    /// Configuration preset for all nodes. [default: lan in most experiments]
    #[arg(long, global = true, value_enum)]
    profile: Option<Profile>,

    /// Longest pause of a healthy machine that is tolerated. [default: from the profile]
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_duration)]
    pause_tolerance: Option<Duration>,

    /// How long a paused process remains a member while its host responds. [default: from the
    /// profile]
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_duration)]
    paused_process_timeout: Option<Duration>,

    /// Interval between a node's probes. [default: from the profile]
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_duration)]
    probe_interval: Option<Duration>,

    /// Interval between gossip packets while a node has updates to spread. [default: from the
    /// profile]
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_duration)]
    gossip_interval: Option<Duration>,

    /// How long an isolated node keeps its member list. [default: from the profile]
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_duration)]
    isolation_timeout: Option<Duration>,

    /// Print one JSON object per combination of option values instead of a table.
    #[arg(long, global = true)]
    pub json: bool,

    /// Also draw the results as an SVG chart. The first option with several values is the x axis,
    /// and the values of any others get a line each.
    #[arg(long, global = true, value_name = "FILE")]
    pub plot: Option<PathBuf>,

    /// The metrics that --plot draws, named as in --json. [default: the first metric]
    #[arg(long, global = true, value_name = "NAME", value_delimiter = ',')]
    pub metric: Vec<String>,
}

/// An experiment's default values for the common options.
pub struct ExperimentDefaults {
    /// The number of nodes.
    pub nodes: u32,
    /// The number of runs.
    pub seeds: u64,
    /// The packet loss, in permille.
    pub loss_permille: u16,
    /// The configuration preset for all nodes.
    pub profile: Profile,
}

impl Default for ExperimentDefaults {
    fn default() -> Self {
        Self { nodes: 128, seeds: 100, loss_permille: 10, profile: Profile::Lan }
    }
}

/// A configuration preset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[allow(missing_docs)]
pub enum Profile {
    Lan,
    LanFast,
    Wan,
    Local,
    Radio,
}

impl CommonOptions {
    /// Returns the number of nodes in the cluster.
    pub fn nodes(&self, defaults: &ExperimentDefaults, matrix: Option<&RttMatrix>) -> u64 {
        let hosts = matrix.map(|matrix| MIN_NODES.max(matrix.host_count() as u32));
        self.nodes.or(hosts).unwrap_or(defaults.nodes).into()
    }

    /// Reads the RTT matrix, if one was given.
    pub(crate) fn read_rtt_matrix(&self) -> Result<Option<RttMatrix>, String> {
        let Some(path) = &self.rtt_matrix else { return Ok(None) };
        let name = path.display();
        let text =
            fs::read_to_string(path).map_err(|error| format!("cannot read {name}: {error}"))?;
        RttMatrix::parse(&text, self.rtt_unit).map(Some).map_err(|error| format!("{name}: {error}"))
    }

    /// Returns the node configuration: the selected preset with any overrides applied.
    ///
    /// # Errors
    ///
    /// Returns an error message if the resulting configuration is invalid.
    pub fn config(&self, defaults: &ExperimentDefaults) -> Result<Config, String> {
        let profile = match self.profile.unwrap_or(defaults.profile) {
            Profile::Lan => Config::lan(),
            Profile::LanFast => Config::lan_fast(),
            Profile::Wan => Config::wan(),
            Profile::Local => Config::local(),
            Profile::Radio => Config::radio(),
        };
        let profile = self.probe_interval.map_or(profile, |it| profile.with_probe_interval(it));
        let config = profile
            .with_pause_tolerance(self.pause_tolerance.unwrap_or(profile.pause_tolerance))
            .with_paused_process_timeout(
                self.paused_process_timeout.unwrap_or(profile.paused_process_timeout),
            )
            .with_gossip_interval(self.gossip_interval.unwrap_or(profile.gossip_interval))
            .with_isolation_timeout(self.isolation_timeout.unwrap_or(profile.isolation_timeout));
        config.validate().map(|_| config).map_err(|error| error.to_string())
    }
}

/// Parses a duration argument such as `250ms`, `1.5s`, `2m` or `1h`.
///
/// # Errors
///
/// Returns a message for the user if `text` is not a duration.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let expected = "expected a duration such as 250ms, 1.5s, 2m or 1h";
    humantime::parse_duration(text).map_err(|error| format!("{expected}: {error}"))
}
