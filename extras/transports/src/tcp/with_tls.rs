//! The TCP transport with mutual TLS on its connections.

use swim_tokio::Builder;
use swim_tokio::error::StartError;
use swim_tokio::net::Transport;

use super::security::Security;
use super::{Tcp, TcpDiagnostics};
use crate::tls::Tls;

/// The settings of a TCP transport with mutual TLS. Created by [`Tcp::tls`].
#[derive(Clone, Debug)]
#[must_use = "the settings do nothing until `listen` is called"]
pub struct TcpWithTls {
    tcp: Tcp,
    tls: Tls,
    allows_cleartext_udp: bool,
}

impl Tcp {
    /// Requires mutual TLS on all connections. Call it after the other settings.
    pub fn tls(self, tls: Tls) -> TcpWithTls {
        TcpWithTls { tcp: self, tls, allows_cleartext_udp: false }
    }
}

impl TcpWithTls {
    /// Lets a member with [this fallback](Self::listen_as_fallback) start although it accepts UDP
    /// packets in cleartext, as while a cluster moves to TLS or gets its first key. Any host that
    /// reaches the UDP port can then join without a certificate.
    pub fn allow_cleartext_udp(self) -> Self {
        Self { allows_cleartext_udp: true, ..self }
    }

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

    /// Like [`Tcp::listen_as_fallback`]. TLS does not protect the UDP packets, so the member fails
    /// to start with [`StartError::CleartextBesideFallback`] unless it requires encryption with a
    /// key, or you call [`allow_cleartext_udp`](Self::allow_cleartext_udp). A later
    /// `Swim::set_keys` with a mode that accepts cleartext counts as the same request.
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
        let set = match self.allows_cleartext_udp {
            true => Builder::fallback,
            false => |member: Builder, tls: Transport| member.fallback(tls.authenticated()),
        };
        self.tcp.back_up_udp(member, Security::Tls(self.tls), set)
    }
}
