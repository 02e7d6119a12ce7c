//! One run of a command, in a process group of its own.

use std::collections::BTreeSet;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use std::{fmt, io};

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::{guard, lock};
use crate::print::{printable, quoted};

/// The output of a command that is kept. The rest is discarded.
pub const OUTPUT_MAX: usize = 64 << 10;
/// What is read at once: as much as a pipe of Linux has.
const READ_LEN: usize = 64 << 10;
/// What a command writes to standard error and is logged, in bytes. The rest is discarded.
const LOGGED_MAX: u64 = 8 << 10;
/// After each read of discarded output, so that a flood costs little time.
const DISCARD_DELAY: Duration = Duration::from_millis(1);
/// What is kept of the latest output of a check, in bytes.
const LATEST_LEN: usize = 4 << 10;
/// How long to wait for the end of a process that was killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to read after the end of a command that has left processes in the background.
const READ_TIMEOUT: Duration = Duration::from_millis(50);
/// Commands whose processes in the background have their output read and ignored. If there are
/// more, writing fails for the processes of the latest.
static IGNORED: Semaphore = Semaphore::const_new(128);

/// Processes that [`reap_orphans`] collects at once.
#[cfg(target_os = "linux")]
const REAPED_MAX: usize = 256;

/// Held while [`check`] waits for its shells, which [`reap_orphans`] must not collect. During a
/// reload, these two run on different threads.
#[cfg(unix)]
static CHECKING: Mutex<()> = Mutex::new(());

/// The process groups of the commands that are running.
static RUNNING: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

/// Why a command has not succeeded.
#[derive(Debug)]
pub enum RunError {
    /// The system has refused to create the process.
    NotStarted(io::Error),
    /// The reason, for users.
    Failed(String),
}

impl fmt::Display for RunError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotStarted(error) => write!(f, "cannot start: {error}"),
            Self::Failed(reason) => f.write_str(reason),
        }
    }
}

/// Runs a command until its own process has ended, and returns the output until then. Processes
/// that it leaves in the background run on. After `time_max` its process group is killed, also if
/// this future is dropped.
///
/// # Errors
///
/// The reason, for users.
pub async fn run(
    command: &str,
    environment: Vec<(String, String)>,
    input: Vec<u8>,
    time_max: Duration,
) -> Result<Vec<u8>, String> {
    let output = Arc::default();
    let (own, kept) = (command.to_owned(), Arc::clone(&output));
    let status = execute(command, environment, time_max, |child| exchange(child, own, input, kept));
    match status.await.map_err(|error| error.to_string())? {
        status if status.success() => Ok(std::mem::take(&mut *lock(&output))),
        status => Err(status.to_string()),
    }
}

/// Runs a check as [`run`] runs a handler.
///
/// # Errors
///
/// The last line that the command has printed, or its status if it has printed none.
pub async fn run_check(command: &str, time_max: Duration) -> Result<(), RunError> {
    let output = Arc::default();
    let kept = Arc::clone(&output);
    let command = with_one_output(command);
    let status = execute(&command, Vec::new(), time_max, |child| read_latest(child, kept)).await;
    let output = lock(&output);
    let text = String::from_utf8_lossy(&output);
    let last_line = text.lines().map(str::trim).rfind(|line| !line.is_empty());
    match (status, last_line) {
        (Ok(status), _) if status.success() => Ok(()),
        (Ok(_), Some(line)) if is_refused_fork(line) => {
            Err(RunError::NotStarted(io::Error::new(io::ErrorKind::WouldBlock, line)))
        }
        (Ok(_), Some(line)) => Err(RunError::Failed(line.to_owned())),
        (Ok(status), None) => Err(RunError::Failed(status.to_string())),
        (Err(error), Some(line)) => Err(RunError::Failed(format!("{error}: {line}"))),
        (Err(error), None) => Err(error),
    }
}

/// Whether the shell (dash, bash or BusyBox) says that it cannot create a process. It shares the
/// agent's process limit.
fn is_refused_fork(line: &str) -> bool {
    line.starts_with("/bin/sh: ")
        && [": Cannot fork", ": fork: ", ": can't fork"].iter().any(|text| line.contains(text))
}

