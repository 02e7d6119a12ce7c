//! The errors that can occur when a member is started.

use std::io;
use std::net::SocketAddr;

use swim_protocol::error::{DatagramTooShort, InitError, TagsError};
use thiserror::Error;

use crate::network::PUBLIC_ADDRESS_HINT;
use crate::seeds::{JoinFailure, Seed};

/// The error returned when a member cannot be started. No socket is left open.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BindError {
    /// The port is already in use by another process, or by another member in this process.
    #[error("{address} is in use by another process")]
    PortInUse {
        /// The address that could not be bound.
        address: SocketAddr,
    },
    /// The value passed to [`Builder::bind`](crate::Builder::bind) is not a valid address with a
    /// port.
    #[error("expected an address to listen on, such as 0.0.0.0:7946")]
    Address(#[source] io::Error),
    /// The name passed to [`Swim::builder`](crate::Swim::builder), or one of the tags, is invalid.
    #[error("invalid name or tag")]
    Tags(#[source] TagsError),
    /// A seed passed to [`Builder::join`](crate::Builder::join) cannot be used.
    #[error("the seed '{seed}' cannot be used")]
    Seed {
        /// The seed.
        seed: Seed,
        /// Why the seed cannot be used.
        source: JoinFailure,
    },
    /// The socket cannot be bound, for example because this host does not have the address or
    /// permission was denied.
    #[error("cannot listen on {address}")]
    Socket {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A member with a custom [transport](crate::Builder::transport) was given a wildcard IP
    /// address or port 0, which only a socket can fill in.
    #[error(
        "{address} cannot identify a member with a custom transport; \
         bind it to the IP address and port at which other members reach it"
    )]
    TransportAddress {
        /// The incomplete address.
        address: SocketAddr,
    },
    /// The [allowed networks](crate::Builder::allow) do not include this member's own address, so
    /// members with the same list would ignore it.
    #[error("the allowed networks do not include this member's address, {advertised}")]
    NotAllowed {
        /// The address that this member would advertise.
        advertised: SocketAddr,
    },
    /// The member accepts cleartext and would advertise a public address, which is not
    /// [allowed](crate::Builder::allow) by default.
    #[error(
        "this member's address, {advertised}, is public, and cleartext is accepted; \
         use a private or loopback address, {PUBLIC_ADDRESS_HINT}"
    )]
    PublicAddress {
        /// The address that this member would advertise.
        advertised: SocketAddr,
    },
    /// The member's record does not fit in an encrypted datagram.
    #[error("the datagrams are too short for encryption")]
    DatagramTooShort(#[source] DatagramTooShort),
    /// The system's random number generator failed.
    #[error("the system's random number generator failed")]
    NoRandomness(#[source] io::Error),
    /// The protocol configuration has a value that is out of range.
    #[error("invalid protocol configuration")]
    Node(#[from] InitError),
}
