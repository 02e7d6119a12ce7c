//! Leader election, leases with fencing tokens, and consistent membership views, as an optional
//! layer of a SWIM node. Members that do not run it are unaffected.
//!
//! **This layer is experimental in 0.1.** Its API, wire format and saved state may change.
//!
//! Call [`Views::campaign`] to become a candidate for a role, and [`Views::leadership`] to check
//! whether the local node currently holds the role's [`Lease`]. See [Driving the
//! layer](#driving-the-layer) for a complete example.
//!
//! **A lease cannot stop a paused process.** A leader can check its lease, pause for a minute, and
//! then write as if nothing had happened. Only a store that checks the [fencing
//! token](Lease::token) is safe from such writes (Kleppmann, "How to do distributed locking").
//!
//! Gossip gives every member an eventually consistent member list, which is fine for routing but
//! would elect two leaders during a partition. This layer numbers the member lists and has all
//! members agree on each one, as in Rapid (Suresh et al., USENIX ATC 2018). Agreement requires a
//! quorum: there are no leases and no new views unless a majority of the voters is reachable.
//!
//! # How it works
//!
//! A [`View`] lists the members and the candidates for each role, oldest first, and names one,
//! three or five voters. The voters of a view choose the next view with one instance of Paxos. They
//! propose the changes that the node's failure detector reports once membership has been stable for
//! a moment, so simultaneous failures become a single view change. Voters that leave or fail are
//! replaced by the same mechanism.
//!
//! Each member regularly asks the voters whether its view is still the latest.
//! Confirmations from a majority give the member a lease, which is counted from when the request
//! was sent. A voter stops granting leases once it has accepted a next view, so all leases on a
//! view expire at most one lease duration after the next view was chosen. A member that gains a
//! role or a key waits until then before using it, or less if the voters know that the previous
//! holder's lease is older. A member whose lease has expired is removed from the view.
//!
//! A node that [loses its ID](swim_protocol::Lifecycle::IdLost) loses its leases at once and stops
//! voting. Its candidacies become active again if it takes the ID back.
//!
//! # Guarantees
//!
//! 1. Two views with the same number are identical. This does not depend on clocks.
//! 2. No two candidates hold a [`Lease`] on the same role or key at the same time, provided that
//!    all clocks run within 3% of the true rate and never stop, not even during a system suspend.
//! 3. A later lease holder always has a greater fencing token.
//!
//! These guarantees hold as long as no member with the cluster key lies, a voter's saved state is
//! never replaced by an older copy, and [`Views::bootstrap`] is used as documented.
//!
//! # Driving the layer
//!
//! [`Views`] is a [`Layer`](swim_protocol::layer::Layer), so a [`Layered`](swim_protocol::Layered)
//! node handles its packets and timers. The driver has two more duties:
//!
//! - After each input, write the state that [`Views::poll_save`] returns to disk, and report the
//!   result. The write may be asynchronous, because the layer holds back votes that depend on it.
//! - Read the clock for a datagram *after* receiving it. With an earlier timestamp, a process that
//!   paused in between would not wait long enough for its predecessors' leases to expire.
//!
//! ```
//! use core::time::Duration;
//! use swim_protocol::storage::Growable;
//! use swim_protocol::encryption::{EncryptionMode, Key, KeyRing};
//! use swim_protocol::layer::Context;
//! use swim_protocol::{Config, Identity, Instant, Layered};
//! use swim_protocol::encryption::NonceParams;
//! use swim_protocol::{Node, NodeId};
//! use swim_views::{BootstrapMode, ViewsConfig, Views};
//!
//! let (mut now, unix_time) = (Instant::ZERO, Duration::from_secs(1_800_000_000));
//! let identity = Identity::new(NodeId::from_name("db-1"), 1u16);
//! let mut node = Node::new(identity, Config::lan(), Growable::default(), 42, now)?;
//! let (keys, nonces) = (KeyRing::new(Key::new([7; 32])), NonceParams { salt: 9, seconds: 0 });
//! node.set_keys(keys, EncryptionMode::Require, nonces, now)?;
//! let views = Views::new(&node, ViewsConfig::default(), None, 1234, now)?;
//! let mut member = Layered::new(node, views);
//!
//! let scheduler = member.layers.campaign("scheduler", now)?;
//! while member.layers.leadership(scheduler, now).is_none() {
//!     now = member.poll_timeout().expect("the layer always has a timer");
//!     member.handle_timeout(now);
//!     while let Some(state) = member.layers.poll_save() {
//!         // Replace the file with `state` atomically, and sync it.
//!         let cx = Context::new(&mut member.node, now);
//!         member.layers.handle_save_result(&cx, true);
//!     }
//!     if member.layers.view().is_none() {
//!         // A real application does this only when an operator asks for it.
//!         let cx = Context::new(&mut member.node, now);
//!         member.layers.bootstrap(&cx, BootstrapMode::First, unix_time)?;
//!     }
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Limits
//!
//! | quantity | maximum | when it is reached | counter in [`Stats`] |
//! |---|---|---|---|
//! | members and candidates in a view | [`MAX_SEATS`] | further ones wait | |
//! | candidacies of a member | [`MAX_CANDIDACIES`] | [`CampaignError::TooMany`] | |
//! | frames waiting to be sent | [`MAX_SEATS`] + 64 | dropped, as by a network | `frames_dropped` |
//! | votes waiting for the disk | 64 | dropped, and retried later |  `frames_dropped` |
//! | requests kept by a voter | 2 × [`MAX_SEATS`] | ignored for now | `frames_dropped` |
//! | responses to probes | [`MAX_SEATS`] | the oldest is forgotten | `frames_dropped` |
//! | changes kept for lagging members | 64 | they load the whole view | `views_loaded` |
//!
//! - A voter's member table must have capacity for the whole cluster. Its load grows with the
//!   cluster, because the voters handle all renewals.
//! - A new cluster with one or two eligible members has one voter, one with three or four has
//!   three, and a larger one has five. A failed voter keeps its vote if none can replace it,
//!   because it may return. A voter whose disk is full or hangs stops voting.
//! - A new member starts loading the view again whenever the view changes. With thousands of
//!   members and a high RTT, it can join only while the view is stable.
//! - A new candidate waits 17/16 of a lease, even for a vacant role, so keys that move to it have
//!   no holder for that long. The successor of a leader that can send but not receive also waits a
//!   whole lease after that leader's removal.
//! - While a link is full, renewals can be lost or late, so a role may have no leader. Leases stay
//!   exclusive while the failure detector backs off, and a failover does not wait for it.
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

extern crate alloc;

mod error;
mod frame;
mod limits;
mod member_lookup;
mod membership_view;
mod views;
mod voter_persistence;

use swim_protocol::Capabilities;

pub use error::{BootstrapError, CampaignError, StartError};
pub use frame::FRAME_KIND;
pub use limits::MAX_CANDIDACIES;
pub use membership_view::{ALL_MEMBERS, MAX_ROLE_LEN, MAX_SEATS, MAX_VOTERS, View};
pub use views::{BootstrapMode, Candidacy, Lease, Stats, Views, ViewsConfig};
pub use voter_persistence::{DiskStatus, RestoreOutcome};

/// The bit that a member running this layer sets in
/// [`Identity::capabilities`](swim_protocol::Identity::capabilities). Members without the bit
/// receive no frames from this layer and never appear in a view.
pub const CAPABILITY: Capabilities = Capabilities::from_bits(1 << 3);
