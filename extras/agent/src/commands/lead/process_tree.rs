//! Finds and kills all descendants of this process, including those that have daemonized.
//!
//! A process group is not enough, because a process can leave it with `setsid`. A child subreaper
//! becomes the parent of all orphans below it, so no descendant can escape its process tree.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{fs, io, process};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use procfs::ProcError;
use tokio::time::sleep;

/// The initial delay between rounds of SIGKILL. The delay doubles up to [`MAX_KILL_INTERVAL`],
/// because a process that is in uninterruptible sleep or belongs to another user can survive
/// indefinitely.
const MIN_KILL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_KILL_INTERVAL: Duration = Duration::from_millis(250);

/// The descendants of this process.
pub struct ProcessTree {
    /// Child processes that predate the tree and must not be killed. This program inherits such
    /// children when a shell with running children starts it with `exec`.
    excluded: BTreeSet<u32>,
}

/// The result of [`reap_children`].
pub struct ReapResult {
    /// The exit status of the requested process, if it was reaped by this call.
    pub status: Option<u8>,
    pub has_children: bool,
}

/// Makes this process a child subreaper, and checks that it can find its descendants.
pub fn become_subreaper() -> io::Result<()> {
    let self_link = fs::read_link("/proc/self").unwrap_or_default();
    if self_link.to_str() != Some(&process::id().to_string()) {
        return Err(io::Error::other("/proc is missing, or belongs to another PID namespace"));
    }
    Ok(nix::sys::prctl::set_child_subreaper(true)?)
}

/// Reaps all children that have exited, and reports the exit status of `wanted` if it is among
/// them.
pub fn reap_children(wanted: u32) -> ReapResult {
    let mut status = None;
    loop {
        let (pid, code) = match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, code)) => (pid, code),
            Ok(WaitStatus::Signaled(pid, signal, _)) => (pid, 128 + signal as i32),
            Err(Errno::ECHILD) => return ReapResult { status, has_children: false },
            // A child was reaped, but died of a real-time signal, which `nix` cannot represent.
            Err(Errno::EINVAL) => {
                let is_gone = kill(Pid::from_raw(wanted as i32), None) == Err(Errno::ESRCH);
                status = status.or(is_gone.then_some(u8::MAX));
                continue;
            }
            _ => return ReapResult { status, has_children: true },
        };
        if pid.as_raw() as u32 == wanted {
            status = Some(code as u8);
        }
    }
}

/// Sends SIGKILL to a process group. Unlike scanning `/proc`, this is immediate and atomic.
pub fn kill_group(leader: u32) {
    // `killpg` fails if the group is empty.
    let _ = killpg(Pid::from_raw(leader as i32), Signal::SIGKILL);
}

impl ProcessTree {
    /// Creates a process tree that covers all future children of this process and their
    /// descendants, but not its current children.
    pub fn excluding_current_children() -> io::Result<Self> {
        let children = children_by_parent()?.remove(&process::id());
        Ok(Self { excluded: children.into_iter().flatten().collect() })
    }

    /// Kills all processes in the tree, and returns once none is left.
    pub async fn kill_all_and_wait(&self) {
        let mut interval = MIN_KILL_INTERVAL;
        // A scan of `/proc` can miss a process that is forked during the scan. However, that
        // process has an ancestor that is a direct child of this process, and the ancestor stays
        // visible until it is reaped. If a scan finds nothing, the tree is therefore empty.
        while self.signal_all(Signal::SIGKILL) || self.has_hidden_children() {
            sleep(interval).await;
            interval = MAX_KILL_INTERVAL.min(interval * 2);
            reap_children(process::id());
        }
    }

    /// Returns whether this process has children that `/proc` hides, for example because of
    /// `hidepid`. `waitpid` still sees them.
    fn has_hidden_children(&self) -> bool {
        self.excluded.is_empty() && reap_children(process::id()).has_children
    }

    /// Sends `signal` to all processes in the tree. Returns `false` if the tree is certainly empty.
    pub fn signal_all(&self, signal: Signal) -> bool {
        let Ok(mut children) = children_by_parent() else { return true };
        let mut pending = children.remove(&process::id()).unwrap_or_default();
        pending.retain(|pid| !self.excluded.contains(pid));
        let has_processes = !pending.is_empty();
        // Signal parents first, so that a shell cannot react to the death of its child.
        while let Some(pid) = pending.pop() {
            // `kill` fails if the process has just exited or belongs to another user.
            let _ = kill(Pid::from_raw(pid as i32), signal);
            pending.extend(children.remove(&pid).unwrap_or_default());
        }
        has_processes
    }
}

/// Maps each process ID to its children. This scans all of `/proc`, because many kernels are built
/// without the `/proc/PID/task/TID/children` files.
fn children_by_parent() -> io::Result<BTreeMap<u32, Vec<u32>>> {
    let mut children = BTreeMap::<u32, Vec<u32>>::new();
    for process in procfs::process::all_processes().map_err(io::Error::other)? {
        match process.and_then(|process| process.stat()) {
            Ok(stat) => children.entry(stat.ppid as u32).or_default().push(stat.pid as u32),
            Err(ProcError::Io(error, _)) => return Err(error),
            // The process has just exited, or is hidden. It must not keep others from being found.
            Err(_) => {}
        }
    }
    Ok(children)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_process_cannot_hide_behind_its_name() {
        // The name is not UTF-8, and imitates the next fields of `/proc/PID/stat`.
        let script = r"printf 'a) S 1 \377' >/proc/$$/comm && echo && read line";
        let mut child = Command::new("sh")
            .args(["-c", script])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();

        let children = children_by_parent().unwrap();
        child.wait().unwrap();
        assert!(children[&process::id()].contains(&child.id()));
    }
}
