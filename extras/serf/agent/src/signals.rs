//! Signals: requests to leave, and to read the keys again.

use std::future::pending;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use crate::diagnostics;
use crate::failure::Failure;
pub use system::Hangups;

/// Signals this close to the first are the same request: `timeout` and other supervisors signal
/// the process and then its group.
const SAME_REQUEST: Duration = Duration::from_millis(300);

/// Listens for a request to leave: Ctrl-C, SIGTERM, or a closed terminal. A second Ctrl-C ends the
/// process at once. A second SIGTERM does not, because some supervisors repeat it.
///
/// # Errors
///
/// The operating system refuses a signal handler.
pub fn requests_to_leave() -> Result<mpsc::Receiver<()>, Failure> {
    let (sender, requests) = mpsc::channel(1);
    let mut interrupts = system::interrupts().map_err(Failure::no_signals)?;
    let termination = system::termination().map_err(Failure::no_signals)?;
    let hangups = Hangups::listen().map_err(Failure::no_signals)?;
    system::ignore_others();
    tokio::spawn(async move {
        tokio::select! {
            _ = interrupts.recv() => {}
            () = termination => {}
            () = terminal_closed(hangups) => {}
        }
        let asked_at = Instant::now();
        let _ = sender.try_send(());
        while interrupts.recv().await.is_some() {
            if asked_at.elapsed() >= SAME_REQUEST {
                diagnostics::say(
                    "ended without leaving the cluster: other members will report a failure",
                );
                std::process::exit(1);
            }
        }
    });
    Ok(requests)
}

/// Resolves when standard output was a terminal that has been closed.
async fn terminal_closed(mut hangups: Hangups) {
    if !io::stdout().is_terminal() {
        pending().await
    }
    while io::stdout().is_terminal() {
        hangups.next().await;
    }
}

#[cfg(unix)]
mod system {
    use libc::{SIGABRT, SIGBUS, SIGQUIT, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU};
    use tokio::signal::unix::{Signal, SignalKind, signal};

    use super::{io, pending};

    /// SIGHUP.
    pub struct Hangups(Signal);

    impl Hangups {
        pub fn listen() -> io::Result<Self> {
            signal(SignalKind::hangup()).map(Self)
        }

        /// Cancel safe.
        pub async fn next(&mut self) {
            if self.0.recv().await.is_none() {
                pending().await
            }
        }
    }

    pub fn interrupts() -> io::Result<Signal> {
        signal(SignalKind::interrupt())
    }

    pub fn termination() -> io::Result<impl Future<Output = ()>> {
        let mut terminations = signal(SignalKind::terminate())?;
        Ok(async move { _ = terminations.recv().await })
    }

    /// Ignores signals that end a process by default but are no request to end, such as SIGUSR1.
    pub fn ignore_others() {
        const NUMBER_MAX: i32 = 64;
        let kept = [SIGABRT, SIGBUS, SIGQUIT, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU];
        for number in (1..=NUMBER_MAX).filter(|number| !kept.contains(number)) {
            // The handler remains when the stream is dropped. Some signals cannot be handled.
            let _ = signal(SignalKind::from_raw(number));
        }
    }
}

/// Windows has Ctrl-C only.
#[cfg(windows)]
mod system {
    pub use tokio::signal::windows::ctrl_c as interrupts;

    use super::{io, pending};

    pub struct Hangups;

    impl Hangups {
        pub fn listen() -> io::Result<Self> {
            Ok(Self)
        }

        pub async fn next(&mut self) {
            pending().await
        }
    }

    pub fn termination() -> io::Result<impl Future<Output = ()>> {
        Ok(pending())
    }

    pub fn ignore_others() {}
}
