//! A member of a cluster of HashiCorp Serf or Consul, as a state machine.
//!
//! The agents of the cluster need no change: they see a member like any other.
//!
//! - [`Serf`] is the member: it detects failures, gossips what it learns, and sends and receives
//!   events and queries. As a watchdog, it lets all members learn of crashed processes within a
//!   second. As a gateway, it shows members of another cluster.
//! - `socket` (feature `tokio`) runs it on sockets.
//!
//! The protocol was tried with the releases 0.9.4 and of 2026. Network coordinates are neither sent
//! nor read, so `serf rtt` does not know these members.
//!
//! # Bounds
//!
//! | bound | value | beyond it |
//! |---|---|---|
//! | members | `Settings::members_max` | the one that failed first is forgotten |
//! | name, tags | 255, 512 bytes | the member is ignored |
//! | incarnation above the known one | 2^20 | the report is ignored |
//! | Lamport time | 2^62; later ones at most 2^32 after the known one | the message is ignored |
//! | a table, compressed or not | 8 MiB, 2^20 values | the connection is closed |
//! | another request or answer over TCP | 4 KiB | the connection is closed |
//! | a decompressed packet | 4 KiB | it is ignored |
//! | an event, a query, an answer | 1 400 bytes | it is ignored |
//! | filters of a query | 16 | it is ignored |
//! | pings and relayed answers in a packet | 1 of each | the others are ignored |
//! | broadcasts that wait | 1 024 of 1 100 bytes | events are dropped before news of members |
//! | a compiled regular expression of a query | 16 KiB | no member fits |
//! | remembered events and queries | 512 of each | earlier ones are ignored |
//! | connections of this member | 64 | none is opened |
//! | connections to `socket` | 16, for 10 s each | the oldest is closed |
//! | bytes that all connections of `socket` hold | 24 MiB | the one with most is closed |
//! | queries of members that have not answered a ping | 64 | the oldest is not answered |
//!
//! # Cargo features
//!
//! - `tokio`: `socket`.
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

mod clock;
mod error;
mod serf;
#[cfg(feature = "tokio")]
pub mod socket;
mod wire;

pub use error::SettingsError;
pub use serf::{
    Connect, ConnectError, ConnectionId, Event, JoinError, Member, MemberChange, NameTaken,
    PACKET_LEN_MAX, Query, QueryFilter, QueryId, RespondError, Serf, Settings, Status,
    StreamAction, Tags, TooLong, UserEvent,
};
pub use wire::envelope::Rejected;
pub use wire::key::{Key, KeyError};
pub use wire::memberlist::META_LEN_MAX;
pub use wire::stream::Received;

/// The programs in the README compile.
#[cfg(all(doctest, feature = "tokio"))]
#[doc = include_str!("../README.md")]
struct Readme;
