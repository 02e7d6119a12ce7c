//! Per-node state and a cluster-wide key-value store for a SWIM cluster, as a sans-IO state
//! machine: no sockets, no clock, no threads.
//!
//! Each member publishes *state entries*, which are string keys with arbitrary byte values, and
//! keeps a copy of every other member's entries. Only the owner can change its entries, so there
//! are no conflicts. The *KV store* holds values that any member can write and that outlive their
//! writer.
//!
//! `swim-cluster` includes this crate, so you only need to use it directly if you write your own
//! event loop.
//!
//! # The loop
//!
//! A `Replica` holds a node's copy of the state entries and of the KV store. Combine it with the
//! [`Node`](swim_protocol::Node) in a [`Layered`](swim_protocol::Layered), and drive that in the
//! same way as a bare node.
#![cfg_attr(
    feature = "alloc",
    doc = r#"
```
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, Layered, Node, NodeId};
use swim_state::{EntryUpdate, Replica, ReplicaConfig};

# fn receive() -> Option<(u16, &'static mut [u8])> { None }
# fn send(_to: u16, _bytes: &[u8]) {}
# fn wait_until(_deadline: Option<Instant>) {}
# fn clock() -> Instant { Instant::ZERO }
# fn random() -> u128 { 42 }
let identity = Identity::new(NodeId::from_name("db-1"), 1u16);
let node = Node::new(identity, Config::lan(), Growable::new(1_000, 64), random(), clock())?;
let unix_time = std::time::UNIX_EPOCH.elapsed()?;
let replica = Replica::new(&node, ReplicaConfig::default(), random() as u64, unix_time, clock());
let mut member = Layered::new(node, replica);
let mut buffer = [0; 1_400];

let address = EntryUpdate { key: "grpc", value: Some(b"10.0.0.7:5000") };
member.layers.update_entries(&[address], None, clock())?;
let flag = EntryUpdate { key: "flags/beta", value: Some(b"on") };
member.layers.update_kv(&member.node, &[flag], clock())?;
# let mut steps = 0..3;
while steps.next().is_some() {
    match receive() {
        Some((from, datagram)) => drop(member.handle_datagram(from, datagram, clock())),
        None => member.handle_timeout(clock()),
    }
    while let Some(event) = member.poll_event() {
        println!("{event:?}");
    }
    while let Some(event) = member.layers.poll_event() {
        println!("{event:?}");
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
//! again and discarding everything before them. A copy of the log therefore always contains the
//! whole state, and removed entries need no tombstones. The layer uses only the node's public API.
//!
//! # The KV store
//!
//! State entries disappear with their member, whereas the values in the `KvStore` belong to no
//! member. Any member can write them, and the last writer wins. Values travel in *replica entries*,
//! which are state entries whose keys start with `=`. A member that does not run a `KvStore`
//! forwards these entries like any others, but otherwise ignores them.
//!
//! # Synchronization
//!
//! A node is not synchronized when it starts, so it may be missing entries and values. It becomes
//! synchronized once it has received everything that a synchronized member has
//! (`Replica::is_synchronized`). A new cluster has no synchronized member yet, so a node bootstraps
//! the cluster once all its seeds have reported that they are unsynchronized. See
//! `State::try_bootstrap` for the exact rule.
//!
//! A node that [loses its ID](swim_protocol::Lifecycle::IdLost) becomes unsynchronized and rejects
//! KV writes. It keeps its own entries, and synchronizes again once it has the ID back.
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
//! | entries of all remote members | `Limits::max_remote_len` | the largest state is rejected |
//! | records per second | 20 | changes are coalesced, and the latest value wins |
//! | published bytes per second | 256 KiB, bursts of 1 MiB | changes are delayed and coalesced |
//! | length of a KV key | 254 bytes | `KvUpdateError::KeyLength` |
//! | size of the KV store | 1 MiB | `KvUpdateError::TooLong` |
//! | values from concurrent writers | 2 MiB | some are evicted: `KvStats::dropped` |
//! | age of tombstones | 30 days; beyond 1 MiB, at least an hour | the oldest are purged |
//! | values and tombstones | 12 MiB | new keys: `KvUpdateError::TooManyTombstones` |
//! | tombstones of concurrent writers | 14 MiB | the writer with the most loses its oldest |
//! | values and tombstones, until these rules are applied | 16 MiB | `KvUpdateError::Busy` |
//! | writers waiting for an ack from this node | 256 | one of them has to retry |
//!
//! # Cargo features
//!
//! - `alloc`: enables `Replica`, `State` and `KvStore`, which need a heap.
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
mod kv;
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
mod write_acks;

#[cfg(feature = "alloc")]
pub use kv::{
    CorruptSnapshot, KvStats, KvStore, KvUpdateError, MAX_KV_KEY_LEN, MAX_KV_STORE_LEN, Version,
    decode_kv_snapshot,
};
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
    swim_protocol::driver::SeedCount,
    write_acks::{KV_CAPABILITY, WriteId},
};

/// Compiles the example in the README as a doctest.
#[cfg(all(doctest, feature = "alloc"))]
#[doc = include_str!("../README.md")]
struct Readme;
