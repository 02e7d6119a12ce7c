//! The settings of the layers, and the errors that can occur at startup.

use std::error::Error as _;
use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io, iter};

use swim_messages::MIN_DATAGRAM_LEN;
use swim_protocol::Capabilities;
use thiserror::Error;

/// What the layers need to know of the settings in a [`Builder`](crate::Builder).
#[derive(Debug)]
pub(crate) struct Options {
    pub messages: Option<MessageOptions>,
    pub entries: Option<EntryOptions>,
    pub initial_entries: Vec<(String, Option<Vec<u8>>)>,
    pub views: Option<swim_views::ViewsConfig>,
    pub coordinates: bool,
    pub data_dir: Option<PathBuf>,
    pub data_interval: Duration,
    pub saves_peers: bool,
    pub former_id: Option<swim_protocol::NodeId>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            messages: Some(MessageOptions::default()),
            entries: Some(EntryOptions::default()),
            initial_entries: Vec::new(),
            views: None,
            coordinates: false,
            data_dir: None,
            data_interval: Duration::from_secs(5),
            saves_peers: true,
            former_id: None,
        }
    }
}

impl Options {
    /// Returns the capability bits of the enabled layers.
    pub(crate) fn capabilities(&self) -> Capabilities {
        self.messages.map_or(Capabilities::NONE, |_| swim_messages::CAPABILITY)
            | self.entries.map_or(Capabilities::NONE, |_| swim_state::Replica::CAPABILITY)
            | self.views.map_or(Capabilities::NONE, |_| swim_views::CAPABILITY)
            | if self.coordinates { swim_coordinates::CAPABILITY } else { Capabilities::NONE }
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

/// The memory limits and timeouts for messages. Members of the same cluster may use different
/// values. See [`Builder::message_options`](crate::Builder::message_options).
///
/// ```
/// use swim_cluster::config::MessageOptions;
/// use swim_cluster::Cluster;
///
/// // Messages of up to 64 MiB. Members with a lower limit miss the larger ones.
/// let messages =
///     MessageOptions::new().with_max_local_len(64 << 20).with_max_remote_len(256 << 20);
/// let member = swim_tokio::Swim::builder("db-1");
/// let builder = Cluster::builder(member).message_options(Some(messages));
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
    /// How long messages are retained for members that are partitioned. Maximum: 1 h. Default: 2
    /// min.
    pub retention: Duration,
    /// How long `Cluster::send` waits for an acknowledgment, and `Cluster::query` waits for
    /// responses. Default: 10 s.
    pub timeout: Duration,
    /// How many messages are queued for each subscriber before it gets `Message::Lagged`. Maximum:
    /// 2²⁰. Default: 1,024.
    pub subscriber_capacity: usize,
}

impl MessageOptions {
    /// Returns the defaults.
    pub const fn new() -> Self {
        Self {
            max_local_len: 4 << 20,
            max_remote_len: 16 << 20,
            retention: Duration::from_secs(120),
            timeout: Duration::from_secs(10),
            subscriber_capacity: 1_024,
        }
    }

    setters! {
        with_max_local_len(max_local_len: usize);
        with_max_remote_len(max_remote_len: usize);
        with_retention(retention: Duration);
        with_timeout(timeout: Duration);
        with_subscriber_capacity(subscriber_capacity: usize);
    }
}

impl Default for MessageOptions {
    fn default() -> Self {
        Self::new()
    }
}

/// The size limits for per-node state entries. See
/// [`Builder::entry_options`](crate::Builder::entry_options).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EntryOptions {
    /// The maximum total size of this member's entries, in bytes. Each entry counts as its key and
    /// value plus 8 bytes. Default: 1 MiB.
    ///
    /// This member also rejects a peer's entries if they exceed this limit or the default,
    /// whichever is larger. To raise the limit, raise it on all members.
    pub max_local_len: usize,
    /// The total memory for other members' entries, in bytes. Default: 64 MiB.
    ///
    /// Each entry is charged the length of its key and value plus 136 bytes of overhead. The
    /// replication logs can use the same amount of memory again.
    /// When the limit is reached, the entries of members that have died or left are dropped, and
    /// then those of the member that uses the most memory are rejected.
    pub max_remote_len: usize,
    /// How long a member without seeds waits before it bootstraps a new cluster. See
    /// [`Entries::wait_synchronized`](crate::state::Entries::wait_synchronized). Default: 3 s.
    ///
    /// The delay is needed because the member may be the restarted seed of a running cluster, whose
    /// members have yet to notice the restart. Only set the delay to zero in tests.
    pub bootstrap_delay: Duration,
    /// How long a graceful leave waits after the last change of an entry, so that other members can
    /// fetch it. Default: 500 ms.
    ///
    /// The leave waits up to 10 times as long for a member to confirm that change, and up to 40
    /// times as long while members are fetching it. If none has it by then, the leave fails with
    /// [`Unconfirmed`](swim_tokio::error::LeaveError::Unconfirmed). `stop_for` does the same.
    pub linger: Duration,
}

