//! Tests the discovery datagrams against their vectors.

use std::net::SocketAddr;

use swim_protocol::driver::Discovery;
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, Label, Node, NodeId};

use crate::specification::vectors;

fn node(number: u8) -> Node<SocketAddr, Growable> {
    let identity = Identity::new(NodeId::new(number.into()), ([10, 0, 0, number], 7_946).into());
    let config = Config::lan().with_label(Label::new("prod"));
    Node::new(identity, config, Growable::new(2, 0), 1, Instant::ZERO).unwrap()
}

#[test]
fn requests_and_offers_are_as_specified() {
    let vectors = vectors("discovery");
    let mut buffer = [0; 64];

    let mut joiner = node(1);
    let mut discovery = Discovery::new(&mut joiner, Instant::ZERO);
    let len = discovery.poll_transmit(&mut joiner, Instant::ZERO, &mut buffer).unwrap();
    // The number is random.
    buffer[5..9].copy_from_slice(&0x1234_5678_u32.to_le_bytes());
    assert_eq!(buffer[..len], vectors["request"]);

    let mut member = node(2);
    let mut discovery = Discovery::new(&mut member, Instant::ZERO);
    discovery.handle_datagram(&mut member, &vectors["request"], Instant::ZERO);
    let len = discovery.poll_transmit(&mut member, Instant::from_secs(1), &mut buffer).unwrap();
    assert_eq!(buffer[..len], vectors["offer"]);
}
