//! Failures of the command.

use std::process::ExitCode;
use std::{fmt, io};

/// The reason for an exit status other than 0: one line on standard error.
#[derive(Debug)]
pub enum Failure {
    /// The command line is invalid: exit status 2.
    Usage(String),
    /// A failure at run time: exit status 1.
    Runtime(String),
}

impl Failure {
    pub fn no_thread(error: io::Error) -> Self {
        let advice = "raise the limit of processes (ulimit -u, TasksMax=)";
        Self::Runtime(format!("the system refuses another thread: {error}; {advice}"))
    }

    pub fn no_signals(error: io::Error) -> Self {
        Self::Runtime(format!("cannot handle signals: {error}"))
    }

    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Usage(_) => ExitCode::from(2),
            Self::Runtime(_) => ExitCode::from(1),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(reason) => write!(f, "{reason} (see --help)"),
            Self::Runtime(reason) => f.write_str(reason),
        }
    }
}
