//! Ends the running commands if the agent is killed: a small process that outlives the agent for a
//! moment. The agent tells it which process groups are running.

use std::collections::BTreeSet;

/// Notes the process groups that are running now. Starts the guard with the first one.
#[cfg(unix)]
pub fn note(running: &BTreeSet<u32>) {
    use std::io::{ErrorKind, Write};

    /// A line with so many groups has less than 4 KiB. Pipes take such a line whole or not at all.
    const GROUPS_MAX: usize = 400;

    let mut guard = super::lock(&GUARD);
    if guard.is_none() && running.is_empty() {
        return;
    }
    let groups: Vec<_> = running.iter().take(GROUPS_MAX).map(|id| format!("-{id}")).collect();
    let line = groups.join(" ") + "\n";
    // Two attempts, because the former guard may have been killed.
    for _ in 0..2 {
        if guard.is_none() {
            *guard = start().ok();
        }
        let Some(input) = guard.as_mut().and_then(|guard| guard.stdin.as_mut()) else { return };
        match input.write_all(line.as_bytes()) {
            // The guard was stopped, and has not read for a long time.
            Err(error) if error.kind() == ErrorKind::WouldBlock => return,
            Err(_) => {
                if let Some(mut former) = guard.take() {
                    let _ = former.try_wait();
                }
            }
            Ok(()) => return,
        }
    }
}

/// Other systems have no process groups.
#[cfg(not(unix))]
pub fn note(_: &BTreeSet<u32>) {}

/// `None` before the first command.
#[cfg(unix)]
static GUARD: std::sync::Mutex<Option<std::process::Child>> = std::sync::Mutex::new(None);

/// Standard input ends with the agent. The last line has the groups that were running then.
#[cfg(unix)]
const SCRIPT: &str =
    "while read -r line; do groups=$line; done; [ -z \"$groups\" ] || kill -9 $groups";

#[cfg(unix)]
fn start() -> std::io::Result<std::process::Child> {
    use std::os::unix::process::CommandExt;
    use std::process::{Command, Stdio};

    use nix::fcntl::{FcntlArg, OFlag, fcntl};

    let mut guard = Command::new("/bin/sh");
    // Its own process group, so that Ctrl-C in a terminal ends only the agent.
    guard.arg0("swim-guard").args(["-c", SCRIPT]).process_group(0);
    let guard = guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    // The agent must not wait for a guard that was stopped.
    if let Some(input) = &guard.stdin {
        fcntl(input, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
    }
    Ok(guard)
}
