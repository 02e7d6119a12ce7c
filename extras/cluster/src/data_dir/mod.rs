//! Persists a member's state to its data directory in the background, and reconnects to the peers
//! saved by the previous run.

mod saved_peers;
pub(crate) mod state_file;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::task::{self, Poll, ready};
use std::time::Duration;

use swim_protocol::{Event, Incarnation, Instant};
use swim_tokio::layer::Context;
use tokio::task::JoinSet;
use tokio::time;

use crate::blocking;
use crate::disk::data_error::DataError;
use crate::disk::private_file;
use crate::options::{BindError, Options};
use crate::shared::{Node, Shared};
use crate::state::{KvPersistence, KvSaveJob};

use saved_peers::SavedPeerReconnector;
use state_file::{MAX_SAVED_MEMBERS, SavedLocalState, SavedState};

/// The extra delay between writes of the state file for each member in it, so that larger files are
/// written less often.
const WRITE_INTERVAL_PER_MEMBER: Duration = Duration::from_micros(50);
/// The initial delay before a failed write is retried. It doubles with each failure.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long shutdown waits for the final write.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The error message for a data directory that is used without a stable member ID.
const NO_STABLE_ID: &str = "saving state requires a name or an id";

/// The result of reading the state file that the previous run left behind.
#[derive(Debug)]
pub(crate) struct LoadedStateFile {
    path: PathBuf,
    contents: Option<Result<SavedState, DataError>>,
}

impl LoadedStateFile {
    /// Reads the state file. Returns `None` if there is no data directory.
    pub(crate) async fn read(options: &Options) -> Result<Option<Self>, BindError> {
        let Some(directory) = &options.data_dir else { return Ok(None) };
        let failed = |source| BindError::DataDir { directory: directory.clone(), source };
        let Some(id) = options.id else {
            // A random ID changes on every restart, so the file would never be found again.
            return Err(failed(io::Error::new(io::ErrorKind::InvalidInput, NO_STABLE_ID)));
        };
        let path = directory.join(format!("{id}.state"));
        let file = path.clone();
        let contents =
            blocking::run_on_thread(move || SavedState::read(&file)).await.map_err(failed)?;
        Ok(Some(Self { path, contents }))
    }

    /// Starts in a later epoch than the previous run, if its epoch was saved.
    pub(crate) fn resume(&self, builder: swim_tokio::Builder) -> swim_tokio::Builder {
        let Some(Ok(SavedState { local, .. })) = &self.contents else { return builder };
        builder.resume(Incarnation::new(local.epoch, 0, 0))
    }
}

/// Writes a member's state file and KV snapshot to the data directory in the background.
#[derive(Debug)]
pub(crate) struct DataDirWriter {
    path: PathBuf,
    interval: Duration,
    pub former_members: SavedPeerReconnector,
    pub kv_file: KvPersistence,
    /// The state of the local node as of the last write.
    local: SavedLocalState,
    /// Whether there are changes that have not been written yet.
    is_dirty: bool,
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
    /// Returns [`BindError::DataDir`] if there is no state file yet and permission to create it is
    /// denied, which indicates a misconfiguration, or if permission to read the KV snapshot is
    /// denied.
    pub(crate) async fn start(
        LoadedStateFile { path, contents }: LoadedStateFile,
        node: &Node,
        shared: Arc<Shared>,
        options: &Options,
    ) -> Result<Self, BindError> {
        let now = shared.clock.now();
        let is_new = contents.is_none();
        let was_synchronized = matches!(&contents, Some(Ok(saved)) if saved.local.was_synchronized);
        let (members, previous_address, ignored) = match contents {
            Some(Ok(SavedState { local, members })) => (members, local.address, None),
            Some(Err(error)) => (Vec::new(), None, Some(error)),
            None => (Vec::new(), None, None),
        };
        let previous_address = previous_address.filter(|address| *address != node.address());
        let former_members = SavedPeerReconnector::new(&members, previous_address, now);
        let (kv_file, ignored) = match KvPersistence::restore(&path, node, &shared).await {
            // Only one error can be reported, and losing KV data is worse than losing peer
            // addresses.
            Ok((kv, kv_ignored)) => (kv, kv_ignored.or(ignored)),
            Err(source) => {
                let directory = options.data_dir.clone().unwrap_or_default();
                return Err(BindError::DataDir { directory, source });
            }
        };
        // Members that never had the values, or have lost them, must wait for those that do.
        let was_synchronized = was_synchronized && ignored.is_none();
        if was_synchronized {
            KvPersistence::set_saved_members(&shared, members.iter().map(|member| member.id));
        }
        let mut writer = Self {
            path,
            interval: options.data_interval,
            former_members,
            kv_file,
            local: capture_local_state(node, was_synchronized),
            is_dirty: false,
            next_write_at: now,
            retry_delay: None,
            has_written: false,
            running: JoinSet::new(),
            shared,
        };
        writer.start_write(node);
        match writer.wait_for_write().await {
            Some(Err(source)) if is_new && source.kind() == io::ErrorKind::PermissionDenied => {
                let directory = options.data_dir.clone().unwrap_or_default();
                return Err(BindError::DataDir { directory, source });
            }
            Some(Err(error)) => writer.handle_write_result(Err(error)),
            _ => {
                writer.has_written = true;
                writer.kv_file.handle_save_result(true, &writer.shared);
            }
        }
        // An error about the ignored old file takes precedence over a write error. If the new file
        // cannot be written, the next write attempt reports the error.
        if ignored.is_some() {
            *writer.shared.data_error.lock() = ignored;
        }
        Ok(writer)
    }

