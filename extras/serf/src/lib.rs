//! A member of a HashiCorp Serf or Consul cluster, implemented as a sans-IO state machine.
//!
//! The cluster's existing agents need no changes, and see the process as an ordinary member.
//!
//! - [`Serf`] is the member. It detects failures, gossips membership changes, and sends and
//!   receives user events and queries. As a watchdog, it reports crashed processes to all members
//!   within a second. As a gateway, it mirrors the members of another cluster.
//! - The `socket` module (feature `tokio`) drives a [`Serf`] with UDP and TCP sockets.
//!
//! Interoperability has been tested with Serf 0.9.4 and with the 2026 release. Network coordinates
//! are neither sent nor read, so `serf rtt` does not work for these members.
//!
//! # Limits
//!
//! | resource | limit | when exceeded |
//! |---|---|---|
//! | members | `Settings::max_members` | the oldest dead member is reaped |
//! | name, tags | 255, 512 bytes | the member is ignored |
//! | incarnation increase | 2^20 | the update is ignored |
//! | Lamport time | 2^62, then steps of at most 2^32 | the message is ignored |
//! | push/pull state, compressed or not | 8 MiB, 2^20 values | the connection is closed |
//! | any other TCP request or response | 4 KiB | the connection is closed |
//! | decompressed packet | 4 KiB | the packet is ignored |
//! | user event, query or response | 1 400 bytes | the message is ignored |
//! | filters per query | 16 | the query is ignored |
//! | pings and relayed responses per packet | 1 of each | the rest are ignored |
//! | queued broadcasts | 1 024, of 1 100 bytes each | events are dropped before member updates |
//! | compiled regular expression in a query | 16 KiB | no member matches |
//! | events and queries kept for deduplication | 512 of each | older messages are ignored |
//! | outbound connections | 64 | no new connection is opened |
//! | inbound connections to `socket` | 16, for 10 s each | the oldest is closed |
//! | bytes buffered by all `socket` connections | 24 MiB | the largest connection is closed |
//! | deferred queries from unverified members | 64 | the oldest is dropped |
//!
//! # Cargo features
//!
//! - `tokio`: enables the `socket` module.
#![forbid(unsafe_code)]
#![cfg_attr(not(test), warn(unreachable_pub))]
#![deny(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used
)]
#![cfg_attr(
    test,
    allow(
        clippy::arithmetic_side_effects,
        clippy::expect_used,
        clippy::indexing_slicing,
        clippy::panic,
        clippy::unwrap_used
    )
)]

#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod lamport_clock;
mod serf;
mod settings_error;
#[cfg(feature = "tokio")]
pub mod socket;
mod wire;

pub use serf::{
    ConnectRequest, ConnectionId, Event, JoinError, MAX_PACKET_LEN, Member, MemberChange,
    NameTaken, PayloadTooLong, Query, QueryFilter, QueryId, RespondError, Serf, Settings, Status,
    StreamAction, Tags, TcpRequestError, UserEvent,
};
pub use settings_error::SettingsError;
pub use wire::encryption_key::{Key, KeyError};
pub use wire::envelope::DecodeError;
pub use wire::memberlist::MAX_META_LEN;
pub use wire::stream::ReceiveBuffer;

/// Compiles the examples in the README as doctests.
#[cfg(all(doctest, feature = "tokio"))]
#[doc = include_str!("../README.md")]
struct Readme;
