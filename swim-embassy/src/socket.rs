//! The UDP socket of a member, which sits between the driver and the stack.
//!
//! A socket of embassy-net would share smoltcp's single ARP request a second with the application,
//! and block for ever on a dead neighbor. See `docs/decisions/028-a-socket-below-the-stack.md`.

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

use crate::clock;
use crate::frame::{self, ARP_FRAME_LEN, Datagram, Frame, Interface};
use crate::neighbors::{Neighbor, Neighbors};
use crate::shared::Notices;

/// Number of received datagrams that can wait for the runner.
const RX_MAX: usize = 16;
/// Number of them that can have the maximum length.
const RX_LONG_MAX: usize = 2;

/// A datagram that waits for ARP in vain delays all others, and forged requests can name any number
/// of silent hosts. So a token bucket allows one timeout in this interval.
const TIMEOUT_INTERVAL: Duration = Duration::from_millis(250);
/// The burst of that bucket, as a duration.
const TIMEOUT_BURST: Duration = Duration::from_secs(1);

/// A handle of the socket. The runner sends and receives; the task of the stack calls
/// [`offer`](Self::offer) and [`flush`](Self::flush). No borrow lasts across an `await`.
#[derive(Clone, Copy)]
pub(crate) struct Socket<'d> {
    pub state: &'d RefCell<State>,
    pub buffers: &'d RefCell<dyn Buffers>,
    pub notices: &'d Notices,
}

pub(crate) struct State {
    /// False on a link that carries bare IP packets.
    needs_arp: bool,
    /// `None` while there is no runner.
    port: Option<u16>,
    /// The broadcast address with which the member discovers its cluster.
    broadcast_seed: Option<Endpoint>,
    network: Option<Network>,
    received: Vec<Received, RX_MAX>,
    /// There is at most one. The others wait in the node, which sends the most urgent first.
    outgoing: Option<Outgoing>,
    /// When the bucket of timeouts is full again: see [`TIMEOUT_INTERVAL`].
    timeouts_until: Instant,
    stack_waker: WakerRegistration,
}

/// The IPv4 configuration of the stack.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Network {
    pub address: Ipv4Cidr,
    pub gateway: Option<Ipv4Addr>,
}

struct Received {
    from: Endpoint,
    to: Ipv4Addr,
    /// Where its payload ends in the receive buffer. It starts at the end of the previous one.
    end: u16,
}

#[derive(Clone, Copy)]
struct Outgoing {
    from: Endpoint,
    to: Endpoint,
    /// The neighbor whose hardware address it needs; `None` for a broadcast.
    hop: Option<Ipv4Addr>,
    len: usize,
}

