//! `swim serf`: runs `swim-serf`, a program that is built and installed separately.

use std::env;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::process::Command;

use crate::cli_error::CliError;

const NOT_INSTALLED: &str = "`swim serf` runs the program swim-serf, which is neither beside swim \
    nor on the PATH. Install the Debian package swim-serf, or run `cargo install --path \
    extras/serf/agent` in a clone of the repository; `extras/serf/build.sh` there builds both";

/// Join a HashiCorp Serf or Consul cluster, by running the separate program swim-serf.
///
/// swim-serf must be in the same directory as swim, or on the PATH. Run `swim serf --help` for its
/// options.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct Args {
    /// The arguments to pass to swim-serf.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Replaces this process with `swim-serf`, so the exit status is that of `swim-serf`.
///
/// # Errors
///
/// Returns an error if `swim-serf` is not installed or cannot be started.
pub fn run() -> Result<(), CliError> {
    // Use the raw arguments, because `Args` omits `--verbose` and `--`. The first argument that
    // equals `serf` must be the subcommand, because no option before the subcommand takes a value.
    let mut arguments: Vec<_> = env::args_os().skip(1).collect();
    if let Some(position) = arguments.iter().position(|argument| argument == "serf") {
        arguments.remove(position);
    }
    let program = find_swim_serf_binary();
    let error = replace_process(Command::new(&program).args(arguments));
    if error.kind() == ErrorKind::NotFound && program.is_relative() {
        return Err(CliError::Runtime(NOT_INSTALLED.to_owned()));
    }
    Err(CliError::Runtime(format!("cannot run {}: {error}", program.display())))
}

/// Returns the path of `swim-serf`. A copy next to this executable is preferred because it is from
/// the same release. Otherwise the bare name is returned, to be looked up on the `PATH`.
fn find_swim_serf_binary() -> PathBuf {
    let name = format!("swim-serf{}", env::consts::EXE_SUFFIX);
    match env::current_exe().map(|exe| exe.with_file_name(&name)) {
        Ok(sibling) if sibling.is_file() => sibling,
        _ => name.into(),
    }
}

/// Replaces this process with `command`, and returns only on error. The process ID stays the same,
/// so signals reach the new program.
#[cfg(unix)]
fn replace_process(command: &mut Command) -> io::Error {
    std::os::unix::process::CommandExt::exec(command)
}

/// Runs `command` and exits with its status, because this platform cannot replace a process.
/// Returns only on error.
#[cfg(not(unix))]
fn replace_process(command: &mut Command) -> io::Error {
    let status =
        tokio::runtime::Builder::new_current_thread().enable_all().build().and_then(|runtime| {
            let _context = runtime.enter();
            // Ctrl-C reaches both processes, and this process must keep running until `swim-serf`
            // has left its cluster.
            let _signals = crate::signals::ShutdownSignals::listen()?;
            command.status()
        });
    match status {
        Ok(status) => std::process::exit(status.code().unwrap_or(1)),
        Err(error) => error,
    }
}
