//! TCP and mutual TLS for [`swim_tokio`], as a fallback for UDP or in its place.
//!
//! ```no_run
//! use swim_tokio::Swim;
//! use swim_transports::Tcp;
//!
//! # async fn start() -> Result<(), Box<dyn std::error::Error>> {
//! let member = Swim::builder("db-1").label("production").seed("10.0.0.2:7946");
//! let (member, tcp) = Tcp::new("0.0.0.0:7946".parse()?).listen_as_fallback(member)?;
//! let swim = member.start().await?;
//! swim.wait_synchronized().await?;
//! println!("{} packets have arrived over TCP", tcp.stats().packets_received);
//! # Ok(())
//! # }
//! ```
//!
//! - [`Tcp::listen_as_fallback`] keeps UDP, and uses TCP for the peers that UDP does not reach.
//! - [`Tcp::listen`] replaces UDP.
//! - With the feature `tls`, `Tcp::tls` adds mutual TLS to either. See `TlsFiles` for an example.
//!
//! # Addresses and proxies
//!
//! As on UDP, every member must be reachable at the address that it advertises. A packet's source
//! is the IP address of its connection, with the port on which its sender listens, so a port
//! mapping needs [`Tcp::advertised_port`].
//!
//! NAT and the sidecar of a service mesh need no setting. A member asks each new client for its
//! address, which takes one more round trip. It believes the response if the connection comes from
//! this host: from loopback, from the address to which it goes, or from Istio's `::6`. A client
//! whose address NAT has changed gets its replies on its own connection.
//!
//! If one end runs Linux, segments have at most 1,160 bytes, so that they pass tunnels that drop
//! longer packets.
//!
//! # What is lost without UDP
//!
//! - **Closed ports.** A killed process is suspected no sooner than a crashed host.
//! - **The longer tolerance for paused processes.** Only
//!   [`pause_tolerance`](swim_tokio::Config::pause_tolerance) applies, 5 s instead of 10 s.
//! - **Latency.** A ping between members that are not connected takes three round trips, or five
//!   with TLS. That also inflates measured RTTs, so `Cluster::nearest` and coordinates can misjudge
//!   distances. A lost segment delays the later packets to the same peer. Idle connections close
//!   after two minutes, so above about 120 members, most pings need a new one.
//! - **Bandwidth.** Each packet is acknowledged, by this transport and by TCP. Eight members at an
//!   RTT of 80 ms sent about three times as many bytes as over UDP, and five times at 5% loss.
//! - **Quick recovery from a firewall restart.** If a firewall forgets its connections, each of
//!   them loses packets for one [`Tcp::timeout`]. Many members are then briefly suspected.
//! - **Discovery by broadcast**, and following a change of the host's address.
//!
//! # Security
//!
//! Keys and [allow lists](swim_tokio::Builder::allow) work as on UDP: unless it requires
//! encryption with a key, a member by default accepts only private addresses, even with TLS.
//!
//! The address in a handshake is not authenticated. A process on the receiver's host, and any
//! client of a proxy there, can claim any address and thus pass the allow list. A process on the
//! sender's host can claim the sender's port. Either can cause reconnects, but never receives the
//! packets for that address. With TLS, both need a certificate.
//!
//! # Logging
//!
//! A connection that fails because of TLS is logged through `tracing` as a warning that names the
//! cause, for up to three peers per cause and minute. With `RUST_LOG=swim_transports=debug`, up to
//! ten other failed connections per second are logged too.
//!
//! # Limits
//!
//! | Resource | Limit | When exceeded | Counter in [`TcpStats`] |
//! |---|---|---|---|
//! | connections | [`Tcp::max_connections`] | another one is closed | `evictions` |
//! | pending outgoing connections | 64 | see below | `attempts_abandoned` |
//! | file descriptors | the process's | an unverified client is disconnected | `evictions` |
//! | packets for one peer | 256 queued, 64 in flight | new ones are dropped | `packets_dropped` |
//! | time in the queue | [`Tcp::timeout`] | the packet is dropped | `packets_dropped` |
//! | wait for a peer | [`Tcp::timeout`] | the connection is reset | `timeouts` |
//! | packets before a client's address | 128 KiB | new ones are dropped | `packets_dropped` |
//! | handshake frame | 18 bytes | the connection is reset | `protocol_errors` |
//! | other frame | 65,507 bytes | the connection is reset | `protocol_errors` |
//! | idle time | 2 minutes | the connection is closed | |
//! | age with TLS | 5 minutes | a new connection takes over; after 10, both sides close | |
//!
//! A connection is pending until the peer's handshake has arrived. Further attempts wait, replies
//! first and then the latest. The first in line replaces an attempt that has been pending for an
//! eighth of the timeout, so that dead hosts cannot keep live peers waiting.

#![forbid(unsafe_code)]

mod mismatch;
mod tcp;
#[cfg(feature = "tls")]
mod tls;

/// The version of rustls that [`Tls::from_rustls`] takes.
#[cfg(feature = "tls")]
pub use rustls;
#[cfg(feature = "tls")]
pub use tcp::TcpWithTls;
pub use tcp::{Tcp, TcpDiagnostics, TcpStats};
#[cfg(feature = "tls")]
pub use tls::{Tls, TlsFiles, TlsFilesError};
