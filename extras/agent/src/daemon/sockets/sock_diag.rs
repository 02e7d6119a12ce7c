//! Queries the Linux kernel for TCP sockets over netlink, as `ss -t` does (see `man 7 sock_diag`).
//! No privileges are required.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};

use socket2::{Socket, Type};

use super::{ListeningSockets, TcpSocketStatus};

// These constants come from the Linux headers.
const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const TCPDIAG_GETSOCK: u16 = 18;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const NLM_F_REQUEST: u16 = 1;
const NLM_F_REQUEST_DUMP: u16 = 0x301;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const TCP_ESTABLISHED: u8 = 1;
/// The TCP state bitmask that selects listening sockets.
const TCPF_LISTEN: u32 = 1 << 10;

/// The length of the `nlmsghdr` at the start of each netlink message.
const HEADER_LEN: usize = 16;
/// The length of a request, which is an `nlmsghdr` followed by an `inet_diag_req`.
const REQUEST_LEN: usize = 76;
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
        // Use the legacy request type. The newer `SOCK_DIAG_BY_FAMILY` needs separate requests for
        // IPv4 and IPv6, and the kernel walks its whole socket table for each.
        socket.write_all(&encode_request(NLM_F_REQUEST_DUMP, TCPF_LISTEN))?;
        let mut sockets = ListeningSockets::new();
        for _ in 0..MAX_DATAGRAMS {
            let len = socket.read(&mut self.buffer)?;
            if parse_datagram(&self.buffer[..len], &mut sockets)? {
                self.socket = Some(socket);
                return Ok(sockets);
            }
        }
        Err(io::ErrorKind::InvalidData.into())
    }
}

