//! Public keys as addresses, as in iroh and libp2p.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swim_protocol::error::InitError;
use swim_protocol::storage::Growable;
use swim_protocol::{Address, Config, Identity, Instant, Node, NodeId};

const DATAGRAM_LEN: usize = 127;

/// A 32-byte key, padded to the maximum address length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Key([u8; 32], [u8; 8]);

impl Address for Key {}

fn key(number: u8) -> Key {
    Key([number; 32], [0xff; 8])
}

fn node(number: u8, metadata: &[u8]) -> Result<Node<Key, Growable>, InitError> {
    let id = NodeId::new(u64::MAX - u64::from(number));
    let identity = Identity::new(id, key(number)).with_metadata(metadata);
    let config = Config::lan().with_max_datagram_len(DATAGRAM_LEN as u16);
    Node::new(identity, config, Growable::new(16, 64), number.into(), Instant::ZERO)
}

/// Runs the nodes for `seconds`. Packets arrive instantly, and are lost if their destination is not
/// in `nodes`.
fn run(nodes: &mut [Node<Key, Growable>], now: &mut Instant, seconds: u32) {
    let mut buffer = [0; DATAGRAM_LEN];
    for _ in 0..seconds * 20 {
        *now = now.saturating_add(Duration::from_millis(50));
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
fn members_with_the_longest_addresses_join_fail_and_return_with_short_datagrams() {
    const MAX_METADATA_LEN: usize = 16;
    assert!(node(0, &[1; MAX_METADATA_LEN + 1]).is_err());
    let mut nodes = Vec::from_iter((0..6).map(|it| node(it, &[1; MAX_METADATA_LEN]).unwrap()));
    let mut now = Instant::ZERO;
    nodes[1..].iter_mut().for_each(|node| node.join(key(0), now).unwrap());
    run(&mut nodes, &mut now, 20);
    assert!(nodes.iter().all(|node| node.live_count() == 6));

    // A member that was declared dead must be able to refute its death.
    run(&mut nodes[..5], &mut now, 20);
    assert!(nodes[..5].iter().all(|node| node.live_count() == 5));
    assert!(nodes.iter().any(|node| node.stats().nacks_received > 0), "indirect probes work");
    run(&mut nodes, &mut now, 20);
    assert!(nodes.iter().all(|node| node.live_count() == 6));
}
