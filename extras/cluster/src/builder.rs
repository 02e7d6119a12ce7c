//! The [`Builder`], which starts a `swim-tokio` member and extends it with the layers.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::layer::Layer;
use swim_protocol::storage::Growable;
use swim_tokio::encryption::{EncryptionMode, KeyRing};
use swim_tokio::layer::LayerHandle;
use swim_tokio::net::{Network, Resolver, Seed, Transport};
use swim_tokio::{Config, NodeId, Runner};
use swim_views::ViewsConfig;

use crate::data_dir::{DataDirWriter, LoadedStateFile};
use crate::handle::Swim;
use crate::lock::NonPoisoningMutex;
use crate::messages::{MIN_DATAGRAM_LEN, MessageDriver, SharedMessaging};
use crate::options::{BindError, EntryOptions, MessageOptions, Options};
use crate::random::RandomSource;
use crate::shared::{Shared, SharedState};
use crate::state::{Replica, StateDriver};
use crate::views::{ViewsDriver, Voting};

/// Configures and starts a member. Created by [`Swim::builder`].
#[derive(Debug)]
#[must_use = "a builder does nothing until `start` is called"]
pub struct Builder {
    base: swim_tokio::Builder,
    options: Options,
    entries: Vec<(String, Option<Vec<u8>>)>,
}

/// # Starting a member
impl Swim {
    /// See [`swim_tokio::Swim::builder`].
    pub fn builder(name: &str) -> Builder {
        Builder::new(swim_tokio::Swim::builder(name), Some(NodeId::from_name(name)))
    }
}

/// Returns a builder for a member without a name or tags, whose ID is random.
impl Default for Builder {
    fn default() -> Self {
        Self::new(swim_tokio::Builder::default(), None)
    }
}

/// Defines methods that call the method of the same name of [`swim_tokio::Builder`].
macro_rules! forward {
    ($($method:ident($($argument:ident: $type:ty),*);)*) => {$(
        #[doc = concat!("See [`swim_tokio::Builder::", stringify!($method), "`].")]
        pub fn $method(self, $($argument: $type),*) -> Self {
            Self { base: self.base.$method($($argument),*), ..self }
        }
    )*};
}

/// # Membership
impl Builder {
    forward! {
        tag(key: &str, value: &str);
        metadata(metadata: impl Into<Vec<u8>>);
        bind(address: impl ToSocketAddrs);
        advertise(address: SocketAddr);
        allow(networks: impl IntoIterator<Item = Network>);
        transport(transport: Transport);
        keys(keys: KeyRing);
        keys_with_mode(keys: KeyRing, mode: EncryptionMode);
        join(seed: impl Into<Seed>);
        join_all(seeds: impl IntoIterator<Item = impl Into<Seed>>);
        join_timeout(timeout: Duration);
        resolver(resolver: Resolver);
        resolve_timeout(timeout: Duration);
        config(config: Config);
        max_members(count: usize);
    }

    #[cfg(feature = "testing")]
    forward! { deterministic(seed: u64, now: std::time::SystemTime); }

    /// See [`swim_tokio::Builder::id`].
    pub fn id(mut self, id: NodeId) -> Self {
        self.options.id = Some(id);
        Self { base: self.base.id(id), ..self }
    }

    /// See [`swim_tokio::Builder::subscriber_capacity`]. The limit also applies to the subscribers
    /// of [messages](Swim::messages).
    pub fn subscriber_capacity(mut self, count: usize) -> Self {
        self.options.subscriber_capacity = count;
        Self { base: self.base.subscriber_capacity(count), ..self }
    }
}

/// # Layers
impl Builder {
    /// Sets the memory limits and timeouts for messages between members. Default: enabled.
    ///
    /// `None` disables messaging. This member then does not send, forward or receive messages, and
    /// announces that to the other members.
    pub fn message_options(mut self, options: Option<MessageOptions>) -> Self {
        self.options.messages = options;
        self
    }

    /// Sets the size limits for per-node state entries. Default: enabled.
    ///
    /// `None` disables both state entries and the KV store. This member then neither publishes nor
    /// receives them.
    pub fn entry_options(mut self, options: Option<EntryOptions>) -> Self {
        self.options.entries = options;
        self
    }

    /// Sets an initial [state entry](Swim::entries) for this member. Other members receive all
    /// initial entries atomically.
    pub fn entry(mut self, key: &str, value: impl AsRef<[u8]>) -> Self {
        self.entries.push((key.to_owned(), Some(value.as_ref().to_vec())));
        self
    }

    /// Enables [consistent views and leases](crate::views). Views require [`keys`](Self::keys), and
    /// a voter also requires a [`data_dir`](Self::data_dir).
    pub fn views(mut self, voting: Voting) -> Self {
        self.options.views.get_or_insert_default().may_vote = voting == Voting::Voter;
        self
    }

    /// Like [`views`](Self::views), but with all of their settings.
    pub fn views_config(mut self, config: ViewsConfig) -> Self {
        self.options.views = Some(config);
        self
    }

