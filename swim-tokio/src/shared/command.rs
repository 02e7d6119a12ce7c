//! Commands that handles send to the runner.

use std::net::SocketAddr;
use std::time::Duration;

#[cfg(feature = "crypto")]
use swim_protocol::encryption::{EncryptionMode, KeyId, KeyRing, NonceParams};
use swim_protocol::error::{MetadataTooLong, RemoveError, SleepError, TagsError};
use swim_protocol::health::Monitor;
use swim_protocol::{NodeId, Stats};
use tokio::sync::{mpsc, oneshot, watch};

use crate::messages::MessageCommand;
use crate::seeds::{PendingJoin, Seed};
use crate::state::StateCommand;
use crate::views::ViewsCommand;

use super::{Closed, MonitorError};

/// The capacity of the command channel. Handles wait while the channel is full.
pub(crate) const MAX_COMMANDS: usize = 64;

/// The channel for a command's result. The runner replies once the command's effect is visible to
/// handles.
pub(crate) type Reply<T> = oneshot::Sender<T>;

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

    Messages(MessageCommand),
    State(StateCommand),
    Views(ViewsCommand),
}

impl From<MessageCommand> for Command {
    fn from(command: MessageCommand) -> Self {
        Self::Messages(command)
    }
}

impl From<StateCommand> for Command {
    fn from(command: StateCommand) -> Self {
        Self::State(command)
    }
}

impl From<ViewsCommand> for Command {
    fn from(command: ViewsCommand) -> Self {
        Self::Views(command)
    }
}

/// Sends a command to the runner and waits for its result.
pub(crate) async fn call_runner<T, C: Into<Command>>(
    commands: &mpsc::Sender<Command>,
    command: impl FnOnce(Reply<T>) -> C,
) -> Result<T, Closed> {
    let (reply, result) = oneshot::channel();
    commands.send(command(reply).into()).await.map_err(|_| Closed)?;
    result.await.map_err(|_| Closed)
}
