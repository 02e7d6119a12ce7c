//! Signal handling: shutdown requests, and SIGHUP to reload keys.

use std::future::pending;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use crate::cli_error::CliError;
use crate::stderr_output;
pub use system::SighupListener;

/// Signals that arrive within this time of the first one count as the same shutdown request.
/// Supervisors such as `timeout` send a signal twice: to the process, and then to its process
/// group.
const DUPLICATE_SIGNAL_WINDOW: Duration = Duration::from_millis(300);

/// Listens for a request to leave the cluster: Ctrl-C, SIGTERM, or the terminal closing. A second
/// Ctrl-C exits the process immediately. A second SIGTERM does not, because some supervisors send
/// it repeatedly.
///
/// # Errors
///
/// Returns a [`CliError`] if a signal handler cannot be installed.
pub fn listen_for_shutdown() -> Result<mpsc::Receiver<()>, CliError> {
    let (sender, requests) = mpsc::channel(1);
    let mut interrupts = system::listen_for_ctrl_c().map_err(CliError::signal_setup_failed)?;
    let termination = system::listen_for_termination().map_err(CliError::signal_setup_failed)?;
    let sighups = SighupListener::listen().map_err(CliError::signal_setup_failed)?;
    system::ignore_non_shutdown_signals();
    tokio::spawn(async move {
        tokio::select! {
            _ = interrupts.recv() => {}
            () = termination => {}
            () = wait_for_terminal_close(sighups) => {}
        }
        let requested_at = Instant::now();
        let _ = sender.try_send(());
        while interrupts.recv().await.is_some() {
            if requested_at.elapsed() >= DUPLICATE_SIGNAL_WINDOW {
                stderr_output::print_prefixed_message(
                    "exiting without leaving the cluster; other members will report a failure",
                );
                std::process::exit(1);
            }
        }
    });
    Ok(requests)
}

/// Completes when the terminal on standard output is closed. Never completes if standard output is
/// not a terminal.
async fn wait_for_terminal_close(mut sighups: SighupListener) {
    if !io::stdout().is_terminal() {
        pending().await
    }
    while io::stdout().is_terminal() {
        sighups.next().await;
    }
}

#[cfg(unix)]
mod system {
    use libc::{SIGABRT, SIGBUS, SIGQUIT, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU};
    use tokio::signal::unix::{Signal, SignalKind, signal};

    use super::{io, pending};

    /// A listener for SIGHUP.
    pub struct SighupListener(Signal);

    impl SighupListener {
        pub fn listen() -> io::Result<Self> {
            signal(SignalKind::hangup()).map(Self)
        }

        /// Waits for the next SIGHUP. This method is cancel safe.
        pub async fn next(&mut self) {
            if self.0.recv().await.is_none() {
                pending().await
            }
        }
    }

    pub fn listen_for_ctrl_c() -> io::Result<Signal> {
        signal(SignalKind::interrupt())
    }

    pub fn listen_for_termination() -> io::Result<impl Future<Output = ()>> {
        let mut terminations = signal(SignalKind::terminate())?;
        Ok(async move { _ = terminations.recv().await })
    }

    /// Ignores the signals that terminate a process by default but are not shutdown requests, such
    /// as SIGUSR1.
    pub fn ignore_non_shutdown_signals() {
        const MAX_SIGNAL_NUMBER: i32 = 64;
        let not_ignored = [SIGABRT, SIGBUS, SIGQUIT, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU];
        for number in (1..=MAX_SIGNAL_NUMBER).filter(|number| !not_ignored.contains(number)) {
            // The handler stays installed after the stream is dropped. Registration fails for
            // signals that cannot be caught.
            let _ = signal(SignalKind::from_raw(number));
        }
    }
}

/// On Windows, only Ctrl-C is handled.
#[cfg(windows)]
mod system {
    pub use tokio::signal::windows::ctrl_c as listen_for_ctrl_c;

    use super::{io, pending};

    pub struct SighupListener;

    impl SighupListener {
        pub fn listen() -> io::Result<Self> {
            Ok(Self)
        }

        pub async fn next(&mut self) {
            pending().await
        }
    }

    pub fn listen_for_termination() -> io::Result<impl Future<Output = ()>> {
        Ok(pending())
    }

    pub fn ignore_non_shutdown_signals() {}
}
