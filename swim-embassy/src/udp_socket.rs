//! The node's UDP socket, which sits between the network driver and the network stack.
//!
//! An embassy-net socket would share smoltcp's limit of one ARP request per second with the
//! application, and would block forever on a dead neighbor. See
//! `docs/decisions/028-a-socket-below-the-stack.md`.

use core::cell::RefCell;
use core::mem;
use core::net::Ipv4Addr;
use core::task::Context;

use embassy_net::Ipv4Cidr;
use embassy_net::driver::{Driver, TxToken};
use embassy_sync::waitqueue::WakerRegistration;
use heapless::Vec;
use swim_protocol::micros::Duration;
use swim_protocol::{Endpoint, Instant, Transmit};

use crate::arp_cache::{ArpCache, ArpEntry};
use crate::clock;
use crate::ethernet_frames::{
    self, ARP_FRAME_LEN, LinkProperties, ParsedEthernetFrame, UdpDatagram,
};
use crate::shared_state::SignalsAndCounters;

/// The maximum number of received datagrams that can be queued for the runner.
const MAX_RX_DATAGRAMS: usize = 16;
/// The number of maximum-size datagrams that fit into the receive buffer.
const MAX_RX_FULL_SIZE_DATAGRAMS: usize = 2;

/// The refill interval of a token bucket that limits ARP timeouts to one per interval. The limit is
/// needed because a datagram that waits for an ARP reply delays all others, and spoofed requests
/// can name any number of unresponsive hosts.
const ARP_TIMEOUT_INTERVAL: Duration = Duration::from_millis(250);
/// The capacity of the token bucket that limits ARP timeouts, expressed as the time that the bucket
/// takes to refill.
const ARP_TIMEOUT_BURST: Duration = Duration::from_secs(1);

/// A handle to the socket. The runner sends and receives datagrams, while the network stack's task
/// calls [`intercept_frame`](Self::intercept_frame) and [`flush_to_driver`](Self::flush_to_driver).
/// No borrow is held across an `await`.
#[derive(Clone, Copy)]
pub(crate) struct Socket<'d> {
    pub state: &'d RefCell<SharedUdpSocket>,
    pub buffers: &'d RefCell<dyn SocketBuffers>,
    pub signals: &'d SignalsAndCounters,
}

pub(crate) struct SharedUdpSocket {
    /// Whether the link uses ARP. This is `false` on links that carry bare IP packets.
    needs_arp: bool,
    /// The bound UDP port, or `None` while there is no runner.
    port: Option<u16>,
    /// The broadcast address that the node uses to discover its cluster.
    broadcast_seed: Option<Endpoint>,
    network: Option<Ipv4Config>,
    received: Vec<ReceivedDatagram, MAX_RX_DATAGRAMS>,
    /// The single datagram that is waiting to be sent. Further datagrams stay queued in the node,
    /// which sends the most urgent first.
    outgoing: Option<OutgoingDatagram>,
    /// The time at which the token bucket for ARP timeouts is full again. See
    /// [`ARP_TIMEOUT_INTERVAL`].
    bucket_full_at: Instant,
    stack_waker: WakerRegistration,
}

/// The network stack's IPv4 configuration.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ipv4Config {
    pub address: Ipv4Cidr,
    pub gateway: Option<Ipv4Addr>,
}

struct ReceivedDatagram {
    from: Endpoint,
    to: Ipv4Addr,
    /// The end offset of the payload in the receive buffer. The payload starts where the previous
    /// datagram's payload ends.
    end: u16,
}

#[derive(Clone, Copy)]
struct OutgoingDatagram {
    from: Endpoint,
    to: Endpoint,
    /// The next hop whose MAC address must be resolved, or `None` for a broadcast.
    hop: Option<Ipv4Addr>,
    len: usize,
}

