//! The [`Snapshot`], with which a restarted node finds its cluster without a seed.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::member::NodeId;
use crate::node::snapshot::SnapshotRecord;

/// The state that a node needs after a restart: its epoch, and the addresses of its peers.
///
/// Collect one from [`Node::snapshot`](crate::Node::snapshot) after each event,
/// [removal](crate::Node::force_leave) and leave, store it with serde, and pass it to the builder's
/// `restore` at the next start. The default value is that of a first start. `swim-tokio` uses the
/// same type, and its state file is a snapshot in JSON.
///
/// ```
/// use std::net::SocketAddr;
/// use swim_protocol::{Clock, Node, Snapshot};
///
/// let (address, clock) = (SocketAddr::from(([10, 0, 0, 2], 7946)), Clock::start());
/// let node = Node::builder("db-2", address).build(clock.now())?;
/// let saved: Snapshot<SocketAddr> = node.snapshot().collect();
///
/// let restarted = Node::builder("db-2", address).restore(saved).build(clock.now())?;
/// assert!(restarted.incarnation().epoch() > node.incarnation().epoch());
/// # Ok::<(), swim_protocol::error::BuildError>(())
/// ```
///
/// Records that were stored one by one can be collected in the same way. Without a builder, use
/// [`next_epoch`](Self::next_epoch) and [`records`](Self::records).
///
/// A snapshot also has the members that had left, so that a cluster forms again after all of its
/// members were stopped gracefully. Take the last snapshot right after the leave, because the node
/// forgets its peers ten minutes later. See [`departed`](Self::departed).
///
/// Later releases read the snapshots of earlier ones if the format is self-describing, such as JSON
/// or TOML, but not postcard or bincode. An outdated snapshot is safe, provided that the cluster
/// has a [label](crate::Config::label) or a key of its own: otherwise the node joins any other
/// cluster that runs a member with a saved ID at the saved address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot<A> {
    epoch: u32,
    peers: Vec<SavedPeer<A>>,
    #[serde(default = "Vec::new")]
    departed: Vec<SavedPeer<A>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SavedPeer<A> {
    /// Text, because JavaScript and TOML cannot hold every 64-bit number.
    #[serde(serialize_with = "write_id", deserialize_with = "read_id")]
    id: NodeId,
    address: A,
    /// Identifies the peer's process, if the peer was alive.
    #[serde(default)]
    generation: Option<u16>,
}

impl<A: Copy> Snapshot<A> {
    /// Creates a snapshot from the application's own list of peers, such as a database table.
    ///
    /// Unlike a seed, a saved peer is forgotten once it has left, or has been silent for a day
    /// while other members respond. That day starts over with each restart.
    ///
    /// ```
    /// use std::net::SocketAddr;
    /// use swim_protocol::{NodeId, Snapshot};
    ///
    /// let address: SocketAddr = "10.0.0.2:7946".parse()?;
    /// let snapshot = Snapshot::from_peers([(NodeId::from_name("db-2"), address)]);
    /// # Ok::<(), std::net::AddrParseError>(())
    /// ```
    pub fn from_peers(peers: impl IntoIterator<Item = (NodeId, A)>) -> Self {
        let peers = peers.into_iter().map(|(id, address)| SavedPeer::new(id, address)).collect();
        Self { peers, ..Self::default() }
    }

    /// Returns the ID and address of each saved peer. A restored member waits until one of them, or
    /// a seed, responds.
    pub fn peers(&self) -> impl Iterator<Item = (NodeId, A)> {
        self.peers.iter().map(|peer| (peer.id, peer.address))
    }

    /// Returns the ID and address of each member that had left before this one.
    ///
    /// A restored member starts to ping them after two probe intervals, unless a peer shows that
    /// the cluster has kept running. Without seeds and other peers, it pings them at once, and
    /// starts alone after it has tried up to 16, so that a deployment can start its members one by
    /// one. By default, that takes about a second for a few members, and up to 20 s for many.
    pub fn departed(&self) -> impl Iterator<Item = (NodeId, A)> {
        self.departed.iter().map(|peer| (peer.id, peer.address))
    }

    /// Returns the lowest [epoch](crate::Identity::epoch) that follows the saved run.
    pub const fn next_epoch(&self) -> u32 {
        self.epoch.saturating_add(1)
    }

    /// Returns the records of all peers, for [`Node::restore`](crate::Node::restore).
    pub fn records(&self) -> impl Iterator<Item = SnapshotRecord<A>> {
        let peers = self.peers.iter().map(|&SavedPeer { id, address, generation }| {
            SnapshotRecord::Member { id, address, generation }
        });
        peers.chain(self.departed().map(|(id, address)| SnapshotRecord::Departed { id, address }))
    }

    /// **Unstable.** Returns `true` if any peer was known to be alive when the snapshot was taken.
    #[cfg(feature = "unstable")]
    pub fn has_live_peers(&self) -> bool {
        self.peers.iter().any(|peer| peer.generation.is_some())
    }
}

impl<A> Default for Snapshot<A> {
    fn default() -> Self {
        Self { epoch: 0, peers: Vec::new(), departed: Vec::new() }
    }
}

impl<A> Extend<SnapshotRecord<A>> for Snapshot<A> {
    fn extend<I: IntoIterator<Item = SnapshotRecord<A>>>(&mut self, records: I) {
        for record in records {
            match record {
                SnapshotRecord::Local { incarnation, .. } => {
                    self.epoch = self.epoch.max(incarnation.epoch());
                }
                SnapshotRecord::Member { id, address, generation } => {
                    self.peers.push(SavedPeer { id, address, generation });
                }
                SnapshotRecord::Departed { id, address } => {
                    self.departed.push(SavedPeer::new(id, address));
                }
            }
        }
    }
}

impl<A> FromIterator<SnapshotRecord<A>> for Snapshot<A> {
    fn from_iter<I: IntoIterator<Item = SnapshotRecord<A>>>(records: I) -> Self {
        let mut snapshot = Self::default();
        snapshot.extend(records);
        // Equal contents give equal snapshots, so that an application can skip the write.
        snapshot.peers.sort_by_key(|peer| peer.id);
        snapshot.departed.sort_by_key(|peer| peer.id);
        snapshot
    }
}

impl<A> SavedPeer<A> {
    const fn new(id: NodeId, address: A) -> Self {
        Self { id, address, generation: None }
    }
}

fn write_id<S: Serializer>(id: &NodeId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}

fn read_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<NodeId, D::Error> {
    let text = String::deserialize(deserializer)?;
    u64::from_str_radix(&text, 16).map(NodeId::new).map_err(de::Error::custom)
}
