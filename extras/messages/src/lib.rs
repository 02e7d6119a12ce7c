//! Reliable broadcasts, direct messages and queries for the members of a SWIM cluster.
//!
//! [`Messages`] is a sans-IO state machine that runs alongside a [`Node`](swim_protocol::Node).
//! It needs no sockets, clock, threads or allocator. `swim-cluster` and `swim-embassy-messages`
//! already include it, so you only need this crate if you write your own event loop.
//!
//! - **Broadcast** ([`Messages::broadcast`]): every member delivers the message once, in the order
//!   in which it was sent, or reports [`Event::Missed`].
//! - **Direct message** ([`Messages::send_to`]): the message goes to a single member, and the
//!   sender is told whether it was [delivered](Event::Delivered) or [timed out](Event::TimedOut).
//! - **Query**: a node broadcasts a [`QueryRequest`], and each matching member sends back a
//!   [`QueryResponse`]. `Queries` tracks which members have not responded yet.
//!
//! # Delivery guarantee
//!
//! 1. If the sender of a broadcast, or a member that has it, stays reachable within the
//!    [retention period](MessagesConfig::retention), then every other member that was running when
//!    it was sent delivers it once or reports [`Event::Missed`].
//! 2. So does a member that was suspended or cut off for longer. After a partition into groups, or
//!    an absence below 30 s, some member must still have the sender's log: see [limits](#limits).
//! 3. A broadcast that no surviving member has heard of is lost without a report.
//! 4. A process that started later gets neither the broadcast nor a report, outside a margin: 10 ms
//!    and the network delay for each hop, 10 ms more, and 0.1% of the broadcast's age. A delayed
//!    packet adds at most 0.5 s per hop (2 s on devices), or 8 s if all responses are slow.
//! 5. A report without a loss follows only an absence beyond the retention period, or an eviction
//!    by this member or, while it was absent, by a peer.
//! 6. The limits of a member's [`Memory`] end in a report, not in silence or a second delivery.
//!    The exception is a packet that the network delays after its sender's clock has drifted for a
//!    long time: a member that has evicted that sender's log can then deliver the broadcast again.
//!
//! This assumes a new secret for each process, round trips below 8 s, clock rates that differ by
//! less than 0.1%, and clocks that keep running while a process is suspended.
//!
//! # Ordering
//!
//! Each broadcast has a [`LamportTime`], which is greater than that of every broadcast that its
//! process has sent or delivered before. Delivery is not delayed or reordered for it. Direct
//! messages carry no time.
//!
//! - **A joining member** fetches the time from a peer. Sending never waits for that, so check
//!   [`Messages::has_lamport_time`] before a broadcast that must supersede earlier ones.
//! - **During a partition**, each side counts by itself, so the side that sent more wins, not the
//!   one that sent last. The greater time spreads once the sides have merged. A suspended member,
//!   or one that restarts without seeds, is such a side.
//! - **If all members restart**, the time starts again at 0, unless one of them
//!   [restores](Messages::restore_lamport_clock) it. Times that an application has stored would
//!   then supersede new broadcasts.
//!
//! # Example
//!
//! Combine the node and the messaging layer in a [`Layered`](swim_protocol::Layered), and drive the
//! pair like a plain node. Poll events before packets, so that a message is confirmed and announced
//! to other members only after the application has read it.
//!
//! ```
//! use swim_protocol::storage::Fixed;
//! use swim_protocol::{Config, Identity, Instant, Layered, Node, NodeId};
//! use swim_messages::{Event, FixedMemory, Messages, MessagesConfig};
//!
//! # fn receive() -> Option<(u16, &'static mut [u8])> { None }
//! # fn send(_to: u16, _bytes: &[u8]) {}
//! # fn wait_until(_deadline: Option<Instant>) {}
//! # fn clock() -> Instant { Instant::ZERO }
//! # fn random() -> u128 { 42 }
//! let identity = Identity::new(NodeId::from_name("db-1"), 1u16);
//! let node = Node::new(identity, Config::lan(), Fixed::<32, 16>::new(), random(), clock())?;
//! // Capacity for 16 remote logs of 72 bytes each, and for 256 bytes of outgoing broadcasts.
//! let memory = FixedMemory::<16, 72, 256>;
//! let local = (node.id(), node.local().generation);
//! let config = MessagesConfig::embedded();
//! let messages = Messages::new(config, memory, local, random() as u64, clock());
//! let mut member = Layered::new(node, messages);
//! let mut buffer = [0; 1_400];
//! member.layers.broadcast(b"hello", clock())?;
//! # let mut steps = 0..3;
//! while steps.next().is_some() {
//!     match receive() {
//!         Some((from, datagram)) => drop(member.handle_datagram(from, datagram, clock())),
//!         None => member.handle_timeout(clock()),
//!     }
//!     while let Some(event) = member.poll_event() {
//!         println!("{}", member.describe(event));
//!     }
//!     while let Some(event) = member.layers.poll_event() {
//!         match event {
//!             Event::Message { from, bytes, .. } => println!("{from}: {}", bytes.escape_ascii()),
//!             Event::Missed { from, .. } => println!("missed messages from {from}"),
//!             _ => {}
//!         }
//!     }
//!     while let Some(transmit) = member.poll_transmit(clock(), &mut buffer) {
//!         send(transmit.to, &buffer[..transmit.len]);
//!     }
//!     wait_until(member.poll_timeout());
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # How it works
//!
//! Each member appends the messages that it sends to a *log*, and is called the *owner* of that
//! log. The owner announces the new end of the log, and the other members (the *readers*) pull the
//! missing bytes from the owner or from each other. As a result, a large message reaches each
//! member only once, bursts are cheap, and both sides of a partition catch up when it heals.
//! Periodic anti-entropy with random members repairs anything that the announcements missed.
//!
//! `WIRE.md` in this crate specifies the frames and how a node must handle them.
//!
//! # Failure handling
//!
//! - **A packet is lost.** An announcement is retransmitted to the node's successor in a ring of
//!   all members until the successor confirms it. A reader requests a missing range again, from the
//!   peer that announced it or from the owner. Anti-entropy recovers data that both mechanisms
//!   miss.
//! - **The owner of a log restarts.** The new process starts new logs, because a log's ID includes
//!   the owner's generation and a random number. Members keep forwarding the old log. The old
//!   per-node state is discarded when the new process publishes its state, or 3 s after the restart
//!   is detected.
//! - **The owner has left before a member hears of it.** The member reads its log all the same.
//! - **A member returns after the messages have expired.** The others still advertise where each
//!   log ends and when it was last written, so the member knows what it has missed. If only one of
//!   them has kept the log, anti-entropy can take several minutes to find it.
//! - **A packet is delayed.** It would make its messages look new, so a member starts reading a log
//!   only from a prompt response to its own request.
//!
//! Members are trusted. Wrong frames cause no panic and no unbounded memory, but can damage a log.
//!
//! # Limits
//!
//! | resource | limit | when the limit is exceeded |
//! |---|---|---|
//! | datagram size | at least [`MIN_DATAGRAM_LEN`] | frames that do not fit are not sent |
//! | send buffer | [`Memory`] | [`SendError::Full`] for up to [`MessagesConfig::min_retention`] |
//! | message size | [`Memory`] | [`SendError::TooLong`]; members with less memory miss it |
//! | received messages | [`Memory`] | the oldest are evicted; slow members pull from the sender |
//! | remote logs | [`Memory`] | the idlest is evicted; older broadcasts are reported as missed |
//! | idle logs of unlisted processes | one day | forgotten, as if they were evicted |
//! | message age | [`MessagesConfig::retention`] | members partitioned for longer miss messages |
//! | concurrent fetches or announcements | [`Memory`] | counted; anti-entropy catches up later |
//! | unconfirmed direct messages | [`Memory`] | [`SendError::TooManyOpen`] |
//! | direct messages per recipient | half of what others leave free | [`SendError::TooManyOpen`] |
//! | queued frames | [`Memory`] | dropped and counted; later frames make up for them |
//! | open queries | 1,024 | [`SendError::TooManyOpen`] |
//!
//! The lost broadcasts of a departed sender are not reported if a partition lasts longer than a
//! day, or if all members evict its log during a partition or a short absence. A member that has
//! not yet received a message from a sender cannot report how many it has missed. A large broadcast
//! just before a leave may need a higher [`MessagesConfig::linger`] on a very slow link.
//!
//! # Cargo features
//!
//! - `alloc`: enables `HeapMemory`, which stores logs on the heap, and `Queries`.
#![cfg_attr(not(test), no_std)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![forbid(unsafe_code)]
#![cfg_attr(not(test), warn(unreachable_pub))]
#![cfg_attr(
    not(test),
    deny(
        clippy::arithmetic_side_effects,
        clippy::expect_used,
        clippy::indexing_slicing,
        clippy::panic,
        clippy::unwrap_used
    )
)]

