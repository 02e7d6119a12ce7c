//! Reads a member's state from its data directory at startup, and saves it in the background.

mod state_file;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::task::{self, Poll, ready};
use std::time::Duration;

use swim_protocol::driver::SnapshotRecord;
use swim_protocol::{Event, Instant, NodeId};
use swim_tokio::Snapshot;
use swim_tokio::unstable::{ExtensionContext, Node, run_on_thread};
use tokio::task::JoinSet;
use tokio::time;

use crate::disk::data_error::DataError;
use crate::disk::private_file;
use crate::disk::saved_file::{self, ReadError};
use crate::options::{Options, StartError};
use crate::shared::Shared;

use state_file::{SavedLocalState, SavedState};

/// The extra delay between writes of the state file for each member in it, so that larger files are
/// written less often.
const WRITE_INTERVAL_PER_MEMBER: Duration = Duration::from_micros(50);
/// The shortest time between two writes for peers that only sleep, wake or restart.
const SAME_PEERS_INTERVAL: Duration = Duration::from_secs(60);
/// The initial delay before a failed write is retried. It doubles with each failure.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long shutdown waits for the final write.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How far the saved Lamport clock is ahead of the real one, so that a crash does not set it back
/// although broadcasts never wait for the disk. The file is rewritten when half of this is used.
const LAMPORT_RESERVE: u64 = 10_000;

/// The error message for a data directory that is used without a stable member ID.
const NO_STABLE_ID: &str = "saving state requires a name or an id";

/// What the previous run left in the data directory.
#[derive(Debug)]
pub(crate) struct PreviousRun {
    path: PathBuf,
    has_file: bool,
    state: SavedState,
    /// The state file that could not be parsed, and the reason.
    damaged: Option<(PathBuf, String)>,
}

impl PreviousRun {
    /// Reads the state file of the member `id`, and changes nothing. Returns `None` if there is no
    /// data directory.
    pub(crate) async fn read(
        options: &Options,
        id: Option<NodeId>,
    ) -> Result<Option<Self>, StartError> {
        let Some(directory) = &options.data_dir else { return Ok(None) };
        let failed = |source| StartError::DataDir { directory: directory.clone(), source };
        let Some(id) = id else {
            // A random ID changes on every restart, so the file would never be found again.
            return Err(failed(io::Error::new(io::ErrorKind::InvalidInput, NO_STABLE_ID)));
        };
        let path_of = |id| directory.join(format!("{id}.state"));
        let (path, former) = (path_of(id), options.former_id.map(path_of));
        let source = former.filter(|_| !path.exists()).unwrap_or_else(|| path.clone());
        let file = source.clone();
        let read = run_on_thread(move || Ok(saved_file::read_json::<SavedState>(&file)));
        let (state, damaged) = match read.await.map_err(failed)? {
            Ok(state) => (state, None),
            Err(ReadError::Damaged { reason }) => (None, Some((source, reason))),
            Err(ReadError::Io(error)) if error.kind() == io::ErrorKind::NotADirectory => {
                return Err(failed(error));
            }
            Err(error) => return Err(StartError::SavedFile { path: source, source: error }),
        };
        let has_file = state.is_some() || damaged.is_some();
        Ok(Some(Self { path, has_file, state: state.unwrap_or_default(), damaged }))
    }

    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.state.snapshot
    }
}

fn is_about_local_node(record: &SnapshotRecord<SocketAddr>) -> bool {
    matches!(record, SnapshotRecord::Local { .. })
}

/// Keeps a copy of a damaged state file, and returns the error to report.
async fn set_aside(path: PathBuf, reason: String) -> Result<DataError, StartError> {
    let file = path.clone();
    match run_on_thread(move || saved_file::keep_copy(&file, "damaged")).await {
        Ok(moved_to) => Ok(DataError::StateIgnored { path, moved_to, reason }),
        Err(error) => {
            let reason = format!("{reason}, and no copy can be kept: {error}");
            Err(StartError::SavedFile { path, source: ReadError::Damaged { reason } })
        }
    }
}

