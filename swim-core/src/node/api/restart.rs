//! The methods that save a node's peers, and restore them after a restart.

use crate::address::Address;
use crate::error::AddSavedPeerError;
use crate::member::NodeId;
use crate::node::Node;
use crate::node::snapshot::{self, SnapshotRecord};
use crate::storage::Storage;
use crate::time::Instant;

/// # Restarts
impl<A: Address, S: Storage> Node<A, S> {
    /// Returns the state to save for a restart, as small records that serde can encode. The local
    /// node comes first, then the listed members, the lost peers and, with `alloc`, the absences.
    /// One small buffer is enough to encode any number of members.
    ///
    /// A node that has left saves those that left after it as ordinary members, so that it waits
    /// for them. Take that snapshot right after the leave, because their tombstones expire.
    ///
    /// With `alloc`, collect the records into a `Snapshot`, which restores the peers and the epoch.
    /// Otherwise, build the [`Identity`](crate::Identity) from the `Local` record after the
    /// restart, and pass each member to
    /// [`add_saved_peer`](Node::add_saved_peer), which takes only a few at a time. If any of them
    /// is still alive, the node needs no seed.
    ///
    /// ```
    /// use swim_protocol::storage::Fixed;
    /// use swim_protocol::{Config, Identity, Instant, Node, NodeId};
    /// use swim_protocol::driver::{MAX_SNAPSHOT_RECORD_LEN, SnapshotRecord};
    ///
    /// type SmallNode = Node<u16, Fixed<32, 16>>;
    ///
    /// /// Appends the snapshot of a node to `file`.
    /// fn save(node: &SmallNode, file: &mut Vec<u8>) -> Result<(), Box<dyn std::error::Error>> {
    ///     let mut buffer = [0; MAX_SNAPSHOT_RECORD_LEN];
    ///     for record in node.snapshot() {
    ///         file.extend_from_slice(postcard::to_slice(&record, &mut buffer)?);
    ///     }
    ///     Ok(())
    /// }
    ///
    /// /// Creates a node from the snapshot of its last run.
    /// fn restore(mut file: &[u8], address: u16, secret: u128, now: Instant) -> Option<SmallNode> {
    ///     let (first, rest) = postcard::take_from_bytes(file).ok()?;
    ///     let SnapshotRecord::<u16>::Local { id, incarnation } = first else { return None };
    ///     let epoch = incarnation.epoch().saturating_add(1);
    ///     let identity = Identity::new(id, address).with_epoch(epoch);
    ///     let mut node = Node::new(identity, Config::radio(), Fixed::new(), secret, now).ok()?;
    ///     file = rest;
    ///     while let Ok((record, rest)) = postcard::take_from_bytes(file) {
    ///         if let SnapshotRecord::Member { id, address, .. } = record {
    ///             // Fails if the list is full. Retry later while the node is alone.
    ///             let _ = node.add_saved_peer(id, address, now);
    ///         }
    ///         file = rest;
    ///     }
    ///     Some(node)
    /// }
    ///
    /// let identity = Identity::new(NodeId::new(7), 1);
    /// let mut node: SmallNode =
    ///     Node::new(identity, Config::radio(), Fixed::new(), 41, Instant::ZERO)?;
    /// node.add_saved_peer(NodeId::new(8), 2, Instant::ZERO)?;
    /// let mut file = Vec::new();
    /// save(&node, &mut file)?;
    ///
    /// let again = restore(&file, 1, 42, Instant::ZERO).expect("a valid snapshot");
    /// assert_eq!((again.id(), again.incarnation().epoch()), (NodeId::new(7), 1));
    /// assert_eq!(again.snapshot().count(), 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn snapshot(&self) -> impl Iterator<Item = SnapshotRecord<A>> {
        snapshot::records(&self.core, &self.reconnect)
    }

    /// Makes a new node contact the peers in the [snapshot](Node::snapshot) of its previous run.
    ///
    /// The node pings them round-robin for as long as it is alone, and afterward until each has had
    /// its turn. It is not [synchronized](Node::is_synchronized) until a peer or a seed responds,
    /// even if it cannot use any of the addresses. If all peers have
    /// [departed](SnapshotRecord::Departed) or were asleep, it waits only until it has pinged up to
    /// 16 of them. With [`Config::lan`](crate::Config::lan), that takes a second for two, and at
    /// most 20 s. Unless it has found a running cluster, it then lists the
    /// [absent](SnapshotRecord::Absent) peers as asleep.
    ///
    /// Peers that the node already lists are skipped, unless they are dead.
    ///
    /// **This method does not restore the epoch**, which a node gets when it is created. The
    /// builder's `restore` does both. With [`Node::new`], put
    /// [`Snapshot::next_epoch`](crate::Snapshot::next_epoch) in the identity.
    #[cfg(feature = "alloc")]
    pub fn restore(&mut self, records: impl IntoIterator<Item = SnapshotRecord<A>>, now: Instant) {
        self.advance_clock(now);
        if self.reconnect.restore(&mut self.core, records) {
            self.joiner().expect_former_peers();
        }
    }

    /// Adds a member that is known from a previous run. The member is pinged soon, and then
    /// periodically until it acks, for up to 24 hours. A node without seeds then starts alone.
    ///
    /// # Errors
    ///
    /// Returns an [`AddSavedPeerError`] if the member is known or not allowed, or the list is
    /// full.
    pub fn add_saved_peer(
        &mut self,
        id: NodeId,
        address: A,
        now: Instant,
    ) -> Result<(), AddSavedPeerError> {
        self.advance_clock(now);
        let is_first = self.reconnect.add_saved_peer(&mut self.core, id, address.canonical())?;
        if is_first {
            self.joiner().expect_former_peers();
        }
        Ok(())
    }
}