impl Socket<'_> {
    /// Takes the datagrams for `port` from now on. With `None`, they go to the stack again.
    pub(crate) fn bind(self, port: Option<u16>) {
        self.state.borrow_mut().port = port;
    }

    /// Sets the configuration, or `None` while the link is down or the stack has no address.
    pub(crate) fn configure(self, network: Option<Network>) {
        let mut state = self.state.borrow_mut();
        if state.network != network {
            state.network = network;
            // On another network, the same IP addresses belong to other hosts.
            self.buffers.borrow_mut().neighbors().0.clear();
        }
    }

    pub(crate) fn is_configured(self) -> bool {
        self.state.borrow().network.is_some()
    }

    pub(crate) fn has_broadcasts(self) -> bool {
        self.state.borrow().needs_arp
    }

    pub(crate) fn broadcast_seed(self) -> Option<Endpoint> {
        self.state.borrow().broadcast_seed
    }

    /// Takes the broadcasts for the port of `seed` from now on.
    pub(crate) fn set_broadcast_seed(self, seed: Option<Endpoint>) {
        self.state.borrow_mut().broadcast_seed = seed;
    }

    /// Passes all received datagrams to `handle`, oldest first, with their source address. That of
    /// a broadcast is `None`, so that nothing can reply to it. `handle` must not use the socket.
    pub(crate) fn receive_all(self, mut handle: impl FnMut(Option<Endpoint>, &mut [u8])) {
        let (mut state, mut buffers) = (self.state.borrow_mut(), self.buffers.borrow_mut());
        let own = state.network.map(|network| network.address.address());
        let broadcast = state.network.and_then(|network| network.address.broadcast());
        let mut start = 0;
        for Received { from, to, end } in &state.received {
            let range = mem::replace(&mut start, *end).into()..usize::from(*end);
            // Checked only now, because `offer` does not know yet if the address has changed.
            let is_own = Some(*to) == own;
            if (is_own || Some(*to) == broadcast || to.is_broadcast()) && from.is_usable() {
                let payload = buffers.rx().get_mut(range).unwrap_or_default();
                handle(is_own.then_some(*from), payload);
            } else {
                debug!("dropped a datagram from an unusable address, or for another host");
                self.notices.count(|counters| &mut counters.datagrams_foreign);
            }
        }
        state.received.clear();
    }

    /// Lets `write` put a datagram into the send buffer, and queues it unless its destination is
    /// unreachable. Returns whether there was one. Do not call it while [`is_sending`].
    ///
    /// [`is_sending`]: Self::is_sending
    pub(crate) fn send(self, write: impl FnOnce(&mut [u8]) -> Option<Transmit<Endpoint>>) -> bool {
        let (mut state, mut buffers) = (self.state.borrow_mut(), self.buffers.borrow_mut());
        let Some((network, port)) = state.network.zip(state.port) else { return false };
        let Some(Transmit { to, len, .. }) = write(buffers.tx()) else { return false };
        let Some(hop) = network.next_hop(to, state.needs_arp) else {
            let [a, b, c, d] = to.ip().octets();
            trace!("no route to {}.{}.{}.{}", a, b, c, d);
            self.notices.count(|counters| &mut counters.sends_unusable);
            return true;
        };
        let mut neighbors = buffers.neighbors();
        let now = clock::now();
        let has_budget = state.timeouts_until <= now.after(TIMEOUT_BURST);
        let may_wait = has_budget && neighbors.needs_request(hop, now);
        if state.needs_arp && neighbors.mac(hop).is_none() && !may_wait {
            self.notices.count(|counters| &mut counters.sends_unresolved);
            return true;
        }
        let from = Endpoint::new(network.address.address(), port);
        state.outgoing = Some(Outgoing { from, to, hop: Some(hop), len });
        state.stack_waker.wake();
        true
    }

    /// Like [`send`](Self::send), for a broadcast to the seed. `write` returns its length.
    pub(crate) fn broadcast(self, write: impl FnOnce(&mut [u8]) -> Option<usize>) {
        let mut state = self.state.borrow_mut();
        let State { network: Some(network), port: Some(port), broadcast_seed: Some(seed), .. } =
            *state
        else {
            return;
        };
        let Some(len) = write(self.buffers.borrow_mut().tx()) else { return };
        // DHCP may have moved the board to another subnet than that of the seed.
        let of_subnet = if seed.ip().is_broadcast() { None } else { network.address.broadcast() };
        let to = Endpoint::new(of_subnet.unwrap_or(Ipv4Addr::BROADCAST), seed.port());
        let from = Endpoint::new(network.address.address(), port);
        state.outgoing = Some(Outgoing { from, to, hop: None, len });
        state.stack_waker.wake();
    }

    /// Whether a datagram is waiting for an ARP reply, or for the driver.
    pub(crate) fn is_sending(self) -> bool {
        self.state.borrow().outgoing.is_some()
    }

    /// Drops the datagram that is waiting, if any.
    pub(crate) fn cancel_send(self) {
        let mut state = self.state.borrow_mut();
        if let Some(outgoing) = state.outgoing.take() {
            state.timeouts_until = state.timeouts_until.max(clock::now()).after(TIMEOUT_INTERVAL);
            let [a, b, c, d] = outgoing.hop.unwrap_or(outgoing.to.ip()).octets();
            warn!("no ARP reply from {}.{}.{}.{}, or the driver is busy", a, b, c, d);
            self.notices.count(|counters| &mut counters.flushes_timed_out);
        }
    }

    /// Inspects a received frame. Returns true if it is for the member, and so not for the stack.
    pub(crate) fn offer(self, frame: &[u8], interface: &Interface) -> bool {
        let (mut state, mut buffers) = (self.state.borrow_mut(), self.buffers.borrow_mut());
        let broadcast_port = state.broadcast_seed.map(Endpoint::port);
        match state.port.and_then(|port| interface.parse(frame, port, broadcast_port)) {
            Some(Frame::Arp { sender, mac, target }) => {
                let is_for_us = state.network.is_some_and(|Network { address, .. }| {
                    address.address() == target && address.contains_addr(&sender)
                });
                buffers.neighbors().handle_arp(sender, mac, is_for_us, clock::now());
                false
            }
            Some(Frame::Udp(datagram, mac)) => {
                if let Some(mac) = mac {
                    buffers.neighbors().handle_datagram(datagram.from.ip(), mac, clock::now());
                }
                if datagram.payload.len() > buffers.tx().len() {
                    debug!("dropped a datagram of {} bytes", datagram.payload.len());
                    self.notices.count(|counters| &mut counters.datagrams_truncated);
                } else if state.enqueue(datagram, buffers.rx()).is_none() {
                    self.notices.count(|counters| &mut counters.datagrams_overflowed);
                }
                self.notices.touched.signal(());
                true
            }
            None => false,
        }
    }

    /// Passes the waiting datagram to the driver, after an ARP request if one is due.
    pub(crate) fn flush(
        self,
        driver: &mut impl Driver,
        interface: &Interface,
        cx: &mut Context<'_>,
    ) {
        let (mut state, mut buffers) = (self.state.borrow_mut(), self.buffers.borrow_mut());
        state.stack_waker.register(cx.waker());
        let Some(Outgoing { from, to, hop, len }) = state.outgoing else { return };

        let mut neighbors = buffers.neighbors();
        let now = clock::now();
        if let Some((own, hop)) = interface.mac.zip(hop)
            && neighbors.needs_request(hop, now)
        {
            let Some(token) = driver.transmit(cx) else { return };
            token.consume(ARP_FRAME_LEN, |it| frame::write_arp_request(it, own, from.ip(), hop));
            neighbors.requested(hop, now);
        }
        let mac = hop.map_or(Some(frame::BROADCAST), |hop| neighbors.mac(hop));
        if state.needs_arp && mac.is_none() {
            return;
        }

        let datagram = Datagram { from, to, payload: buffers.tx().get(..len).unwrap_or_default() };
        let frame_len = interface.frame_len(datagram.payload.len());
        if frame_len <= interface.mtu {
            let Some(token) = driver.transmit(cx) else { return };
            token.consume(frame_len, |frame| interface.write_datagram(frame, datagram, mac));
        } else {
            warn!("dropped a frame of {} bytes; lower datagram_len_max", frame_len);
            self.notices.count(|counters| &mut counters.sends_oversized);
        }
        state.outgoing = None;
        self.notices.touched.signal(());
    }
}