    /// Starts a write if one is due. Call this after every change to the node.
    pub(crate) fn write_if_due(&mut self, member: &mut Context<'_>) {
        let now = self.shared.clock.now();
        self.is_dirty |= self.former_members.contact_saved_members(member, now);
        let node = member.node();
        self.save_kv_if_due(node, now);
        self.is_dirty |= self.has_unsaved_changes(node);
        if self.is_dirty && self.next_write_at <= now && self.running.is_empty() {
            let members = u32::try_from(self.start_write(node)).unwrap_or(u32::MAX);
            let interval = self.interval + WRITE_INTERVAL_PER_MEMBER.saturating_mul(members);
            self.next_write_at = now + interval;
        }
    }

    fn save_kv_if_due(&mut self, node: &Node, now: Instant) {
        self.kv_file.reconcile_startup_snapshot(node, &self.shared, false);
        if self.kv_file.update_cluster_identity(node) {
            self.next_write_at = now;
        }
        if self.running.is_empty() && self.kv_file.take_due_save(now) {
            if !self.has_written {
                // Do a full write, because the data directory may not exist yet.
                self.start_write(node);
            } else if let Some(save) = self.kv_file.next_save_job(&self.shared) {
                self.running.spawn(blocking::run_on_thread(move || save.write_blocking()));
            }
        }
    }

    /// Writes the final state, waiting at most [`CLOSE_TIMEOUT`] for the disk.
    pub(crate) async fn close(mut self, node: &Node) {
        let write_last = async {
            self.finish_running_write().await;
            if self.is_dirty || self.has_unsaved_changes(node) {
                self.start_write(node);
                self.finish_running_write().await;
            }
        };
        if time::timeout(CLOSE_TIMEOUT, write_last).await.is_err() {
            self.handle_write_result(Err(io::ErrorKind::TimedOut.into()));
        }
    }

    /// Returns `true` if the local node or the KV store has unsaved changes. No event reports such
    /// changes.
    fn has_unsaved_changes(&self, node: &Node) -> bool {
        self.kv_file.needs_save(&self.shared) || self.local_state(node) != self.local
    }

    fn local_state(&self, node: &Node) -> SavedLocalState {
        let was_synchronized =
            self.local.was_synchronized || KvPersistence::is_synchronized(&self.shared);
        capture_local_state(node, was_synchronized)
    }

    /// Starts writing the state of `node` in the background. Returns the number of members saved.
    fn start_write(&mut self, node: &Node) -> usize {
        let members: Vec<_> =
            self.former_members.members_to_save(node).take(MAX_SAVED_MEMBERS).collect();
        let count = members.len();
        (self.local, self.is_dirty) = (self.local_state(node), false);
        let state = SavedState { local: self.local, members };
        let (path, has_written) = (self.path.clone(), self.has_written);
        let kv = self.kv_file.next_save_job(&self.shared);
        self.running.spawn(blocking::run_on_thread(move || {
            if !has_written {
                path.parent().map_or(Ok(()), private_file::create_directory)?;
            }
            // Try both files even if one fails, because the smaller one may still fit on a nearly
            // full disk.
            let written = private_file::replace(&path, state.encode());
            kv.map_or(Ok(()), KvSaveJob::write_blocking)?;
            written
        }));
        count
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
        self.kv_file.handle_save_result(written.is_ok(), &self.shared);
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
    pub(crate) fn handle_event(&mut self, node: &Node, event: &Event<SocketAddr>) {
        if let Event::MemberJoined(id) = event
            && let Some(found) = node.member(*id)
        {
            self.former_members.handle_member_joined(
                *id,
                found.generation,
                self.shared.clock.now(),
            );
        }
        self.is_dirty |= matches!(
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
        let write_at = self.is_dirty.then_some(self.next_write_at).into_iter();
        let write_at = write_at.chain(self.kv_file.deadline()).filter(|_| self.running.is_empty());
        write_at.chain(self.former_members.contact_left_at).min()
    }
}

fn capture_local_state(node: &Node, was_synchronized: bool) -> SavedLocalState {
    SavedLocalState {
        epoch: node.incarnation().epoch(),
        address: Some(node.address()),
        was_synchronized,
    }
}
