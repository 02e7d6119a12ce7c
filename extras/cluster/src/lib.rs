//! Messages, replicated state, leases and a data directory for [`swim_tokio`].
//!
//! This crate's [`Swim`] and [`Builder`] have the methods of those in `swim-tokio`, and add the
//! features below. Members that use either crate can share a cluster.
//!
//! ```no_run
//! use swim_cluster::Swim;
//!
//! # async fn start() -> Result<(), Box<dyn std::error::Error>> {
//! let swim = Swim::builder("web-1").join("seed.example.org").start().await?;
//! swim.kv().set("flags/dark-mode", "on").await?;
//! swim.broadcast_event("deploy", "v2").await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Messages
//!
//! Members can send each other arbitrary bytes, by default up to 4 MiB per message including its
//! name and a short header:
//!
//! | Method | Recipients | Received as | Returns |
//! |---|---|---|---|
//! | [`Swim::broadcast`] | all members | [`Message::Bytes`] | immediately |
//! | [`Swim::broadcast_event`] | all members | [`Message::Event`] | immediately |
//! | [`Swim::send`] | one member | [`Message::Direct`] | on delivery |
//! | [`Swim::request`] | one member | [`Message::Query`] | with the response |
//! | [`Swim::query`] | selected by tags | [`Message::Query`] | immediately; responses follow |
//!
//! Each recipient gets a message once. It gets one sender's broadcasts in order, and separately
//! that sender's direct messages. Lost packets are retransmitted, and messages that can no longer
//! be retransmitted are reported as [`Message::Missed`]. Membership packets always take priority.
//!
//! [`Builder::message_options`] sets the memory limits and timeouts, or disables messaging. A
//! member forwards messages to other members even if it has no subscribers itself.
//!
//! # Per-node state and the key-value store
//!
//! There are two ways to share data:
//!
//! - [`Entries`] hold per-node state. Each member publishes its own entries, all other members can
//!   read them, and they disappear with the member. [`Builder::entry_options`] sets the limits.
//! - [`KvStore`] holds cluster-wide values that outlive the member that wrote them. Any member can
//!   write any key, and the last writer wins.
//!
//! # Leases
//!
//! A member list cannot decide which node is the leader, because both sides of a partition keep
//! running. The [`views`] module provides consistent views, and leases with fencing tokens.
//!
//! # Leaving
//!
//! Before a [leave](swim_tokio::Swim::leave) begins, the member waits half a second for recent
//! direct messages and responses, up to 5 s for other members to fetch its latest broadcast, and up
//! to 8 s for another member to receive its KV writes. If these times run out, it leaves without an
//! error. It does not wait for requests that the application has yet to answer. To drain them,
//! first remove the tag by which other members select this one.
//!
//! If views are enabled, all leases are marked as lost immediately. The leave starts once the
//! leases have been dropped or have expired, and waits up to 10 s for the cluster to agree on a
//! view without this member.
//!
//! # Files
//!
//! With [`Builder::data_dir`], a restarted member finds its cluster without seeds and keeps the KV
//! store. [`key_file`] reads encryption keys from a file, and checks its permissions.
//!
//! # Your own layer
//!
//! [`Builder::add_layer`] runs a protocol of your own beside these. See the [`layer`] module.
//!
//! # Cargo features
//!
//! - `testing`: the `testing` module, with an in-memory network for reproducible tests.
//! - `tracing`: logs membership events with the target `swim_tokio`, and problems with saved votes
//!   with the target `swim_cluster`.
//!
//! # Limits
//!
//! These limits add to [those of `swim-tokio`](swim_tokio#limits):
//!
//! | Resource | Limit | When exceeded | Counter |
//! |---|---|---|---|
//! | outgoing messages | [`MessageOptions::max_local_len`] per 5 s | [`SendError::Full`] | |
//! | incoming messages | [`MessageOptions::max_remote_len`] | the oldest are dropped | |
//! | a subscriber's queue | [`Builder::subscriber_capacity`], 16 MiB | [`Message::Lagged`] | |
//! | unacknowledged direct messages | 1,024; 512 per member | [`SendError::TooManyOpen`] | |
//! | key-value store | 1 MiB | [`KvError::Update`] | [`KvStats`] |
//! | responses waiting for capacity | 1,024 | [`SendError::TooManyOpen`] | `responses_dropped` |
//! | open queries | 1,024 | [`SendError::TooManyOpen`] | |
//!
//! [`Entries`]: state::Entries
//! [`KvError::Update`]: state::KvError::Update
//! [`KvStats`]: state::KvStats
//! [`KvStore`]: state::KvStore
//! [`Message::Bytes`]: messages::Message::Bytes
//! [`Message::Direct`]: messages::Message::Direct
//! [`Message::Event`]: messages::Message::Event
//! [`Message::Lagged`]: messages::Message::Lagged
//! [`Message::Missed`]: messages::Message::Missed
//! [`Message::Query`]: messages::Message::Query
//! [`MessageOptions::max_local_len`]: config::MessageOptions::max_local_len
//! [`MessageOptions::max_remote_len`]: config::MessageOptions::max_remote_len
//! [`SendError::Full`]: messages::SendError::Full
//! [`SendError::TooManyOpen`]: messages::SendError::TooManyOpen

#![cfg_attr(docsrs, feature(doc_cfg))]
#![forbid(unsafe_code)]
#![cfg_attr(not(test), warn(unreachable_pub))]

pub mod blocking;
mod builder;
mod data_dir;
mod disk;
mod handle;
mod lock;
pub mod messages;
mod options;
mod random;
mod shared;
pub mod state;
#[cfg(feature = "testing")]
pub mod testing;
pub mod views;
mod watch;

pub use builder::Builder;
pub use disk::{key_file, private_file};
pub use handle::Swim;
pub use shared::mailbox;
pub use swim_tokio::{
    Config, DeathCause, DisplayName, Event, Events, IdHolder, Incarnation, Label, Lifecycle,
    MAX_MONITORS, MemberInfo, Monitor, NodeId, Runner, Status, Tags, TagsBuf, Update, encryption,
    layer, net, swim_protocol,
};
pub use watch::change_tracking::Changes;
pub use watch::derived_watch::DerivedList;
pub use watch::member_watch::MemberWatch;
pub use watch::{Watch, WatchIter};

/// The settings of messages and state entries.
pub mod config {
    pub use crate::options::{EntryOptions, MessageOptions};
}

/// Counters, and the reasons for a member's decisions. See [`Swim::diagnostics`].
pub mod diagnostics {
    pub use crate::handle::{Diagnostics, LayerStats};
    pub use swim_tokio::diagnostics::*;
}

/// The errors of membership operations and of the data directory.
pub mod error {
    pub use crate::disk::data_error::DataError;
    pub use crate::options::BindError;
    pub use swim_tokio::error::*;
}

/// Compiles the code examples in the guides as doctests.
#[cfg(doctest)]
mod guides {
    #[doc = include_str!("../README.md")]
    struct CrateReadme;
    #[doc = include_str!("../../docs/consensus.md")]
    struct ConsensusGuide;
    #[doc = include_str!("../../docs/key-value.md")]
    struct KeyValueGuide;
    #[cfg(unix)]
    #[doc = include_str!("../../docs/layers.md")]
    struct LayersGuide;
}
