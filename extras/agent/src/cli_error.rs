//! The error type of the `swim` command, and its exit statuses.

use std::error::Error;
use std::fmt;
use std::io;
use std::process::ExitCode;

use crate::signals::Signal;

/// The error message for `swim kv` and `/v1/kv`, which users of Consul expect to exist.
pub const NO_KV_STORE: &str = "swim has no key-value store. For data that belongs to one node, use \
    `swim state`. For shared data, use a consistent store: Consul, etcd, or the raft-kv example";

/// The reason for a nonzero exit status. Most variants are printed as one line on standard error.
#[derive(Debug)]
pub enum CliError {
    /// The command line is invalid. The exit status is 2.
    Usage(String),
    /// The command failed at run time. The exit status is 1.
    Runtime(String),
    /// The reader of standard output has exited, as `head` does. Nothing is printed, and the exit
    /// status is 1.
    BrokenPipe,
    /// A signal interrupted the command. The exit status is 128 plus the signal number, as in
    /// shells.
    #[cfg_attr(not(target_os = "linux"), allow(dead_code))]
    Interrupted(Signal),
    /// The child process of `swim lead` exited with this status, which is passed on. Nothing is
    /// printed.
    #[cfg_attr(not(target_os = "linux"), allow(dead_code))]
    ChildExit(u8),
}

impl CliError {
    /// Creates the error for a thread that could not be spawned.
    pub fn thread_spawn_failed(error: io::Error) -> Self {
        let advice = "raise the process limit (ulimit -u, TasksMax=)";
        Self::Runtime(format!("cannot spawn a thread: {error}; {advice}"))
    }

    /// Creates the error for a failed write to standard output.
    pub fn stdout_write_failed(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::BrokenPipe,
            _ => Self::Runtime(format!("cannot write to standard output: {error}")),
        }
    }

    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Usage(_) => ExitCode::from(2),
            Self::Runtime(_) | Self::BrokenPipe => ExitCode::from(1),
            Self::Interrupted(signal) => ExitCode::from(signal.exit_status()),
            Self::ChildExit(status) => ExitCode::from(*status),
        }
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(reason) => write!(f, "{reason} (see --help)"),
            Self::Runtime(reason) => f.write_str(reason),
            Self::BrokenPipe => f.write_str("standard output is closed"),
            Self::Interrupted(_) => f.write_str("interrupted"),
            Self::ChildExit(status) => write!(f, "the command exited with status {status}"),
        }
    }
}

/// Formats an error and its chain of sources on one line.
pub fn format_error_chain(error: &dyn Error) -> String {
    let mut line = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        line = format!("{line}: {error}");
        cause = error.source();
    }
    line
}
