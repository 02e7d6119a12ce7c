//! The options of all experiments.

use std::path::PathBuf;
use std::time::Duration;

use swim_protocol::Config;

// No documentation comment: it would replace the help text of the experiment.
#[derive(clap::Args)]
#[command(next_help_heading = "Options of all experiments")]
pub struct Options {
    /// Nodes in the cluster. [default: 128 in most experiments]
    #[arg(long, global = true, value_name = "N",
        value_parser = clap::value_parser!(u32).range(3..=100_000))]
    nodes: Option<u32>,

    /// Number of runs, each with its own seed. [default: 2 to 100, by experiment]
    #[arg(long, global = true, value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub seeds: Option<u64>,

    /// Seed of the first run. Each further run uses the next number.
    #[arg(long, global = true, value_name = "SEED", default_value_t = 1)]
    pub first_seed: u64,

    /// Datagrams lost, in permille. [default: 10 in most experiments]
    #[arg(long, global = true, value_name = "PERMILLE",
        value_parser = clap::value_parser!(u16).range(..=1000))]
    pub loss: Option<u16>,

    /// The settings of all nodes. [default: lan in most experiments]
    #[arg(long, global = true, value_enum)]
    profile: Option<Profile>,

    /// Longest pause of a healthy process that is tolerated. [default: the profile's, like all
    /// below]
    #[arg(long, global = true, value_name = "TIME", value_parser = duration)]
    pause_tolerance: Option<Duration>,

    /// Time between two probes of a node.
    #[arg(long, global = true, value_name = "TIME", value_parser = duration)]
    probe_interval: Option<Duration>,

    /// Time between two gossip packets of a node with updates.
    #[arg(long, global = true, value_name = "TIME", value_parser = duration)]
    gossip_interval: Option<Duration>,

    /// Print one JSON object for each column instead of a table.
    #[arg(long, global = true)]
    pub json: bool,

    /// Record all nodes of the first run in a new file, for `swim replay`.
    #[arg(long, global = true, value_name = "FILE")]
    pub trace: Option<PathBuf>,
}

/// What an experiment uses without the options.
pub struct Defaults {
    /// The number of nodes.
    pub nodes: u32,
    /// The number of runs.
    pub seeds: u64,
    /// How many of 1 000 datagrams are lost.
    pub loss_permille: u16,
    /// The settings of all nodes.
    pub profile: Profile,
}

impl Default for Defaults {
    fn default() -> Self {
        Self { nodes: 128, seeds: 100, loss_permille: 10, profile: Profile::Lan }
    }
}

/// The settings of all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[allow(missing_docs)]
pub enum Profile {
    Lan,
    LanFast,
    Wan,
    Local,
    Radio,
}

impl Options {
    /// The number of nodes.
    pub fn nodes(&self, defaults: &Defaults) -> u64 {
        self.nodes.unwrap_or(defaults.nodes).into()
    }

    /// The settings of all nodes.
    ///
    /// # Errors
    ///
    /// They do not fit together.
    pub fn config(&self, defaults: &Defaults) -> Result<Config, String> {
        let profile = match self.profile.unwrap_or(defaults.profile) {
            Profile::Lan => Config::lan(),
            Profile::LanFast => Config::lan_fast(),
            Profile::Wan => Config::wan(),
            Profile::Local => Config::local(),
            Profile::Radio => Config::radio(),
        };
        let config = Config {
            pause_tolerance: self.pause_tolerance.unwrap_or(profile.pause_tolerance),
            probe_interval: self.probe_interval.unwrap_or(profile.probe_interval),
            gossip_interval: self.gossip_interval.unwrap_or(profile.gossip_interval),
            ..profile
        };
        config.validate().map(|()| config).map_err(|error| error.to_string())
    }
}

/// A duration of the command line, such as `250ms`, `1.5s`, `2m` or `1h`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let expected = "expected a duration such as 250ms, 1.5s, 2m or 1h";
    humantime::parse_duration(text).map_err(|error| format!("{expected}: {error}"))
}
