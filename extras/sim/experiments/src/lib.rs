//! Experiments on messages, replicated state and consistent views. Their common options and their
//! output are those of [`swim_experiments`].

mod broadcast_experiment;
mod coordinates;
mod partial_views;
mod rapid_and_failover;
mod seed_name;

use clap::Parser;
use swim_experiments::{CheckResultsCommand, Program, Task, WithCommonOptions};

/// The `swim-extras-sim` command.
pub const SWIM_EXTRAS_SIM: Program = Program {
    name: "swim-extras-sim",
    parse: |line| Ok(Arguments::try_parse_from(line)?.command.into_task()),
    result_files: &["extras/sim/headline.csv", "extras/sim/RESULTS.md"],
};

/// Measure messages, replicated state, coordinates and consistent views in simulated clusters.
///
/// The common options, the output and the exit status are the same as those of `swim-sim`.
#[derive(Parser)]
#[command(name = "swim-extras-sim", version, max_term_width = 100, args_override_self = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    Messages(WithCommonOptions<broadcast_experiment::BroadcastExperiment>),
    PartialViews(WithCommonOptions<partial_views::PartialViewsWithMessages>),
    SeedName(WithCommonOptions<seed_name::SeedNameWithEntries>),
    Rapid(WithCommonOptions<rapid_and_failover::RapidPaperExperiment>),
    Failover(WithCommonOptions<rapid_and_failover::FailoverExperiment>),
    Coordinates(WithCommonOptions<coordinates::CoordinatesExperiment>),
    Check(CheckResultsCommand),
}

impl Command {
    fn into_task(self) -> Task {
        match self {
            Self::Messages(command) => command.into(),
            Self::PartialViews(command) => command.into(),
            Self::SeedName(command) => command.into(),
            Self::Rapid(command) => command.into(),
            Self::Failover(command) => command.into(),
            Self::Coordinates(command) => command.into(),
            Self::Check(command) => Task::Check(command),
        }
    }
}