/// Writes a member's state file in the background.
#[derive(Debug)]
pub(crate) struct DataDirWriter {
    path: PathBuf,
    interval: Duration,
    saves_peers: bool,
    was_last_member: bool,
    /// The epoch of the local node as of the last write.
    epoch: u32,
    /// The state of the local node as of the last write.
    local: SavedLocalState,
    /// The Lamport clock as of the last write, without the reserve.
    lamport_clock: u64,
    /// The snapshot of the last write, and when that write started.
    written: (Snapshot, Instant),
    /// Whether there are changes that have not been written yet.
    is_dirty: bool,
    /// Whether a member has changed since the last comparison with `written`.
    has_member_changed: bool,
    /// When to write changes that leave the peers the same.
    deferred_until: Option<Instant>,
    /// The earliest time at which the next regular write may start.
    next_write_at: Instant,
    /// The current retry delay, or `None` if the last write succeeded.
    retry_delay: Option<Duration>,
    /// Whether this process has written the state file successfully at least once.
    has_written: bool,
    /// The write in progress. At most one write runs at a time.
    running: JoinSet<io::Result<()>>,
    shared: Arc<Shared>,
}

impl DataDirWriter {
    /// Creates the writer and writes the initial state, which must happen before the first packet
    /// is sent. If the disk is full or read-only, the member starts anyway and the write is
    /// retried.
    ///
    /// # Errors
    ///
    /// Returns [`StartError::DataDir`] if there is no state file yet and permission to create it is
    /// denied, which indicates a misconfiguration.
    pub(crate) async fn start(
        previous: PreviousRun,
        member: &ExtensionContext<'_>,
        shared: &Arc<Shared>,
        options: &Options,
    ) -> Result<Self, StartError> {
        let PreviousRun { path, has_file, state, damaged } = previous;
        let ignored = match damaged {
            Some((path, reason)) => Some(set_aside(path, reason).await?),
            None => None,
        };
        // Members that were never synchronized may know only a part of the cluster, so a majority
        // of them must not bootstrap it.
        if state.local.was_synchronized
            && let Some(mut replica) = shared.table.lock_replica()
        {
            replica.set_saved_members(state.members());
        }
        *shared.messaging.lamport_clock.lock() = state.lamport_clock;
        let mut writer = Self {
            path,
            interval: options.data_interval,
            saves_peers: options.saves_peers,
            was_last_member: state.was_last_member(),
            epoch: member.node().incarnation().epoch(),
            local: state.local,
            lamport_clock: state.lamport_clock,
            written: (Snapshot::default(), member.now()),
            is_dirty: false,
            has_member_changed: false,
            deferred_until: None,
            next_write_at: member.now(),
            retry_delay: None,
            has_written: false,
            running: JoinSet::new(),
            shared: Arc::clone(shared),
        };
        writer.start_write(member, writer.snapshot(member), LAMPORT_RESERVE);
        match writer.wait_for_write().await {
            Some(Err(source)) if !has_file && source.kind() == io::ErrorKind::PermissionDenied => {
                let directory = options.data_dir.clone().unwrap_or_default();
                return Err(StartError::DataDir { directory, source });
            }
            Some(Err(error)) => writer.handle_write_result(Err(error)),
            _ => writer.has_written = true,
        }
        // An error about the ignored old file takes precedence over a write error. If the new file
        // cannot be written, the next write attempt reports the error.
        if ignored.is_some() {
            *writer.shared.data_error.lock() = ignored;
        }
        Ok(writer)
    }

    /// Returns `true` if the previous run had peers, and knew none to be alive when it stopped.
    pub(crate) fn was_last_member(&self) -> bool {
        self.was_last_member
    }

    /// Starts a write if one is due. Call this after every change to the node.
    pub(crate) fn write_if_due(&mut self, member: &ExtensionContext<'_>) {
        let now = self.shared.clock.now();
        self.is_dirty |= self.has_unsaved_changes(member.node());
        let used = self.shared.messaging.lamport_clock.lock().abs_diff(self.lamport_clock);
        if used >= LAMPORT_RESERVE / 2 && self.retry_delay.is_none() {
            self.is_dirty = true;
            self.next_write_at = now;
        }
        if self.deadline().is_none_or(|due| now < due) {
            return;
        }
        let snapshot = self.snapshot(member);
        let members = snapshot.peers().count().saturating_add(snapshot.departed().count());
        let members = u32::try_from(members).unwrap_or(u32::MAX);
        self.next_write_at =
            now + self.interval + WRITE_INTERVAL_PER_MEMBER.saturating_mul(members);
        let (written, written_at) = &self.written;
        let refresh_at = *written_at + SAME_PEERS_INTERVAL;
        if self.is_dirty || now >= refresh_at || !snapshot.has_same_peers(written) {
            self.start_write(member, snapshot, LAMPORT_RESERVE);
        } else {
            (self.has_member_changed, self.deferred_until) = (false, Some(refresh_at));
        }
    }

