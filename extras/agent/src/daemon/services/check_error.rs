//! Why a health check failed, and whether that says anything about the service.

use std::io::{self, ErrorKind};

use super::definition::MAX_REASON_LEN;
use crate::daemon::handlers::command_runner::{CheckCommandError, RunError};
use crate::print::escape_unprintable;

/// The failure reason for a service whose check passes although the service's own port has closed.
pub const PORT_CLOSED: &str = "its port is closed";

/// The reason why a health check failed.
#[derive(Debug)]
pub struct CheckError {
    pub reason: String,
    /// See [`Failure::detail`](super::health_tracker::Failure::detail).
    pub detail: Option<String>,
    /// The failure is definitive: nothing listens on the port, so a retry would have the same
    /// result.
    pub is_definitive: bool,
    /// The agent could not run the check, so the failure says nothing about the service.
    pub is_inconclusive: bool,
}

impl CheckError {
    pub fn new(reason: impl ToString) -> Self {
        Self {
            reason: sanitize_reason(&reason.to_string()),
            detail: None,
            is_definitive: false,
            is_inconclusive: false,
        }
    }

    pub fn inconclusive(reason: impl ToString) -> Self {
        Self { is_inconclusive: true, ..Self::new(reason) }
    }

    pub fn port_closed() -> Self {
        Self { is_definitive: true, ..Self::new(PORT_CLOSED) }
    }
}

impl From<io::Error> for CheckError {
    fn from(error: io::Error) -> Self {
        if is_resource_exhaustion(&error) {
            return Self::inconclusive(error);
        }
        if error.kind() == ErrorKind::ConnectionRefused {
            return Self { is_definitive: true, ..Self::new(error.kind()) };
        }
        Self::new(error)
    }
}

impl From<CheckCommandError> for CheckError {
    fn from(CheckCommandError { error, detail }: CheckCommandError) -> Self {
        match &error {
            RunError::NotStarted(cause) if is_resource_exhaustion(cause) => {
                Self::inconclusive(error)
            }
            _ => Self { detail: detail.as_deref().map(sanitize_reason), ..Self::new(error) },
        }
    }
}

/// Returns `true` if the error means that the agent is out of file descriptors, memory, buffers,
/// threads or processes.
pub fn is_resource_exhaustion(error: &io::Error) -> bool {
    // `ENOSPC` means that the limit on epoll watches was reached.
    #[cfg(unix)]
    let codes = [nix::libc::EMFILE, nix::libc::ENFILE, nix::libc::ENOBUFS, nix::libc::ENOSPC];
    // These codes are `WSAEMFILE` and `WSAENOBUFS`.
    #[cfg(not(unix))]
    let codes = [10_024, 10_055];
    // Spawning a thread or process fails with `EAGAIN`, which maps to `WouldBlock`.
    matches!(error.kind(), ErrorKind::OutOfMemory | ErrorKind::WouldBlock)
        || error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

/// Converts a failure reason to a single line of limited length, without terminal control
/// characters.
pub fn sanitize_reason(reason: &str) -> String {
    escape_unprintable(reason).chars().take(MAX_REASON_LEN).collect()
}
