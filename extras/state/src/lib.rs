//! Replicated per-node state for a SWIM cluster, as a sans-IO state machine: no sockets, no clock,
//! no threads.
//!
//! Each member publishes *state entries*, which are string keys with arbitrary byte values, and
//! keeps a copy of every other member's entries. Only the owner can change its entries, so there
//! are no conflicts.
//!
//! `swim-cluster` includes this crate, so you only need to use it directly if you write your own
//! event loop.
//!
//! # The loop
//!
//! A `Replica` holds a node's copy of the state entries. Combine it with the
//! [`Node`](swim_protocol::Node) in a [`Layered`](swim_protocol::Layered), and drive that in the
//! same way as a bare node.
#![cfg_attr(
    feature = "alloc",
    doc = r#"
```
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, Layered, Node, NodeId};
use swim_state::{Change, EntryUpdate, Replica, ReplicaConfig, ReplicaEvent};

# fn receive() -> Option<(u16, &'static mut [u8])> { None }
# fn send(_to: u16, _bytes: &[u8]) {}
# fn wait_until(_deadline: Option<Instant>) {}
# fn clock() -> Instant { Instant::ZERO }
# fn random() -> u128 { 42 }
let identity = Identity::new(NodeId::from_name("db-1"), 1u16);
let node = Node::new(identity, Config::lan(), Growable::new(1_000, 64), random(), clock())?;
let replica = Replica::new(&node, ReplicaConfig::default(), random() as u64, clock());
let mut member = Layered::new(node, replica);
let mut buffer = [0; 1_400];

let address = EntryUpdate { key: "grpc", value: Some(b"10.0.0.7:5000") };
member.layers.update_entries(&[address], None, clock())?;
# let mut steps = 0..3;
while steps.next().is_some() {
    match receive() {
        Some((from, datagram)) => drop(member.handle_datagram(from, datagram, clock())),
        None => member.handle_timeout(clock()),
    }
    while let Some(event) = member.poll_event() {
        println!("{}", member.describe(event));
    }
    while let Some(event) = member.layers.poll_event() {
        if let ReplicaEvent::EntryChanged(Change { member: owner, key, value, .. }) = event {
            match value {
                Some(value) => println!("{owner}: {key} = {}", value.escape_ascii()),
                None => println!("{owner}: {key} is gone"),
            }
        }
    }
    while let Some(transmit) = member.poll_transmit(clock(), &mut buffer) {
        send(transmit.to, &buffer[..transmit.len]);
    }
    wait_until(member.poll_timeout());
}
# Ok::<(), Box<dyn std::error::Error>>(())
```
"#
)]
//!
//! # How entries are replicated
//!
//! Each update is a record in the owner's log, which [`swim_messages`] replicates to all members.
//! When half of the log is obsolete, the owner compacts the log by appending the current entries
//! again as one record. A copy of the log therefore always starts with a whole state, and removed
//! entries need no tombstones. Earlier records are kept for up to 10 s, for readers that
//! are still fetching them.
//!
//! # Synchronization
//!
//! A node is not synchronized when it starts, so it may be missing entries. It becomes
//! synchronized once it has received everything that a synchronized member has
//! (`Replica::is_synchronized`). A new cluster has no synchronized member yet, so a node bootstraps
//! the cluster once all its seeds have reported that they are unsynchronized. See
//! `State::try_bootstrap` for the exact rule.
//!
//! A node that [loses its ID](swim_protocol::Lifecycle::IdLost) becomes unsynchronized and cannot
//! bootstrap. It keeps its own entries, and synchronizes again once it has the ID back.
//!
//! # Embedded targets
//!
//! A node without an allocator runs [`Messages`](swim_messages::Messages) as the
//! [`State`](swim_messages::LayerKind::State) layer. It publishes its entries with
//! [`StatePublisher`], and decodes other members' entries with [`decode_record`], provided that
//! their logs fit in its memory. If a cluster consists only of such nodes, one of them must call
//! [`bootstrap`](swim_messages::Messages::bootstrap).
//!
//! # Limits
//!
//! | quantity | limit | when exceeded |
//! |---|---|---|
//! | length of an entry's key | [`MAX_KEY_LEN`] | `UpdateError::KeyLength` |
//! | local entries | `Limits::max_local_len` | `UpdateError::TooLong` |
//! | entries of one remote member | the same, but at least 1 MiB | see `State::rejected_members` |
//! | entries of all remote members | `Limits::max_remote_len` | see that field |
//! | records per second | 20 | changes are coalesced, and the latest value wins |
//! | published bytes per second | 256 KiB, bursts of 1 MiB | changes are delayed and coalesced |
//!
//! One restart in 65,536 draws the same generation. Members then show the previous process's
//! entries until the new process learns of them in its initial sync, and no entries from then until
//! it publishes its own.
//!
//! # Cargo features
//!
//! - `alloc`: enables `Replica` and `State`, which need a heap.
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

#[cfg(feature = "alloc")]
mod bootstrap;
#[cfg(feature = "alloc")]
mod entry_map;
#[cfg(feature = "alloc")]
mod local_entries;
mod no_alloc_publisher;
#[cfg(feature = "alloc")]
mod per_node_state;
mod record_codec;
#[cfg(feature = "alloc")]
mod remote_entries;
#[cfg(feature = "alloc")]
mod replica;
#[cfg(test)]
mod tests;

#[cfg(feature = "alloc")]
pub use local_entries::UpdateError;
pub use no_alloc_publisher::StatePublisher;
#[cfg(feature = "alloc")]
pub use per_node_state::{Change, Limits, State};
pub use record_codec::{EntryUpdate, MAX_KEY_LEN, decode_record, encode_record};
#[cfg(feature = "alloc")]
pub use {
    bootstrap::BOOTSTRAP_DELAY,
    replica::{Replica, ReplicaConfig, ReplicaEvent},
    swim_protocol::unstable::SeedCount,
};
