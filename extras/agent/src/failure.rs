//! Failures of the command.

use std::fmt;
use std::io;
use std::process::ExitCode;

pub use swim_answers::with_causes;

use crate::signals::Signal;

/// The reason for an exit status other than 0: one line on standard error.
#[derive(Debug)]
pub enum Failure {
    /// The command line is invalid: exit status 2.
    Usage(String),
    /// A failure at run time: exit status 1.
    Runtime(String),
    /// The reader of standard output has ended, as `head` does. Not reported; exit status 1.
    Unread,
    /// A signal ended the command: the exit status that shells use for the signal.
    Interrupted(Signal),
    /// The exit status of the command of `swim lead`. Not reported.
    #[cfg_attr(not(target_os = "linux"), allow(dead_code))]
    Status(u8),
}

impl Failure {
    /// The system refuses another thread.
    pub fn no_thread(error: io::Error) -> Self {
        let advice = "raise the limit of processes (ulimit -u, TasksMax=)";
        Self::Runtime(format!("the system refuses another thread: {error}; {advice}"))
    }

    /// Standard output is closed.
    pub fn no_output(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::Unread,
            _ => Self::Runtime(format!("cannot write to standard output: {error}")),
        }
    }

    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Usage(_) => ExitCode::from(2),
            Self::Runtime(_) | Self::Unread => ExitCode::from(1),
            Self::Interrupted(signal) => ExitCode::from(signal.exit_status()),
            Self::Status(status) => ExitCode::from(*status),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(reason) => write!(f, "{reason} (see --help)"),
            Self::Runtime(reason) => f.write_str(reason),
            Self::Unread => f.write_str("standard output is closed"),
            Self::Interrupted(_) => f.write_str("interrupted"),
            Self::Status(status) => write!(f, "the command exited with status {status}"),
        }
    }
}