/// Looks up the socket that is bound to `local` and connected to `remote`.
///
/// # Errors
///
/// Returns an error if there is no such socket or the kernel does not support `sock_diag`. The
/// kernel reports both cases in the same way.
pub fn find_connected_socket(local: SocketAddr, remote: SocketAddr) -> io::Result<TcpSocketStatus> {
    let mut request = encode_request(NLM_F_REQUEST, u32::MAX);
    request[16] = if local.is_ipv4() { AF_INET } else { AF_INET6 };
    // Fill in the `inet_diag_sockid`: ports, addresses, any interface, and no cookie.
    request[20..22].copy_from_slice(&local.port().to_be_bytes());
    request[22..24].copy_from_slice(&remote.port().to_be_bytes());
    for (start, address) in [(24, local), (40, remote)] {
        match address.ip() {
            IpAddr::V4(ip) => request[start..start + 4].copy_from_slice(&ip.octets()),
            IpAddr::V6(ip) => request[start..start + 16].copy_from_slice(&ip.octets()),
        }
    }
    request[60..68].fill(0xff);
    let mut socket = open_netlink_socket()?;
    socket.write_all(&request)?;
    let mut response = [0; 1_024];
    let len = socket.read(&mut response)?;
    // If there is no such connection, Linux returns a socket that listens on the port, so verify
    // the remote port.
    let is_connected = response[4..6] == TCPDIAG_GETSOCK.to_ne_bytes()
        && response[HEADER_LEN + 6..HEADER_LEN + 8] == remote.port().to_be_bytes();
    let body = response.get(HEADER_LEN..len).unwrap_or_default();
    match (read_u32_at(body, 64), read_u32_at(body, 68)) {
        (Some(uid), Some(inode)) if is_connected => {
            // The second byte is `idiag_state`.
            let is_established = body.get(1) == Some(&TCP_ESTABLISHED);
            Ok(TcpSocketStatus { uid, inode: inode.into(), is_established })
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

/// Encodes a request for the sockets whose TCP state is in the bitmask `states`.
fn encode_request(flags: u16, states: u32) -> [u8; REQUEST_LEN] {
    let mut request = [0; REQUEST_LEN];
    request[..4].copy_from_slice(&(REQUEST_LEN as u32).to_ne_bytes());
    request[4..6].copy_from_slice(&TCPDIAG_GETSOCK.to_ne_bytes());
    request[6..8].copy_from_slice(&flags.to_ne_bytes());
    request[68..72].copy_from_slice(&states.to_ne_bytes());
    request
}

/// Parses one datagram of the response and adds its sockets to `sockets`. Returns `true` if the
/// response is complete.
fn parse_datagram(mut messages: &[u8], sockets: &mut ListeningSockets) -> io::Result<bool> {
    while !messages.is_empty() {
        let invalid = || io::Error::from(io::ErrorKind::InvalidData);
        let [a, b, c, d, e, f] = *messages.first_chunk().ok_or_else(invalid)?;
        let len = u32::from_ne_bytes([a, b, c, d]) as usize;
        let body = messages.get(HEADER_LEN..len).ok_or_else(invalid)?;
        match u16::from_ne_bytes([e, f]) {
            TCPDIAG_GETSOCK => {
                let (port, socket) = parse_port_and_inode(body).ok_or_else(invalid)?;
                sockets.entry(port).or_default().insert(socket);
            }
            NLMSG_ERROR | NLMSG_DONE => {
                // The body holds an error code, such as `ENOENT` if the kernel cannot load the TCP
                // diagnostics module.
                let error = body.first_chunk().map_or(0, |bytes| i32::from_ne_bytes(*bytes));
                if error < 0 {
                    return Err(io::Error::from_raw_os_error(error.saturating_neg()));
                }
                return Ok(true);
            }
            _ => {}
        }
        messages = messages.get(len.next_multiple_of(4)..).unwrap_or_default();
    }
    Ok(false)
}

/// Returns the local port (`id.idiag_sport`) and the inode (`idiag_inode`) from an `inet_diag_msg`.
fn parse_port_and_inode(body: &[u8]) -> Option<(u16, u64)> {
    let port = u16::from_be_bytes(*body.get(4..)?.first_chunk()?);
    Some((port, read_u32_at(body, 68)?.into()))
}

/// Reads the `u32` at an offset in an `inet_diag_msg`. `idiag_uid` is at offset 64, and
/// `idiag_inode` at 68.
fn read_u32_at(body: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*body.get(offset..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: u16, body: &[u8]) -> Vec<u8> {
        let len = (HEADER_LEN + body.len()) as u32;
        let header = [&len.to_ne_bytes()[..], &kind.to_ne_bytes(), &[0; 10]].concat();
        [&header, body].concat()
    }

    fn socket_message(port: u16, inode: u32) -> Vec<u8> {
        let mut body = [0; 76];
        body[4..6].copy_from_slice(&port.to_be_bytes());
        body[68..72].copy_from_slice(&inode.to_ne_bytes());
        message(TCPDIAG_GETSOCK, &body)
    }

    #[test]
    fn a_response_can_have_several_datagrams_and_several_sockets_for_a_port() {
        let mut sockets = ListeningSockets::new();
        let first = [socket_message(80, 1), socket_message(80, 2)].concat();
        assert!(!parse_datagram(&first, &mut sockets).unwrap());
        let last = [socket_message(443, 3), message(NLMSG_DONE, &[0; 4])].concat();
        assert!(parse_datagram(&last, &mut sockets).unwrap());
        assert_eq!(sockets, [(80, [1, 2].into()), (443, [3].into())].into());
    }

    #[test]
    fn error_messages_and_malformed_responses_are_errors() {
        const ENOENT: i32 = 2;
        for kind in [NLMSG_ERROR, NLMSG_DONE] {
            let response = message(kind, &(-ENOENT).to_ne_bytes());
            let error = parse_datagram(&response, &mut ListeningSockets::new()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::NotFound);
        }
        let response = [socket_message(80, 1), message(NLMSG_DONE, &[0; 4])].concat();
        for len in 1..response.len() {
            // A prefix that consists of whole messages is a valid partial response.
            let result = parse_datagram(&response[..len], &mut ListeningSockets::new());
            assert_eq!(result.is_ok(), len == socket_message(80, 1).len(), "{len}");
        }
        for byte in 0..response.len() {
            for value in [0, 1, 0x7f, 0xff] {
                let mut damaged = response.clone();
                damaged[byte] = value;
                let _ = parse_datagram(&damaged, &mut ListeningSockets::new());
            }
        }
    }
}
