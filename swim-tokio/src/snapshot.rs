//! The [`Snapshot`], with which a restarted member finds its cluster without a seed.

use std::net::SocketAddr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use swim_protocol::NodeId;

/// The state that a member needs after a restart: its epoch, and the addresses of its peers.
///
/// Take one with [`Swim::snapshot`](crate::Swim::snapshot) whenever the members change, store it in
/// any serde format, and pass it to [`Builder::restore`](crate::Builder::restore) at the next
/// start. The default value is that of a first start.
///
/// ```no_run
/// use swim_tokio::{Snapshot, Swim};
///
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let saved = std::fs::read("swim.json").ok().and_then(|it| serde_json::from_slice(&it).ok());
/// let builder = Swim::builder("cache-1").restore(saved.unwrap_or_else(Snapshot::default));
/// let swim = builder.join("seed.example.org").start().await?;
/// let mut members = swim.watch(|_| true);
/// loop {
///     members.changed().await?;
///     // Renaming is atomic, so a crash cannot leave half a file.
///     std::fs::write("swim.json.new", serde_json::to_vec(&swim.snapshot().await?)?)?;
///     std::fs::rename("swim.json.new", "swim.json")?;
/// }
/// # }
/// ```
///
/// Later releases read the snapshots of earlier ones. An outdated snapshot is safe, provided that
/// the cluster has a [label](crate::Builder::label) or a key of its own: otherwise the member joins
/// any other cluster that runs a member with a saved ID at the saved address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    epoch: u32,
    peers: Vec<SavedPeer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SavedPeer {
    /// Text, because JavaScript and TOML cannot hold every 64-bit number.
    #[serde(serialize_with = "write_id", deserialize_with = "read_id")]
    id: NodeId,
    address: SocketAddr,
}

impl Snapshot {
    /// Returns the ID and address of each saved peer.
    pub fn peers(&self) -> impl Iterator<Item = (NodeId, SocketAddr)> {
        self.peers.iter().map(|peer| (peer.id, peer.address))
    }

    pub(crate) fn new(epoch: u32, peers: impl IntoIterator<Item = (NodeId, SocketAddr)>) -> Self {
        let peers = peers.into_iter().map(|(id, address)| SavedPeer { id, address }).collect();
        Self { epoch, peers }
    }

    pub(crate) const fn epoch(&self) -> u32 {
        self.epoch
    }
}

fn write_id<S: Serializer>(id: &NodeId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}

fn read_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<NodeId, D::Error> {
    let text = String::deserialize(deserializer)?;
    u64::from_str_radix(&text, 16).map(NodeId::new).map_err(de::Error::custom)
}
