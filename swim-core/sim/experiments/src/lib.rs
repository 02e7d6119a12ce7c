//! The `swim-sim` experiments, which measure detection time, false deaths, convergence and traffic.
//!
//! An experiment defines a scenario and what to measure in it. The scenario runs once per random
//! seed, in parallel on all CPUs, and the measurements are aggregated into [`Metric`]s with
//! confidence intervals. [`run_command_line`] runs an experiment from a command line. Each option
//! accepts several comma-separated values, and every combination of values produces one
//! [`ExperimentResult`].
//!
//! ```
//! use swim_experiments::run_command_line;
//!
//! let columns = run_command_line("crash --nodes 8,16 --seeds 3")?;
//! assert_eq!(columns.len(), 2);
//! let first_detection = columns[0].metric_value("first_detection_p50_s");
//! assert!(first_detection < columns[0].metric_value("full_dissemination_max_s"));
//! # Ok::<(), swim_experiments::Error>(())
//! ```
//!
//! # Metrics
//!
//! - **first detection**: the time from a failure to the first `MemberDead` event on any member;
//! - **full dissemination**: the time from a failure until no healthy member lists the failed
//!   member as live;
//! - **false deaths**: how often a running member was declared dead, counted once per incarnation;
//! - **false suspicions**: the number of `MemberSuspected` events about running members (including
//!   slow or paused ones), summed over all members;
//! - **packets** and **bytes**: the traffic that the nodes sent, excluding UDP and IP headers.
//!
//! Unless an experiment says otherwise, it starts from a converged cluster that has run for at
//! least a minute, with clocks that drift by up to 200 ppm.

mod broadcast_experiment;
mod change_debouncing;
mod chart;
mod check_results;
mod common_options;
mod confidence_intervals;
mod crash_detection;
mod dissemination;
mod flapping_experiment;
mod format_results;
mod markdown_tables;
mod metric_aggregation;
mod multi_region;
mod outage;
mod parallel_runner;
mod partial_views;
mod phi_accrual;
mod process_pauses;
mod radio_link;
mod rapid_and_failover;
mod seed_name;
mod steady_state;
mod table_convergence;
mod testbed;
mod trace_file;
mod wait_for_convergence;

use std::cell::Cell;
use std::ffi::OsString;
use std::fmt;

use clap::Parser;
use swim_protocol::Config;
use swim_sim::Failure;
use swim_trace::Trace;

use chart::Chart;
use check_results::CheckResultsCommand;
use common_options::{CommonOptions, ExperimentDefaults};

pub use confidence_intervals::Estimate;
pub use metric_aggregation::{MeasuredValue, Measurement, Metric, Unit};
pub use parallel_runner::{ExperimentResult, run_command_line};

/// A scenario and the measurements to take in it. The fields of an implementing type are the
/// options of its subcommand.
trait Experiment: Sync {
    /// Returns this experiment's defaults for the common options.
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults::default()
    }

    /// Returns the number of members that the scenario injects faults into. It must be less than
    /// the cluster size.
    fn faulty_node_count(&self) -> usize {
        0
    }

    /// Runs the scenario once and returns its measurements.
    ///
    /// # Errors
    ///
    /// Returns [`Failure`] if a simulator invariant was violated, which indicates a bug in the
    /// protocol core.
    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure>;
}

/// The parameters of one run of an experiment. Identical trials produce identical measurements.
struct Trial {
    /// The configuration of every node.
    config: Config,
    nodes: usize,
    loss_permille: u16,
    /// The seed for all random number generators.
    seed: u64,
    /// The trace that records the first cluster that this trial creates. Later clusters are not
    /// recorded, because their node indices would collide with those of the first cluster.
    trace: Cell<Option<Trace>>,
}

/// Measure simulated clusters: detection time, false deaths, convergence and traffic.
///
/// A run depends only on its seed and gives the same result on every machine. An option accepts
/// several comma-separated values, and each combination of values becomes a column of the output
/// table. Results go to standard output, progress to standard error.
#[derive(Parser)]
#[command(name = "swim-sim", version, max_term_width = 100, after_help = EXAMPLES)]
#[command(args_override_self = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "\
Examples:
  swim-sim crash --nodes 8,128
  swim-sim crash --nodes 8,32,128 --seeds 20 --plot crash.svg
  swim-sim pauses --pause 2s,3s,4s --pause-tolerance 1s,2.5s
  swim-sim views partition --duration 10m --nodes 50
  swim-sim crash --nodes 16 --seeds 1 --trace crash.trace    then: swim replay crash.trace
  swim-sim check

Exit status: 0 success, 1 a file could not be read or written, an invariant of the simulator was
violated, or `check` found a difference, 2 invalid usage.";

