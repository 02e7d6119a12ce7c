//! Commands from handles to the runner.

use std::net::SocketAddr;
use std::time::Duration;

#[cfg(feature = "crypto")]
use swim_protocol::{EncryptionMode, KeyId, KeyRing, Nonces};
use swim_protocol::{MetadataTooLong, Monitor, NodeId, RemoveError, SleepError, Stats, TagsError};
use tokio::sync::{mpsc, oneshot, watch};

use crate::seeds::{JoinCall, Seed};

use super::{Closed, MonitorError};
#[cfg(feature = "state")]
use super::{EntryError, ValueError};
#[cfg(feature = "messages")]
use {super::Query, super::SendError, swim_messages::Kind};

/// Commands that wait for the runner. Handles wait until there is room.
pub(crate) const COMMANDS_MAX: usize = 64;

/// Gets the result of a command, when its effect is visible in the view.
pub(crate) type Reply<T> = oneshot::Sender<T>;

/// Gets the end of a message to one member. If it is dropped before, the message is taken back.
#[cfg(feature = "messages")]
pub(crate) type Delivery = oneshot::Receiver<Result<(), SendError>>;

#[derive(Debug)]
pub(crate) enum Command {
    /// Contacts seeds while the returned call exists, or also later if they `are_kept`.
    Join {
        seeds: Vec<Seed>,
        are_kept: bool,
        reply: Reply<JoinCall>,
    },
    /// Returns the number of the leave to wait for.
    Leave(Reply<u64>),
    Rejoin(Reply<()>),
    Check(NodeId, Reply<()>),
    Monitor(NodeId, Duration, Reply<Result<watch::Receiver<Monitor>, MonitorError>>),
    Remove(NodeId, Reply<Result<(), RemoveError>>),
    Sleep(Duration, Reply<Result<(), SleepError>>),
    Wake(Reply<()>),
    ShutDown(Reply<()>),

    Advertise(SocketAddr, Reply<()>),
    SetMetadata(Vec<u8>, Reply<Result<(), MetadataTooLong>>),
    /// No value removes the tag. Returns whether it was there.
    SetTag {
        key: String,
        value: Option<String>,
        reply: Reply<Result<bool, TagsError>>,
    },
    #[cfg(feature = "crypto")]
    SetKeys(KeyRing, EncryptionMode, Nonces, Reply<Result<(), MetadataTooLong>>),
    #[cfg(feature = "crypto")]
    KeyIds(Reply<Vec<KeyId>>),

    RoundTrips(Vec<NodeId>, Reply<Vec<Option<Duration>>>),
    Stats(Reply<Stats>),
    KeepDecisions(Reply<()>),

    #[cfg(feature = "messages")]
    Broadcast(Kind, Vec<u8>, Reply<Result<(), SendError>>),
    #[cfg(feature = "messages")]
    Send {
        to: NodeId,
        kind: Kind,
        message: Vec<u8>,
        /// Replaces [`MessageOptions::timeout`](crate::MessageOptions::timeout) for this message.
        timeout: Option<Duration>,
        reply: Reply<Result<Delivery, SendError>>,
    },
    /// Sends a question with this number to all members that the filter matches.
    #[cfg(feature = "messages")]
    Query {
        number: u32,
        filter: String,
        question: Vec<u8>,
        reply: Reply<Result<Query, SendError>>,
    },
    #[cfg(feature = "messages")]
    MessageStats(Reply<Result<swim_messages::Stats, SendError>>),

    /// Sets entries, and removes those without a value. With a `ttl`, they end after this time.
    #[cfg(feature = "state")]
    UpdateState {
        changes: Vec<(String, Option<Vec<u8>>)>,
        ttl: Option<Duration>,
        reply: Reply<Result<(), EntryError>>,
    },
    /// Sets values of the cluster, and removes those without bytes.
    #[cfg(feature = "state")]
    UpdateValues {
        changes: Vec<(String, Option<Vec<u8>>)>,
        reply: Reply<Result<(), ValueError>>,
    },
    #[cfg(feature = "state")]
    UpdateValuesDurably {
        changes: Vec<(String, Option<Vec<u8>>)>,
        reply: Reply<Result<swim_state::WriteId, ValueError>>,
    },
    /// Returns whether the member is synchronised.
    #[cfg(feature = "state")]
    AwaitSynchronisation(Reply<bool>),
    #[cfg(feature = "state")]
    Bootstrap(Reply<Result<(), ValueError>>),
    #[cfg(feature = "views")]
    BootstrapViews(swim_views::Bootstrap, Reply<Result<u64, swim_views::BootstrapError>>),
}

/// Has the runner carry out a command, and returns the result.
pub(crate) async fn call<T>(
    commands: &mpsc::Sender<Command>,
    command: impl FnOnce(Reply<T>) -> Command,
) -> Result<T, Closed> {
    let (reply, result) = oneshot::channel();
    commands.send(command(reply)).await.map_err(|_| Closed)?;
    result.await.map_err(|_| Closed)
}
