//! Reads and writes the frames of a member: UDP over IPv4, and ARP (RFC 826).

use core::net::Ipv4Addr;

use embassy_net::driver::{self, Driver, HardwareAddress};
use smoltcp::phy::{Checksum, ChecksumCapabilities};
use smoltcp::wire::{
    IPV4_HEADER_LEN, IpProtocol, Ipv4Packet, Ipv4Repr, UDP_HEADER_LEN, UdpPacket, UdpRepr,
};
use swim_protocol::Endpoint;

pub(crate) type Mac = [u8; 6];

pub(crate) const BROADCAST: Mac = [0xff; 6];
const ETHERNET_HEADER_LEN: usize = 14;
const ETHERTYPE_IPV4: [u8; 2] = [0x08, 0x00];
const ETHERTYPE_ARP: [u8; 2] = [0x08, 0x06];
/// The hardware type is Ethernet and the protocol IPv4, with addresses of 6 and 4 bytes.
const ARP_FORMAT: [u8; 6] = [0x00, 0x01, 0x08, 0x00, 6, 4];
const ARP_REQUEST: [u8; 2] = [0, 1];
pub(crate) const ARP_FRAME_LEN: usize = 42;
/// The default of smoltcp and Linux.
const HOP_LIMIT: u8 = 64;

/// The properties of a driver that determine the format of its frames.
pub(crate) struct Interface {
    /// `None` if frames are bare IP packets, as with PPP and SLIP.
    pub mac: Option<Mac>,
    /// The maximum length of a frame, with its Ethernet header.
    pub mtu: usize,
    checksums: ChecksumCapabilities,
}

