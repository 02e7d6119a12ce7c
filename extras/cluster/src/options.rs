//! The options for starting a member, and the errors that can occur at startup.

use std::io;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::time::Duration;

use thiserror::Error;

/// The options for starting a member with [`bind`](crate::bind). The fields of
/// [`swim_tokio::Options`] can be used directly.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The options of the membership protocol.
    pub base: swim_tokio::Options,
    /// The memory limits and timeouts for messages between members. Default: enabled.
    ///
    /// `None` disables messaging. This member then
    /// does not send, forward or receive messages, and announces that to the other members.
    pub messages: Option<MessageOptions>,
    /// The size limits for per-node state entries. Default: enabled.
    ///
    /// `None` disables both state entries and the KV store.
    /// This member then neither publishes nor receives them.
    pub entries: Option<EntryOptions>,
    /// The directory in which to persist state across restarts. Requires
    /// a `name` or an `id`. Default: `None`, which saves nothing.
    ///
    /// One file holds the incarnation, the [grace period](swim_protocol::Node::grace_period) and up
    /// to 100,000 known members, so a restarted member can rejoin without seeds if any of those
    /// members is still running. A second file holds the KV store, so that values survive a restart
    /// of the whole cluster.
    ///
    /// Members can share a directory, because each ID has its own files. Since the KV store belongs
    /// to the cluster, a member also loads a newer KV file that another ID saved with the same
    /// cluster label and encryption key. A file that is corrupt or belongs to another cluster is
    /// moved aside and reported by
    /// [`Diagnostics::data_error`](crate::diagnostics::Diagnostics::data_error).
    pub data_dir: Option<PathBuf>,
    /// Enables [consistent views and leases](crate::views). Views require `encryption`, and a
    /// member that may vote also requires a `data_dir`. Default: `None`.
    pub views: Option<swim_views::ViewsConfig>,
    /// The minimum interval between writes to the files in `data_dir`. The interval grows by 50 µs
    /// for each member in the state file, so large clusters write less often. Default: 5 s.
    pub data_interval: Duration,
}

impl Options {
    /// Returns the default LAN options for an unnamed member that listens on `bind`.
    pub fn new(bind: SocketAddr) -> Self {
        Self {
            base: swim_tokio::Options::new(bind),
            messages: Some(MessageOptions::default()),
            entries: Some(EntryOptions::default()),
            data_dir: None,
            views: None,
            data_interval: Duration::from_secs(5),
        }
    }
}

impl Deref for Options {
    type Target = swim_tokio::Options;

    fn deref(&self) -> &swim_tokio::Options {
        &self.base
    }
}

impl DerefMut for Options {
    fn deref_mut(&mut self) -> &mut swim_tokio::Options {
        &mut self.base
    }
}

/// Defines a `const` method for each field that returns the struct with that field replaced.
macro_rules! setters {
    ($($method:ident($field:ident: $type:ty);)*) => {$(
        #[doc = concat!("Sets `", stringify!($field), "`.")]
        #[must_use]
        pub const fn $method(mut self, $field: $type) -> Self {
            self.$field = $field;
            self
        }
    )*};
}

/// The memory limits and timeouts for messages, set in [`Options::messages`]. Members of the same
/// cluster may use different values.
///
/// ```
/// use swim_cluster::config::MessageOptions;
/// use swim_cluster::Swim;
///
/// // Messages of up to 64 MiB. Members with a lower limit miss the larger ones.
/// let messages =
///     MessageOptions::new().with_max_local_len(64 << 20).with_max_remote_len(256 << 20);
/// let builder = Swim::builder("db-1").options(|options| options.messages = Some(messages));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageOptions {
    /// The memory for this member's outgoing messages, in bytes. This is also the maximum length of
    /// a message that the member can send or receive. Default: 4 MiB.
    ///
    /// A member evicts an old outgoing message when a new one needs the space, but keeps each
    /// message for at least 5 s. Members that are still fetching an evicted message receive
    /// `Message::Missed`. A member that sends a large file in chunks therefore needs enough memory
    /// for all chunks, but the recipients do not.
    pub max_local_len: usize,
    /// The total memory for messages from other members, in bytes. Outgoing direct messages and
    /// responses must also be shorter than this. Default: 16 MiB.
    pub max_remote_len: usize,
    /// How long messages are retained for members that are partitioned. Maximum: 150 s. Default: 2
    /// min.
    pub retention: Duration,
    /// How long `Swim::send` waits for an acknowledgment, and `Swim::query` waits for responses.
    /// Default: 10 s.
    pub timeout: Duration,
}

