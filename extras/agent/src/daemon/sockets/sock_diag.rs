//! Queries the Linux kernel for TCP sockets over netlink, as `ss -t` does (see `man 7 sock_diag`).
//! No privileges are required.

use std::io::{self, Read, Write};
use std::net::SocketAddr;

use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP, TCP_ESTABLISHED};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use nix::libc::{AF_NETLINK, NETLINK_SOCK_DIAG};
use socket2::{Socket, Type};

use super::{ListeningSockets, TcpSocketStatus};

/// The maximum size of one netlink datagram from the kernel, in bytes.
const MAX_DATAGRAM_LEN: usize = 32 << 10;
/// Maximum number of datagrams in one response, which is enough for a socket on every port.
const MAX_DATAGRAMS: usize = 4_096;

/// A `sock_diag` netlink client. Its socket is kept open, because opening and closing it costs half
/// as much as a request.
#[derive(Default)]
pub struct SockDiag {
    socket: Option<Socket>,
    buffer: Vec<u8>,
}

impl SockDiag {
    /// Returns the listening TCP sockets in this network namespace.
    ///
    /// # Errors
    ///
    /// Returns an error if the kernel does not support `sock_diag`, or a sandbox forbids it.
    pub fn listening_sockets(&mut self) -> io::Result<ListeningSockets> {
        // Take the socket so that an error closes it, because the rest of the failed response may
        // still be queued.
        let mut socket = self.socket.take().map_or_else(open_netlink_socket, Ok)?;
        self.buffer.resize(MAX_DATAGRAM_LEN, 0);
        let mut sockets = ListeningSockets::new();
        for id in [SocketId::new_v4(), SocketId::new_v6()] {
            send_request(&mut socket, NLM_F_DUMP, StateFlags::LISTEN, id)?;
            read_listeners(&mut socket, &mut self.buffer, &mut sockets)?;
        }
        self.socket = Some(socket);
        Ok(sockets)
    }
}

/// Looks up the socket that is bound to `local` and connected to `remote`.
///
/// # Errors
///
/// Returns an error if there is no such socket or the kernel does not support `sock_diag`. The
/// kernel reports both cases in the same way.
pub fn find_connected_socket(local: SocketAddr, remote: SocketAddr) -> io::Result<TcpSocketStatus> {
    let id = SocketId {
        source_address: local.ip(),
        source_port: local.port(),
        destination_address: remote.ip(),
        destination_port: remote.port(),
        // Any interface, and `INET_DIAG_NOCOOKIE`.
        interface_id: 0,
        cookie: [0xff; 8],
    };
    let mut socket = open_netlink_socket()?;
    send_request(&mut socket, 0, StateFlags::all(), id)?;
    let mut response = [0; 1_024];
    let len = socket.read(&mut response)?;
    match parse_message(&response[..len])?.payload {
        // If there is no such connection, Linux returns a socket that listens on the port.
        NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found))
            if found.header.socket_id.destination_port == remote.port() =>
        {
            Ok(TcpSocketStatus {
                uid: found.header.uid,
                inode: found.header.inode.into(),
                is_established: found.header.state == TCP_ESTABLISHED,
            })
        }
        _ => Err(io::ErrorKind::NotFound.into()),
    }
}

fn open_netlink_socket() -> io::Result<Socket> {
    let socket = Socket::new(AF_NETLINK.into(), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into()))?;
    // Reads never need to block, because the response is ready as soon as the request has been
    // sent.
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn send_request(
    socket: &mut Socket,
    flags: u16,
    states: StateFlags,
    socket_id: SocketId,
) -> io::Result<()> {
    let family = if socket_id.source_address.is_ipv4() { AF_INET } else { AF_INET6 };
    let extensions = ExtensionFlags::empty();
    let request = InetRequest { family, protocol: IPPROTO_TCP, extensions, states, socket_id };
    let mut message = NetlinkMessage::from(SockDiagMessage::InetRequest(request));
    message.header.flags = NLM_F_REQUEST | flags;
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    socket.write_all(&bytes)
}

/// Reads all datagrams of a response, and adds their sockets to `sockets`.
fn read_listeners(
    socket: &mut Socket,
    buffer: &mut [u8],
    sockets: &mut ListeningSockets,
) -> io::Result<()> {
    for _ in 0..MAX_DATAGRAMS {
        let len = socket.read(buffer)?;
        let mut rest = &buffer[..len];
        while !rest.is_empty() {
            let message = parse_message(rest)?;
            match message.payload {
                NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found)) => {
                    let port = found.header.socket_id.source_port;
                    sockets.entry(port).or_default().insert(found.header.inode.into());
                }
                // Such as `ENOENT`, if the kernel cannot load the TCP diagnostics module.
                NetlinkPayload::Done(done) if done.code < 0 => {
                    return Err(io::Error::from_raw_os_error(done.code.saturating_neg()));
                }
                NetlinkPayload::Done(_) => return Ok(()),
                NetlinkPayload::Error(error) => return Err(error.into()),
                _ => {}
            }
            let message_len = (message.header.length as usize).next_multiple_of(4);
            rest = rest.get(message_len..).unwrap_or_default();
        }
    }
    Err(io::ErrorKind::InvalidData.into())
}

fn parse_message(bytes: &[u8]) -> io::Result<NetlinkMessage<SockDiagMessage>> {
    NetlinkMessage::deserialize(bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use netlink_packet_core::{NLMSG_DONE, NLMSG_ERROR};
    use nix::libc::ENOENT;

    use super::*;

    #[test]
    fn an_error_from_the_kernel_is_not_an_empty_list() {
        for kind in [NLMSG_ERROR, NLMSG_DONE] {
            let (kernel, agent) = UnixDatagram::pair().unwrap();
            agent.set_nonblocking(true).unwrap();
            // A 16-byte header, which starts with the length and the type, and the error code.
            let header = [&20_u32.to_ne_bytes()[..], &kind.to_ne_bytes(), &[0; 10]].concat();
            kernel.send(&[&header[..], &(-ENOENT).to_ne_bytes()].concat()).unwrap();

            let result = read_listeners(&mut agent.into(), &mut [0; 64], &mut Default::default());
            assert_eq!(result.unwrap_err().raw_os_error(), Some(ENOENT), "message type {kind}");
        }
    }
}
