//! Checks that embedded devices and servers encode addresses identically on the wire.

use std::net::{Ipv6Addr, SocketAddr};

use swim_embassy::Ipv4Endpoint;
use swim_embassy::swim_protocol::wire::{Header, Packet, PacketWriter, Update};
use swim_embassy::swim_protocol::{Address, Incarnation, Label, NodeId, NodeInfo};

const FAR: SocketAddr = SocketAddr::new(std::net::IpAddr::V6(Ipv6Addr::LOCALHOST), 7_946);

#[test]
fn an_endpoint_is_written_and_read_as_a_socket_address() {
    for (ip, port) in [([10, 0, 0, 1], 7_946), ([255; 4], 65_535), ([1, 2, 3, 4], 1)] {
        let (endpoint, address) =
            (Ipv4Endpoint::new(ip.into(), port), SocketAddr::from((ip, port)));
        let (mut ours, mut theirs) = ([0; 24], [0; 24]);
        let ours = postcard::to_slice(&endpoint, &mut ours).unwrap();
        assert_eq!(ours, postcard::to_slice(&address, &mut theirs).unwrap());
        assert_eq!(postcard::from_bytes::<Ipv4Endpoint>(ours), Ok(endpoint));
        assert_eq!(endpoint.subnet(), address.subnet());
    }
    assert!(size_of::<Ipv4Endpoint>() <= 10);
}

/// A placeholder address would be gossiped to servers and persist there.
#[test]
fn an_ipv6_address_is_read_and_never_written() {
    let mut buffer = [0; 24];
    let bytes = postcard::to_slice(&FAR, &mut buffer).unwrap();
    assert_eq!(postcard::from_bytes::<Ipv4Endpoint>(bytes), Ok(Ipv4Endpoint::UNREACHABLE));
    assert!(postcard::to_slice(&Ipv4Endpoint::UNREACHABLE, &mut [0; 24]).is_err());
    assert!(!Ipv4Endpoint::UNREACHABLE.is_valid_unicast());
}

#[test]
fn a_packet_that_names_an_ipv6_member_is_read_whole() {
    let near = SocketAddr::from(([10, 0, 0, 7], 7_946));
    let update = |id: u64, address| {
        let incarnation = Incarnation::default();
        let info = NodeInfo { metadata: b"m", ..NodeInfo::new(incarnation, address) };
        Update::alive(NodeId::new(id), info)
    };
    let header = Header {
        label: Label::default(),
        sender: NodeId::new(1),
        incarnation: Incarnation::default(),
        period: 0,
    };
    let mut buffer = [0; 256];
    let mut writer = PacketWriter::new(&mut buffer, &header).unwrap();
    assert!(writer.write_update(&update(6, FAR)) && writer.write_update(&update(7, near)));
    let len = writer.finish();
    let packet = Packet::<Ipv4Endpoint>::parse(&buffer[..len]).unwrap();
    let told: Vec<_> =
        packet.updates().map(|update| (update.id.number(), update.info.unwrap().address)).collect();
    let here = Ipv4Endpoint::new([10, 0, 0, 7].into(), 7_946);
    assert_eq!(told, [(6, Ipv4Endpoint::UNREACHABLE), (7, here)]);
}
