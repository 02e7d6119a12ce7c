//! Packets for layers, which are protocols built on top of membership.

use swim_protocol::storage::Fixed;
use swim_protocol::wire::MIN_LAYER_KIND;
use swim_protocol::{Config, Identity, Instant, Node, NodeId, PacketError};

type Device = Node<u16, Fixed<32, 16>>;

const NOW: Instant = Instant::from_secs(1);

/// Creates two members that know each other and announce a layer.
fn members() -> [Device; 2] {
    let mut members = [1, 2].map(|address| {
        let id = NodeId::new(address.into());
        let identity = Identity { capabilities: 0b100, ..Identity::new(id, address) };
        Node::new(identity, Config::lan(), Fixed::new(), address.into(), NOW).unwrap()
    });
    members[0].join(2, NOW).unwrap();
    for _ in 0..4 {
        for (from, to) in [(0, 1), (1, 0)] {
            members[from].handle_timeout(NOW);
            let mut buffer = [0; 1_400];
            while let Some(transmit) = members[from].poll_transmit(NOW, &mut buffer) {
                let packet = &mut buffer[..transmit.len];
                members[to].handle_datagram(from as u16 + 1, packet, NOW).unwrap();
            }
        }
    }
    members
}

#[test]
fn a_layer_exchanges_frames_with_members_that_announce_it() {
    let [mut sender, mut receiver] = members();
    let peer = sender.member(receiver.id()).unwrap();
    assert_eq!(peer.capabilities, 0b100);

    let mut buffer = [0; 1_400];
    let transmit = sender.write_layer_packet(receiver.id(), NOW, &mut buffer, |writer| {
        assert!(writer.write_frame(MIN_LAYER_KIND, &7u32) && writer.write_frame(u8::MAX, &"eight"));
        assert!(!writer.write_frame(MIN_LAYER_KIND - 1, &9u8), "a kind of the core");
    });
    let transmit = transmit.unwrap();
    assert_eq!(transmit.to, 2);
    let received = receiver.handle_datagram(1, &mut buffer[..transmit.len], NOW).unwrap();
    assert_eq!(received.sender, sender.id());
    let frames: Vec<_> = received.frames().collect();
    assert_eq!(frames.iter().map(|frame| frame.kind).collect::<Vec<_>>(), [40, 255]);
    assert_eq!((frames[0].read(), frames[1].read()), (Ok(7u32), Ok("eight")));
}

#[test]
fn a_layer_sends_only_to_live_members() {
    let [mut sender, mut receiver] = members();
    let mut buffer = [0; 1_400];
    let fill =
        |writer: &mut swim_protocol::wire::PacketWriter<'_>| assert!(writer.write_frame(40, &1u8));
    for id in [sender.id(), NodeId::new(99)] {
        assert_eq!(sender.write_layer_packet(id, NOW, &mut buffer, fill), None);
    }
    assert_eq!(
        sender.write_layer_packet(receiver.id(), NOW, &mut buffer, |_| {}),
        None,
        "nothing written"
    );
    assert!(sender.write_layer_packet(receiver.id(), NOW, &mut buffer, fill).is_some());
    receiver.leave(NOW);
    assert_eq!(receiver.write_layer_packet(sender.id(), NOW, &mut buffer, fill), None, "it leaves");
    while let Some(transmit) = receiver.poll_transmit(NOW, &mut buffer) {
        sender.handle_datagram(2, &mut buffer[..transmit.len], NOW).unwrap();
    }
    assert_eq!(
        sender.write_layer_packet(receiver.id(), NOW, &mut buffer, fill),
        None,
        "it has left"
    );
}

#[test]
fn packets_that_are_rejected_have_no_frames_for_layers() {
    let [mut sender, _] = members();
    let mut foreign = [1, 0, 9, 9, 9, 9, 1, 0, 0, 0, 1, 40, 5];
    assert_eq!(sender.handle_datagram(2, &mut foreign, NOW).err(), Some(PacketError::OtherCluster));
}
