//! Mutual TLS on the connections of the TCP transport.

mod causes;
mod certificate;
mod files;
mod renewal;
mod trust;
mod verifier;
mod watcher;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;
use std::{fmt, io};

use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

pub(crate) use self::causes::explain;
pub use self::files::{TlsFiles, TlsFilesError};
#[cfg(test)]
pub(crate) use self::{renewal::HANDOVER, watcher::Watcher};

/// A member's certificate, and the rules for those of its peers. Pass it to
/// [`Tcp::tls`](crate::Tcp::tls).
///
/// [`TlsFiles`] creates it from PEM files, and [`from_rustls`](Self::from_rustls) from your own
/// configuration. Clones share their certificates.
#[derive(Clone)]
pub struct Tls {
    current: Arc<Mutex<Current>>,
    server_name: Option<ServerName<'static>>,
}

struct Current {
    without_key: Configs,
    /// For a member that accepts only packets that are encrypted with its key.
    with_key: Configs,
    expires_at: Option<SystemTime>,
}

#[derive(Clone)]
struct Configs {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl Tls {
    /// Uses your own rustls configuration, for example with another crypto provider, revocation
    /// lists, or keys that are not in files.
    ///
    /// `client` verifies each peer's certificate for `server_name`, or for the peer's IP address if
    /// that is `None`. `server` must ask for a client certificate: a client without one is refused
    /// even if `server` would accept it.
    ///
    /// To renew certificates, give both configurations a certificate resolver. Connections are
    /// replaced after five minutes. A resumed session skips the verification of certificates, so
    /// consider turning resumption off.
    pub fn from_rustls(
        client: Arc<ClientConfig>,
        server: Arc<ServerConfig>,
        server_name: Option<ServerName<'static>>,
    ) -> Self {
        let configs = Configs { client, server };
        let current = Current { without_key: configs.clone(), with_key: configs, expires_at: None };
        Self::new(current, server_name)
    }

    /// Returns when the certificate in use expires, or its CA or an intermediate certificate if
    /// that is sooner. Peers then refuse new connections, and a restart fails. Returns `None` after
    /// [`from_rustls`](Self::from_rustls).
    pub fn expires_at(&self) -> Option<SystemTime> {
        self.current.lock().expires_at
    }

    fn new(current: Current, server_name: Option<ServerName<'static>>) -> Self {
        Self { current: Arc::new(Mutex::new(current)), server_name }
    }

    fn configs(&self, has_key: bool) -> Configs {
        let current = self.current.lock();
        if has_key { current.with_key.clone() } else { current.without_key.clone() }
    }

    pub(crate) async fn connect(
        &self,
        stream: TcpStream,
        peer: IpAddr,
        has_key: bool,
    ) -> io::Result<client::TlsStream<TcpStream>> {
        let connector = TlsConnector::from(self.configs(has_key).client);
        let name = self.server_name.clone().unwrap_or_else(|| peer.into());
        connector.connect(name, stream).await.map_err(|error| match error.kind() {
            io::ErrorKind::ConnectionReset | io::ErrorKind::UnexpectedEof => {
                causes::CLOSED_IN_HANDSHAKE.into()
            }
            _ => error,
        })
    }

    /// Returns the connection with the error, so that the caller can let an alert arrive.
    pub(crate) async fn accept(
        &self,
        stream: TcpStream,
        has_key: bool,
    ) -> Result<server::TlsStream<TcpStream>, (io::Error, TcpStream)> {
        let acceptor = TlsAcceptor::from(self.configs(has_key).server);
        let stream = acceptor.accept(stream).into_fallible().await?;
        if stream.get_ref().1.peer_certificates().is_none() {
            return Err((causes::NO_CLIENT_CERTIFICATE.into(), stream.into_inner().0));
        }
        Ok(stream)
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}
