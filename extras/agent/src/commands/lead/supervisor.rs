//! The supervisor process, which sits between `swim lead` and its command. It stops the command
//! before the lease expires, even if `swim lead` has been killed or stopped.
//!
//! The supervisor's standard input is a socket. `swim lead` sends [`KillDeadlines`] over it, and
//! the supervisor responds with one [`CommandOutcome`] once all of the command's processes have
//! exited. Each message is one line of JSON.

use std::cell::Cell;
use std::ffi::OsString;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::time::{ClockId, clock_gettime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::process_tree::{self, ProcessTree};
use crate::cli_error::CliError;
use crate::runtime::single_threaded_runtime;
use crate::signals::ignore_non_shutdown_signals;

/// The name of the hidden subcommand and of the supervisor process. The name does not contain
/// "swim", so that `pkill -9 swim` leaves the supervisor alive to clean up.
pub const PROCESS_NAME: &str = "lead-supervisor";
/// The longest sleep between reads of the clock, because timers do not advance while the machine is
/// suspended.
const MAX_SLEEP: Duration = Duration::from_millis(100);

/// The arguments of the supervisor process.
#[derive(clap::Args)]
#[group(skip)]
pub struct Args {
    stop_timeout_ms: u64,
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// The times at which to send SIGTERM and SIGKILL to the command, as time since boot (see
/// [`time_since_boot`]). The times are absolute, so they stay correct even if the supervisor
/// receives them late.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct KillDeadlines {
    pub terminate_at: Duration,
    pub kill_at: Duration,
}

/// The reason why the supervised command is no longer running.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandOutcome {
    /// The command exited on its own with this status, encoded as a shell would.
    Exited(u8),
    /// The command was stopped, or the lease expired before it could start.
    Stopped,
    NotStarted(String),
}

/// The handle through which `swim lead` controls a supervisor process.
pub struct SupervisorHandle {
    socket: UnixStream,
    deadlines: Cell<KillDeadlines>,
    stop_timeout: Duration,
    /// When the stop timeout expires. `swim lead` also enforces this timeout, in case the
    /// supervisor has been stopped.
    timeout_at: Cell<Duration>,
    /// The supervisor and its descendants.
    tree: ProcessTree,
}

/// Reads JSON messages from the socket between `swim lead` and the supervisor.
struct JsonLineReader(Lines<BufReader<tokio::net::UnixStream>>);

/// Returns the time since boot, including time spent suspended. All `swim lead` processes share
/// this clock.
pub fn time_since_boot() -> Duration {
    // Linux has had `CLOCK_BOOTTIME` since 2.6.39. If it is unavailable, every deadline counts as
    // missed.
    clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::from_secs(u64::MAX / 2), Duration::from)
}

impl SupervisorHandle {
    /// Starts a supervisor, which starts the command.
    pub fn start(args: &super::Args, token: u64, deadlines: KillDeadlines) -> io::Result<Self> {
        let (socket, remote) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        send_message(&socket, &deadlines)?;
        let tree = ProcessTree::excluding_current_children()?;
        let stop_timeout_ms = u64::try_from(args.stop_timeout.as_millis()).unwrap_or(u64::MAX);
        // `/proc/self/exe` stays valid even if a package upgrade replaces the executable.
        Command::new("/proc/self/exe")
            .arg0(PROCESS_NAME)
            .args([PROCESS_NAME, &stop_timeout_ms.to_string(), "--"])
            .args(&args.command)
            .env("SWIM_FENCING_TOKEN", token.to_string())
            .env("SWIM_ROLE", &args.role)
            .stdin(OwnedFd::from(remote))
            // Keep the supervisor from receiving signals sent to the process group of `swim lead`.
            .process_group(0)
            .spawn()?;
        Ok(Self {
            socket,
            deadlines: Cell::new(deadlines),
            stop_timeout: args.stop_timeout,
            timeout_at: Cell::new(Duration::MAX),
            tree,
        })
    }

    /// Extends the deadlines. If the command is already being stopped, the stop is not canceled,
    /// but the command gets more time to shut down.
    pub fn extend_deadlines(&self, mut deadlines: KillDeadlines) {
        if self.deadlines.get().terminate_at.is_zero() {
            deadlines.terminate_at = Duration::ZERO;
        }
        self.set_deadlines(deadlines);
    }

    /// Tells the supervisor to terminate the command now.
    pub fn stop_command(&self) {
        self.timeout_at
            .set(self.timeout_at.get().min(time_since_boot().saturating_add(self.stop_timeout)));
        self.set_deadlines(KillDeadlines { terminate_at: Duration::ZERO, ..self.deadlines.get() });
    }

