//! Finds the address to which the replies to a client must go.
//!
//! That is usually the source of its connection, with the port on which it listens. But the source
//! can be a proxy on this host, such as the sidecar of a service mesh, or a router that masquerades
//! the client. So the server asks the client from which address it has connected.
//!
//! Putting that address in the handshake would save a round trip, but members of the first format
//! reject a longer handshake. Instead, the server remembers the clients that connect directly.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use swim_tokio::swim_protocol::limits::MAX_DATAGRAM_LEN;
use tokio_util::bytes::{Bytes, BytesMut};

use super::Shared;
use super::wire::{Frames, Hello, MAX_IN_FLIGHT, decode_address};

/// The bytes of packets that are kept until the address arrives. Further packets are dropped.
pub(super) const MAX_EARLY_LEN: usize = 128 << 10;
/// The counterpart of 127.0.0.6 in Istio's sidecar. IPv6 has only one loopback address.
const ISTIO_IPV6: Ipv6Addr = Ipv6Addr::new(0, 0, 0, 0, 0, 0, 0, 6);

/// The packets that a client has sent before it saw the request for its address. A dropped packet
/// is `None`, because it still needs an acknowledgment.
pub(super) type EarlyPackets = Vec<Option<BytesMut>>;

/// Where the packets of a connection come from.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source {
    /// The address at which the client seems to listen.
    pub listener: SocketAddr,
    /// The source of the connection, if NAT has changed it. The client may then not listen at
    /// `listener`, so the packets count as from here, and the replies take the same connection.
    pub translated: Option<SocketAddr>,
}

pub(super) async fn find_source(
    shared: &Shared,
    frames: &mut Frames,
    hello: Hello,
    (remote, is_local): (SocketAddr, bool),
) -> io::Result<(Source, EarlyPackets)> {
    let listener = SocketAddr::new(remote.ip(), hello.port);
    let is_known = shared.with_sockets(|sockets| {
        sockets.outgoing.instance_at(listener) == Some(hello.instance)
            || sockets.incoming.is_direct(listener, hello.instance)
    })?;
    let asks = if is_local { hello.tells_address() } else { hello.takes_replies() && !is_known };
    if !asks {
        return Ok((Source { listener, translated: None }, Vec::new()));
    }
    let (ip, early) = shared.with_timeout(ask_for_address(frames)).await?;
    let source = if is_local {
        Source { listener: SocketAddr::new(ip, hello.port), translated: None }
    } else {
        // A client that chooses its source port must not get the packets for the router itself.
        let may_be_member = [hello.port, shared.hello.port].contains(&remote.port());
        Source { listener, translated: (ip != remote.ip() && !may_be_member).then_some(remote) }
    };
    if !is_local && ip == remote.ip() {
        shared.with_sockets(|sockets| sockets.incoming.record_direct(listener, hello.instance))?;
    }
    Ok((source, early))
}

/// Returns `true` if a connection from `source` to `destination` has begun on this host. A proxy
/// that binds no address, as in Linkerd, gets the destination as its source.
pub(super) fn is_local(source: IpAddr, destination: IpAddr) -> bool {
    source.is_loopback() || source == destination || source == ISTIO_IPV6
}

/// Returns the address that the client claims.
async fn ask_for_address(frames: &mut Frames) -> io::Result<(IpAddr, EarlyPackets)> {
    frames.write(Bytes::new()).await?;
    let (mut early, mut len) = (Vec::new(), 0);
    while early.len() < MAX_IN_FLIGHT {
        let frame = frames.read(MAX_DATAGRAM_LEN).await?;
        if let Some(ip) = decode_address(&frame) {
            return Ok((ip, early));
        }
        len += frame.len();
        early.push((len <= MAX_EARLY_LEN).then_some(frame));
    }
    Err(io::ErrorKind::InvalidData.into())
}
