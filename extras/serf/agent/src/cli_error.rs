//! The error type of the `swim-serf` command, and its exit statuses.

use std::process::ExitCode;
use std::{fmt, io};

/// The reason for a nonzero exit status, printed as one line on standard error.
#[derive(Debug)]
pub enum CliError {
    /// The command line is invalid. The exit status is 2.
    Usage(String),
    /// The command failed at run time. The exit status is 1.
    Runtime(String),
}

impl CliError {
    pub fn thread_spawn_failed(error: io::Error) -> Self {
        let advice = "raise the process limit (ulimit -u, TasksMax=)";
        Self::Runtime(format!("cannot spawn a thread: {error}; {advice}"))
    }

    pub fn signal_setup_failed(error: io::Error) -> Self {
        Self::Runtime(format!("cannot install signal handlers: {error}"))
    }

    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Usage(_) => ExitCode::from(2),
            Self::Runtime(_) => ExitCode::from(1),
        }
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(reason) => write!(f, "{reason} (see --help)"),
            Self::Runtime(reason) => f.write_str(reason),
        }
    }
}