    /// Writes the final state, waiting at most [`CLOSE_TIMEOUT`] for the disk.
    pub(crate) async fn close(mut self, member: &ExtensionContext<'_>) {
        let write_last = async {
            self.finish_running_write().await;
            // The clock has stopped, so it needs no reserve.
            self.start_write(member, self.snapshot(member), 0);
            self.finish_running_write().await;
        };
        if time::timeout(CLOSE_TIMEOUT, write_last).await.is_err() {
            self.handle_write_result(Err(io::ErrorKind::TimedOut.into()));
        }
    }

    /// Returns `true` if the local node has unsaved changes. No event reports such changes.
    fn has_unsaved_changes(&self, node: &Node) -> bool {
        node.incarnation().epoch() != self.epoch || self.local_state() != self.local
    }

    fn local_state(&self) -> SavedLocalState {
        let was_synchronized = self.local.was_synchronized || self.shared.table.is_synchronized();
        // Without its peers, the next run would be a majority on its own.
        SavedLocalState { was_synchronized: was_synchronized && self.saves_peers }
    }

    fn snapshot(&self, member: &ExtensionContext<'_>) -> Snapshot {
        match self.saves_peers {
            true => member.snapshot(),
            false => member.node().snapshot().filter(is_about_local_node).collect(),
        }
    }

    /// Starts writing the member's state in the background.
    fn start_write(
        &mut self,
        member: &ExtensionContext<'_>,
        snapshot: Snapshot,
        lamport_reserve: u64,
    ) {
        self.epoch = member.node().incarnation().epoch();
        self.local = self.local_state();
        self.lamport_clock = *self.shared.messaging.lamport_clock.lock();
        self.written = (snapshot.clone(), member.now());
        (self.is_dirty, self.has_member_changed, self.deferred_until) = (false, false, None);
        let state = SavedState {
            snapshot,
            local: self.local,
            lamport_clock: self.lamport_clock.saturating_add(lamport_reserve),
        };
        let path = self.path.clone();
        let has_written = self.has_written;
        self.running.spawn(run_on_thread(move || {
            if !has_written {
                path.parent().map_or(Ok(()), private_file::create_directory)?;
            }
            state.write(&path)
        }));
    }

    /// Returns `Ready` once the write in progress has finished, and handles its result.
    pub(crate) fn poll_write(&mut self, context: &mut task::Context<'_>) -> Poll<()> {
        let Some(written) = ready!(self.running.poll_join_next(context)) else {
            return Poll::Pending;
        };
        self.handle_write_result(written.unwrap_or_else(|error| Err(error.into())));
        Poll::Ready(())
    }

    /// Waits for the write in progress and handles its result. Returns `None` if no write is
    /// running. Cancel safe.
    async fn finish_running_write(&mut self) -> Option<()> {
        let written = self.wait_for_write().await?;
        self.handle_write_result(written);
        Some(())
    }

    async fn wait_for_write(&mut self) -> Option<io::Result<()>> {
        let written = self.running.join_next().await?;
        Some(written.unwrap_or_else(|error| Err(error.into())))
    }

    fn handle_write_result(&mut self, written: io::Result<()>) {
        match written {
            Ok(()) => {
                self.has_written = true;
                self.shared.counters.lock().states_written += 1;
                if self.retry_delay.take().is_some() {
                    self.shared.data_error.lock().take();
                }
            }
            Err(error) => {
                let doubled =
                    self.retry_delay.map_or(MIN_RETRY_DELAY, |delay| delay.saturating_mul(2));
                let delay = doubled.min(MAX_RETRY_DELAY);
                (self.retry_delay, self.is_dirty) = (Some(delay), true);
                self.next_write_at = self.shared.clock.now() + delay;
                self.shared.counters.lock().data_errors += 1;
                let (path, reason) = (self.path.clone(), error.to_string());
                *self.shared.data_error.lock() =
                    Some(DataError::WriteFailed { path, kind: error.kind(), reason });
            }
        }
    }

    /// Marks the saved state as outdated if the event changed a member or an address.
    pub(crate) fn handle_event(&mut self, event: &Event<SocketAddr>) {
        self.has_member_changed |= self.saves_peers
            && matches!(
                event,
                Event::MemberJoined(_)
                    | Event::MemberDead { .. }
                    | Event::MemberLeft(_)
                    | Event::MemberRestarted(_)
                    | Event::MemberUpdated(_)
            );
    }

    /// Returns when [`write_if_due`](Self::write_if_due) must be called next.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let due = match self.is_dirty || self.has_member_changed {
            true => self.next_write_at,
            false => self.deferred_until?.max(self.next_write_at),
        };
        self.running.is_empty().then_some(due)
    }
}
