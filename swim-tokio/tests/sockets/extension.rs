//! An application's own layer, run through the public API.

use std::collections::VecDeque;
use std::time::Duration;

use swim_protocol::layer::{APPLICATION_CAPABILITY, APPLICATION_FRAME_KINDS, Layer, WritePacket};
use swim_protocol::storage::Storage;
use swim_protocol::{AcceptedPacket, Address, Instant, Node, NodeId};
use swim_tokio::error::Closed;
use swim_tokio::extension::{Extension, ExtensionHandle};
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Status, Swim};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::{sleep, timeout};

const REPORT: u8 = *APPLICATION_FRAME_KINDS.start();
const SETTLE: Duration = Duration::from_secs(10);

struct Reports {
    outgoing: VecDeque<(NodeId, u32)>,
    received: UnboundedSender<(NodeId, u32)>,
    is_busy: bool,
}

impl Layer for Reports {
    fn capabilities(&self) -> u8 {
        APPLICATION_CAPABILITY
    }

    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        _: &mut Node<A, S>,
        packet: &AcceptedPacket<'_>,
        _: Instant,
    ) {
        for frame in packet.frames().filter(|frame| frame.kind == REPORT) {
            self.received.send((packet.sender, frame.read().unwrap())).unwrap();
        }
    }

    fn poll_transmit<T>(&mut self, _: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
        let (to, load) = self.outgoing.pop_front()?;
        write(to, &mut |packet| _ = packet.write_frame(REPORT, &load))
    }
}

impl Extension for Reports {
    fn layer(&mut self) -> impl Layer {
        self
    }

    fn prepare_leave(&mut self) -> bool {
        !self.is_busy
    }
}

type Member = (Swim, ExtensionHandle<Reports>, UnboundedReceiver<(NodeId, u32)>);

async fn start(network: &TestNetwork, name: &str) -> Member {
    let (swim, mut runner) = network.builder(name).join("a").build().await.unwrap();
    let (received, reports) = mpsc::unbounded_channel();
    let handle = runner.extend(Reports { outgoing: VecDeque::new(), received, is_busy: false });
    tokio::spawn(runner.run());
    (swim, handle, reports)
}

#[tokio::test(start_paused = true)]
async fn an_extension_sends_receives_delays_a_leave_and_stops_with_its_member() {
    let network = TestNetwork::new(1);
    let (a, handle, _reports) = start(&network, "a").await;
    let (b, _, mut reports) = start(&network, "b").await;
    sleep(SETTLE).await;

    let to = b.id();
    handle.call(move |it, _| it.outgoing.push_back((to, 7))).await.unwrap();
    assert_eq!(timeout(SETTLE, reports.recv()).await, Ok(Some((a.id(), 7))));

    handle.call(|it, _| it.is_busy = true).await.unwrap();
    assert!(timeout(SETTLE, a.leave()).await.is_err());
    assert_eq!(b.member(a.id()).unwrap().status, Status::Alive);
    handle.call(|it, _| it.is_busy = false).await.unwrap();
    sleep(SETTLE).await;
    assert_eq!(b.member(a.id()).unwrap().status, Status::Left);

    drop(a);
    sleep(SETTLE).await;
    assert_eq!(handle.call(|_, _| ()).await, Err(Closed));
}
