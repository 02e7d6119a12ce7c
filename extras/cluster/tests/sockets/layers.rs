//! An application's own layer, beside those of this crate.

use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::messages::Message;
use swim_protocol::layer::{Context, Layer};
use swim_protocol::storage::Storage;
use swim_protocol::{AcceptedPacket, Address, Capabilities, NodeId};
use swim_tokio::testing::TestNetwork;
use tokio::time::{sleep, timeout};

const SETTLE: Duration = Duration::from_secs(10);

/// Remembers the sender of the latest packet.
struct LastSender(Option<NodeId>);

impl<A: Address, S: Storage> Layer<A, S> for LastSender {
    fn capabilities(&self) -> Capabilities {
        Capabilities::APPLICATION
    }

    fn handle_packet(&mut self, _: &mut Context<'_, A, S>, packet: &AcceptedPacket<'_>) {
        self.0 = Some(packet.sender);
    }
}

#[tokio::test(start_paused = true)]
async fn a_layer_of_the_member_runs_beside_messages_and_entries() {
    let network = TestNetwork::new(1);
    let member = network.builder("a");
    let (member, layer) = member.add_layer(LastSender(None));
    let a = Cluster::builder(member).entry("flag", "on").start().await.unwrap();
    let b = Cluster::builder(network.builder("b").seed("a")).start().await.unwrap();
    sleep(SETTLE).await;

    let mut messages = b.messages();
    a.broadcast("hello").await.unwrap();
    assert!(matches!(timeout(SETTLE, messages.next()).await, Ok(Some(Message::Bytes { .. }))));
    assert!(b.entries().get(a.id(), "flag").is_some());
    assert_eq!(layer.call(|layer, _| layer.0).await, Ok(Some(b.id())));

    // The first record announces all layers, so none of them has to change it.
    assert_eq!(b.member(a.id()).unwrap().incarnation.number(), 0);
}
