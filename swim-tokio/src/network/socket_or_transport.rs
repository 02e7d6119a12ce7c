//! An abstraction over the two ways to exchange packets: a UDP socket or a custom transport.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::lock::NonPoisoningMutex;

use super::{
    DatagramInfo, DatagramSocket, PortUnreachable, ReachabilityCache, SocketStats, Transport,
};

/// A member's UDP socket or custom transport. The methods mirror those of [`DatagramSocket`].
#[derive(Debug)]
pub(crate) enum SocketOrTransport {
    Udp(DatagramSocket),
    Custom { transport: Transport, route_cache: Arc<ReachabilityCache> },
}

impl SocketOrTransport {
    pub(crate) fn udp_socket(&self) -> Option<&DatagramSocket> {
        match self {
            Self::Udp(udp) => Some(udp),
            Self::Custom { .. } => None,
        }
    }

    pub(crate) fn route_cache(&self) -> &Arc<ReachabilityCache> {
        match self {
            Self::Udp(DatagramSocket { routes: route_cache, .. })
            | Self::Custom { route_cache, .. } => route_cache,
        }
    }

    pub(crate) async fn readable(&self) -> io::Result<()> {
        match self {
            Self::Udp(udp) => udp.readable().await?,
            Self::Custom { transport, .. } => transport.readable().await,
        }
        Ok(())
    }

    pub(crate) async fn writable(&self) {
        if let Self::Udp(udp) = self {
            udp.writable().await;
        }
    }

    pub(crate) fn try_recv(&self, buffer: &mut [u8]) -> io::Result<DatagramInfo> {
        match self {
            Self::Udp(udp) => udp.try_recv(buffer),
            Self::Custom { transport, .. } => transport.try_recv(buffer).map(DatagramInfo::unicast),
        }
    }

    pub(crate) fn try_recv_port_unreachable(&self) -> io::Result<Option<PortUnreachable>> {
        self.udp_socket().ok_or(io::ErrorKind::WouldBlock)?.try_recv_port_unreachable()
    }

    /// Sends a packet without blocking, and returns `false` if the UDP send buffer is full. With a
    /// custom transport this always returns `true`, because a transport cannot signal when it is
    /// writable again.
    pub(crate) fn try_send(
        &self,
        packet: &[u8],
        to: SocketAddr,
        counters: &NonPoisoningMutex<SocketStats>,
    ) -> bool {
        let (transport, routes) = match self {
            Self::Udp(udp) => return udp.try_send(packet, to, counters),
            Self::Custom { transport, route_cache } => (transport, route_cache),
        };
        match transport.send(packet, to).map_err(|error| error.kind()) {
            Err(io::ErrorKind::WouldBlock) => counters.lock().datagrams_dropped += 1,
            result => {
                counters.lock().send_errors += u64::from(result.is_err());
                routes.record_send_result(to, result);
            }
        }
        true
    }
}
