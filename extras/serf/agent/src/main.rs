//! The `swim-serf` command, which joins a HashiCorp Serf or Consul cluster. It can also be run as
//! `swim serf`.
//!
//! Events go to standard output, as text or JSON. Diagnostics go to standard error.

#![forbid(unsafe_code)]

mod agent_command;
mod cli_error;
mod event_printer;
mod gateway;
mod log;
mod nonblocking_writer;
mod signals;
mod stderr_output;
mod stdin_reader;
mod value_parsers;

use std::process::ExitCode;

use clap::{ArgAction, Parser, Subcommand};

use cli_error::CliError;

/// Join a HashiCorp Serf or Consul cluster.
///
/// The existing agents need no changes, and see this process as an ordinary member.
#[derive(Parser)]
#[command(name = "swim-serf", version, max_term_width = 100)]
#[command(after_help = "\
Exit status: 0 on success, 1 on failure (see standard error), 2 on invalid usage.")]
struct Cli {
    #[command(subcommand)]
    command: Command,

    /// Log more to standard error: query responses that a gateway could not send. RUST_LOG
    /// overrides this option, for all targets or for specific ones: `info`,
    /// `info,swim_tokio=debug`.
    #[arg(short, long, global = true, display_order = 100, action = ArgAction::Count)]
    verbose: u8,
}

#[derive(Subcommand)]
enum Command {
    Agent(agent_command::AgentArgs),
    Watchdog(agent_command::WatchdogArgs),
    Gateway(gateway::GatewayArgs),
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    log::init(cli.verbose);
    match run(cli.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            stderr_output::print_prefixed_message(&failure.to_string());
            failure.exit_code()
        }
    }
}

/// Runs the command until the member has left the cluster.
fn run(command: Command) -> Result<(), CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime
        .map_err(|error| CliError::Runtime(format!("cannot start the async runtime: {error}")))?;
    runtime.block_on(async {
        match command {
            Command::Agent(args) => agent_command::run(args).await,
            Command::Watchdog(args) => agent_command::run_watchdog_command(args).await,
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
