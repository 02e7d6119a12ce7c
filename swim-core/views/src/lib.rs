//! Consistent membership views, and leases with fencing tokens, as an optional layer of a SWIM
//! node.
//!
//! **A lease cannot stop a paused process.** A leader can check its lease, pause for a minute, and
//! then write as if nothing had happened. Only a store that checks the
//! [fencing token](Lease::token) is safe from that (Kleppmann, "How to do distributed locking").
//!
//! Gossip gives every member an eventually equal list, which is right for routing but gives two
//! leaders during a partition. This layer numbers the lists, and all members agree on each one, as
//! in Rapid (Suresh et al., USENIX ATC 2018). The price is a quorum: there are no leases and no new
//! views unless a majority of the voters is reachable.
//!
//! # How it works
//!
//! A [`View`] lists members and the candidates for roles, oldest first, and names one, three or
//! five voters. The voters of a view choose the next one with one instance of Paxos. They propose
//! what the node's failure detector reports, once it has been quiet for a moment, so simultaneous
//! failures are one change. Voters that leave or fail are replaced by the same mechanism.
//!
//! Each member regularly asks a majority of the voters whether its view is still the latest. Their
//! answers are its lease, counted from the time of the question. A voter stops answering once it
//! has accepted a next view, so all leases on a view expire at most one lease duration after its
//! successor was chosen. A member that gains a role or a key waits that long.
//!
//! # Guarantees
//!
//! 1. Two views with the same number are equal. This needs no clock.
//! 2. No two candidates hold a [`Lease`] on the same role or key at the same time, if all clocks
//!    run at the right rate within 3 % and none stands still, not even during a suspend.
//! 3. A later holder has a greater token.
//!
//! They hold if no member with the key lies, a voter's saved state is never replaced by an older
//! copy, and [`Views::bootstrap`] is used as it describes.
//!
//! # Driving the layer
//!
//! [`Views`] is a [`Layer`](swim_protocol::Layer), so a [`Layered`](swim_protocol::Layered) node
//! handles its packets and timers. The driver has two more duties:
//!
//! - After each input, write what [`Views::poll_save`] returns to disk and report the result. The
//!   write may be asynchronous: the layer holds back the votes that depend on it.
//! - Read the clock for a datagram *after* receiving it. With an earlier time, a process that
//!   paused in between would not wait long enough for the leases of its predecessors.
//!
//! ```
//! use core::time::Duration;
//! use swim_protocol::storage::Growable;
//! use swim_protocol::{Config, EncryptionMode, Identity, Instant, Key, KeyRing, Layered};
//! use swim_protocol::{Node, NodeId, Nonces};
//! use swim_views::{Bootstrap, CAPABILITY, Settings, Views};
//!
//! let (mut now, unix_time) = (Instant::ZERO, Duration::from_secs(1_800_000_000));
//! let identity = Identity::new(NodeId::from_name("db-1"), 1u16);
//! let identity = Identity { capabilities: CAPABILITY, ..identity };
//! let mut node = Node::new(identity, Config::lan(), Growable::default(), 42, now)?;
//! let (keys, nonces) = (KeyRing::new(Key::new([7; 32])), Nonces { salt: 9, seconds: 0 });
//! node.set_keys(keys, EncryptionMode::Require, nonces, now)?;
//! let views = Views::new(&node, Settings::default(), None, 1234, now)?;
//! let mut member = Layered::new(node, views);
//!
//! let scheduler = member.layers.campaign("scheduler", now)?;
//! while member.layers.leadership(scheduler, now).is_none() {
//!     now = member.poll_timeout().expect("the layer always has a timer");
//!     member.handle_timeout(now);
//!     while let Some(state) = member.layers.poll_save() {
//!         // Replace the file with `state` atomically, and sync it.
//!         member.layers.handle_save_result(&member.node, true, now);
//!     }
//!     if member.layers.view().is_none() {
//!         // In a real program, only on the command of an operator.
//!         member.layers.bootstrap(&member.node, Bootstrap::First, unix_time, now)?;
//!     }
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Limits
//!
//! | what | maximum | when it is reached | counter in [`Stats`] |
//! |---|---|---|---|
//! | members and candidates in a view | [`MAX_SEATS`] | further ones wait | |
//! | candidacies of a member | [`MAX_CANDIDACIES`] | [`CampaignError::TooMany`] | |
//! | frames waiting to be sent | [`MAX_SEATS`] + 64 | dropped, as by a network | `frames_dropped` |
//! | votes waiting for the disk | 64 | dropped, and repeated later | `frames_dropped` |
//! | requests kept by a voter | 2 × [`MAX_SEATS`] | ignored for now | `frames_dropped` |
//! | changes kept for lagging members | 64 | these load the whole view | `views_loaded` |
//!
//! Voters need a member table with capacity for the whole cluster.
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

extern crate alloc;

mod disk;
mod error;
mod frame;
mod table;
mod view;
mod views;

pub use disk::{DiskStatus, Restored};
pub use error::{BootstrapError, CampaignError, StartError};
pub use frame::FRAME_KIND;
pub use view::{ALL_MEMBERS, MAX_ROLE_LEN, MAX_SEATS, MAX_VOTERS, View};
pub use views::{Bootstrap, Candidacy, Lease, MAX_CANDIDACIES, Settings, Stats, Views};

/// The bit that a member with this layer sets in
/// [`Identity::capabilities`](swim_protocol::Identity::capabilities). Members without it receive no
/// frames of this layer, and are in no view.
pub const CAPABILITY: u8 = 1 << 3;