impl MessageOptions {
    /// Returns the defaults.
    pub const fn new() -> Self {
        Self {
            max_local_len: 4 << 20,
            max_remote_len: 16 << 20,
            retention: Duration::from_secs(120),
            timeout: Duration::from_secs(10),
        }
    }

    setters! {
        with_max_local_len(max_local_len: usize);
        with_max_remote_len(max_remote_len: usize);
        with_retention(retention: Duration);
        with_timeout(timeout: Duration);
    }
}

impl Default for MessageOptions {
    fn default() -> Self {
        Self::new()
    }
}

/// The size limits for per-node state entries, set in [`Options::entries`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EntryOptions {
    /// The maximum total size of this member's entries, in bytes. Each entry counts as its key and
    /// value plus 8 bytes. Default: 1 MiB.
    ///
    /// This member also rejects a peer's entries if they exceed this limit or the default,
    /// whichever is larger. To raise the limit, raise it on all members. The KV store has a
    /// separate limit.
    pub max_local_len: usize,
    /// The total memory for other members' entries, in bytes. Default: 64 MiB.
    ///
    /// Each entry is charged the length of its key and value plus 136 bytes of overhead. A KV value
    /// is charged as two entries. The replication logs can use the same amount of memory again.
    /// When the limit is reached, the entries of the member that uses the most memory are rejected.
    pub max_remote_len: usize,
    /// How long a member without seeds waits before it bootstraps a new cluster. See
    /// [`Entries::wait_synchronized`](crate::state::Entries::wait_synchronized). Default: 3 s.
    ///
    /// The delay is needed because the member may be the restarted seed of a running cluster, whose
    /// members have yet to notice the restart. Only set the delay to zero in tests.
    pub bootstrap_delay: Duration,
}

impl EntryOptions {
    /// Returns the defaults.
    pub const fn new() -> Self {
        Self {
            max_local_len: 1 << 20,
            max_remote_len: 64 << 20,
            bootstrap_delay: Duration::from_secs(3),
        }
    }

    setters! {
        with_max_local_len(max_local_len: usize);
        with_max_remote_len(max_remote_len: usize);
        with_bootstrap_delay(bootstrap_delay: Duration);
    }
}

impl Default for EntryOptions {
    fn default() -> Self {
        Self::new()
    }
}

/// The error returned when a member cannot be started. No socket is left open.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BindError {
    /// The socket cannot be bound, or an option of the membership protocol is invalid.
    #[error(transparent)]
    Base(#[from] swim_tokio::error::BindError),
    /// An entry passed to [`Builder::entry`](crate::Builder::entry) was rejected.
    #[error("cannot set an initial entry")]
    Entry(#[source] swim_state::UpdateError),
    /// [`Options::data_dir`] cannot be used because the path is invalid, permission was denied, or
    /// the member has neither a name nor an ID. A full or read-only disk is reported by
    /// [`Diagnostics::data_error`](crate::diagnostics::Diagnostics::data_error) instead.
    #[error("cannot save the state of this member in {directory}")]
    DataDir {
        /// The data directory.
        directory: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// [`Options::views`] is set, but the other options do not meet the requirements for views.
    #[error(transparent)]
    Views(#[from] swim_views::StartError),
    /// A member that may vote has no [`Options::data_dir`].
    #[error("a voter must save its votes; set a data directory, or make this member a non-voter")]
    VoterWithoutDataDir,
    /// Another process is running a member with views that has the same name and the same
    /// [`Options::data_dir`].
    #[error("{directory} is in use by another member with this name; stop that one first")]
    DataDirLocked {
        /// The data directory.
        directory: PathBuf,
    },
    /// The file with the saved votes exists, but cannot be read.
    #[error("cannot read the votes in {path}; fix the file, or delete it to start as a new voter")]
    VoterFile {
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The saved votes are from a cluster with another key or label, or from another member. The
    /// file is unchanged.
    #[error(
        "the votes in {path} were saved with another key, label or ID; restore that setting. \
         To replace a key, start once with the new key first and the old key second. Delete the \
         file only if this member is moving to another cluster"
    )]
    ForeignVotes {
        /// The path of the file.
        path: PathBuf,
    },
}
