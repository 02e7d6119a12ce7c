//! Commands that handles send to the runner.

use std::net::SocketAddr;
use std::time::Duration;

#[cfg(feature = "crypto")]
use swim_protocol::{EncryptionMode, KeyId, KeyRing, NonceParams};
use swim_protocol::{MetadataTooLong, Monitor, NodeId, RemoveError, SleepError, Stats, TagsError};
use tokio::sync::{mpsc, oneshot, watch};

use crate::seeds::{PendingJoin, Seed};

use super::{Closed, MonitorError};
#[cfg(feature = "state")]
use super::{EntryError, KvError};
#[cfg(feature = "messages")]
use {super::Query, super::SendError, swim_messages::PayloadKind};

/// The capacity of the command channel. Handles wait while the channel is full.
pub(crate) const MAX_COMMANDS: usize = 64;

/// The channel for a command's result. The runner replies once the command's effect is visible to
/// handles.
pub(crate) type Reply<T> = oneshot::Sender<T>;

/// Receives the delivery result of a direct message. Dropping the receiver early cancels the
/// message.
#[cfg(feature = "messages")]
pub(crate) type Delivery = oneshot::Receiver<Result<(), SendError>>;

#[derive(Debug)]
pub(crate) enum Command {
    /// Contacts the seeds until the returned `PendingJoin` is dropped, or indefinitely if
    /// `is_persistent` is set.
    Join {
        seeds: Vec<Seed>,
        is_persistent: bool,
        reply: Reply<PendingJoin>,
    },
    /// Starts leaving the cluster. Replies with the leave count to wait for: the leave is complete
    /// when `LeaveState::count` reaches it.
    Leave(Reply<u64>),
    Rejoin(Reply<()>),
    ProbeNow(NodeId, Reply<()>),
    Monitor(NodeId, Duration, Reply<Result<watch::Receiver<Monitor>, MonitorError>>),
    Remove(NodeId, Reply<Result<(), RemoveError>>),
    Sleep(Duration, Reply<Result<(), SleepError>>),
    Wake(Reply<()>),
    ShutDown(Reply<()>),

    Advertise(SocketAddr, Reply<()>),
    SetMetadata(Vec<u8>, Reply<Result<(), MetadataTooLong>>),
    /// Sets a tag, or removes it if `value` is `None`. Replies `true` if a tag was removed.
    SetTag {
        key: String,
        value: Option<String>,
        reply: Reply<Result<bool, TagsError>>,
    },
    #[cfg(feature = "crypto")]
    SetKeys(KeyRing, EncryptionMode, NonceParams, Reply<Result<(), MetadataTooLong>>),
    #[cfg(feature = "crypto")]
    KeyIds(Reply<Vec<KeyId>>),

    Rtts(Vec<NodeId>, Reply<Vec<Option<Duration>>>),
    Stats(Reply<Stats>),
    RecordDecisions(Reply<()>),

    #[cfg(feature = "messages")]
    Broadcast(PayloadKind, Vec<u8>, Reply<Result<(), SendError>>),
    #[cfg(feature = "messages")]
    Send {
        to: NodeId,
        kind: PayloadKind,
        message: Vec<u8>,
        /// Overrides [`MessageOptions::timeout`](crate::MessageOptions::timeout) for this message.
        timeout: Option<Duration>,
        reply: Reply<Result<Delivery, SendError>>,
    },
    /// Queues the encoded response to a query, without waiting for its delivery.
    #[cfg(feature = "messages")]
    Respond(NodeId, Vec<u8>, Reply<Result<(), SendError>>),
    /// Sends a query with sequence number `seq` to all members that match the filter.
    #[cfg(feature = "messages")]
    Query {
        seq: u32,
        filter: String,
        request: Vec<u8>,
        reply: Reply<Result<Query, SendError>>,
    },
    #[cfg(feature = "messages")]
    MessageStats(Reply<Result<swim_messages::Stats, SendError>>),

    /// Sets local state entries, and removes those whose value is `None`. If `ttl` is set, the
    /// entries expire after that time.
    #[cfg(feature = "state")]
    UpdateEntries {
        changes: Vec<(String, Option<Vec<u8>>)>,
        ttl: Option<Duration>,
        reply: Reply<Result<(), EntryError>>,
    },
    /// Sets values in the KV store, and deletes the keys whose value is `None`.
    #[cfg(feature = "state")]
    UpdateKv {
        changes: Vec<(String, Option<Vec<u8>>)>,
        reply: Reply<Result<(), KvError>>,
    },
    #[cfg(feature = "state")]
    UpdateKvDurably {
        changes: Vec<(String, Option<Vec<u8>>)>,
        reply: Reply<Result<swim_state::WriteId, KvError>>,
    },
    /// Records that the application is waiting for the initial state sync. Replies `true` if that
    /// sync is already complete.
    #[cfg(feature = "state")]
    AwaitSynchronization(Reply<bool>),
    #[cfg(feature = "state")]
    Bootstrap(Reply<Result<(), KvError>>),
    #[cfg(feature = "views")]
    BootstrapViews(swim_views::BootstrapMode, Reply<Result<u64, swim_views::BootstrapError>>),
}

/// Sends a command to the runner and waits for its result.
pub(crate) async fn call_runner<T>(
    commands: &mpsc::Sender<Command>,
    command: impl FnOnce(Reply<T>) -> Command,
) -> Result<T, Closed> {
    let (reply, result) = oneshot::channel();
    commands.send(command(reply)).await.map_err(|_| Closed)?;
    result.await.map_err(|_| Closed)
}
