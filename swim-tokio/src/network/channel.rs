//! What carries the packets of a member: its UDP socket, or a transport of the program.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::lock::Lock;

use super::{Datagram, Datagrams, Link, PortUnreachable, SocketStats, Transport};

/// The methods are those of [`Datagrams`].
#[derive(Debug)]
pub(crate) enum Channel {
    Udp(Datagrams),
    Custom { transport: Transport, link: Arc<Link> },
}

impl Channel {
    pub(crate) fn udp(&self) -> Option<&Datagrams> {
        match self {
            Self::Udp(udp) => Some(udp),
            Self::Custom { .. } => None,
        }
    }

    pub(crate) fn link(&self) -> &Arc<Link> {
        match self {
            Self::Udp(Datagrams { link, .. }) | Self::Custom { link, .. } => link,
        }
    }

    pub(crate) async fn ready(&self) -> io::Result<()> {
        match self {
            Self::Udp(udp) => udp.ready().await?,
            Self::Custom { transport, .. } => transport.ready().await,
        }
        Ok(())
    }

    pub(crate) async fn writable(&self) {
        if let Self::Udp(udp) = self {
            udp.writable().await;
        }
    }

    pub(crate) fn try_recv(&self, buffer: &mut [u8]) -> io::Result<Datagram> {
        match self {
            Self::Udp(udp) => udp.try_recv(buffer),
            Self::Custom { transport, .. } => transport.try_recv(buffer).map(Datagram::unicast),
        }
    }

    pub(crate) fn try_port_unreachable(&self) -> io::Result<Option<PortUnreachable>> {
        self.udp().ok_or(io::ErrorKind::WouldBlock)?.try_port_unreachable()
    }

    /// Returns `false` if the UDP send buffer is full. A transport cannot tell when it has capacity
    /// again, so with one this always returns `true`.
    pub(crate) fn try_send(
        &self,
        packet: &[u8],
        to: SocketAddr,
        counters: &Lock<SocketStats>,
    ) -> bool {
        let (transport, link) = match self {
            Self::Udp(udp) => return udp.try_send(packet, to, counters),
            Self::Custom { transport, link } => (transport, link),
        };
        match transport.send(packet, to).map_err(|error| error.kind()) {
            Err(io::ErrorKind::WouldBlock) => counters.lock().datagrams_dropped += 1,
            result => {
                counters.lock().send_errors += u64::from(result.is_err());
                link.note_sent(to, result);
            }
        }
        true
    }
}