impl Socket<'_> {
    /// Starts intercepting the datagrams sent to `port`. With `None`, all datagrams go to the
    /// network stack again.
    pub(crate) fn bind(self, port: Option<u16>) {
        self.state.borrow_mut().port = port;
    }

    /// Sets the IPv4 configuration. Pass `None` while the link is down or the stack has no address.
    pub(crate) fn set_ipv4_config(self, network: Option<Ipv4Config>) {
        let mut state = self.state.borrow_mut();
        if state.network != network {
            state.network = network;
            // Clear the ARP cache, because the same IP addresses belong to different hosts on
            // another network.
            self.buffers.borrow_mut().arp_cache().0.clear();
        }
    }

    pub(crate) fn is_configured(self) -> bool {
        self.state.borrow().network.is_some()
    }

    pub(crate) fn supports_broadcast(self) -> bool {
        self.state.borrow().needs_arp
    }

    pub(crate) fn broadcast_seed(self) -> Option<Endpoint> {
        self.state.borrow().broadcast_seed
    }

    /// Starts intercepting the broadcasts sent to the port of `seed`.
    pub(crate) fn set_broadcast_seed(self, seed: Option<Endpoint>) {
        self.state.borrow_mut().broadcast_seed = seed;
    }

    /// Passes all received datagrams to `handle`, oldest first, along with their source addresses.
    /// The source of a broadcast is `None`, which prevents replies to it. `handle` must not use the
    /// socket.
    pub(crate) fn receive_all(self, mut handle: impl FnMut(Option<Endpoint>, &mut [u8])) {
        let (mut state, mut buffers) = (self.state.borrow_mut(), self.buffers.borrow_mut());
        let local = state.network.map(|network| network.address.address());
        let broadcast = state.network.and_then(|network| network.address.broadcast());
        let mut start = 0;
        for ReceivedDatagram { from, to, end } in &state.received {
            let range = mem::replace(&mut start, *end).into()..usize::from(*end);
            // Check the destination here rather than in `intercept_frame`, because that method may
            // run before the socket has learned of a new local address.
            let is_local = Some(*to) == local;
            if (is_local || Some(*to) == broadcast || to.is_broadcast()) && from.is_valid_unicast()
            {
                let payload = buffers.receive_buffer().get_mut(range).unwrap_or_default();
                handle(is_local.then_some(*from), payload);
            } else {
                debug!("dropped a datagram from an unusable address, or for another host");
                self.signals.increment_counter(|counters| &mut counters.datagrams_misaddressed);
            }
        }
        state.received.clear();
    }

    /// Calls `write` to fill the send buffer, and queues the datagram unless its destination is
    /// unreachable. Returns `true` if `write` produced a datagram. Must not be called while
    /// [`has_pending_send`] is `true`.
    ///
    /// [`has_pending_send`]: Self::has_pending_send
    pub(crate) fn send(self, write: impl FnOnce(&mut [u8]) -> Option<Transmit<Endpoint>>) -> bool {
        let (mut state, mut buffers) = (self.state.borrow_mut(), self.buffers.borrow_mut());
        let Some((network, port)) = state.network.zip(state.port) else { return false };
        let Some(Transmit { to, len, .. }) = write(buffers.send_buffer()) else { return false };
        let Some(hop) = network.next_hop(to, state.needs_arp) else {
            let [a, b, c, d] = to.ip().octets();
            trace!("no route to {}.{}.{}.{}", a, b, c, d);
            self.signals.increment_counter(|counters| &mut counters.sends_unusable);
            return true;
        };
        let mut arp_cache = buffers.arp_cache();
        let now = clock::now();
        let has_budget = state.bucket_full_at <= now.saturating_add(ARP_TIMEOUT_BURST);
        let may_wait = has_budget && arp_cache.is_arp_request_due(hop, now);
        if state.needs_arp && arp_cache.lookup_mac(hop).is_none() && !may_wait {
            self.signals.increment_counter(|counters| &mut counters.sends_unresolved);
            return true;
        }
        let from = Endpoint::new(network.address.address(), port);
        state.outgoing = Some(OutgoingDatagram { from, to, hop: Some(hop), len });
        state.stack_waker.wake();
        true
    }

    /// Like [`send`](Self::send), but broadcasts the datagram to the broadcast seed. `write`
    /// returns the datagram's length.
    pub(crate) fn send_broadcast(self, write: impl FnOnce(&mut [u8]) -> Option<usize>) {
        let mut state = self.state.borrow_mut();
        let SharedUdpSocket {
            network: Some(network),
            port: Some(port),
            broadcast_seed: Some(seed),
            ..
        } = *state
        else {
            return;
        };
        let Some(len) = write(self.buffers.borrow_mut().send_buffer()) else { return };
        // Use the current subnet's broadcast address, because DHCP may have moved the device out of
        // the seed's subnet.
        let subnet_broadcast =
            if seed.ip().is_broadcast() { None } else { network.address.broadcast() };
        let to = Endpoint::new(subnet_broadcast.unwrap_or(Ipv4Addr::BROADCAST), seed.port());
        let from = Endpoint::new(network.address.address(), port);
        state.outgoing = Some(OutgoingDatagram { from, to, hop: None, len });
        state.stack_waker.wake();
    }

    /// Returns `true` if a datagram is waiting for an ARP reply or for the driver.
    pub(crate) fn has_pending_send(self) -> bool {
        self.state.borrow().outgoing.is_some()
    }

    /// Drops the pending outgoing datagram, if any, and counts it as a timeout.
    pub(crate) fn drop_timed_out_send(self) {
        let mut state = self.state.borrow_mut();
        if let Some(outgoing) = state.outgoing.take() {
            state.bucket_full_at =
                state.bucket_full_at.max(clock::now()).saturating_add(ARP_TIMEOUT_INTERVAL);
            let [a, b, c, d] = outgoing.hop.unwrap_or(outgoing.to.ip()).octets();
            warn!("no ARP reply from {}.{}.{}.{}, or the driver is busy", a, b, c, d);
            self.signals.increment_counter(|counters| &mut counters.flushes_timed_out);
        }
    }

    /// Inspects a received frame. Returns `true` if the frame is for the node and must not be
    /// passed to the network stack.
    pub(crate) fn intercept_frame(self, frame: &[u8], interface: &LinkProperties) -> bool {
        let (mut state, mut buffers) = (self.state.borrow_mut(), self.buffers.borrow_mut());
        let broadcast_port = state.broadcast_seed.map(Endpoint::port);
        match state.port.and_then(|port| interface.parse_frame(frame, port, broadcast_port)) {
            Some(ParsedEthernetFrame::Arp { sender, mac, target }) => {
                let is_for_us = state.network.is_some_and(|Ipv4Config { address, .. }| {
                    address.address() == target && address.contains_addr(&sender)
                });
                buffers.arp_cache().record_arp_sender(sender, mac, is_for_us, clock::now());
                false
            }
            Some(ParsedEthernetFrame::Udp(datagram, mac)) => {
                if let Some(mac) = mac {
                    buffers.arp_cache().record_datagram_sender(
                        datagram.from.ip(),
                        mac,
                        clock::now(),
                    );
                }
                if datagram.payload.len() > buffers.send_buffer().len() {
                    debug!("dropped a datagram of {} bytes", datagram.payload.len());
                    self.signals.increment_counter(|counters| &mut counters.datagrams_truncated);
                } else if state.enqueue_received(datagram, buffers.receive_buffer()).is_none() {
                    self.signals.increment_counter(|counters| &mut counters.datagrams_overflowed);
                }
                self.signals.runner_wakeup.signal(());
                true
            }
            None => false,
        }
    }

    /// Hands the pending datagram to the driver, after sending an ARP request if one is due.
    pub(crate) fn flush_to_driver(
        self,
        driver: &mut impl Driver,
        interface: &LinkProperties,
        cx: &mut Context<'_>,
    ) {
        let (mut state, mut buffers) = (self.state.borrow_mut(), self.buffers.borrow_mut());
        state.stack_waker.register(cx.waker());
        let Some(OutgoingDatagram { from, to, hop, len }) = state.outgoing else { return };

        let mut arp_cache = buffers.arp_cache();
        let now = clock::now();
        if let Some((local, hop)) = interface.mac.zip(hop)
            && arp_cache.is_arp_request_due(hop, now)
        {
            let Some(token) = driver.transmit(cx) else { return };
            token.consume(ARP_FRAME_LEN, |it| {
                ethernet_frames::write_arp_request(it, local, from.ip(), hop)
            });
            arp_cache.record_request(hop, now);
        }
        let mac = hop.map_or(Some(ethernet_frames::BROADCAST_MAC), |hop| arp_cache.lookup_mac(hop));
        if state.needs_arp && mac.is_none() {
            return;
        }

        let datagram =
            UdpDatagram { from, to, payload: buffers.send_buffer().get(..len).unwrap_or_default() };
        let frame_len = interface.frame_len(datagram.payload.len());
        if frame_len <= interface.mtu {
            let Some(token) = driver.transmit(cx) else { return };
            token.consume(frame_len, |frame| interface.write_datagram(frame, datagram, mac));
        } else {
            warn!("dropped a frame of {} bytes; lower max_datagram_len", frame_len);
            self.signals.increment_counter(|counters| &mut counters.sends_oversized);
        }
        state.outgoing = None;
        self.signals.runner_wakeup.signal(());
    }
}

