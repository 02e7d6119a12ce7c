//! `swim serf`: runs the program `swim-serf`, which is built and installed on its own.

use std::env;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::process::Command;

use crate::failure::Failure;

const NOT_INSTALLED: &str = "`swim serf` runs the program swim-serf, which is neither beside swim \
    nor on the PATH. Install the Debian package swim-serf, or run `cargo install --path \
    extras/serf/agent` in a clone of the repository; `extras/serf/build.sh` there builds both";

/// Take part in a cluster of HashiCorp Serf or Consul: runs the program swim-serf.
///
/// That program must be in the folder of swim, or on the PATH. `swim serf --help` prints its help.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct Args {
    /// The arguments of swim-serf.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Ends this process with the exit status of `swim-serf`.
///
/// # Errors
///
/// The program is not installed, or cannot be started.
pub fn run() -> Result<(), Failure> {
    // Not from `Args`, in which `--verbose` and `--` are missing. No option before the name of the
    // command has a value, so the first such word is that name.
    let mut arguments: Vec<_> = env::args_os().skip(1).collect();
    if let Some(position) = arguments.iter().position(|word| word == "serf") {
        arguments.remove(position);
    }
    let program = program();
    let error = replace_process(Command::new(&program).args(arguments));
    if error.kind() == ErrorKind::NotFound && program.is_relative() {
        return Err(Failure::Runtime(NOT_INSTALLED.to_owned()));
    }
    Err(Failure::Runtime(format!("cannot run {}: {error}", program.display())))
}

/// The program beside this one is of the same release, so it comes first. Otherwise only the name,
/// which the system looks for on the PATH.
fn program() -> PathBuf {
    let name = format!("swim-serf{}", env::consts::EXE_SUFFIX);
    match env::current_exe().map(|own| own.with_file_name(&name)) {
        Ok(beside) if beside.is_file() => beside,
        _ => name.into(),
    }
}

/// Returns only after an error. The process keeps its id, so signals reach the new program.
#[cfg(unix)]
fn replace_process(command: &mut Command) -> io::Error {
    std::os::unix::process::CommandExt::exec(command)
}

/// Returns only after an error. Other systems cannot replace a process, so this one waits.
#[cfg(not(unix))]
fn replace_process(command: &mut Command) -> io::Error {
    let status =
        tokio::runtime::Builder::new_current_thread().enable_all().build().and_then(|runtime| {
            let _context = runtime.enter();
            // Ctrl-C reaches both processes. This one must stay until the other has left its
            // cluster.
            let _signals = crate::signals::Signals::listen()?;
            command.status()
        });
    match status {
        Ok(status) => std::process::exit(status.code().unwrap_or(1)),
        Err(error) => error,
    }
}
