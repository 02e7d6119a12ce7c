//! Messages, replicated state, leases and a data directory on top of [`swim_tokio`].
//!
//! This crate has the API of `swim-tokio`, and its [`Swim`], [`Builder`] and [`Options`] add the
//! features below. It uses only the public API of `swim-tokio`: see [`swim_tokio::extension`].
//!
//! # Messages
//!
//! Members can send each other arbitrary bytes, by default up to 4 MiB
//! per message including its name and a short header:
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
//! Use [`Options::messages`] to set the memory limits and timeouts, or to disable messaging. A
//! member forwards messages to other members even if it has no subscribers itself.
//!
//! # Per-node state and the key-value store
//!
//! There are two ways to share data:
//!
//! - [`Entries`] hold per-node state. Each member publishes its own entries, all other members can
//!   read them, and they disappear with the member. [`Options::entries`] sets the size limits.
//! - [`KvStore`] holds cluster-wide values that outlive the member that wrote them. Any member can
//!   write any key, and the last writer wins.
//!
//! [`Entries`]: state::Entries
//! [`KvStore`]: state::KvStore
//! [`Message::Bytes`]: messages::Message::Bytes
//! [`Message::Direct`]: messages::Message::Direct
//! [`Message::Event`]: messages::Message::Event
//! [`Message::Missed`]: messages::Message::Missed
//! [`Message::Query`]: messages::Message::Query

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
mod runner;
mod shared;
pub mod state;
#[cfg(feature = "testing")]
pub mod testing;
pub mod views;
mod watch;

pub use builder::{Builder, bind};
pub use disk::{key_file, private_file};
pub use handle::Swim;
pub use options::Options;
pub use shared::mailbox;
pub use swim_tokio::{
    Changes, Config, DisplayName, Event, Events, Incarnation, Label, MAX_MONITORS, MemberInfo,
    MemberWatch, Monitor, NodeId, Runner, Status, Tags, TagsBuf, Update, Watch, WatchIter,
    encryption, net, swim_protocol,
};
pub use watch::derived_watch::DerivedList;

/// The settings within [`Options`].
pub mod config {
    pub use crate::options::{EntryOptions, MessageOptions};
    pub use swim_tokio::config::*;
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
