//! The address to listen on, which is resolved only when the member starts.

use std::fmt::Display;
use std::io;
use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6, ToSocketAddrs};

use crate::blocking::run_on_thread;

/// A value that [`Builder::bind`](crate::Builder::bind) accepts: a socket address, a string such as
/// `"0.0.0.0:7946"` or `"db-1:7946"`, or a pair of a host and a port.
///
/// Unlike [`ToSocketAddrs`], the conversion never blocks.
pub trait ToBindAddress {
    /// Returns the address as `host:port`, with an IPv6 address in brackets.
    fn to_bind_address(&self) -> String;
}

macro_rules! impl_with_display {
    ($($type:ty),*) => {$(
        impl ToBindAddress for $type {
            fn to_bind_address(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

impl_with_display!(str, String, SocketAddr, SocketAddrV4, SocketAddrV6);

impl<H: Display> ToBindAddress for (H, u16) {
    fn to_bind_address(&self) -> String {
        let (host, port) = self;
        match host.to_string().parse() {
            Ok(ip) => SocketAddr::new(ip, *port).to_string(),
            Err(_) => format!("{host}:{port}"),
        }
    }
}

impl<T: ToBindAddress + ?Sized> ToBindAddress for &T {
    fn to_bind_address(&self) -> String {
        T::to_bind_address(self)
    }
}

/// Returns the first address of `text`. A host name is resolved on another thread.
pub(crate) async fn resolve_bind_address(text: String) -> io::Result<SocketAddr> {
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let first = run_on_thread(move || Ok(text.to_socket_addrs()?.next())).await?;
    first.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "no address"))
}
