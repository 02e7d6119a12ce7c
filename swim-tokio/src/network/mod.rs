//! Sockets, and the addresses of this machine and of others.

mod advertised;
mod allow;
mod counters;
pub(crate) mod icmp_errors;
mod ip_network;
mod join_socket;
mod link;
mod socket;

pub(crate) use advertised::Advertised;
pub(crate) use allow::AllowList;
pub use counters::SocketStats;
pub(crate) use icmp_errors::PortUnreachable;
pub use ip_network::{Network, NetworkError};
pub(crate) use join_socket::JoinSocket;
pub(crate) use link::Link;
pub(crate) use socket::{Datagrams, normalized};
