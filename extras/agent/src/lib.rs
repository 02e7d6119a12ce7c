//! `swim`: cluster membership from the command line.
//!
//! `swim agent` runs one member in the foreground. `swim keygen` generates a key. `swim members`
//! and the other commands query a running agent. Results go to standard output, as text or JSON.
//! Logs and error messages go to standard error.
//!
//! The exit status is 0 on success, 1 on a runtime error, and 2 on a usage error.

#![forbid(unsafe_code)]

mod agent_event;
mod cli_error;
mod client;
mod commands;
mod configuration;
mod consul;
mod control;
mod daemon;
mod duration;
mod key_file_editing;
mod log;
mod nonblocking_writer;
mod print;
#[cfg(test)]
#[path = "../../cluster/src/random_cluster.rs"]
mod random_cluster;
mod runtime;
mod signals;
mod stderr;
mod terminal;
mod ui;
mod unix_time;

use std::process::ExitCode;

use clap::{ArgAction, CommandFactory, FromArgMatches, Parser, Subcommand};

use cli_error::CliError;
use commands::{completions_and_man, keygen};
use configuration::MergedCommandLine;

/// Cluster membership and failure detection with SWIM.
#[derive(Parser)]
#[command(name = "swim", version, max_term_width = 100)]
#[command(after_help = "\
Examples:
  swim agent --bind 127.0.0.1                  run an agent for this machine only
  swim agent --bind 127.0.0.1:7947 --name b --join 127.0.0.1:7946
  swim keygen --out swim.keys                  generate a key for all members
  swim agent --key-file swim.keys --join db-1  join a cluster on other machines
  swim members                                 list the members known to the local agent
  swim event deploy v2                         broadcast an event to all members
  swim why db-2                                explain why a member is dead, and what to do

Exit status: 0 success, 1 failure (the reason is on standard error), 2 usage error.")]
struct Cli {
    #[command(subcommand)]
    command: Command,

    /// Increase logging on standard error: -v logs progress, -vv also logs protocol decisions and
    /// their reasons. RUST_LOG overrides this option, globally (`debug`) or per target
    /// (`info,swim_tokio=debug`).
    ///
    /// Span and field filters are not supported. The target swim_tokio is off unless you name it,
    /// because it repeats the events.
    #[arg(short, long, global = true, display_order = 100, action = ArgAction::Count)]
    verbose: u8,
}

#[derive(Subcommand)]
enum Command {
    Agent(Box<commands::agent::Args>),
    Keygen(keygen::Args),
    #[command(flatten)]
    Control(Box<commands::Command>),
    Completions(completions_and_man::CompletionsArgs),
    Man(completions_and_man::ManArgs),
    #[cfg(target_os = "linux")]
    #[command(name = commands::lead::supervisor::PROCESS_NAME, hide = true)]
    LeadSupervisor(commands::lead::supervisor::Args),
}

/// The checks that the fuzz targets run.
#[cfg(feature = "fuzzing")]
pub mod fuzzing {
    pub use crate::consul::fuzzed::check as check_registration;
    pub use crate::daemon::dns::fuzzed::check as check_dns_query;
}

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    signals::block_sighup();
    let outcome = MergedCommandLine::from_process_args(Cli::command()).and_then(run);
    let status = match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !matches!(failure, CliError::BrokenPipe | CliError::ChildExit(_)) {
                stderr::print_message(&failure.to_string());
            }
            failure.exit_code()
        }
    };
    stderr::flush_before_exit();
    status
}

fn run(line: MergedCommandLine) -> Result<(), CliError> {
    let cli = Cli::from_arg_matches(&line.matches).unwrap_or_else(|error| error.exit());
    if !matches!(cli.command, Command::Agent(_)) {
        signals::unblock_sighup();
    }
    log::init(cli.verbose);
    match cli.command {
        Command::Agent(args) => commands::agent::run(*args, line),
        Command::Keygen(args) => keygen::run(args),
        Command::Control(command) => commands::run(*command),
        Command::Completions(args) => completions_and_man::print_completions(&args, Cli::command()),
        Command::Man(args) => completions_and_man::write_man_pages(args, Cli::command()),
        #[cfg(target_os = "linux")]
        Command::LeadSupervisor(args) => commands::lead::supervisor::run(&args),
    }
}

/// Starts a member called `a` that has no peers.
#[cfg(test)]
async fn start_test_member() -> swim_cluster::Cluster {
    let member = swim_tokio::Swim::builder("a").bind("127.0.0.1:0");
    swim_cluster::Cluster::builder(member).start().await.unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