#[derive(clap::Subcommand)]
enum Command {
    Crash(WithCommonOptions<crash_detection::CrashExperiment>),
    Spread(WithCommonOptions<dissemination::DisseminationExperiment>),
    Outage(WithCommonOptions<outage::OutageExperiment>),
    SeedName(WithCommonOptions<seed_name::SeedNameExperiment>),
    Pauses(WithCommonOptions<process_pauses::PauseExperiment>),
    Flaps(WithCommonOptions<flapping_experiment::FlappingExperiment>),
    Batches(WithCommonOptions<change_debouncing::BatchingExperiment>),
    Loss(WithCommonOptions<steady_state::PacketLossExperiment>),
    Phi(WithCommonOptions<phi_accrual::PhiAccrualExperiment>),
    Views(WithCommonOptions<table_convergence::ConvergenceExperiment>),
    PartialViews(WithCommonOptions<partial_views::PartialViewsExperiment>),
    Rapid(WithCommonOptions<rapid_and_failover::RapidPaperExperiment>),
    Failover(WithCommonOptions<rapid_and_failover::FailoverExperiment>),
    Idle(WithCommonOptions<steady_state::IdleExperiment>),
    Regions(WithCommonOptions<multi_region::MultiRegionExperiment>),
    Radio(WithCommonOptions<radio_link::RadioExperiment>),
    Messages(WithCommonOptions<broadcast_experiment::BroadcastExperiment>),
    Check(CheckResultsCommand),
}

// This struct has no doc comment, because clap would show it instead of the experiment's help text.
#[derive(clap::Args)]
struct WithCommonOptions<T: clap::Args> {
    #[command(flatten)]
    experiment: T,
    #[command(flatten)]
    options: CommonOptions,
}

impl Command {
    /// Returns the experiment and the common options, or `None` for the `check` subcommand.
    fn experiment_and_options(&self) -> Option<(&dyn Experiment, &CommonOptions)> {
        fn split_experiment_and_options<T: clap::Args + Experiment>(
            it: &WithCommonOptions<T>,
        ) -> (&dyn Experiment, &CommonOptions) {
            (&it.experiment, &it.options)
        }
        Some(match self {
            Self::Crash(command) => split_experiment_and_options(command),
            Self::Spread(command) => split_experiment_and_options(command),
            Self::SeedName(command) => split_experiment_and_options(command),
            Self::Outage(command) => split_experiment_and_options(command),
            Self::Pauses(command) => split_experiment_and_options(command),
            Self::Flaps(command) => split_experiment_and_options(command),
            Self::Batches(command) => split_experiment_and_options(command),
            Self::Loss(command) => split_experiment_and_options(command),
            Self::Phi(command) => split_experiment_and_options(command),
            Self::Views(command) => split_experiment_and_options(command),
            Self::PartialViews(command) => split_experiment_and_options(command),
            Self::Rapid(command) => split_experiment_and_options(command),
            Self::Failover(command) => split_experiment_and_options(command),
            Self::Idle(command) => split_experiment_and_options(command),
            Self::Regions(command) => split_experiment_and_options(command),
            Self::Radio(command) => split_experiment_and_options(command),
            Self::Messages(command) => split_experiment_and_options(command),
            Self::Check(_) => return None,
        })
    }
}

/// The error returned when a `swim-sim` command fails.
#[derive(Debug)]
pub enum Error {
    /// The command line is invalid or requests help.
    Usage(Box<clap::Error>),
    /// A file could not be read or written, an invariant was violated, or `check` found a metric
    /// that differs.
    Failed(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(error) => write!(f, "{error}"),
            Self::Failed(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for Error {}

/// Runs a `swim-sim` command and returns its output. `args` must not include the program name.
///
/// # Errors
///
/// Returns [`Error::Usage`] if the arguments are invalid, and [`Error::Failed`] if the command
/// fails.
pub fn run_command(args: impl IntoIterator<Item = OsString>) -> Result<String, Error> {
    let mut args = args.into_iter().map(|arg| arg.to_string_lossy().into_owned());
    let args: Vec<_> = args.by_ref().collect();
    let columns = parallel_runner::expand_option_combinations(&args)?;
    match &columns[0].arguments.command {
        Command::Check(check) => check.run(),
        command => {
            let is_json = command.experiment_and_options().is_some_and(|(_, options)| options.json);
            let path = command.experiment_and_options().and_then(|(_, it)| it.plot.clone());
            let chart = path.as_ref().map(|_| Chart::new(&columns)).transpose()?;
            let columns = parallel_runner::run_planned_experiments(columns)?;
            let text = if is_json {
                format_results::format_json(&columns)
            } else {
                format_results::format_table(&columns)
            };
            if let Some((path, chart)) = path.zip(chart) {
                // The results may have taken minutes, so they are part of the error.
                chart
                    .save(&columns, &path)
                    .map_err(|error| Error::Failed(format!("{error}\n{text}")))?;
            }
            Ok(text)
        }
    }
}