impl SharedUdpSocket {
    pub(crate) fn new(interface: &LinkProperties) -> Self {
        Self {
            needs_arp: interface.mac.is_some(),
            port: None,
            broadcast_seed: None,
            network: None,
            received: Vec::new(),
            outgoing: None,
            bucket_full_at: Instant::ZERO,
            stack_waker: WakerRegistration::new(),
        }
    }

    /// Appends a datagram to the receive queue. Returns `None` if the queue or its buffer is full.
    fn enqueue_received(&mut self, datagram: UdpDatagram<'_>, buffer: &mut [u8]) -> Option<()> {
        let start = self.received.last().map_or(0, |last| last.end);
        let end = start.checked_add(datagram.payload.len().try_into().ok()?)?;
        buffer.get_mut(start.into()..end.into())?.copy_from_slice(datagram.payload);
        self.received.push(ReceivedDatagram { from: datagram.from, to: datagram.to.ip(), end }).ok()
    }
}

impl Ipv4Config {
    /// Returns the next hop for `to`, which is either the gateway or `to` itself. Returns `None` if
    /// there is no route or `to` is not a unicast address.
    fn next_hop(self, to: Endpoint, needs_arp: bool) -> Option<Ipv4Addr> {
        if !to.is_valid_unicast() || self.address.broadcast() == Some(to.ip()) {
            None
        } else if !needs_arp || self.address.contains_addr(&to.ip()) {
            Some(to.ip())
        } else {
            self.gateway
        }
    }
}

