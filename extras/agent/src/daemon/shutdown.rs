//! Listens for shutdown requests: Ctrl-C, SIGTERM, a closed terminal and, with
//! `--leave-on-stdin-close`, EOF on standard input.

use std::io::{self, IsTerminal};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use super::handlers;
use crate::cli_error::CliError;
use crate::signals::{ShutdownSignals, SighupListener, Signal, ignore_non_shutdown_signals};
use crate::stderr;

/// Signals within this time of the first signal count as the same request, because `timeout` and
/// other supervisors signal the process and then its process group.
const SIGNAL_DEBOUNCE: Duration = Duration::from_millis(300);

/// Both ends of the channel that carries requests to leave the cluster.
pub type LeaveChannel = (mpsc::Sender<()>, mpsc::Receiver<()>);

/// Starts listening for requests to leave the cluster. The control interface sends its requests
/// through the returned sender. A second Ctrl-C exits the process immediately, but a second SIGTERM
/// does not, because some supervisors repeat it. Other signals are ignored.
///
/// # Errors
///
/// Returns an error if the OS cannot install a signal handler or spawn a thread.
pub fn listen_for_shutdown_requests(leave_on_stdin_close: bool) -> Result<LeaveChannel, CliError> {
    let (sender, receiver) = mpsc::channel(1);
    let listen_for_shutdown_requests = (sender.clone(), receiver);
    let mut signals = ShutdownSignals::listen().map_err(signal_setup_error)?;
    let hangups = SighupListener::listen().map_err(signal_setup_error)?;
    ignore_non_shutdown_signals();
    if leave_on_stdin_close {
        let sender = sender.clone();
        // Use a detached thread, because reads from a terminal cannot be canceled.
        let wait_for_eof = move || {
            let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
            let _ = sender.try_send(());
        };
        thread::Builder::new().spawn(wait_for_eof).map_err(CliError::thread_spawn_failed)?;
    }
    tokio::spawn(async move {
        tokio::select! {
            _ = signals.next() => {}
            () = wait_for_terminal_close(hangups) => {}
        }
        let requested_at = Instant::now();
        let _ = sender.try_send(());
        while signals.next().await != Signal::Interrupt || requested_at.elapsed() < SIGNAL_DEBOUNCE
        {
        }
        stderr::print_message(
            "exited without leaving the cluster; other members will report a failure",
        );
        handlers::kill_all_commands();
        stderr::flush_before_exit();
        std::process::exit(1);
    });
    Ok(listen_for_shutdown_requests)
}

/// Converts an error from installing a signal handler into a [`CliError`].
pub fn signal_setup_error(error: io::Error) -> CliError {
    CliError::Runtime(format!("cannot handle signals: {error}"))
}

/// Waits until the terminal on standard output is closed. Never resolves if standard output is not
/// a terminal.
async fn wait_for_terminal_close(mut hangups: SighupListener) {
    let is_open = || io::stdout().is_terminal();
    if !is_open() {
        std::future::pending().await
    }
    while is_open() {
        hangups.next().await;
    }
}