impl EntryOptions {
    /// Returns the defaults.
    pub const fn new() -> Self {
        Self {
            max_local_len: 1 << 20,
            max_remote_len: 64 << 20,
            bootstrap_delay: Duration::from_secs(3),
            linger: swim_state::ReplicaConfig::new().linger,
        }
    }

    setters! {
        with_max_local_len(max_local_len: usize);
        with_max_remote_len(max_remote_len: usize);
        with_bootstrap_delay(bootstrap_delay: Duration);
        with_linger(linger: Duration);
    }
}

impl Default for EntryOptions {
    fn default() -> Self {
        Self::new()
    }
}

/// The error returned when a member cannot be started. No socket is left open.
#[derive(Error)]
#[non_exhaustive]
pub enum StartError {
    /// The socket cannot be bound, or a setting of the membership protocol is invalid.
    #[error(transparent)]
    Base(#[from] swim_tokio::error::StartError),
    /// Messages or state are enabled, and datagrams are too short for their frames.
    #[error("messages and state need {MIN_DATAGRAM_LEN}-byte datagrams; raise `max_datagram_len`")]
    DatagramTooShort,
    /// An entry passed to [`Builder::entry`](crate::Builder::entry) was rejected.
    #[error("cannot set an initial entry")]
    Entry(#[source] crate::entry_error::EntryError),
    /// The data directory cannot be used because the path is invalid, permission was denied, or the
    /// member has neither a name nor an ID. A full or read-only disk is reported by
    /// [`Cluster::data_error`](crate::Cluster::data_error) instead.
    #[error("cannot save the state of this member in {directory}")]
    DataDir {
        /// The data directory.
        directory: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Views are enabled, but the other settings do not meet their requirements.
    #[error(transparent)]
    Views(#[from] swim_views::StartError),
    /// A member that may vote has no data directory.
    #[error("a voter must save its votes; set a data directory, or make this member a non-voter")]
    VoterWithoutDataDir,
    /// Another process is running a member with views that has the same name and the same data
    /// directory.
    #[error("{directory} is in use by another member with this name; stop that one first")]
    DataDirLocked {
        /// The data directory.
        directory: PathBuf,
    },
    /// A file in the data directory belongs to another user or to a later release, is damaged,
    /// or cannot be read. The file is unchanged.
    #[error("cannot use {path}")]
    SavedFile {
        /// The path of the file.
        path: PathBuf,
        /// The cause, and the remedy.
        source: crate::disk::saved_file::ReadError,
    },
    /// The file with the saved votes cannot be synced, or it is damaged and cannot be copied aside.
    #[error("cannot keep the votes in {path}; check the disk and its permissions")]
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
         To replace a key, start once with the new key first and the old key second. To replace \
         a label, start once with the new label, and also accept the old one. Delete the file \
         only if this member is moving to another cluster"
    )]
    ForeignVotes {
        /// The path of the file.
        path: PathBuf,
    },
}

/// Prints the message and its causes, because `main` reports an error with `Debug`.
impl fmt::Debug for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")?;
        for cause in iter::successors(self.source(), |&error| error.source()) {
            write!(f, ": {cause}")?;
        }
        Ok(())
    }
}
