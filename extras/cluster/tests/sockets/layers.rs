//! An application's own layer beside those of this crate, in virtual time.

use std::collections::VecDeque;
use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::messages::Message;
use swim_protocol::layer::{APPLICATION_CAPABILITY, APPLICATION_FRAME_KINDS, Layer, WritePacket};
use swim_protocol::storage::Storage;
use swim_protocol::{AcceptedPacket, Address, Instant, Node, NodeId, Transmit};
use swim_tokio::layer::LayerHandle;
use swim_tokio::testing::TestNetwork;
use tokio::time::{sleep, timeout};

const REPORT: u8 = *APPLICATION_FRAME_KINDS.start();
const SETTLE: Duration = Duration::from_secs(10);

/// Sends numbers in frames of the given kind.
struct Reports {
    kind: u8,
    outgoing: VecDeque<(NodeId, u32)>,
    received: VecDeque<(NodeId, u32)>,
}

impl Reports {
    fn new(kind: u8) -> Self {
        Self { kind, outgoing: VecDeque::new(), received: VecDeque::new() }
    }
}

impl<A: Address, S: Storage> Layer<A, S> for Reports {
    fn capabilities(&self) -> u8 {
        APPLICATION_CAPABILITY
    }

    fn handle_packet(&mut self, _: &mut Node<A, S>, packet: &AcceptedPacket<'_>, _: Instant) {
        for frame in packet.frames().filter(|frame| frame.kind == self.kind) {
            self.received.push_back((packet.sender, frame.read().unwrap()));
        }
    }

    fn poll_transmit(&mut self, _: Instant, write: &mut WritePacket<'_, A>) -> Option<Transmit<A>> {
        let (to, number) = self.outgoing.pop_front()?;
        write(to, &mut |packet| _ = packet.write_frame(self.kind, &number))
    }
}

async fn send(reports: &LayerHandle<Reports>, to: NodeId, number: u32) {
    reports.call(move |layer, _| layer.outgoing.push_back((to, number))).await.unwrap();
}

async fn receive(reports: &LayerHandle<Reports>) -> Option<(NodeId, u32)> {
    let received = timeout(SETTLE, reports.wait_for(|layer| layer.received.pop_front())).await;
    received.ok().map(Result::unwrap)
}

async fn start(network: &TestNetwork, name: &str) -> (Cluster, LayerHandle<Reports>) {
    let mut builder = network.builder(name).join("a");
    let reports = builder.add_layer(Reports::new(REPORT));
    (Cluster::builder(builder).start().await.unwrap(), reports)
}

#[tokio::test(start_paused = true)]
async fn an_own_layer_runs_beside_messages_and_entries() {
    let network = TestNetwork::new(1);
    let (a, sender) = start(&network, "a").await;
    let (b, receiver) = start(&network, "b").await;
    sleep(SETTLE).await;
    let mut messages = b.messages();

    send(&sender, b.id(), 7).await;
    a.broadcast("hello").await.unwrap();
    a.entries().set("flag", "on").await.unwrap();
    assert_eq!(receive(&receiver).await, Some((a.id(), 7)));
    assert!(matches!(timeout(SETTLE, messages.next()).await, Ok(Some(Message::Bytes { .. }))));
    sleep(SETTLE).await;
    assert!(b.entries().get(a.id(), "flag").is_some());

    // The first record announces all layers, so none of them has to change it.
    assert_eq!(b.member(a.id()).unwrap().incarnation.number(), 0);
}