impl State {
    pub(crate) fn new(interface: &Interface) -> Self {
        Self {
            needs_arp: interface.mac.is_some(),
            port: None,
            broadcast_seed: None,
            network: None,
            received: Vec::new(),
            outgoing: None,
            timeouts_until: Instant::ZERO,
            stack_waker: WakerRegistration::new(),
        }
    }

    /// Returns `None` if the queue or its buffer is full.
    fn enqueue(&mut self, datagram: Datagram<'_>, buffer: &mut [u8]) -> Option<()> {
        let start = self.received.last().map_or(0, |last| last.end);
        let end = start.checked_add(datagram.payload.len().try_into().ok()?)?;
        buffer.get_mut(start.into()..end.into())?.copy_from_slice(datagram.payload);
        self.received.push(Received { from: datagram.from, to: datagram.to.ip(), end }).ok()
    }
}

impl Network {
    /// The neighbor that receives packets for `to`: the gateway, or `to` itself. `None` if there is
    /// no route, or if `to` is not a single host.
    fn next_hop(self, to: Endpoint, needs_arp: bool) -> Option<Ipv4Addr> {
        if !to.is_usable() || self.address.broadcast() == Some(to.ip()) {
            None
        } else if !needs_arp || self.address.contains_addr(&to.ip()) {
            Some(to.ip())
        } else {
            self.gateway
        }
    }
}

/// Hides the capacities of [`FixedBuffers`], so that they are not parameters of every type.
pub(crate) trait Buffers {
    fn neighbors(&mut self) -> Neighbors<'_>;
    fn rx(&mut self) -> &mut [u8];
    fn tx(&mut self) -> &mut [u8];
}

/// A member has `MEMBERS - 1` peers. So the cache also has space for a gateway or a seed.
pub(crate) struct FixedBuffers<const MEMBERS: usize, const DATAGRAM: usize> {
    neighbors: Vec<Neighbor, MEMBERS>,
    rx: [[u8; DATAGRAM]; RX_LONG_MAX],
    tx: [u8; DATAGRAM],
}

impl<const MEMBERS: usize, const DATAGRAM: usize> FixedBuffers<MEMBERS, DATAGRAM> {
    pub(crate) const fn new() -> Self {
        Self { neighbors: Vec::new(), rx: [[0; DATAGRAM]; RX_LONG_MAX], tx: [0; DATAGRAM] }
    }
}

impl<const MEMBERS: usize, const DATAGRAM: usize> Buffers for FixedBuffers<MEMBERS, DATAGRAM> {
    fn neighbors(&mut self) -> Neighbors<'_> {
        Neighbors(&mut self.neighbors)
    }

    fn rx(&mut self) -> &mut [u8] {
        self.rx.as_flattened_mut()
    }

    fn tx(&mut self) -> &mut [u8] {
        &mut self.tx
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_to_point_link_needs_no_gateway() {
        let address = Ipv4Cidr::new(Ipv4Addr::new(10, 0, 0, 7), 32);
        let network = Network { address, gateway: None };
        let to = Endpoint::new(Ipv4Addr::new(192, 0, 2, 1), 7_946);
        assert_eq!(network.next_hop(to, false), Some(to.ip()));
        assert_eq!(network.next_hop(to, true), None);
    }
}
