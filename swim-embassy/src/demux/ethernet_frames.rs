//! Parses and writes the frames that a node uses: UDP over IPv4, and ARP (RFC 826).

use core::net::Ipv4Addr;

use embassy_net::driver::{self, Driver, HardwareAddress};
use smoltcp::phy::{Checksum, ChecksumCapabilities};
use smoltcp::wire::{
    IPV4_HEADER_LEN, IpProtocol, Ipv4Packet, Ipv4Repr, UDP_HEADER_LEN, UdpPacket, UdpRepr,
};
use swim_protocol::Ipv4Endpoint;

pub(crate) type Mac = [u8; 6];

pub(crate) const BROADCAST_MAC: Mac = [0xff; 6];
const ETHERNET_HEADER_LEN: usize = 14;
const ETHERTYPE_IPV4: [u8; 2] = [0x08, 0x00];
const ETHERTYPE_ARP: [u8; 2] = [0x08, 0x06];
/// The fixed start of an ARP packet: hardware type Ethernet, protocol type IPv4, and address
/// lengths of 6 and 4 bytes.
const ARP_HEADER_PREFIX: [u8; 6] = [0x00, 0x01, 0x08, 0x00, 6, 4];
const ARP_REQUEST: [u8; 2] = [0, 1];
pub(crate) const ARP_FRAME_LEN: usize = 42;
/// The IP time to live, which matches the default in smoltcp and Linux.
const HOP_LIMIT: u8 = 64;

/// The properties of a network driver that determine the frame format.
pub(crate) struct LinkProperties {
    /// The local MAC address, or `None` if the link carries bare IP packets, as PPP and SLIP do.
    pub mac: Option<Mac>,
    /// The maximum length of a frame, including the Ethernet header.
    pub mtu: usize,
    checksums: ChecksumCapabilities,
}

/// A parsed incoming frame that may be relevant to the node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ParsedEthernetFrame<'a> {
    /// An ARP request or reply. Both reveal the sender's MAC address.
    Arp { sender: Ipv4Addr, mac: Mac, target: Ipv4Addr },
    /// A UDP datagram, with the MAC address of its last hop.
    Udp(UdpDatagram<'a>, Option<Mac>),
    /// The first fragment of a UDP datagram.
    Fragment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UdpDatagram<'a> {
    pub from: Ipv4Endpoint,
    pub to: Ipv4Endpoint,
    pub payload: &'a [u8],
}

impl LinkProperties {
    pub(crate) fn from_driver(driver: &impl Driver) -> Self {
        let mac = match driver.hardware_address() {
            HardwareAddress::Ethernet(mac) => Some(mac),
            _ => None,
        };
        Self::new(mac, &driver.capabilities())
    }

