//! The driver wrapper that divides a network interface between the member and embassy-net.

use core::fmt;
use core::task::Context;

use embassy_net::driver::{Capabilities, Driver, HardwareAddress, LinkState, RxToken};

use crate::frame::Interface;
use crate::socket::Socket;

/// A network driver that also carries the datagrams of a member. [`attach`](crate::attach) creates
/// it; pass it to `embassy_net::new` in place of the driver that it wraps.
///
/// UDP datagrams for the port of a running member go to that member. All other frames pass through
/// unchanged, in both directions.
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
        // Each poll of the stack begins here, so the member sends before the application can fill
        // the queue of the driver. The call after an ARP reply sends the datagram that needed it.
        let interface = Interface::of(&self.driver);
        self.socket.flush(&mut self.driver, &interface, cx);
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

/// A received frame of a [`Demux`].
pub struct DemuxRxToken<'a, T> {
    token: T,
    interface: Interface,
    socket: Socket<'a>,
}

impl<T: RxToken> RxToken for DemuxRxToken<'_, T> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, stack: F) -> R {
        self.token.consume(|frame| {
            // The stack must be called for every token. It ignores an empty frame.
            let is_taken = self.socket.offer(frame, &self.interface);
            stack(if is_taken { &mut [] } else { frame })
        })
    }
}

impl<T> fmt::Debug for DemuxRxToken<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DemuxRxToken").finish_non_exhaustive()
    }
}
