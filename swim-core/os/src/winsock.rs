//! Safe wrappers for the Winsock calls that `socket2` lacks.

#![deny(clippy::undocumented_unsafe_blocks)]

use std::net::{IpAddr, SocketAddr};
use std::os::windows::io::{AsRawSocket, AsSocket};
use std::{io, ptr};

use socket2::SockAddr;
use windows_sys::Win32::Networking::WinSock::{
    CMSGHDR, IP_PKTINFO, IPPROTO_IP, IPPROTO_IPV6, IPV6_PKTINFO, LPFN_WSARECVMSG,
    SIO_GET_EXTENSION_FUNCTION_POINTER, SO_EXCLUSIVEADDRUSE, SOCKET, SOL_SOCKET, WSABUF,
    WSAID_WSARECVMSG, WSAIoctl, WSAMSG, setsockopt,
};

/// The space for control messages. Those for both IP versions together take 64 bytes.
const CONTROL_LEN: usize = 128;

#[repr(align(16))]
struct ControlBuffer([u8; CONTROL_LEN]);

/// Keeps other sockets from taking the traffic of this one. Call this before binding.
///
/// # Errors
///
/// Fails if the socket is bound, or has `SO_REUSEADDR`.
pub fn set_exclusive_address_use(socket: &impl AsSocket) -> io::Result<()> {
    enable(socket, SOL_SOCKET, SO_EXCLUSIVEADDRUSE)
}

/// Makes [`recv_with_destination`] report the destination, for each IP version of the socket.
pub(crate) fn enable_pktinfo(socket: &impl AsSocket) {
    // A dual-stack socket needs both options. Any other rejects one of them.
    let _ = enable(socket, IPPROTO_IP, IP_PKTINFO);
    let _ = enable(socket, IPPROTO_IPV6, IPV6_PKTINFO);
}

/// Receives a datagram, and returns its length, its source and, if known, its destination.
///
/// # Errors
///
/// Returns the errors of `WSARecvMsg`, which are those of `UdpSocket::recv_from`.
pub(crate) fn recv_with_destination(
    socket: &impl AsSocket,
    buffer: &mut [u8],
) -> io::Result<(usize, SocketAddr, Option<IpAddr>)> {
    let recv_msg = find_recv_msg(socket)?.ok_or(io::ErrorKind::Unsupported)?;
    let mut data =
        WSABUF { len: u32::try_from(buffer.len()).unwrap_or(u32::MAX), buf: buffer.as_mut_ptr() };
    let mut control = ControlBuffer([0; CONTROL_LEN]);
    let mut len = 0;
    // SAFETY: Each pointer refers to a buffer of the stated length that outlives the call, which is
    // not overlapped. On success, Winsock has written an address of the length that it reports.
    let (control_len, from) = unsafe {
        SockAddr::try_init(|name, name_len| {
            let mut message = WSAMSG {
                name: name.cast(),
                namelen: *name_len,
                lpBuffers: &raw mut data,
                dwBufferCount: 1,
                Control: WSABUF { len: CONTROL_LEN as u32, buf: control.0.as_mut_ptr() },
                dwFlags: 0,
            };
            check(recv_msg(raw(socket), &raw mut message, &raw mut len, ptr::null_mut(), None))?;
            *name_len = message.namelen;
            Ok(message.Control.len as usize)
        })
    }?;
    let from = from.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
    Ok((len as usize, from, control.0.get(..control_len).and_then(find_destination)))
}

/// `WSARecvMsg` is not exported, but belongs to the socket's provider.
fn find_recv_msg(socket: &impl AsSocket) -> io::Result<LPFN_WSARECVMSG> {
    let id = WSAID_WSARECVMSG;
    let mut function: LPFN_WSARECVMSG = None;
    let mut len = 0;
    // SAFETY: Both buffers have the stated lengths, and the call is not overlapped. For this ID,
    // Winsock writes a pointer to a function of this type.
    check(unsafe {
        WSAIoctl(
            raw(socket),
            SIO_GET_EXTENSION_FUNCTION_POINTER,
            (&raw const id).cast(),
            size_of_val(&id) as u32,
            (&raw mut function).cast(),
            size_of_val(&function) as u32,
            &raw mut len,
            ptr::null_mut(),
            None,
        )
    })?;
    Ok(function)
}

/// Searches control messages for an `IN_PKTINFO` or `IN6_PKTINFO`, which start with the address.
fn find_destination(mut control: &[u8]) -> Option<IpAddr> {
    loop {
        let (header, data) = control.split_at_checked(size_of::<CMSGHDR>())?;
        // SAFETY: `header` has the size of this struct, whose fields are all integers.
        let header = unsafe { header.as_ptr().cast::<CMSGHDR>().read_unaligned() };
        match (header.cmsg_level, header.cmsg_type) {
            (IPPROTO_IP, IP_PKTINFO) => return data.first_chunk::<4>().copied().map(IpAddr::from),
            (IPPROTO_IPV6, IPV6_PKTINFO) => {
                return data.first_chunk::<16>().copied().map(IpAddr::from);
            }
            _ => {}
        }
        let len = header.cmsg_len.max(size_of::<CMSGHDR>());
        control = control.get(len.checked_next_multiple_of(align_of::<CMSGHDR>())?..)?;
    }
}

fn enable(socket: &impl AsSocket, level: i32, option: i32) -> io::Result<()> {
    let on = 1_i32;
    // SAFETY: The pointer refers to a value of the stated length.
    check(unsafe {
        setsockopt(raw(socket), level, option, (&raw const on).cast(), size_of_val(&on) as i32)
    })
}

fn raw(socket: &impl AsSocket) -> SOCKET {
    socket.as_socket().as_raw_socket() as SOCKET
}

fn check(result: i32) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
