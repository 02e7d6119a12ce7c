//! The tables of Linux with all TCP sockets, for kernels that do not answer [`sock_diag`].
//!
//! [`sock_diag`]: super::sock_diag

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};

use super::{Connected, Sockets};

/// The sockets of this network namespace, first those that listen.
const TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
/// The state of a socket that listens.
const LISTENS: &str = "0A";
/// The state of a connection that is open in both directions.
const ESTABLISHED: &str = "01";

/// The sockets that listen. The kernel goes through its whole table of connections for that, which
/// takes some milliseconds.
///
/// # Errors
///
/// The first table cannot be read.
pub fn listening() -> io::Result<Sockets> {
    let mut sockets = Sockets::new();
    for table in TABLES {
        // A kernel without IPv6 has only the first table.
        let table = match File::open(table) {
            Ok(table) => BufReader::new(table),
            Err(error) if table != TABLES[0] && error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        for line in table.lines().skip(1) {
            let Some((port, socket)) = parse(&line?) else { break };
            sockets.entry(port).or_default().insert(socket);
        }
    }
    Ok(sockets)
}

/// The socket at `local` that is connected to `remote`.
pub fn connected(local: SocketAddr, remote: SocketAddr) -> Option<Connected> {
    // Java connects to IPv4 addresses with sockets for IPv6.
    let ends = [in_table(local), in_table(remote)];
    let mapped = [local, remote].map(|address| match address.ip() {
        IpAddr::V4(ip) => in_table((ip.to_ipv6_mapped(), address.port()).into()),
        IpAddr::V6(_) => in_table(address),
    });
    for table in TABLES.into_iter().flat_map(File::open) {
        for line in BufReader::new(table).lines().map_while(Result::ok) {
            let fields: Vec<_> = line.split_whitespace().collect();
            let [_, local, remote, state, _, _, _, user, _, inode, ..] = fields[..] else {
                continue;
            };
            if ends == [local, remote] || mapped == [local, remote] {
                let (user, inode) = (user.parse().ok()?, inode.parse().ok()?);
                return Some(Connected { user, inode, is_established: state == ESTABLISHED });
            }
        }
    }
    None
}

/// An address as Linux lists it: each four bytes as a number of this processor.
fn in_table(address: SocketAddr) -> String {
    let octets = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let (words, _) = octets.as_chunks::<4>();
    let words = words.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
    format!("{}:{:04X}", words.collect::<String>(), address.port())
}

/// The port and the number of a socket. `None` if it does not listen.
fn parse(line: &str) -> Option<(u16, u64)> {
    let mut fields = line.split_whitespace();
    let local = fields.nth(1)?;
    fields.nth(1).filter(|state| *state == LISTENS)?;
    let port = u16::from_str_radix(local.rsplit(':').next()?, 16).ok()?;
    Some((port, fields.nth(5)?.parse().ok()?))
}