    /// Waits until all of the command's processes have exited.
    pub async fn wait_for_command_exit(&self) -> CommandOutcome {
        let reported = async { JsonLineReader::new(&self.socket).ok()?.next().await };
        let expired = async {
            while time_since_boot() < self.kill_deadline() {
                sleep_until_next_check(self.kill_deadline()).await;
            }
        };
        let outcome = tokio::select! {
            biased;
            outcome = reported => outcome,
            () = expired => None,
        };
        // If the supervisor sent no outcome, it was killed or stopped, or it is about to kill the
        // command itself.
        self.tree.kill_all_and_wait().await;
        outcome.unwrap_or(CommandOutcome::Stopped)
    }

    fn kill_deadline(&self) -> Duration {
        self.deadlines.get().kill_at.min(self.timeout_at.get())
    }

    fn set_deadlines(&self, deadlines: KillDeadlines) {
        self.deadlines.set(deadlines);
        // If this update is lost, the supervisor keeps its earlier deadlines, which is safe.
        let _ = send_message(&self.socket, &deadlines);
    }
}

/// The main function of the supervisor process.
///
/// # Errors
///
/// Returns an error if standard input is not a socket connected to `swim lead`, or if `swim lead`
/// has exited.
pub fn run(args: &Args) -> Result<(), CliError> {
    let supervised = single_threaded_runtime()?.block_on(async {
        // Service managers signal all processes at once, so ignore signals and let `swim lead`
        // decide what to do.
        ignore_non_shutdown_signals();
        let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        socket.set_nonblocking(true)?;
        let outcome =
            supervise_command(args, JsonLineReader::new(&socket)?).await.unwrap_or_else(|error| {
                let program = args.command.first().cloned().unwrap_or_default();
                CommandOutcome::NotStarted(format!("cannot run {}: {error}", program.display()))
            });
        send_message(&socket, &outcome)
    });
    supervised.map_err(|_| CliError::ChildExit(1))
}

/// Runs the command and enforces the deadlines. Can fail only before the command has started.
async fn supervise_command(
    args: &Args,
    mut receiver: JsonLineReader,
) -> io::Result<CommandOutcome> {
    nix::sys::prctl::set_name(&std::ffi::CString::new(PROCESS_NAME)?)?;
    process_tree::become_subreaper()?;
    let tree = ProcessTree::excluding_current_children()?;
    let mut child_exits = signal(SignalKind::child())?;
    let (program, arguments) = args.command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let first = receiver.next::<KillDeadlines>().await;
    let Some(mut deadlines) = first.filter(|deadlines| time_since_boot() < deadlines.terminate_at)
    else {
        return Ok(CommandOutcome::Stopped);
    };
    // Give the command its own process group, so that `kill 0` in a script does not hit the
    // supervisor.
    let pid =
        Command::new(program).args(arguments).stdin(Stdio::null()).process_group(0).spawn()?.id();

    let mut is_connected = true;
    // When the stop timeout expires. Set once SIGTERM has been sent.
    let mut timeout_at = None;
    let outcome = loop {
        let reaped = process_tree::reap_children(pid);
        match reaped.status {
            Some(status) if timeout_at.is_none() => break CommandOutcome::Exited(status),
            _ if !reaped.has_children => break CommandOutcome::Stopped,
            _ => {}
        }
        let kill_at = deadlines.kill_at.min(timeout_at.unwrap_or(Duration::MAX));
        // If `swim lead` was killed, the supervisor may be killed next, so skip SIGTERM and kill
        // the command immediately.
        if time_since_boot() >= kill_at || !is_connected {
            break CommandOutcome::Stopped;
        }
        if timeout_at.is_none() && time_since_boot() >= deadlines.terminate_at {
            timeout_at = Some(time_since_boot() + Duration::from_millis(args.stop_timeout_ms));
            tree.signal_all(Signal::SIGTERM);
            continue;
        }
        let next_deadline = if timeout_at.is_some() { kill_at } else { deadlines.terminate_at };
        tokio::select! {
            biased;
            received = receiver.next(), if is_connected => match received {
                Some(received) => deadlines = received,
                None => is_connected = false,
            },
            _ = child_exits.recv() => {}
            () = sleep_until_next_check(next_deadline) => {}
        }
    };
    // Kill the process group only if children remain. Otherwise the group is empty, and its ID may
    // have been reused.
    if process_tree::reap_children(pid).has_children {
        process_tree::kill_group(pid);
    }
    tree.kill_all_and_wait().await;
    Ok(outcome)
}

async fn sleep_until_next_check(deadline: Duration) {
    sleep(deadline.saturating_sub(time_since_boot()).min(MAX_SLEEP)).await;
}

fn send_message(mut socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    socket.write_all(&line)
}

impl JsonLineReader {
    fn new(socket: &UnixStream) -> io::Result<Self> {
        let socket = tokio::net::UnixStream::from_std(socket.try_clone()?)?;
        Ok(Self(BufReader::new(socket).lines()))
    }

    /// Returns the next message, or `None` if the other process has exited. This method is cancel
    /// safe.
    async fn next<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }
}
