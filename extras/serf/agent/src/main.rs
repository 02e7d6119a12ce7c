//! `swim-serf`: a member of a cluster of HashiCorp Serf or Consul. `swim serf` runs it too.
//!
//! Events go to standard output, as text or JSON. Diagnostics go to standard error.

#![forbid(unsafe_code)]

mod diagnostics;
mod failure;
mod gateway;
mod input;
mod log;
mod member;
mod output;
mod print;
mod signals;
mod values;

use std::process::ExitCode;

use clap::{ArgAction, Parser, Subcommand};

use failure::Failure;

/// Take part in a cluster of HashiCorp Serf or Consul.
///
/// Its agents need no change. They see a member like any other.
#[derive(Parser)]
#[command(name = "swim-serf", version, max_term_width = 100)]
#[command(after_help = "\
Exit status: 0 success, 1 a failure (the reason is on standard error), 2 wrong usage.")]
struct Cli {
    #[command(subcommand)]
    command: Command,

    /// Log more to standard error: the answers that a gateway could not deliver. RUST_LOG
    /// overrides this option, for all targets or for some: `info`, `info,swim_tokio=debug`.
    #[arg(short, long, global = true, display_order = 100, action = ArgAction::Count)]
    verbose: u8,
}

#[derive(Subcommand)]
enum Command {
    Agent(member::Args),
    Watchdog(member::WatchdogArgs),
    Gateway(gateway::Args),
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    log::init(cli.verbose);
    match run(cli.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            diagnostics::say(&failure.to_string());
            failure.exit_code()
        }
    }
}

/// Runs until the member is asked to leave.
fn run(command: Command) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Runtime(format!("cannot start: {error}")))?;
    runtime.block_on(async {
        match command {
            Command::Agent(args) => member::run(args).await,
            Command::Watchdog(args) => member::run_watchdog(args).await,
            Command::Gateway(args) => gateway::run(args).await,
        }
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
