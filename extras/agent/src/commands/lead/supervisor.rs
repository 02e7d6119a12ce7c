//! The process between `swim lead` and its command, which stops the command before the lease
//! expires even if `swim lead` has been killed or stopped.
//!
//! Its standard input is a socket. `swim lead` sends [`Deadlines`] over it, and the supervisor
//! responds with one [`Outcome`] when no process of the command is left. Both are lines of JSON.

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

use super::tree::{self, Tree};
use crate::commands::runtime;
use crate::failure::Failure;
use crate::signals::ignore_others;

/// The hidden subcommand, and the name of the process. It does not contain "swim", so that
/// `pkill -9 swim` leaves the supervisor alive to clean up.
pub const NAME: &str = "lead-supervisor";
/// Timers stand still while the machine is suspended, so the clock is read at least this often.
const MAX_SLEEP: Duration = Duration::from_millis(100);

/// The arguments of the supervisor process.
#[derive(clap::Args)]
#[group(skip)]
pub struct Args {
    stop_timeout_ms: u64,
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// When to stop the command, on the clock of [`now`]. The times are absolute, so it does not matter
/// how late they are read.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Deadlines {
    pub terminate_at: Duration,
    pub kill_at: Duration,
}

/// How a command has ended.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// By itself, with this status in the convention of shells.
    Exited(u8),
    /// It was stopped, or the lease ran out before it could start.
    Stopped,
    NotStarted(String),
}

/// A supervisor process, as seen from `swim lead`.
pub struct Supervisor {
    socket: UnixStream,
    deadlines: Cell<Deadlines>,
    stop_timeout: Duration,
    /// When the stop timeout ends. This process enforces it too, in case the supervisor is stopped.
    timeout_at: Cell<Duration>,
    /// The supervisor and its descendants.
    tree: Tree,
}

/// One direction of the socket.
struct Receiver(Lines<BufReader<tokio::net::UnixStream>>);

/// The time since boot, including suspensions. All processes of `swim lead` share this clock.
pub fn now() -> Duration {
    // Linux has had this clock since 2.6.39. Without it, every deadline would count as missed.
    clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::from_secs(u64::MAX / 2), Duration::from)
}

impl Supervisor {
    /// Starts a supervisor, which starts the command.
    pub fn start(args: &super::Args, token: u64, deadlines: Deadlines) -> io::Result<Self> {
        let (socket, remote) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        send(&socket, &deadlines)?;
        let tree = Tree::of_future_children()?;
        let stop_timeout_ms = u64::try_from(args.stop_timeout.as_millis()).unwrap_or(u64::MAX);
        // This path stays valid when a package upgrade replaces the program.
        Command::new("/proc/self/exe")
            .arg0(NAME)
            .args([NAME, &stop_timeout_ms.to_string(), "--"])
            .args(&args.command)
            .env("SWIM_FENCING_TOKEN", token.to_string())
            .env("SWIM_ROLE", &args.role)
            .stdin(OwnedFd::from(remote))
            // Out of reach of signals to the process group of `swim lead`.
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

    /// Postpones the deadlines. A command that is being stopped only gets more time for that.
    pub fn extend(&self, mut deadlines: Deadlines) {
        if self.deadlines.get().terminate_at.is_zero() {
            deadlines.terminate_at = Duration::ZERO;
        }
        self.set(deadlines);
    }

    /// Has the command terminated now.
    pub fn stop(&self) {
        self.timeout_at.set(self.timeout_at.get().min(now().saturating_add(self.stop_timeout)));
        self.set(Deadlines { terminate_at: Duration::ZERO, ..self.deadlines.get() });
    }

    /// Waits until no process of the command is left.
    pub async fn wait(&self) -> Outcome {
        let reported = async { Receiver::new(&self.socket).ok()?.next().await };
        let expired = async {
            while now() < self.kill_at() {
                sleep_towards(self.kill_at()).await;
            }
        };
        let outcome = tokio::select! {
            biased;
            outcome = reported => outcome,
            () = expired => None,
        };
        // Without an outcome, the supervisor has been killed or stopped, or is about to kill too.
        self.tree.kill().await;
        outcome.unwrap_or(Outcome::Stopped)
    }

    fn kill_at(&self) -> Duration {
        self.deadlines.get().kill_at.min(self.timeout_at.get())
    }

    fn set(&self, deadlines: Deadlines) {
        self.deadlines.set(deadlines);
        // A supervisor that misses this keeps its earlier deadlines, which is safe.
        let _ = send(&self.socket, &deadlines);
    }
}

/// The main function of the supervisor process.
///
/// # Errors
///
/// Standard input is not the socket of `swim lead`, or that process has gone.
pub fn run(args: &Args) -> Result<(), Failure> {
    let supervised = runtime()?.block_on(async {
        // Service managers signal all processes at once, and `swim lead` decides what follows.
        ignore_others();
        let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        socket.set_nonblocking(true)?;
        let outcome = supervise(args, Receiver::new(&socket)?).await.unwrap_or_else(|error| {
            let program = args.command.first().cloned().unwrap_or_default();
            Outcome::NotStarted(format!("cannot run {}: {error}", program.display()))
        });
        send(&socket, &outcome)
    });
    supervised.map_err(|_| Failure::Status(1))
}

/// Fails only before the command has started.
async fn supervise(args: &Args, mut receiver: Receiver) -> io::Result<Outcome> {
    nix::sys::prctl::set_name(&std::ffi::CString::new(NAME)?)?;
    tree::adopt_orphans()?;
    let tree = Tree::of_future_children()?;
    let mut child_exits = signal(SignalKind::child())?;
    let (program, arguments) = args.command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let first = receiver.next::<Deadlines>().await;
    let Some(mut deadlines) = first.filter(|deadlines| now() < deadlines.terminate_at) else {
        return Ok(Outcome::Stopped);
    };
    // In a process group of its own, so that `kill 0` in a script does not hit the supervisor.
    let pid =
        Command::new(program).args(arguments).stdin(Stdio::null()).process_group(0).spawn()?.id();

    let mut is_connected = true;
    // Set when SIGTERM has been sent.
    let mut timeout_at = None;
    let outcome = loop {
        let reaped = tree::reap(pid);
        match reaped.status {
            Some(status) if timeout_at.is_none() => break Outcome::Exited(status),
            _ if !reaped.has_children => break Outcome::Stopped,
            _ => {}
        }
        let kill_at = deadlines.kill_at.min(timeout_at.unwrap_or(Duration::MAX));
        // If `swim lead` was killed, this process may be next. So there is no time for SIGTERM.
        if now() >= kill_at || !is_connected {
            break Outcome::Stopped;
        }
        if timeout_at.is_none() && now() >= deadlines.terminate_at {
            timeout_at = Some(now() + Duration::from_millis(args.stop_timeout_ms));
            tree.signal(Signal::SIGTERM);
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
            () = sleep_towards(next_deadline) => {}
        }
    };
    // Without children the group is empty, and its id may have been reused.
    if tree::reap(pid).has_children {
        tree::kill_group(pid);
    }
    tree.kill().await;
    Ok(outcome)
}

async fn sleep_towards(deadline: Duration) {
    sleep(deadline.saturating_sub(now()).min(MAX_SLEEP)).await;
}

fn send(mut socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    socket.write_all(&line)
}

impl Receiver {
    fn new(socket: &UnixStream) -> io::Result<Self> {
        let socket = tokio::net::UnixStream::from_std(socket.try_clone()?)?;
        Ok(Self(BufReader::new(socket).lines()))
    }

    /// `None` if the other process has gone. Cancel safe.
    async fn next<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }
}