/// `exchange` writes to the command and reads what it prints.
async fn execute<E: Future<Output = ()> + Send + 'static>(
    command: &str,
    environment: Vec<(String, String)>,
    time_max: Duration,
    exchange: impl FnOnce(&mut Child) -> E,
) -> Result<ExitStatus, RunError> {
    let mut process = shell(command);
    process.envs(environment);
    process.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = process.spawn().map_err(RunError::NotStarted)?;
    let group = Group::of(&child);
    let mut exchange = tokio::spawn(exchange(&mut child));
    let Ok(status) = timeout(time_max, child.wait()).await else {
        drop(group);
        // An error if the system does not end the process. The runtime collects it later.
        let _ = timeout(KILL_TIMEOUT, child.wait()).await;
        ignore_output(exchange);
        let time_max = humantime::format_duration(time_max);
        return Err(RunError::Failed(format!("killed after {time_max}")));
    };
    group.has_ended();
    // What the process has written is in the pipes.
    if timeout(READ_TIMEOUT, &mut exchange).await.is_err() {
        ignore_output(exchange);
    }
    status.map_err(|error| RunError::Failed(error.to_string()))
}

/// Reads what processes in the background write: without a reader, writing would end them.
fn ignore_output(exchange: JoinHandle<()>) {
    match IGNORED.try_acquire() {
        Ok(permit) => drop(tokio::spawn(async move {
            // An error if the agent ends.
            let _ = exchange.await;
            drop(permit);
        })),
        Err(_) => exchange.abort(),
    }
}

/// Finds mistakes in a command before it is run: in its syntax, and in the name of its program.
/// Behind signs that the shell interprets, the program is not known.
///
/// # Errors
///
/// The reason, for users.
#[cfg(unix)]
pub fn check(command: &str) -> Result<(), String> {
    use std::process::Command;
    const IS_PROGRAM: &str =
        r#"command -v "$0" && case $0 in */*) [ -f "$0" ] && [ -x "$0" ];; esac"#;
    let _checking = lock(&CHECKING);
    let output = |args: &[&str]| Command::new("/bin/sh").args(args).stdin(Stdio::null()).output();
    let parsed = output(&["-n", "-c", command]).map_err(|error| format!("/bin/sh: {error}"))?;
    if !parsed.status.success() {
        return Err(printable(String::from_utf8_lossy(&parsed.stderr).trim()));
    }
    let program = command.split_whitespace().next().unwrap_or_default();
    let is_plain = |letter: char| letter.is_alphanumeric() || "._/+-".contains(letter);
    let is_missing = program.chars().all(is_plain)
        && output(&["-c", IS_PROGRAM, program]).is_ok_and(|found| !found.status.success());
    match is_missing {
        true => Err(format!("there is no program {program}, or it is not executable")),
        false => Ok(()),
    }
}

#[cfg(windows)]
pub fn check(_: &str) -> Result<(), String> {
    Ok(())
}

/// Kills all commands that are running, because the agent ends at once.
pub fn kill_all() {
    std::mem::take(&mut *running()).into_iter().for_each(kill);
}

/// Collects ended processes that commands have left in the background. They are children of process
/// 1, which is the agent itself in a container without another init.
#[cfg(target_os = "linux")]
pub fn reap_orphans() {
    use nix::sys::wait::{Id, WaitPidFlag, waitid, waitpid};
    if std::process::id() != 1 {
        return;
    }
    let Ok(_not_checking) = CHECKING.try_lock() else { return };
    let without_reaping = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    for _ in 0..REAPED_MAX {
        let ended = waitid(Id::All, without_reaping).ok().and_then(|status| status.pid());
        let is_command = |id: i32| u32::try_from(id).is_ok_and(|id| running().contains(&id));
        // The runtime collects the commands themselves.
        let Some(orphan) = ended.filter(|id| !is_command(id.as_raw())) else { return };
        let _ = waitpid(orphan, Some(WaitPidFlag::WNOHANG));
    }
}

#[cfg(not(target_os = "linux"))]
pub fn reap_orphans() {}

#[cfg(unix)]
fn shell(command: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.arg("-c").arg(command).process_group(0);
    shell
}

/// Standard error is part of the output, so that the order of the lines is clear.
#[cfg(unix)]
fn with_one_output(command: &str) -> String {
    format!("exec 2>&1\n{command}")
}

