//! `swim`: cluster membership from the command line.
//!
//! `swim agent` runs one member in the foreground. `swim keygen` generates a key. `swim demo` runs
//! a cluster and shows how it detects a crash, a restart and a leave. `swim replay` replays a trace
//! of an agent or of the simulator. `swim members` and others ask a running agent. Results go to
//! standard output, as text or JSON. Diagnostics and the reason for a failure go to standard error.
//!
//! Exit status: 0 for success, 1 for a failure at run time, 2 for wrong usage, 130 and 143 for a
//! demo that was ended by Ctrl-C or SIGTERM.

#![forbid(unsafe_code)]

mod agent;
mod client;
mod clock;
mod commands;
mod configuration;
mod control;
mod diagnostics;
mod duration;
mod failure;
mod log;
mod output;
mod print;
mod report;
mod signals;
mod terminal;

use std::process::ExitCode;

use clap::{ArgAction, CommandFactory, FromArgMatches, Parser, Subcommand};

use commands::{demo, generated, keygen, replay, serf};
use configuration::CommandLine;
use failure::Failure;

/// Cluster membership and failure detection with SWIM.
#[derive(Parser)]
#[command(name = "swim", version, max_term_width = 100)]
#[command(after_help = "\
Examples:
  swim demo                                    five processes: a crash, a restart, a leave
  swim agent                                   a member on port 7946
  swim agent --bind 127.0.0.1:7947 --name b --join 127.0.0.1:7946
  swim agent --join db-1:7946 --json | jq .    events as JSON
  swim members                                 the members that the agent here knows
  swim event deploy v2                         tell all members
  swim why db-2                                why a member is dead, and what to do
  swim keygen --out swim.keys                  generate a key for --key-file
  swim replay db-1.trace --member db-2         why db-2 was declared dead

Exit status: 0 success, 1 a failure (the reason is on standard error), 2 wrong usage.")]
struct Cli {
    #[command(subcommand)]
    command: Command,

    /// Log more to standard error: -v progress, -vv decisions and their reasons. RUST_LOG overrides
    /// this option, for all targets or for some: `debug`, `info,swim_tokio=debug`.
    #[arg(short, long, global = true, display_order = 100, action = ArgAction::Count)]
    verbose: u8,
}

#[derive(Subcommand)]
enum Command {
    Agent(Box<commands::agent::Args>),
    Demo(demo::Args),
    Keygen(keygen::Args),
    Replay(replay::Args),
    #[command(flatten)]
    Control(Box<commands::Command>),
    Serf(serf::Args),
    Completions(generated::CompletionsArgs),
    Man(generated::ManArgs),
    #[cfg(target_os = "linux")]
    #[command(name = commands::lead::supervisor::NAME, hide = true)]
    LeadSupervisor(commands::lead::supervisor::Args),
}

fn main() -> ExitCode {
    signals::defer_hangups();
    let outcome = CommandLine::read(Cli::command()).and_then(run);
    let status = match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !matches!(failure, Failure::Unread | Failure::Status(_)) {
                diagnostics::say(&failure.to_string());
            }
            failure.exit_code()
        }
    };
    diagnostics::close();
    status
}

fn run(line: CommandLine) -> Result<(), Failure> {
    let cli = Cli::from_arg_matches(&line.matches).unwrap_or_else(|error| error.exit());
    if !matches!(cli.command, Command::Agent(_)) {
        signals::accept_hangups();
    }
    // `swim-serf` reads RUST_LOG itself, so an invalid value would be reported twice.
    if !matches!(cli.command, Command::Serf(_)) {
        log::init(cli.verbose);
    }
    match cli.command {
        Command::Agent(args) => commands::agent::run(*args, line),
        Command::Demo(demo::Args) => demo::run(),
        Command::Keygen(args) => keygen::run(args),
        Command::Replay(args) => replay::run(args),
        Command::Control(command) => commands::run(*command),
        Command::Serf(_) => serf::run(),
        Command::Completions(args) => generated::completions(&args, Cli::command()),
        Command::Man(args) => generated::man(args, Cli::command()),
        #[cfg(target_os = "linux")]
        Command::LeadSupervisor(args) => commands::lead::supervisor::run(&args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