/// A received frame that may concern the member.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Frame<'a> {
    /// A request or a reply. Both reveal the hardware address of their sender.
    Arp { sender: Ipv4Addr, mac: Mac, target: Ipv4Addr },
    /// A datagram, with the hardware address of its last hop.
    Udp(Datagram<'a>, Option<Mac>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Datagram<'a> {
    pub from: Endpoint,
    pub to: Endpoint,
    pub payload: &'a [u8],
}

impl Interface {
    pub(crate) fn of(driver: &impl Driver) -> Self {
        let mac = match driver.hardware_address() {
            HardwareAddress::Ethernet(mac) => Some(mac),
            _ => None,
        };
        Self::new(mac, &driver.capabilities())
    }

    fn new(mac: Option<Mac>, capabilities: &driver::Capabilities) -> Self {
        let convert = |checksum| match checksum {
            driver::Checksum::Both => Checksum::Both,
            driver::Checksum::Rx => Checksum::Rx,
            driver::Checksum::Tx => Checksum::Tx,
            driver::Checksum::None => Checksum::None,
        };
        let mut checksums = ChecksumCapabilities::default();
        checksums.ipv4 = convert(capabilities.checksum.ipv4);
        checksums.udp = convert(capabilities.checksum.udp);
        Self { mac, mtu: capabilities.max_transmission_unit, checksums }
    }

    /// Returns `None` unless `frame` is valid ARP, or a valid datagram for `port` that is
    /// addressed to this interface, or an Ethernet broadcast for `broadcast_port`.
    pub(crate) fn parse<'a>(
        &self,
        frame: &'a [u8],
        port: u16,
        broadcast_port: Option<u16>,
    ) -> Option<Frame<'a>> {
        let Some(own) = self.mac else {
            return Some(Frame::Udp(self.parse_datagram(frame, port)?, None));
        };
        let (&destination, rest) = frame.split_first_chunk::<6>()?;
        let (&source, rest) = rest.split_first_chunk()?;
        let (&ethertype, packet) = rest.split_first_chunk()?;
        match ethertype {
            ETHERTYPE_ARP => parse_arp(packet),
            ETHERTYPE_IPV4 if destination == own || destination == BROADCAST => {
                let port = if destination == own { port } else { broadcast_port? };
                Some(Frame::Udp(self.parse_datagram(packet, port)?, Some(source)))
            }
            _ => None,
        }
    }

    fn parse_datagram<'a>(&self, packet: &'a [u8], port: u16) -> Option<Datagram<'a>> {
        let ip = Ipv4Packet::new_checked(packet).ok()?;
        if ip.next_header() != IpProtocol::Udp || ip.more_frags() || ip.frag_offset() != 0 {
            return None;
        }
        // The port comes first, so that the application's datagrams are not checksummed twice.
        let udp = UdpPacket::new_checked(ip.payload()).ok()?;
        if udp.dst_port() != port {
            return None;
        }
        let Ipv4Repr { src_addr, dst_addr, .. } = Ipv4Repr::parse(&ip, &self.checksums).ok()?;
        let ports = UdpRepr::parse(&udp, &src_addr.into(), &dst_addr.into(), &self.checksums);
        let from = Endpoint::new(src_addr, ports.ok()?.src_port);
        Some(Datagram { from, to: Endpoint::new(dst_addr, port), payload: udp.payload() })
    }

    /// The length of the frame for a datagram with this much payload.
    pub(crate) fn frame_len(&self, payload_len: usize) -> usize {
        let link_len = self.mac.map_or(0, |_| ETHERNET_HEADER_LEN);
        payload_len.saturating_add(link_len).saturating_add(IPV4_HEADER_LEN + UDP_HEADER_LEN)
    }

    /// Writes `datagram` to the neighbor `hop`, which is `None` without Ethernet. Writes nothing
    /// unless `frame` has [`frame_len`](Self::frame_len) bytes.
    pub(crate) fn write_datagram(
        &self,
        frame: &mut [u8],
        datagram: Datagram<'_>,
        hop: Option<Mac>,
    ) {
        let Datagram { from, to, payload } = datagram;
        if frame.len() != self.frame_len(payload.len()) {
            return;
        }
        let packet = match self.mac.zip(hop) {
            Some((own, hop)) => write_fields(frame, &[&hop, &own, &ETHERTYPE_IPV4]),
            None => frame,
        };
        let header = Ipv4Repr {
            src_addr: from.ip(),
            dst_addr: to.ip(),
            next_header: IpProtocol::Udp,
            payload_len: payload.len().saturating_add(UDP_HEADER_LEN),
            hop_limit: HOP_LIMIT,
        };
        let mut ip = Ipv4Packet::new_unchecked(packet);
        header.emit(&mut ip, &self.checksums);
        UdpRepr { src_port: from.port(), dst_port: to.port() }.emit(
            &mut UdpPacket::new_unchecked(ip.payload_mut()),
            &from.ip().into(),
            &to.ip().into(),
            payload.len(),
            |buffer| buffer.copy_from_slice(payload),
            &self.checksums,
        );
    }
}

fn parse_arp(packet: &[u8]) -> Option<Frame<'static>> {
    let (_operation, rest) = packet.strip_prefix(&ARP_FORMAT)?.split_first_chunk::<2>()?;
    let (&mac, rest) = rest.split_first_chunk::<6>()?;
    let (&sender, rest) = rest.split_first_chunk::<4>()?;
    let (_target_mac, rest) = rest.split_first_chunk::<6>()?;
    let &target = rest.first_chunk::<4>()?;
    // A group address would make this member's datagrams broadcasts (RFC 1812, 3.3.2).
    let is_unicast = mac[0] & 1 == 0;
    is_unicast.then(|| Frame::Arp { sender: sender.into(), mac, target: target.into() })
}

/// Writes the [`ARP_FRAME_LEN`] bytes of a request for `target`, from `sender` with `mac`.
pub(crate) fn write_arp_request(frame: &mut [u8], mac: Mac, sender: Ipv4Addr, target: Ipv4Addr) {
    let packet = write_fields(frame, &[&BROADCAST, &mac, &ETHERTYPE_ARP]);
    let packet = write_fields(packet, &[&ARP_FORMAT, &ARP_REQUEST]);
    write_fields(packet, &[&mac, &sender.octets(), &[0; 6], &target.octets()]);
}

/// Writes as much of `fields` as fits, and returns the rest of `buffer`.
fn write_fields<'a>(buffer: &'a mut [u8], fields: &[&[u8]]) -> &'a mut [u8] {
    let mut rest = buffer.iter_mut();
    for (byte, target) in fields.iter().copied().flatten().zip(&mut rest) {
        *target = *byte;
    }
    rest.into_slice()
}

