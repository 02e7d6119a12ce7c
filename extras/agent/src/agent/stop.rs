//! Requests to leave: Ctrl-C, SIGTERM, a closed terminal, and with `--leave-on-stdin-close` the end
//! of standard input.

use std::io::{self, IsTerminal};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use super::handlers;
use crate::diagnostics;
use crate::failure::Failure;
use crate::signals::{Hangups, Signal, Signals, ignore_others};

/// Signals this close to the first are the same request: `timeout` and other supervisors signal
/// the process and then its group.
const SAME_REQUEST: Duration = Duration::from_millis(300);

/// Requests to leave, and a sender for further ones.
pub type Requests = (mpsc::Sender<()>, mpsc::Receiver<()>);

/// Starts to listen for requests to leave. The control interface sends its own. A second Ctrl-C
/// ends the process at once. A second SIGTERM does not, because some supervisors repeat it. Other
/// signals are ignored.
///
/// # Errors
///
/// The operating system refuses a signal handler or a thread.
pub fn requests(leave_on_stdin_close: bool) -> Result<Requests, Failure> {
    let (sender, receiver) = mpsc::channel(1);
    let requests = (sender.clone(), receiver);
    let mut signals = Signals::listen().map_err(no_signals)?;
    let hangups = Hangups::listen().map_err(no_signals)?;
    ignore_others();
    if leave_on_stdin_close {
        let sender = sender.clone();
        // On a detached thread, because reads from a terminal cannot be cancelled.
        let wait_for_end = move || {
            let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
            let _ = sender.try_send(());
        };
        thread::Builder::new().spawn(wait_for_end).map_err(Failure::no_thread)?;
    }
    tokio::spawn(async move {
        tokio::select! {
            _ = signals.next() => {}
            () = terminal_closed(hangups) => {}
        }
        let asked_at = Instant::now();
        let _ = sender.try_send(());
        while signals.next().await != Signal::Interrupt || asked_at.elapsed() < SAME_REQUEST {}
        diagnostics::say("ended without leaving the cluster: other members will report a failure");
        handlers::kill_all();
        diagnostics::close();
        std::process::exit(1);
    });
    Ok(requests)
}

/// The operating system refuses a signal handler.
pub fn no_signals(error: io::Error) -> Failure {
    Failure::Runtime(format!("cannot handle signals: {error}"))
}

/// Resolves when standard output was a terminal that has been closed.
async fn terminal_closed(mut hangups: Hangups) {
    let is_open = || io::stdout().is_terminal();
    if !is_open() {
        std::future::pending().await
    }
    while is_open() {
        hangups.next().await;
    }
}
