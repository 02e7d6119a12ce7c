//! The components of a running agent. `sources` produces events, `feed` publishes them to clients,
//! and `handlers` runs commands for them.

mod access_tokens;
mod advertise_address;
mod background_writer;
mod builtin_queries;
mod coordinate_cache;
mod data_dir;
pub mod dns;
mod encryption_args;
mod event_printer;
mod fd_budget;
mod feed;
mod handlers;
mod health_transition_times;
mod keys;
mod leader_campaigns;
mod outages;
mod persistent_map;
mod phi_monitors;
pub mod poll_interval;
mod query_reply;
mod saved_data;
mod saved_seeds;
mod saved_state_entries;
mod saved_tags;
mod services;
pub mod shutdown;
mod snapshot_map;
pub mod sockets;
pub mod sources;
mod state_space;
pub mod stats;
mod suspend_detector;
mod views_args;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use swim_cluster::Cluster;
use swim_cluster::services::Catalog;
use swim_tokio::MemberInfo;
use swim_transports::TcpDiagnostics;
use tokio::sync::mpsc;

pub use access_tokens::{Access, AccessTokens};
pub use advertise_address::{AdvertiseAddress, refresh_advertised_address};
pub use builtin_queries::{PING_QUERY, RTT_QUERY, Responder, UNKNOWN_QUERY_RESPONSE};
pub use coordinate_cache::{CoordinateCache, Coordinates};
pub use data_dir::{AcceptedKeys, ClusterIdentity, DataDir, DataDirArgs, Owner};
pub use dns::DnsArgs;
pub use encryption_args::EncryptionArgs;
pub use event_printer::EventPrinter;
pub use fd_budget::ListenerConnectionLimits;
pub use feed::member_history::{HistoryEntry, HistoryEvent};
pub use feed::{EventFeed, INITIAL_SYNC_TIMEOUT};
#[cfg(target_os = "linux")]
pub use handlers::program_name::without_arguments;
pub use handlers::{HandlerArgs, Handlers, MAX_ENV_VAR_LEN, kill_all_commands};
pub use health_transition_times::HealthTransitionTimes;
pub use keys::{
    DepartedMember, KEYS_QUERY, KEYS_RESERVED_ERROR, KeyRequest, KeyResponse, KeyRotationStep,
    KeyStore, fetch_missed_keys_on_rejoin, parse_key_id,
};
pub use leader_campaigns::{CampaignState, Campaigns};
pub use outages::{LossCause, LostInstance, LostMember, Outages};
pub use persistent_map::{ChangeError, ChangeSet};
pub use phi_monitors::{MonitorArgs, PhiMonitors};
pub use query_reply::Requester;
pub use saved_data::{Configured, SavedData, plain_entries};
pub use saved_seeds::SavedSeeds;
pub use saved_state_entries::{SavedEntry, SavedStateEntries};
pub use saved_tags::{SavedTags, TagChange, Tags};
pub use services::definition::{self, ServiceDefinition};
pub use services::{
    LocalServices, SERVICE_KEY_PREFIX, ServiceArgs, ServiceEdit, ServiceFilter, ServiceSelector,
    ServiceWithInitialChecks,
};
pub use sources::EventSources;
pub use state_space::MAINTENANCE_REASON_PREFIX;
pub use state_space::{StateEntry, StateSpace};
pub use suspend_detector::SuspendDetector;
pub use views_args::{ViewsArgs, disk_error, log_view_status};

/// A handle to a running agent. Clones share the same state.
#[derive(Clone)]
pub struct Agent {
    pub swim: Cluster,
    pub catalog: Catalog,
    pub feed: EventFeed,
    pub keys: KeyStore,
    pub tags: SavedTags,
    pub state: SavedStateEntries,
    pub services: LocalServices,
    pub space: StateSpace,
    pub seeds: SavedSeeds,
    pub outages: Outages,
    pub health_transitions: HealthTransitionTimes,
    pub stats: stats::StatsRecorder,
    pub handlers: Handlers,
    pub responder: Responder,
    pub monitors: PhiMonitors,
    pub campaigns: Campaigns,
    /// `None` without `--coordinates`.
    pub coordinates: Option<CoordinateCache>,
    /// `None` with `--transport udp`.
    pub tcp: Option<TcpDiagnostics>,
    /// Sending on this channel asks the agent to leave the cluster.
    pub leave: mpsc::Sender<()>,
    pub label: Arc<str>,
    pub also_accept_label: Option<Arc<str>>,
    /// Whether `--allow` is set.
    pub has_allow_list: bool,
    /// The TCP address of the control interface, if `--http` is set.
    pub http: Option<SocketAddr>,
    /// The bearer tokens, one of which TCP clients must present.
    pub token: Option<AccessTokens>,
}

/// Returns whether only an explicit request may remove a member. A withheld suspect is not such a
/// member, because it is in fact presumed dead.
pub fn may_be_restarting(member: &MemberInfo) -> bool {
    member.status.is_live() && (member.asleep || !member.withheld)
}

/// Locks a mutex and ignores poisoning, because the guarded data is valid after every change.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
