//! A driver with a dual-stack socket passes IPv4 addresses in their IPv4-mapped form.

use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::storage::Growable;
use swim_protocol::{Capabilities, Config, DeathCause, Event, Identity, Instant, Node, NodeId};

type Server = Node<SocketAddr, Growable>;

fn plain(number: usize) -> SocketAddr {
    format!("10.0.0.{}:7946", number + 1).parse().unwrap()
}

fn mapped(address: SocketAddr) -> SocketAddr {
    format!("[::ffff:{}]:{}", address.ip(), address.port()).parse().unwrap()
}

fn start(number: usize) -> Server {
    let identity = Identity::new(NodeId::new(number as u64), mapped(plain(number)))
        .with_capabilities(Capabilities::ICMP);
    Node::new(identity, Config::lan(), Growable::new(64, 0), number as u128, Instant::ZERO).unwrap()
}

/// Runs the nodes for ten seconds, and returns their events. Packets to any other address get an
/// ICMP error.
fn run(nodes: &mut [Server], now: &mut Instant) -> Vec<Event<SocketAddr>> {
    let (mut buffer, mut events) = ([0; 1_400], Vec::new());
    for _ in 0..1_000 {
        *now += Duration::from_millis(10);
        for from in 0..nodes.len() {
            nodes[from].handle_timeout(*now);
            events.extend(std::iter::from_fn(|| nodes[from].poll_event()));
            while let Some(transmit) = nodes[from].poll_transmit(*now, &mut buffer) {
                let packet = &mut buffer[..transmit.len];
                assert!(transmit.to.is_ipv4(), "{transmit:?}");
                match (0..nodes.len()).find(|&to| plain(to) == transmit.to) {
                    Some(to) => _ = nodes[to].handle_datagram(mapped(plain(from)), packet, *now),
                    None => {
                        _ = nodes[from].handle_port_unreachable(
                            mapped(transmit.to),
                            Some(packet),
                            *now,
                        )
                    }
                }
            }
        }
    }
    events
}

#[test]
fn a_mapped_address_is_the_same_as_its_ipv4_address() {
    let (mut nodes, mut now) = ([0, 1, 2].map(start), Instant::ZERO);
    nodes[1].add_seed(mapped(plain(0)), now).unwrap();
    nodes[2].add_saved_peer(NodeId::new(0), mapped(plain(0)), now).unwrap();
    run(&mut nodes, &mut now);
    for (number, node) in nodes.iter().enumerate() {
        assert_eq!((node.address(), node.live_count()), (plain(number), 3));
        assert_eq!(node.stats().challenges_sent, 0);
    }
    assert_eq!(nodes[1].remove_seed(plain(0)), Ok(()));

    let exit = Event::MemberDead { id: NodeId::new(2), cause: DeathCause::Exit };
    assert!(run(&mut nodes[..2], &mut now).contains(&exit));
}
