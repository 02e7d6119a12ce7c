//! Finds and kills all descendants of this process, including those that have daemonised.
//!
//! A process group is not enough, because `setsid` leaves it. A child subreaper becomes the parent
//! of all orphans below it, so no descendant can leave its tree.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{fs, io, process};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use tokio::time::sleep;

/// The delay between two rounds of SIGKILL doubles from the minimum to the maximum, because a
/// process in uninterruptible sleep, or one of another user, can take indefinitely long.
const MIN_KILL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_KILL_INTERVAL: Duration = Duration::from_millis(250);

/// Descendants of this process.
pub struct Tree {
    /// Children that do not belong to the tree. A shell leaves some to a program that it `exec`s.
    spared: BTreeSet<u32>,
}

/// What [`reap`] has found.
pub struct Reaped {
    /// The exit status of the process that was asked for, if it has just been reaped.
    pub status: Option<u8>,
    pub has_children: bool,
}

/// Makes this process a child subreaper, and checks that it can find its descendants.
pub fn adopt_orphans() -> io::Result<()> {
    let own_entry = fs::read_link("/proc/self").unwrap_or_default();
    if own_entry.to_str() != Some(&process::id().to_string()) {
        return Err(io::Error::other("/proc is missing, or belongs to another PID namespace"));
    }
    Ok(nix::sys::prctl::set_child_subreaper(true)?)
}

/// Collects all children that have exited.
pub fn reap(wanted: u32) -> Reaped {
    let mut status = None;
    loop {
        let (pid, code) = match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, code)) => (pid, code),
            Ok(WaitStatus::Signaled(pid, signal, _)) => (pid, 128 + signal as i32),
            Err(Errno::ECHILD) => return Reaped { status, has_children: false },
            // A child was reaped, but died of a real-time signal, which `nix` cannot represent.
            Err(Errno::EINVAL) => {
                let is_gone = kill(Pid::from_raw(wanted as i32), None) == Err(Errno::ESRCH);
                status = status.or(is_gone.then_some(u8::MAX));
                continue;
            }
            _ => return Reaped { status, has_children: true },
        };
        if pid.as_raw() as u32 == wanted {
            status = Some(code as u8);
        }
    }
}

/// Sends SIGKILL to a process group. Unlike a scan of `/proc`, this is immediate and atomic.
pub fn kill_group(leader: u32) {
    // An error if the group is empty.
    let _ = killpg(Pid::from_raw(leader as i32), Signal::SIGKILL);
}

impl Tree {
    /// All children that this process gets from now on, with their descendants.
    pub fn of_future_children() -> io::Result<Self> {
        let children = children_by_parent()?.remove(&process::id());
        Ok(Self { spared: children.into_iter().flatten().collect() })
    }

    /// Kills all processes, and returns when none is left.
    pub async fn kill(&self) {
        let mut interval = MIN_KILL_INTERVAL;
        // A scan can miss a process that forks meanwhile. But that process has an ancestor which is
        // a child of this one, and which stays visible until it is reaped. So a scan that finds
        // nothing is conclusive.
        while self.signal(Signal::SIGKILL) || self.has_hidden_children() {
            sleep(interval).await;
            interval = MAX_KILL_INTERVAL.min(interval * 2);
            reap(process::id());
        }
    }

    /// `/proc` can hide processes, for example with `hidepid`, but `waitpid` knows all children.
    fn has_hidden_children(&self) -> bool {
        self.spared.is_empty() && reap(process::id()).has_children
    }

    /// Signals all processes. Returns false if there are certainly none.
    pub fn signal(&self, signal: Signal) -> bool {
        let Ok(mut children) = children_by_parent() else { return true };
        let mut pending = children.remove(&process::id()).unwrap_or_default();
        pending.retain(|pid| !self.spared.contains(pid));
        let has_processes = !pending.is_empty();
        // Parents first, so that a shell cannot react to the death of its child.
        while let Some(pid) = pending.pop() {
            // An error if it has just exited, or belongs to another user.
            let _ = kill(Pid::from_raw(pid as i32), signal);
            pending.extend(children.remove(&pid).unwrap_or_default());
        }
        has_processes
    }
}

/// Reads all of `/proc`, because many kernels are built without its lists of children.
fn children_by_parent() -> io::Result<BTreeMap<u32, Vec<u32>>> {
    let mut children = BTreeMap::<u32, Vec<u32>>::new();
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        match fs::read(entry.path().join("stat")) {
            Ok(stat) => children.entry(parent_in(&stat).unwrap_or(0)).or_default().push(pid),
            Err(error) if is_gone_or_hidden(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(children)
}

fn is_gone_or_hidden(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied)
        || error.raw_os_error() == Some(Errno::ESRCH as i32)
}

/// Parses `PID (NAME) STATE PARENT ...`. The name can contain any bytes.
fn parent_in(stat: &[u8]) -> Option<u32> {
    let after_name = stat.rsplit(|&byte| byte == b')').next()?;
    str::from_utf8(after_name).ok()?.split_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_cannot_hide_behind_its_name() {
        assert_eq!(parent_in(b"42 (sleep) S 7 42 42 0"), Some(7));
        assert_eq!(parent_in(b"42 (a) S 1 \xff) S 7 42 42 0"), Some(7));
    }
}