    pub(super) fn new(mac: Option<Mac>, capabilities: &driver::Capabilities) -> Self {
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

    /// Parses an incoming frame. Returns `None` unless it is a valid ARP packet, a valid datagram
    /// addressed to this interface and `port`, or an Ethernet broadcast to `broadcast_port`.
    pub(crate) fn parse_frame<'a>(
        &self,
        frame: &'a [u8],
        port: u16,
        broadcast_port: u16,
    ) -> Option<ParsedEthernetFrame<'a>> {
        let Some(local_mac) = self.mac else {
            return self.parse_datagram(frame, port, None);
        };
        let (&destination, rest) = frame.split_first_chunk::<6>()?;
        let (&source, rest) = rest.split_first_chunk()?;
        let (&ethertype, packet) = rest.split_first_chunk()?;
        match ethertype {
            ETHERTYPE_ARP => parse_arp(packet),
            ETHERTYPE_IPV4 if destination == local_mac || destination == BROADCAST_MAC => {
                let port = if destination == local_mac { port } else { broadcast_port };
                self.parse_datagram(packet, port, Some(source).filter(is_unicast))
            }
            _ => None,
        }
    }

    fn parse_datagram<'a>(
        &self,
        packet: &'a [u8],
        port: u16,
        source: Option<Mac>,
    ) -> Option<ParsedEthernetFrame<'a>> {
        let ip = Ipv4Packet::new_checked(packet).ok()?;
        if ip.next_header() != IpProtocol::Udp || ip.frag_offset() != 0 {
            return None;
        }
        // Check the port before the checksums. Datagrams for other ports go to the network stack,
        // which verifies their checksums itself.
        if UdpPacket::new_unchecked(ip.payload().get(..UDP_HEADER_LEN)?).dst_port() != port {
            return None;
        }
        if ip.more_frags() {
            let is_intact = !self.checksums.ipv4.rx() || ip.verify_checksum();
            return is_intact.then_some(ParsedEthernetFrame::Fragment);
        }
        let udp = UdpPacket::new_checked(ip.payload()).ok()?;
        let Ipv4Repr { src_addr, dst_addr, .. } = Ipv4Repr::parse(&ip, &self.checksums).ok()?;
        let ports = UdpRepr::parse(&udp, &src_addr.into(), &dst_addr.into(), &self.checksums);
        let from = Ipv4Endpoint::new(src_addr, ports.ok()?.src_port);
        let datagram =
            UdpDatagram { from, to: Ipv4Endpoint::new(dst_addr, port), payload: udp.payload() };
        Some(ParsedEthernetFrame::Udp(datagram, source))
    }

    /// Returns the frame length for a datagram with `payload_len` bytes of payload.
    pub(crate) fn frame_len(&self, payload_len: usize) -> usize {
        let link_len = self.mac.map_or(0, |_| ETHERNET_HEADER_LEN);
        payload_len.saturating_add(link_len).saturating_add(IPV4_HEADER_LEN + UDP_HEADER_LEN)
    }

    /// Writes `datagram` into `frame`, addressed to the next hop's MAC address `hop` (`None` on
    /// links without Ethernet). Does nothing unless `frame` is exactly
    /// [`frame_len`](Self::frame_len) bytes long.
    pub(crate) fn write_datagram(
        &self,
        frame: &mut [u8],
        datagram: UdpDatagram<'_>,
        hop: Option<Mac>,
    ) {
        let UdpDatagram { from, to, payload } = datagram;
        if frame.len() != self.frame_len(payload.len()) {
            return;
        }
        let packet = match self.mac.zip(hop) {
            Some((local_mac, hop)) => concat_into(frame, &[&hop, &local_mac, &ETHERTYPE_IPV4]),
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

fn parse_arp(packet: &[u8]) -> Option<ParsedEthernetFrame<'static>> {
    let (_operation, rest) = packet.strip_prefix(&ARP_HEADER_PREFIX)?.split_first_chunk::<2>()?;
    let (&mac, rest) = rest.split_first_chunk::<6>()?;
    let (&sender, rest) = rest.split_first_chunk::<4>()?;
    let (_target_mac, rest) = rest.split_first_chunk::<6>()?;
    let &target = rest.first_chunk::<4>()?;
    is_unicast(&mac).then(|| ParsedEthernetFrame::Arp {
        sender: sender.into(),
        mac,
        target: target.into(),
    })
}

/// Other MAC addresses would turn this node's datagrams into broadcasts (RFC 1812, 3.3.2).
const fn is_unicast(mac: &Mac) -> bool {
    mac[0] & 1 == 0
}

/// Writes an ARP request of [`ARP_FRAME_LEN`] bytes for `target`, from the host with the addresses
/// `sender` and `mac`.
pub(crate) fn write_arp_request(frame: &mut [u8], mac: Mac, sender: Ipv4Addr, target: Ipv4Addr) {
    let packet = concat_into(frame, &[&BROADCAST_MAC, &mac, &ETHERTYPE_ARP]);
    let packet = concat_into(packet, &[&ARP_HEADER_PREFIX, &ARP_REQUEST]);
    concat_into(packet, &[&mac, &sender.octets(), &[0; 6], &target.octets()]);
}

/// Copies `fields` into `buffer`, truncating them if necessary, and returns the unused part of
/// `buffer`.
fn concat_into<'a>(buffer: &'a mut [u8], fields: &[&[u8]]) -> &'a mut [u8] {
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

    const LOCAL: Mac = [2, 0, 0, 0, 0, 1];
    const PEER: Mac = [2, 0, 0, 0, 0, 2];
    const DATAGRAM: UdpDatagram<'_> = UdpDatagram {
        from: Ipv4Endpoint::new(Ipv4Addr::new(10, 0, 0, 2), 1_234),
        to: Ipv4Endpoint::new(Ipv4Addr::new(10, 0, 0, 1), 7_946),
        payload: b"hello",
    };

    fn interface(mac: Option<Mac>) -> LinkProperties {
        LinkProperties::new(mac, &driver::Capabilities::default())
    }

    fn frame_to(hop: Mac) -> [u8; 47] {
        let mut frame = [0; 47];
        interface(Some(PEER)).write_datagram(&mut frame, DATAGRAM, Some(hop));
        frame
    }

    #[test]
    fn a_datagram_is_read_back_with_and_without_ethernet() {
        let frame = frame_to(LOCAL);
        let ethernet = interface(Some(LOCAL)).parse_frame(&frame, 7_946, 9);
        assert_eq!(ethernet, Some(ParsedEthernetFrame::Udp(DATAGRAM, Some(PEER))));

        let mut packet = [0; 33];
        interface(None).write_datagram(&mut packet, DATAGRAM, None);
        assert_eq!(packet, frame[ETHERNET_HEADER_LEN..]);
        assert_eq!(
            interface(None).parse_frame(&packet, 7_946, 9),
            Some(ParsedEthernetFrame::Udp(DATAGRAM, None))
        );
    }

    #[test]
    fn broadcasts_and_frames_for_other_hosts_or_ports_are_left_to_the_stack() {
        let interface = interface(Some(LOCAL));
        assert_eq!(interface.parse_frame(&frame_to(BROADCAST_MAC), 7_946, 9), None);
        assert_eq!(interface.parse_frame(&frame_to(PEER), 7_946, 9), None);
        assert_eq!(interface.parse_frame(&frame_to(LOCAL), 7_947, 9), None);
    }

    #[test]
    fn a_truncated_or_changed_packet_is_rejected() {
        let (interface, frame) = (interface(Some(LOCAL)), frame_to(LOCAL));
        for len in 0..frame.len() {
            assert_eq!(interface.parse_frame(&frame[..len], 7_946, 9), None, "{len} bytes");
        }
        for position in ETHERNET_HEADER_LEN..frame.len() {
            for flipped in 1..=u8::MAX {
                let mut changed = frame;
                changed[position] ^= flipped;
                assert_eq!(interface.parse_frame(&changed, 7_946, 9), None, "byte {position}");
            }
        }
    }

    #[test]
    fn no_header_causes_a_panic_if_the_hardware_checks_the_checksums() {
        let interface =
            LinkProperties { checksums: ChecksumCapabilities::ignored(), ..interface(None) };
        for position in 0..IPV4_HEADER_LEN + UDP_HEADER_LEN {
            for byte in 0..=u8::MAX {
                let packet = &mut frame_to(LOCAL)[ETHERNET_HEADER_LEN..];
                packet[position] = byte;
                let is_fragment = packet[6] & 0x3f != 0 || packet[7] != 0;
                let parsed = interface.parse_frame(packet, 7_946, 9);
                assert!(!is_fragment || !matches!(parsed, Some(ParsedEthernetFrame::Udp(..))));
            }
        }
    }

    #[test]
    fn an_arp_packet_reveals_its_sender_unless_that_is_a_group_address() {
        let (sender, target) = (DATAGRAM.from.ip(), DATAGRAM.to.ip());
        let (interface, mut frame) = (interface(Some(LOCAL)), [0; ARP_FRAME_LEN]);
        write_arp_request(&mut frame, PEER, sender, target);
        assert_eq!(
            interface.parse_frame(&frame, 1, 9),
            Some(ParsedEthernetFrame::Arp { sender, mac: PEER, target })
        );
        assert_eq!(interface.parse_frame(&frame[..ARP_FRAME_LEN - 1], 1, 9), None);
        write_arp_request(&mut frame, BROADCAST_MAC, sender, target);
        assert_eq!(interface.parse_frame(&frame, 1, 9), None);
    }
}
