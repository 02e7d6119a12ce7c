//! A driver wrapper that shares one network interface between the SWIM node and embassy-net.

use core::fmt;
use core::task::Context;

use embassy_net::driver::{Capabilities, Driver, HardwareAddress, LinkState, RxToken};

use crate::ethernet_frames::LinkProperties;
use crate::udp_socket::Socket;

/// A network driver wrapper that separates SWIM datagrams from other traffic. Create it with
/// [`attach`](crate::attach), and pass it to `embassy_net::new` instead of the wrapped driver.
///
/// While the node is running, UDP datagrams addressed to its port are delivered to it. All other
/// frames pass through unchanged in both directions.
pub struct Demux<'d, D> {
    pub(crate) driver: D,
    pub(crate) socket: Socket<'d>,
}

impl<D: Driver> Driver for Demux<'_, D> {
    type RxToken<'a>
        = DemuxRxToken<'a, D::RxToken<'a>>
    where
        Self: 'a;
    type TxToken<'a>
        = D::TxToken<'a>
    where
        Self: 'a;

    fn receive(&mut self, cx: &mut Context<'_>) -> Option<(Self::RxToken<'_>, Self::TxToken<'_>)> {
        // Send the node's pending datagram here, because every poll of the network stack starts
        // with `receive`. The node can thus send before the application fills the driver's queue. A
        // datagram that is waiting for an ARP reply is sent by the first call after the reply
        // arrives.
        let interface = LinkProperties::from_driver(&self.driver);
        self.socket.flush_to_driver(&mut self.driver, &interface, cx);
        let (token, reply) = self.driver.receive(cx)?;
        Some((DemuxRxToken { token, interface, socket: self.socket }, reply))
    }

    fn transmit(&mut self, cx: &mut Context<'_>) -> Option<Self::TxToken<'_>> {
        self.driver.transmit(cx)
    }

    fn link_state(&mut self, cx: &mut Context<'_>) -> LinkState {
        self.driver.link_state(cx)
    }

    fn capabilities(&self) -> Capabilities {
        self.driver.capabilities()
    }

    fn hardware_address(&self) -> HardwareAddress {
        self.driver.hardware_address()
    }
}

impl<D> fmt::Debug for Demux<'_, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Demux").finish_non_exhaustive()
    }
}

/// The receive token of a [`Demux`], representing one incoming frame.
pub struct DemuxRxToken<'a, T> {
    token: T,
    interface: LinkProperties,
    socket: Socket<'a>,
}

impl<T: RxToken> RxToken for DemuxRxToken<'_, T> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, stack: F) -> R {
        self.token.consume(|frame| {
            // The stack's closure must be called for every token. If the node consumed the frame,
            // pass an empty frame, which the stack ignores.
            let is_consumed = self.socket.intercept_frame(frame, &self.interface);
            stack(if is_consumed { &mut [] } else { frame })
        })
    }
}

impl<T> fmt::Debug for DemuxRxToken<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DemuxRxToken").finish_non_exhaustive()
    }
}
