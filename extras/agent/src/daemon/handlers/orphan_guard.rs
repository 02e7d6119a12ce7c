//! A small guard process that kills the running handler commands if the agent is killed. The agent
//! keeps the guard informed of the running process groups, and stops it before a normal exit.

use std::collections::BTreeSet;

/// Sends the set of running process groups to the guard. Spawns the guard when the first group
/// starts.
#[cfg(unix)]
pub fn send_process_groups(running: &BTreeSet<u32>) {
    use std::io::{ErrorKind, Write};

    /// The maximum number of process group IDs sent to the guard process. The limit keeps the list
    /// below 4 KiB, so that writing it to the pipe is atomic.
    const MAX_GROUPS: usize = 400;

    let mut guard = super::lock(&GUARD);
    if guard.is_none() && running.is_empty() {
        return;
    }
    let groups: Vec<_> = running.iter().take(MAX_GROUPS).map(|id| format!("-{id}")).collect();
    let line = groups.join(" ") + "\n";
    // Try twice, because the previous guard may have been killed.
    for _ in 0..2 {
        if guard.is_none() {
            *guard = spawn_guard().ok();
        }
        let Some(input) = guard.as_mut().and_then(|guard| guard.stdin.as_mut()) else { return };
        match input.write_all(line.as_bytes()) {
            // The pipe is full, because the guard is suspended and has not read for a long time.
            Err(error) if error.kind() == ErrorKind::WouldBlock => return,
            Err(_) => {
                if let Some(mut previous) = guard.take() {
                    let _ = previous.try_wait();
                }
            }
            Ok(()) => return,
        }
    }
}

/// Does nothing, because non-Unix systems have no process groups.
#[cfg(not(unix))]
pub fn send_process_groups(_: &BTreeSet<u32>) {}

/// Kills the guard and waits for it, so that a service manager finds no leftover process after the
/// agent has exited.
pub fn stop() {
    #[cfg(unix)]
    if let Some(mut guard) = super::lock(&GUARD).take() {
        let _ = guard.kill().and_then(|()| guard.wait());
    }
}

/// The guard process, or `None` until the first command runs.
#[cfg(unix)]
static GUARD: std::sync::Mutex<Option<std::process::Child>> = std::sync::Mutex::new(None);

/// The guard's shell script. Its standard input closes when the agent exits, and it then kills the
/// process groups in the last line that it read.
#[cfg(unix)]
const GUARD_SCRIPT: &str =
    "while read -r line; do groups=$line; done; [ -z \"$groups\" ] || kill -9 $groups";

#[cfg(unix)]
fn spawn_guard() -> std::io::Result<std::process::Child> {
    use std::os::unix::process::CommandExt;
    use std::process::{Command, Stdio};

    use nix::fcntl::{FcntlArg, OFlag, fcntl};

    let mut guard = Command::new("/bin/sh");
    // Put the guard in its own process group, so that Ctrl-C in a terminal stops only the agent.
    guard.arg0("swim-guard").args(["-c", GUARD_SCRIPT]).process_group(0);
    let guard = guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    // Writes are non-blocking, because the agent must not wait for a suspended guard.
    if let Some(input) = &guard.stdin {
        fcntl(input, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
    }
    Ok(guard)
}