    /// Runs a protocol of your own beside this crate's layers, whose packets are sent first. See
    /// [`swim_tokio::Builder::add_layer`].
    pub fn add_layer<L>(&mut self, layer: L) -> LayerHandle<L>
    where
        L: Layer<SocketAddr, Growable> + Send + 'static,
    {
        self.base.add_layer(layer)
    }
}

/// # Persistence
impl Builder {
    /// Sets the directory in which the member persists its state across restarts. The member must
    /// have a name or an [ID](Self::id). Default: nothing is saved.
    ///
    /// One file holds the epoch and up to 100,000 known members, so a restarted member can rejoin
    /// without seeds if any of those members is still running. A second file holds the KV store, so
    /// that values survive a restart of the whole cluster. State entries are not saved, so set them
    /// again on every start.
    ///
    /// Members can share a directory, because each ID has its own files. Since the KV store belongs
    /// to the cluster, a member also loads a newer KV file that another ID saved with the same
    /// cluster label and encryption key. A file that is corrupt or belongs to another cluster is
    /// moved aside and reported by
    /// [`Diagnostics::data_error`](crate::diagnostics::Diagnostics::data_error).
    pub fn data_dir(mut self, directory: impl Into<PathBuf>) -> Self {
        self.options.data_dir = Some(directory.into());
        self
    }

    /// Sets the minimum interval between writes to the files in the data directory. The interval
    /// grows by 50 µs for each member in the state file, so large clusters write less often.
    /// Default: 5 s.
    pub fn data_interval(mut self, interval: Duration) -> Self {
        self.options.data_interval = interval;
        self
    }
}

/// # Starting
impl Builder {
    /// See [`swim_tokio::Builder::start`].
    ///
    /// # Errors
    ///
    /// Returns a [`BindError`] if the address cannot be bound, the data directory is unusable, or a
    /// setting is invalid. No socket is left open.
    pub async fn start(self) -> Result<Swim, BindError> {
        let (swim, runner) = self.build().await?;
        tokio::spawn(runner.run());
        Ok(swim)
    }

    /// See [`swim_tokio::Builder::build`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`start`](Self::start).
    pub async fn build(self) -> Result<(Swim, Runner), BindError> {
        let Self { base, options, entries } = self;
        // Bind first, so that a second process with this port fails before it touches the files of
        // the running one.
        let mut base = base.capabilities(options.capabilities()).open_socket().await?;
        let saved = LoadedStateFile::read(&options).await?;
        if let Some(saved) = &saved {
            base = saved.resume(base);
        }
        let (base, mut runner) = base.build().await?;
        let swim = extend(base, &mut runner, &options, saved).await?;
        if !entries.is_empty()
            && let Some(mut replica) = swim.shared.table.lock_replica()
        {
            replica.set_initial_entries(&entries)?;
        }
        Ok((swim, runner))
    }

    pub(crate) fn new(base: swim_tokio::Builder, id: Option<NodeId>) -> Self {
        Self { base, options: Options::new(id), entries: Vec::new() }
    }
}

/// Creates the layers from the node of `runner`, and adds them to it.
async fn extend(
    base: swim_tokio::Swim,
    runner: &mut Runner,
    options: &Options,
    saved: Option<LoadedStateFile>,
) -> Result<Swim, BindError> {
    let member = runner.context();
    let node = member.node();
    let has_logs = options.messages.is_some() || options.entries.is_some();
    if has_logs && node.config().max_datagram_len < MIN_DATAGRAM_LEN {
        return Err(BindError::DatagramTooShort);
    }
    let clock = member.clock();
    // The seed is inverted, so that the layers do not repeat the random numbers of the node. With
    // the time, a process that restarts with the same seed still writes logs of its own.
    let started_at = clock.unix_time().as_micros() as u64;
    let random = RandomSource::new(member.test_seed().map(|seed| !seed ^ started_at));
    let views = ViewsDriver::start(options, &member, &random).await?;
    let table = SharedState::new(clock);
    let replica = Replica::new(options, node, &random, &table);
    let shared = Arc::new(Shared {
        clock,
        table: Arc::new(table.with_replica(replica)),
        views: views.as_ref().map(|views| Arc::clone(&views.shared)),
        messaging: SharedMessaging::new(options, random),
        counters: NonPoisoningMutex::default(),
        data_error: NonPoisoningMutex::default(),
    });
    let data_writer = match saved {
        Some(saved) => Some(DataDirWriter::start(saved, node, Arc::clone(&shared), options).await?),
        None => None,
    };
    let messages = MessageDriver::new(options, node, &shared);

    // Views come first, so that large messages cannot delay a lease renewal.
    let views_driver = views.map(|views| runner.extend(views));
    if let Some(messages) = messages {
        shared.messaging.driver.get_or_init(|| runner.extend(messages));
    }
    let state_driver = runner.extend(StateDriver::new(Arc::clone(&shared), data_writer));
    Ok(Swim { base, shared, state_driver, views_driver })
}
