//! The parts of a running agent. `sources` notices what happens, `feed` keeps it for clients, and
//! `handlers` runs commands for it.

mod address;
mod campaigns;
pub mod dns;
mod feed;
mod file_budget;
mod file_writer;
mod handlers;
mod keys;
mod monitors;
mod printer;
mod saved;
mod saved_state;
mod saved_tags;
mod service_times;
mod services;
pub mod sockets;
pub mod sources;
pub mod stats;
pub mod stop;
mod views;
mod wakeups;

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use swim_services::Catalog;
use swim_tokio::Swim;
use tokio::sync::mpsc;

use crate::client::token::SharedToken;
pub use address::{Advertise, follow_name};
pub use campaigns::{Campaigns, Standing};
pub use dns::DnsArgs;
pub use feed::history::{HistoryEntry, Step};
pub use feed::{Feed, START_TIME};
pub use file_budget::FileBudget;
pub use handlers::{HandlerArgs, Handlers, VARIABLE_LEN_MAX};
pub use keys::KeySource;
pub use monitors::{MonitorArgs, Monitors};
pub use printer::Printer;
pub use saved::{Change, ChangeError};
pub use saved_state::{SavedEntry, SavedState};
pub use saved_tags::{SavedTags, TagChange, Tags};
pub use service_times::ServiceTimes;
pub use services::definition::{self, Definition};
pub use services::{Edit, PAUSED, SERVICES, Selection, ServiceArgs, Services};
pub use sources::Sources;
pub use swim_answers::shown::is_shown;
pub use swim_answers::{
    Absent, Answers, HeldKeys, KEYS, KeyRequest, KeyStep, KeyStore, RESERVED, ROUND_TRIP, UNKNOWN,
    fetch_after_returns, id_of, key_store, parse_bind, shown,
};
pub use views::{ViewsArgs, disk_problem, log_view_status};
pub use wakeups::Wakeups;

/// A running agent. Clones share it.
#[derive(Clone)]
pub struct Agent {
    pub swim: Swim,
    pub catalog: Catalog,
    pub feed: Feed,
    pub keys: KeyStore,
    pub tags: SavedTags,
    pub state: SavedState,
    pub services: Services,
    pub service_times: ServiceTimes,
    pub stats: stats::StatsRecorder,
    pub handlers: Handlers,
    pub monitors: Monitors,
    pub campaigns: Campaigns,
    /// Receives requests to leave the cluster.
    pub leave: mpsc::Sender<()>,
    /// The address on which it takes commands over TCP.
    pub http: Option<SocketAddr>,
    /// The token that clients there need.
    pub token: Option<SharedToken>,
}

/// The content of all locks here is valid after every change.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
