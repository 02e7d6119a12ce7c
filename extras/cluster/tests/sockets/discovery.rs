//! The bootstrap of members that find each other by broadcast.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use swim_cluster::Builder;
use tokio::time;

use crate::common::{Peer, builder, completes, eventually, member_address};

/// The broadcast address of the loopback interface, with a port that no member listens on.
fn free_seed() -> SocketAddr {
    (Ipv4Addr::new(127, 255, 255, 255), member_address().port()).into()
}

/// Starts members with the same single seed, and waits until they form one cluster.
async fn discover(members: impl IntoIterator<Item = Builder>, seed: SocketAddr) -> Vec<Peer> {
    let mut peers = Vec::new();
    for builder in members {
        let peer = Peer::start(builder).await;
        assert_eq!(peer.swim.add_seeds([seed]).await.unwrap(), []);
        peers.push(peer);
    }
    let is_done = |peer: &Peer| {
        peer.swim.live_count() == peers.len() && peer.swim.seeds()[0].admitted_by.is_some()
    };
    eventually("all have found each other", || peers.iter().all(is_done)).await;
    peers
}

#[tokio::test]
async fn only_another_seed_lets_discovered_members_bootstrap() {
    let peers = discover(["a", "b"].map(builder), free_seed()).await;
    let entries = peers[0].swim.entries();
    let synchronized = time::timeout(Duration::from_millis(500), entries.wait_synchronized()).await;
    assert!(synchronized.is_err(), "{synchronized:?}");
    assert_eq!(peers[0].swim.add_seeds([peers[1].addr()]).await.unwrap(), []);
    completes("the bootstrap", entries.wait_synchronized()).await.unwrap();
}
