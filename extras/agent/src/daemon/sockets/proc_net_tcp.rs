//! Reads TCP sockets from `/proc/net/tcp`, as a fallback for kernels that do not support
//! [`sock_diag`].
//!
//! [`sock_diag`]: super::sock_diag

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};

use super::{ListeningSockets, TcpSocketStatus};

/// The files that list the sockets in this network namespace. Listening sockets come first in each
/// file.
const SOCKET_TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
/// The state code of a listening socket.
const TCP_LISTEN: &str = "0A";
/// The state code of an established connection.
const TCP_ESTABLISHED: &str = "01";

/// Returns the listening TCP sockets. This takes several milliseconds, because the kernel walks its
/// whole connection table.
///
/// # Errors
///
/// Returns an error if a socket table cannot be read. A missing IPv6 table is not an error.
pub fn listening_sockets() -> io::Result<ListeningSockets> {
    let mut sockets = ListeningSockets::new();
    for table in SOCKET_TABLES {
        // A kernel without IPv6 support has no `/proc/net/tcp6`.
        let table = match File::open(table) {
            Ok(table) => BufReader::new(table),
            Err(error) if table != SOCKET_TABLES[0] && error.kind() == io::ErrorKind::NotFound => {
                continue;
            }
            Err(error) => return Err(error),
        };
        for line in table.lines().skip(1) {
            let Some((port, socket)) = parse_listener_line(&line?) else { break };
            sockets.entry(port).or_default().insert(socket);
        }
    }
    Ok(sockets)
}

/// Looks up the socket that is bound to `local` and connected to `remote`.
pub fn find_connected_socket(local: SocketAddr, remote: SocketAddr) -> Option<TcpSocketStatus> {
    // Also match IPv4-mapped addresses, because Java uses IPv6 sockets to connect to IPv4
    // addresses.
    let ends = [format_proc_address(local), format_proc_address(remote)];
    let mapped = [local, remote].map(|address| match address.ip() {
        IpAddr::V4(ip) => format_proc_address((ip.to_ipv6_mapped(), address.port()).into()),
        IpAddr::V6(_) => format_proc_address(address),
    });
    for table in SOCKET_TABLES.into_iter().flat_map(File::open) {
        for line in BufReader::new(table).lines().map_while(Result::ok) {
            let fields: Vec<_> = line.split_whitespace().collect();
            let [_, local, remote, state, _, _, _, user, _, inode, ..] = fields[..] else {
                continue;
            };
            if ends == [local, remote] || mapped == [local, remote] {
                let (uid, inode) = (user.parse().ok()?, inode.parse().ok()?);
                return Some(TcpSocketStatus {
                    uid,
                    inode,
                    is_established: state == TCP_ESTABLISHED,
                });
            }
        }
    }
    None
}

/// Formats an address as `/proc/net/tcp` does, with each group of four bytes as a native-endian
/// hexadecimal number.
fn format_proc_address(address: SocketAddr) -> String {
    let octets = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let (words, _) = octets.as_chunks::<4>();
    let words = words.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
    format!("{}:{:04X}", words.collect::<String>(), address.port())
}

/// Parses a table line into the socket's port and inode. Returns `None` if the socket is not
/// listening.
fn parse_listener_line(line: &str) -> Option<(u16, u64)> {
    let mut fields = line.split_whitespace();
    let local = fields.nth(1)?;
    fields.nth(1).filter(|state| *state == TCP_LISTEN)?;
    let port = u16::from_str_radix(local.rsplit(':').next()?, 16).ok()?;
    Some((port, fields.nth(5)?.parse().ok()?))
}
