//! Starts a `swim-tokio` member and attaches the layers to it.

use std::mem;
use std::net::ToSocketAddrs;
use std::sync::{Arc, OnceLock};

use swim_tokio::encryption::KeyRing;
use swim_tokio::net::{Seed, Transport};
use swim_tokio::{Config, Runner};

use crate::data_dir::{DataDirWriter, LoadedStateFile};
use crate::handle::Swim;
use crate::lock::NonPoisoningMutex;
use crate::messages::{self, MessageDriver, SharedMessaging};
use crate::options::{BindError, Options};
use crate::random::RandomSource;
use crate::runner::Layers;
use crate::shared::{Shared, SharedState};
use crate::state::{self, Replica, StateDriver};
use crate::views::{self, ViewsDriver};

/// Configures and starts a member. Created by [`Swim::builder`], or from a [`swim_tokio::Builder`].
#[derive(Debug)]
#[must_use = "a builder does nothing until `start` is called"]
pub struct Builder {
    base: swim_tokio::Builder,
    /// The options of the layers. Those of the membership protocol are in `base`.
    options: Options,
    entries: Vec<(String, Option<Vec<u8>>)>,
}

impl Swim {
    /// See [`swim_tokio::Swim::builder`].
    pub fn builder(name: &str) -> Builder {
        swim_tokio::Swim::builder(name).into()
    }
}

impl From<swim_tokio::Builder> for Builder {
    fn from(base: swim_tokio::Builder) -> Self {
        Self { base, options: Options::new(([0, 0, 0, 0], 0).into()), entries: Vec::new() }
    }
}

macro_rules! forward {
    ($($method:ident($($argument:ident: $type:ty),*);)*) => {$(
        #[doc = concat!("See [`swim_tokio::Builder::", stringify!($method), "`].")]
        pub fn $method(self, $($argument: $type),*) -> Self {
            Self { base: self.base.$method($($argument),*), ..self }
        }
    )*};
}

impl Builder {
    forward! {
        tag(key: &str, value: &str);
        bind(address: impl ToSocketAddrs);
        join(seed: impl Into<Seed>);
        join_all(seeds: impl IntoIterator<Item = impl Into<Seed>>);
        transport(transport: Transport);
        keys(keys: KeyRing);
        config(config: Config);
    }

    #[cfg(feature = "testing")]
    forward! { deterministic(seed: u64, now: std::time::SystemTime); }

    /// Sets an initial [state entry](Swim::entries) for this member. Other members receive all
    /// initial entries atomically.
    pub fn entry(mut self, key: &str, value: impl AsRef<[u8]>) -> Self {
        self.entries.push((key.to_owned(), Some(value.as_ref().to_vec())));
        self
    }

    /// Sets the directory in which the member persists its state across restarts. See
    /// [`Options::data_dir`].
    ///
    /// The KV store is persisted. State entries are not, so the application must set them again on
    /// every start.
    pub fn data_dir(mut self, directory: impl Into<std::path::PathBuf>) -> Self {
        self.options.data_dir = Some(directory.into());
        self
    }

    /// Enables [consistent views and leases](crate::views). Views require [`keys`](Self::keys), and
    /// a voter also requires a [`data_dir`](Self::data_dir). See [`Options::views`] for more
    /// settings.
    pub fn views(mut self, voting: crate::views::Voting) -> Self {
        self.options.views.get_or_insert_default().may_vote = voting == crate::views::Voting::Voter;
        self
    }

    /// See [`swim_tokio::Builder::options`].
    pub fn options(mut self, change: impl FnOnce(&mut Options)) -> Self {
        self.base = self.base.options(|base| {
            mem::swap(base, &mut self.options.base);
            change(&mut self.options);
            mem::swap(base, &mut self.options.base);
        });
        self
    }

    /// See [`swim_tokio::Builder::start`].
    ///
    /// # Errors
    ///
    /// Returns the errors of [`bind`].
    pub async fn start(self) -> Result<Swim, BindError> {
        let (swim, runner) = self.build().await?;
        tokio::spawn(runner.run());
        Ok(swim)
    }

    /// See [`swim_tokio::Builder::build`].
    ///
    /// # Errors
    ///
    /// Returns the errors of [`bind`].
    pub async fn build(self) -> Result<(Swim, Runner), BindError> {
        let Self { base, mut options, entries } = self;
        let base = base.options(|base| options.base.clone_from(base));
        let saved = prepare(&mut options).await?;
        let (base, mut runner) = base.options(|it| it.clone_from(&options)).build().await?;
        let swim = attach(base, &mut runner, &options, saved).await?;
        if !entries.is_empty()
            && let Some(mut replica) = swim.shared.table.lock_replica()
        {
            replica.set_initial_entries(&entries)?;
        }
        Ok((swim, runner))
    }
}

/// Like [`swim_tokio::bind`], but the member also runs the layers.
///
/// # Errors
///
/// Returns a [`BindError`] if the address cannot be bound, the data directory is unusable, or an
/// option is invalid. No socket is left open.
pub async fn bind(mut options: Options) -> Result<(Swim, Runner), BindError> {
    let saved = prepare(&mut options).await?;
    let (base, mut runner) = swim_tokio::bind(options.base.clone()).await?;
    Ok((attach(base, &mut runner, &options, saved).await?, runner))
}

/// Reads the state file, and completes the node's identity in `options`. The capability bits are
/// part of it, because adding them later would raise the incarnation that has already been saved.
async fn prepare(options: &mut Options) -> Result<Option<LoadedStateFile>, BindError> {
    let saved = LoadedStateFile::read(options).await?;
    if let Some(saved) = &saved {
        saved.restore(options);
    }
    options.base.capabilities |= messages::capabilities(options)
        | state::capabilities(options)
        | views::capabilities(options);
    Ok(saved)
}

async fn attach(
    base: swim_tokio::Swim,
    runner: &mut Runner,
    options: &Options,
    saved: Option<LoadedStateFile>,
) -> Result<Swim, BindError> {
    let member = runner.context();
    let (node, clock) = (member.node(), member.clock());
    // The seed is inverted, so that the layers do not repeat the numbers of the node.
    let random = RandomSource::new(options.determinism.map(|it| !it.seed));
    let views = ViewsDriver::start(options, node, &random, clock).await?;
    let table = SharedState::new(clock);
    let replica = Replica::new(options, node, &random, &table);
    let shared = Arc::new(Shared {
        id: node.id(),
        clock,
        commands: OnceLock::new(),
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
    let state = StateDriver::new(Arc::clone(&shared.table));
    let layers = Layers { views, messages, state, data_writer, shared: Arc::clone(&shared) };
    let commands = shared.commands.get_or_init(|| runner.extend(layers)).clone();
    Ok(Swim { base, shared, commands })
}