#[cfg(windows)]
fn with_one_output(command: &str) -> String {
    format!("({command}) 2>&1")
}

#[cfg(windows)]
fn shell(command: &str) -> Command {
    let mut shell = Command::new("cmd");
    // `cmd` removes the first and the last quote of a command that begins with one.
    shell.args(["/S", "/C"]).raw_arg(format!("\"{command}\""));
    shell
}

/// Writes the input and reads the output, until all processes that share it have ended.
fn exchange(
    child: &mut Child,
    command: String,
    input: Vec<u8>,
    output: Arc<Mutex<Vec<u8>>>,
) -> impl Future<Output = ()> + Send + use<> {
    let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    async move {
        tokio::join!(write(stdin, &input), read(stdout, &output), log_lines(stderr, &command));
    }
}

/// Keeps the latest part of what a check prints.
fn read_latest(
    child: &mut Child,
    latest: Arc<Mutex<Vec<u8>>>,
) -> impl Future<Output = ()> + Send + use<> {
    let stdout = child.stdout.take();
    drop((child.stdin.take(), child.stderr.take()));
    async move {
        let Some(mut stdout) = stdout else { return };
        let mut buffer = vec![0; READ_LEN];
        while let Ok(len @ 1..) = stdout.read(&mut buffer).await {
            {
                let mut latest = lock(&latest);
                latest.extend_from_slice(&buffer[..len]);
                let surplus = latest.len().saturating_sub(LATEST_LEN);
                latest.drain(..surplus);
            }
            if len == READ_LEN {
                sleep(DISCARD_DELAY).await;
            }
        }
    }
}

async fn write(stdin: Option<ChildStdin>, input: &[u8]) {
    if let Some(mut stdin) = stdin {
        // An error if the command does not read its input.
        let _ = stdin.write_all(input).await;
    }
}

async fn read(stdout: Option<impl AsyncRead + Unpin>, output: &Mutex<Vec<u8>>) {
    let Some(mut stdout) = stdout else { return };
    let mut buffer = vec![0; READ_LEN];
    while let Ok(len @ 1..) = stdout.read(&mut buffer).await {
        let mut output = lock(output);
        let len = len.min(OUTPUT_MAX - output.len());
        output.extend_from_slice(&buffer[..len]);
        if output.len() == OUTPUT_MAX {
            break;
        }
    }
    discard(stdout).await;
}

async fn log_lines(stderr: Option<impl AsyncRead + Unpin>, command: &str) {
    let Some(mut stderr) = stderr else { return };
    let mut lines = BufReader::new((&mut stderr).take(LOGGED_MAX)).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        tracing::warn!("handler {}: {}", quoted(command), printable(&line));
    }
    discard(stderr).await;
}

async fn discard(mut output: impl AsyncRead + Unpin) {
    let mut buffer = vec![0; READ_LEN];
    while output.read(&mut buffer).await.is_ok_and(|len| len > 0) {
        sleep(DISCARD_DELAY).await;
    }
}

/// A process group, killed when this is dropped.
struct Group(Option<u32>);

impl Group {
    fn of(child: &Child) -> Self {
        let id = child.id();
        let mut running = running();
        running.extend(id);
        guard::note(&running);
        Self(id)
    }

    /// The id may belong to another process from now on.
    fn has_ended(mut self) {
        if let Some(id) = self.0.take() {
            forget(id);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(id) = self.0.take().filter(|id| forget(*id)) {
            kill(id);
        }
    }
}

/// Returns whether the group was running.
fn forget(id: u32) -> bool {
    let mut running = running();
    let was_running = running.remove(&id);
    guard::note(&running);
    was_running
}

fn running() -> MutexGuard<'static, BTreeSet<u32>> {
    lock(&RUNNING)
}

/// Kills a process group. An error if it has ended.
#[cfg(unix)]
fn kill(id: u32) {
    use nix::sys::signal::{Signal, killpg};
    use nix::unistd::Pid;
    if let Ok(group) = i32::try_from(id) {
        let _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
    }
}

/// Kills a process and its descendants.
#[cfg(windows)]
fn kill(id: u32) {
    let mut taskkill = std::process::Command::new("taskkill");
    taskkill.args(["/F", "/T", "/PID", &id.to_string()]);
    let _ = taskkill.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
}
