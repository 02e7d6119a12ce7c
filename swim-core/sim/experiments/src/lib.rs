//! The experiments of `swim-sim`: detection times, false deaths, equal member tables and traffic.
//!
//! An experiment is a scenario, and what to measure in it. It plays once for each seed, on all
//! processors, and the results are combined to [`Figure`]s with their confidence intervals.
//! [`measure`] takes a command line. Each option can have several values, separated by commas:
//! every combination is a [`Column`] of the result.
//!
//! ```
//! use swim_experiments::measure;
//!
//! let columns = measure("crash --nodes 8,16 --seeds 3")?;
//! assert_eq!(columns.len(), 2);
//! assert!(columns[0].get("first_detection_p50_s") < columns[0].get("full_dissemination_max_s"));
//! # Ok::<(), swim_experiments::Error>(())
//! ```
//!
//! # Figures
//!
//! - **first detection**: from a failure to the first `MemberDead` event of any member;
//! - **full dissemination**: until no healthy member lists the failed one as live;
//! - **false deaths**: how often a running member was declared dead, counted once for each of its
//!   incarnations;
//! - **false suspicions**: `MemberSuspected` events about running members, even slow or paused
//!   ones, at all members;
//! - **packets** and **bytes**: what the nodes have sent, without headers of UDP and IP.
//!
//! Unless an experiment says otherwise, all nodes know each other at the start, and have run for a
//! minute or longer with clocks that drift by up to 200 ppm.

mod batches;
mod check;
mod crash;
mod flaps;
mod leases;
mod markdown;
mod messages;
mod options;
mod overlay;
mod partial_views;
mod pauses;
mod phi;
mod quiet;
mod radio;
mod reading;
mod regions;
mod run;
mod stage;
mod statistics;
mod table;
mod tables;
mod trace;
mod views;

use std::cell::Cell;
use std::ffi::OsString;
use std::fmt;

use clap::Parser;
use swim_protocol::Config;
use swim_sim::Failure;
use swim_trace::Trace;

use check::Check;
use options::{Defaults, Options};

pub use reading::{Figure, Reading, Unit, Value};
pub use run::{Column, measure};
pub use statistics::Estimate;

/// A scenario, and what to measure in it. Its fields are the options of its command.
trait Experiment: Sync {
    /// Values of the options of all experiments that are not given.
    fn defaults(&self) -> Defaults {
        Defaults::default()
    }

    /// The number of members that the scenario disturbs. At least one must be left.
    fn affected(&self) -> usize {
        0
    }

    /// Plays the scenario once.
    ///
    /// # Errors
    ///
    /// An invariant of the simulator was violated: a bug in the core.
    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure>;
}

/// One run of an experiment. Equal trials have equal readings.
struct Trial {
    /// The settings of every node.
    config: Config,
    nodes: usize,
    loss_permille: u16,
    /// The seed of all random numbers.
    seed: u64,
    /// Records the first cluster. Further ones are not recorded, because their nodes have the same
    /// numbers.
    trace: Cell<Option<Trace>>,
}

/// Measure simulated clusters: detection time, false deaths, equal member tables, traffic.
///
/// A run depends on its seed only and gives the same result on every machine. An option can have
/// several values, separated by commas: each combination is a column of the table. Results go to
/// standard output, progress to standard error.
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
  swim-sim pauses --pause 2s,3s,4s --pause-tolerance 1s,2.5s
  swim-sim views partition --cut 10m --nodes 50
  swim-sim crash --nodes 16 --seeds 1 --trace crash.trace    then: swim replay crash.trace
  swim-sim check

Exit status: 0 success, 1 a file could not be read or written, an invariant of the simulator was
violated, or `check` found a difference, 2 wrong usage.";

#[derive(clap::Subcommand)]
enum Command {
    Crash(WithOptions<crash::Crash>),
    Pauses(WithOptions<pauses::Pauses>),
    Flaps(WithOptions<flaps::Flaps>),
    Batches(WithOptions<batches::Batches>),
    Loss(WithOptions<quiet::Loss>),
    Phi(WithOptions<phi::Phi>),
    Views(WithOptions<views::Views>),
    PartialViews(WithOptions<partial_views::PartialViews>),
    Rapid(WithOptions<leases::Rapid>),
    Failover(WithOptions<leases::Failover>),
    Idle(WithOptions<quiet::Idle>),
    Regions(WithOptions<regions::Regions>),
    Radio(WithOptions<radio::Radio>),
    Messages(WithOptions<messages::Messages>),
    Check(Check),
}

// No documentation comment: it would replace the help text of the experiment.
#[derive(clap::Args)]
struct WithOptions<T: clap::Args> {
    #[command(flatten)]
    experiment: T,
    #[command(flatten)]
    options: Options,
}

impl Command {
    /// The experiment with its options. `None` for `check`.
    fn experiment(&self) -> Option<(&dyn Experiment, &Options)> {
        fn parts<T: clap::Args + Experiment>(it: &WithOptions<T>) -> (&dyn Experiment, &Options) {
            (&it.experiment, &it.options)
        }
        Some(match self {
            Self::Crash(command) => parts(command),
            Self::Pauses(command) => parts(command),
            Self::Flaps(command) => parts(command),
            Self::Batches(command) => parts(command),
            Self::Loss(command) => parts(command),
            Self::Phi(command) => parts(command),
            Self::Views(command) => parts(command),
            Self::PartialViews(command) => parts(command),
            Self::Rapid(command) => parts(command),
            Self::Failover(command) => parts(command),
            Self::Idle(command) => parts(command),
            Self::Regions(command) => parts(command),
            Self::Radio(command) => parts(command),
            Self::Messages(command) => parts(command),
            Self::Check(_) => return None,
        })
    }
}

/// The reason why a command failed.
#[derive(Debug)]
pub enum Error {
    /// The command line is wrong, or asks for help.
    Usage(Box<clap::Error>),
    /// A file could not be read or written, an invariant was violated, or figures differ.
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

/// Runs a command of `swim-sim`, given without the name of the program. Returns what it prints.
///
/// # Errors
///
/// See [`Error`].
pub fn command(words: impl IntoIterator<Item = OsString>) -> Result<String, Error> {
    let mut words = words.into_iter().map(|word| word.to_string_lossy().into_owned());
    let words: Vec<_> = words.by_ref().collect();
    let columns = run::columns(&words)?;
    match &columns[0].arguments.command {
        Command::Check(check) => check.run(),
        command => {
            let is_json = command.experiment().is_some_and(|(_, options)| options.json);
            let columns = run::run_all(columns)?;
            Ok(if is_json { table::json(&columns) } else { table::text(&columns) })
        }
    }
}
