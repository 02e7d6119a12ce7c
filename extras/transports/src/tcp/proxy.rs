//! Finds the address of a client whose connection may come from a proxy on this host, such as the
//! sidecar of a service mesh. Replies to the proxy's own address would reach no member.
//!
//! The server has to ask for the client's address. Putting it in the handshake would save a round
//! trip, but members of the first format reject a longer handshake.

use std::io;
use std::net::{IpAddr, Ipv6Addr};

use swim_tokio::swim_protocol::limits::MAX_DATAGRAM_LEN;
use tokio_util::bytes::{Bytes, BytesMut};

use super::wire::{Frames, MAX_IN_FLIGHT, decode_address};

/// The bytes of packets that are kept until the address arrives. Further packets are dropped.
pub(super) const MAX_EARLY_LEN: usize = 128 << 10;
/// The counterpart of 127.0.0.6 in Istio's sidecar. IPv6 has only one loopback address.
const ISTIO_IPV6: Ipv6Addr = Ipv6Addr::new(0, 0, 0, 0, 0, 0, 0, 6);

/// Returns `true` if a connection from `source` to `destination` has begun on this host. A proxy
/// that binds no address, as in Linkerd, gets the destination as its source.
pub(super) fn is_local(source: IpAddr, destination: IpAddr) -> bool {
    source.is_loopback() || source == destination || source == ISTIO_IPV6
}

/// Returns the address that the client claims, and the packets that it has sent before it saw the
/// request. A dropped packet is `None`, because it still needs an acknowledgment.
pub(super) async fn ask_for_address(
    frames: &mut Frames,
) -> io::Result<(IpAddr, Vec<Option<BytesMut>>)> {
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