#[cfg(feature = "alloc")]
extern crate alloc;

mod clock;
mod config;
mod delivery_window;
mod event;
mod event_and_query_payloads;
mod fetch_policy;
mod fetch_table;
mod fetch_window;
mod frame;
mod lamport;
mod layer_kind;
mod list;
mod log_buffer;
mod log_id;
mod log_record;
mod log_store;
mod members;
mod messages;
mod outbox;
mod peer_sessions;
mod pending_announcement;
#[cfg(feature = "alloc")]
mod query_tracker;
mod rate_limit;
mod replicated_log;
mod stats;
mod storage_backends;
#[cfg(test)]
mod tests;

pub use config::MessagesConfig;
pub use event::{Event, Receipt, SendError};
pub use event_and_query_payloads::{Body, Filter, NamedEvent, QueryRequest, QueryResponse};
pub use lamport::LamportTime;
pub use layer_kind::{CAPABILITY, LayerKind};
pub use log_record::PayloadKind;
pub use members::Members;
pub use messages::Messages;
#[cfg(feature = "alloc")]
pub use query_tracker::{Queries, Query};
pub use stats::Stats;
#[cfg(feature = "alloc")]
pub use storage_backends::HeapMemory;
pub use storage_backends::{FixedMemory, Memory};
pub use swim_protocol::unstable::Peer;

/// The smallest `max_datagram_len` with which this layer works, including the overhead of
/// encryption. Membership alone needs less, so `Config::radio` has too little for this layer.
pub const MIN_DATAGRAM_LEN: u16 = 127;
