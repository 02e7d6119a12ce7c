//! The TCP transport with mutual TLS on its connections.

use swim_tokio::Builder;
use swim_tokio::error::StartError;

use super::security::Security;
use super::{Tcp, TcpDiagnostics};
use crate::tls::Tls;

/// The settings of a TCP transport with mutual TLS. Created by [`Tcp::tls`].
#[derive(Clone, Debug)]
#[must_use = "the settings do nothing until `listen` is called"]
pub struct TcpWithTls {
    tcp: Tcp,
    tls: Tls,
}

impl Tcp {
    /// Requires mutual TLS on all connections. Call it after the other settings.
    pub fn tls(self, tls: Tls) -> TcpWithTls {
        TcpWithTls { tcp: self, tls }
    }
}

impl TcpWithTls {
    /// Like [`Tcp::listen`]: all packets use TLS, and the member has no UDP socket.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Tcp::listen`].
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime with I/O enabled.
    pub fn listen(self, member: Builder) -> Result<(Builder, TcpDiagnostics), StartError> {
        self.tcp.replace_udp(member, Security::Tls(self.tls))
    }

    /// Like [`Tcp::listen_as_fallback`]. **TLS does not protect the UDP packets**, so also give the
    /// member an encryption key.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Tcp::listen`].
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime with I/O enabled.
    pub fn listen_as_fallback(
        self,
        member: Builder,
    ) -> Result<(Builder, TcpDiagnostics), StartError> {
        self.tcp.back_up_udp(member, Security::Tls(self.tls))
    }
}