#[cfg(test)]
#[allow(clippy::indexing_slicing)]
mod tests {
    use super::*;

    const OWN: Mac = [2, 0, 0, 0, 0, 1];
    const PEER: Mac = [2, 0, 0, 0, 0, 2];
    const DATAGRAM: Datagram<'_> = Datagram {
        from: Endpoint::new(Ipv4Addr::new(10, 0, 0, 2), 1_234),
        to: Endpoint::new(Ipv4Addr::new(10, 0, 0, 1), 7_946),
        payload: b"hello",
    };

    fn interface(mac: Option<Mac>) -> Interface {
        Interface::new(mac, &driver::Capabilities::default())
    }

    fn frame_to(hop: Mac) -> [u8; 47] {
        let mut frame = [0; 47];
        interface(Some(PEER)).write_datagram(&mut frame, DATAGRAM, Some(hop));
        frame
    }

    #[test]
    fn a_datagram_is_read_back_with_and_without_ethernet() {
        let frame = frame_to(OWN);
        let ethernet = interface(Some(OWN)).parse(&frame, 7_946, None);
        assert_eq!(ethernet, Some(Frame::Udp(DATAGRAM, Some(PEER))));

        let mut packet = [0; 33];
        interface(None).write_datagram(&mut packet, DATAGRAM, None);
        assert_eq!(packet, frame[ETHERNET_HEADER_LEN..]);
        assert_eq!(interface(None).parse(&packet, 7_946, None), Some(Frame::Udp(DATAGRAM, None)));
    }

    #[test]
    fn broadcasts_and_frames_for_other_hosts_or_ports_are_left_to_the_stack() {
        let interface = interface(Some(OWN));
        assert_eq!(interface.parse(&frame_to(BROADCAST), 7_946, None), None);
        assert_eq!(interface.parse(&frame_to(PEER), 7_946, None), None);
        assert_eq!(interface.parse(&frame_to(OWN), 7_947, None), None);
    }

    #[test]
    fn a_truncated_or_changed_packet_is_rejected() {
        let (interface, frame) = (interface(Some(OWN)), frame_to(OWN));
        for len in 0..frame.len() {
            assert_eq!(interface.parse(&frame[..len], 7_946, None), None, "{len} bytes");
        }
        for position in ETHERNET_HEADER_LEN..frame.len() {
            for flipped in 1..=u8::MAX {
                let mut changed = frame;
                changed[position] ^= flipped;
                assert_eq!(interface.parse(&changed, 7_946, None), None, "byte {position}");
            }
        }
    }

    #[test]
    fn no_header_causes_a_panic_if_the_hardware_checks_the_checksums() {
        let interface = Interface { checksums: ChecksumCapabilities::ignored(), ..interface(None) };
        for position in 0..IPV4_HEADER_LEN + UDP_HEADER_LEN {
            for byte in 0..=u8::MAX {
                let packet = &mut frame_to(OWN)[ETHERNET_HEADER_LEN..];
                packet[position] = byte;
                let is_fragment = packet[6] & 0x3f != 0 || packet[7] != 0;
                assert!(interface.parse(packet, 7_946, None).is_none() || !is_fragment);
            }
        }
    }

    #[test]
    fn an_arp_packet_reveals_its_sender_unless_that_is_a_group_address() {
        let (sender, target) = (DATAGRAM.from.ip(), DATAGRAM.to.ip());
        let (interface, mut frame) = (interface(Some(OWN)), [0; ARP_FRAME_LEN]);
        write_arp_request(&mut frame, PEER, sender, target);
        assert_eq!(
            interface.parse(&frame, 1, None),
            Some(Frame::Arp { sender, mac: PEER, target })
        );
        assert_eq!(interface.parse(&frame[..ARP_FRAME_LEN - 1], 1, None), None);
        write_arp_request(&mut frame, BROADCAST, sender, target);
        assert_eq!(interface.parse(&frame, 1, None), None);
    }
}
