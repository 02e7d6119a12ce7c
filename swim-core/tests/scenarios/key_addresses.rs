//! Public keys as addresses, as in iroh and libp2p.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swim_protocol::storage::Growable;
use swim_protocol::{
    ADDRESS_LEN_MAX, Address, Config, DATAGRAM_LEN_MIN, Identity, Instant, NewError, Node, NodeId,
};

/// A key of 32 bytes, and as many more as an address may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Key([u8; 32], [u8; 8]);

impl Address for Key {}

fn key(number: u8) -> Key {
    Key([number; 32], [0xff; 8])
}

fn node(number: u8, metadata: &[u8]) -> Result<Node<Key, Growable>, NewError> {
    let id = NodeId::new(u64::MAX - u64::from(number));
    let identity = Identity { metadata, ..Identity::new(id, key(number)) };
    let config = Config { datagram_len_max: DATAGRAM_LEN_MIN as u16, ..Config::lan() };
    Node::new(identity, config, Growable::new(16, 64), number.into(), Instant::ZERO)
}

/// Packets arrive at once, unless their destination is not among the `nodes`.
fn run(nodes: &mut [Node<Key, Growable>], now: &mut Instant, seconds: u32) {
    let mut buffer = [0; DATAGRAM_LEN_MIN];
    for _ in 0..seconds * 20 {
        *now = now.after(Duration::from_millis(50));
        for sender in 0..nodes.len() {
            let from = nodes[sender].address();
            nodes[sender].handle_timeout(*now);
            while let Some(transmit) = nodes[sender].poll_transmit(*now, &mut buffer) {
                if let Some(node) = nodes.iter_mut().find(|node| node.address() == transmit.to) {
                    node.handle_datagram(from, &mut buffer[..transmit.len], *now).unwrap();
                }
            }
            while nodes[sender].poll_event().is_some() {}
        }
    }
}

#[test]
fn members_with_the_longest_addresses_join_fail_and_return_with_the_shortest_datagrams() {
    const METADATA_LEN_MAX: usize = DATAGRAM_LEN_MIN - 64 - ADDRESS_LEN_MAX;
    assert!(node(0, &[1; METADATA_LEN_MAX + 1]).is_err());
    let mut nodes = Vec::from_iter((0..6).map(|it| node(it, &[1; METADATA_LEN_MAX]).unwrap()));
    let mut now = Instant::ZERO;
    nodes[1..].iter_mut().for_each(|node| node.join(key(0), now).unwrap());
    run(&mut nodes, &mut now, 20);
    assert!(nodes.iter().all(|node| node.live_count() == 6));

    // A member that was declared dead must be able to refute that.
    run(&mut nodes[..5], &mut now, 20);
    assert!(nodes[..5].iter().all(|node| node.live_count() == 5));
    assert!(nodes.iter().any(|node| node.stats().nacks_received > 0), "indirect probes work");
    run(&mut nodes, &mut now, 20);
    assert!(nodes.iter().all(|node| node.live_count() == 6));
}