/// Erases the const parameters of [`FixedSocketBuffers`], so that other types do not need to be
/// generic over them.
pub(crate) trait SocketBuffers {
    fn arp_cache(&mut self) -> ArpCache<'_>;
    fn receive_buffer(&mut self) -> &mut [u8];
    fn send_buffer(&mut self) -> &mut [u8];
}

/// The ARP cache and the datagram buffers. A node has at most `MEMBERS - 1` peers, so the cache has
/// one spare entry for a gateway or a seed.
pub(crate) struct FixedSocketBuffers<const MEMBERS: usize, const DATAGRAM: usize> {
    arp_cache: Vec<ArpEntry, MEMBERS>,
    rx: [[u8; DATAGRAM]; MAX_RX_FULL_SIZE_DATAGRAMS],
    tx: [u8; DATAGRAM],
}

impl<const MEMBERS: usize, const DATAGRAM: usize> FixedSocketBuffers<MEMBERS, DATAGRAM> {
    pub(crate) const fn new() -> Self {
        Self {
            arp_cache: Vec::new(),
            rx: [[0; DATAGRAM]; MAX_RX_FULL_SIZE_DATAGRAMS],
            tx: [0; DATAGRAM],
        }
    }
}

impl<const MEMBERS: usize, const DATAGRAM: usize> SocketBuffers
    for FixedSocketBuffers<MEMBERS, DATAGRAM>
{
    fn arp_cache(&mut self) -> ArpCache<'_> {
        ArpCache(&mut self.arp_cache)
    }

    fn receive_buffer(&mut self) -> &mut [u8] {
        self.rx.as_flattened_mut()
    }

    fn send_buffer(&mut self) -> &mut [u8] {
        &mut self.tx
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_to_point_link_needs_no_gateway() {
        let address = Ipv4Cidr::new(Ipv4Addr::new(10, 0, 0, 7), 32);
        let network = Ipv4Config { address, gateway: None };
        let to = Endpoint::new(Ipv4Addr::new(192, 0, 2, 1), 7_946);
        assert_eq!(network.next_hop(to, false), Some(to.ip()));
        assert_eq!(network.next_hop(to, true), None);
    }
}
