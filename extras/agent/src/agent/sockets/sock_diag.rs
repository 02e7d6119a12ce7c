//! Asks Linux for its TCP sockets, as `ss -t` does: `man 7 sock_diag`. It needs no privilege.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};

use socket2::{Socket, Type};

use super::{Connected, Sockets};

// From the headers of Linux.
const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const TCPDIAG_GETSOCK: u16 = 18;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const REQUEST: u16 = 1;
const REQUEST_AND_DUMP: u16 = 0x301;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const TCP_ESTABLISHED: u8 = 1;
/// A set of states, with that of sockets that listen.
const LISTENS: u32 = 1 << 10;

/// The length of a `nlmsghdr`, which begins each message.
const HEADER_LEN: usize = 16;
/// A `nlmsghdr` and an `inet_diag_req`.
const REQUEST_LEN: usize = 76;
/// Linux sends at most this much at once.
const PART_LEN_MAX: usize = 32 << 10;
/// Maximum number of parts of an answer: enough for a socket at every port.
const PARTS_MAX: usize = 4_096;

/// Asks the kernel. The socket stays open: to open and close it costs half as much as a question.
#[derive(Default)]
pub struct SockDiag {
    socket: Option<Socket>,
    part: Vec<u8>,
}

impl SockDiag {
    /// The sockets of this network namespace that listen.
    ///
    /// # Errors
    ///
    /// The kernel does not answer such questions, or a sandbox forbids them.
    pub fn listening(&mut self) -> io::Result<Sockets> {
        // After an error the socket is closed, because the rest of that answer may wait in it.
        let mut socket = self.socket.take().map_or_else(open, Ok)?;
        self.part.resize(PART_LEN_MAX, 0);
        // The newer `SOCK_DIAG_BY_FAMILY` needs one request for IPv4 and one for IPv6, and the
        // kernel walks its whole table for each.
        socket.write_all(&request(REQUEST_AND_DUMP, LISTENS))?;
        let mut sockets = Sockets::new();
        for _ in 0..PARTS_MAX {
            let len = socket.read(&mut self.part)?;
            if read_part(&self.part[..len], &mut sockets)? {
                self.socket = Some(socket);
                return Ok(sockets);
            }
        }
        Err(io::ErrorKind::InvalidData.into())
    }
}

/// The socket at `local` that is connected to `remote`.
///
/// # Errors
///
/// There is none, or the kernel does not answer such questions: it says the same for both.
pub fn connected(local: SocketAddr, remote: SocketAddr) -> io::Result<Connected> {
    let mut request = request(REQUEST, u32::MAX);
    request[16] = if local.is_ipv4() { AF_INET } else { AF_INET6 };
    // An `inet_diag_sockid`: ports, addresses, any interface, and no cookie.
    request[20..22].copy_from_slice(&local.port().to_be_bytes());
    request[22..24].copy_from_slice(&remote.port().to_be_bytes());
    for (start, address) in [(24, local), (40, remote)] {
        match address.ip() {
            IpAddr::V4(ip) => request[start..start + 4].copy_from_slice(&ip.octets()),
            IpAddr::V6(ip) => request[start..start + 16].copy_from_slice(&ip.octets()),
        }
    }
    request[60..68].fill(0xff);
    let mut socket = open()?;
    socket.write_all(&request)?;
    let mut answer = [0; 1_024];
    let len = socket.read(&mut answer)?;
    // Without such a connection, Linux answers with a socket that listens at the port.
    let is_connected = answer[4..6] == TCPDIAG_GETSOCK.to_ne_bytes()
        && answer[HEADER_LEN + 6..HEADER_LEN + 8] == remote.port().to_be_bytes();
    let body = answer.get(HEADER_LEN..len).unwrap_or_default();
    match (number_at(body, 64), number_at(body, 68)) {
        (Some(user), Some(inode)) if is_connected => {
            // The second byte is `idiag_state`.
            let is_established = body.get(1) == Some(&TCP_ESTABLISHED);
            Ok(Connected { user, inode: inode.into(), is_established })
        }
        _ => Err(io::ErrorKind::NotFound.into()),
    }
}

fn open() -> io::Result<Socket> {
    let socket = Socket::new(AF_NETLINK.into(), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into()))?;
    // The answer is there when the request has been sent.
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Asks for the sockets in this set of states.
fn request(flags: u16, states: u32) -> [u8; REQUEST_LEN] {
    let mut request = [0; REQUEST_LEN];
    request[..4].copy_from_slice(&(REQUEST_LEN as u32).to_ne_bytes());
    request[4..6].copy_from_slice(&TCPDIAG_GETSOCK.to_ne_bytes());
    request[6..8].copy_from_slice(&flags.to_ne_bytes());
    request[68..72].copy_from_slice(&states.to_ne_bytes());
    request
}

/// Adds the sockets of a part of the answer. Returns whether it was the last one.
fn read_part(mut messages: &[u8], sockets: &mut Sockets) -> io::Result<bool> {
    while !messages.is_empty() {
        let invalid = || io::Error::from(io::ErrorKind::InvalidData);
        let [a, b, c, d, e, f] = *messages.first_chunk().ok_or_else(invalid)?;
        let len = u32::from_ne_bytes([a, b, c, d]) as usize;
        let body = messages.get(HEADER_LEN..len).ok_or_else(invalid)?;
        match u16::from_ne_bytes([e, f]) {
            TCPDIAG_GETSOCK => {
                let (port, socket) = socket(body).ok_or_else(invalid)?;
                sockets.entry(port).or_default().insert(socket);
            }
            NLMSG_ERROR | NLMSG_DONE => {
                // Such as ENOENT from a kernel that cannot load the module for TCP.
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

/// The port and the number of a socket: `id.idiag_sport` and `idiag_inode` of an `inet_diag_msg`.
fn socket(body: &[u8]) -> Option<(u16, u64)> {
    let port = u16::from_be_bytes(*body.get(4..)?.first_chunk()?);
    Some((port, number_at(body, 68)?.into()))
}

/// A field of an `inet_diag_msg`: `idiag_uid` is at 64, and `idiag_inode` at 68.
fn number_at(body: &[u8], position: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*body.get(position..)?.first_chunk()?))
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
    fn an_answer_can_have_several_parts_and_several_sockets_for_a_port() {
        let mut sockets = Sockets::new();
        let first = [socket_message(80, 1), socket_message(80, 2)].concat();
        assert!(!read_part(&first, &mut sockets).unwrap());
        let last = [socket_message(443, 3), message(NLMSG_DONE, &[0; 4])].concat();
        assert!(read_part(&last, &mut sockets).unwrap());
        assert_eq!(sockets, [(80, [1, 2].into()), (443, [3].into())].into());
    }

    #[test]
    fn errors_and_damaged_answers_are_errors() {
        const ENOENT: i32 = 2;
        for kind in [NLMSG_ERROR, NLMSG_DONE] {
            let answer = message(kind, &(-ENOENT).to_ne_bytes());
            let error = read_part(&answer, &mut Sockets::new()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::NotFound);
        }
        let answer = [socket_message(80, 1), message(NLMSG_DONE, &[0; 4])].concat();
        for len in 1..answer.len() {
            // Whole messages are a part of an answer.
            let result = read_part(&answer[..len], &mut Sockets::new());
            assert_eq!(result.is_ok(), len == socket_message(80, 1).len(), "{len}");
        }
        for byte in 0..answer.len() {
            for value in [0, 1, 0x7f, 0xff] {
                let mut damaged = answer.clone();
                damaged[byte] = value;
                let _ = read_part(&damaged, &mut Sockets::new());
            }
        }
    }
}
