//! Turns a TCP connection into frames, after a TLS handshake if the member uses TLS.

use std::io;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use swim_tokio::net::Inbox;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::wire::Frames;
use crate::mismatch::Mismatch;
#[cfg(feature = "tls")]
use crate::tls::Tls;

/// When a sender replaces a TLS connection, because only a handshake checks the certificates. Both
/// sides close it after twice that time.
pub(super) const MAX_TLS_AGE: Duration = Duration::from_secs(300);

#[derive(Clone, Debug)]
pub(super) enum Security {
    Cleartext,
    #[cfg(feature = "tls")]
    Tls(Tls),
}

impl Security {
    #[cfg_attr(not(feature = "tls"), expect(unused_variables))]
    pub(super) async fn connect(
        &self,
        stream: TcpStream,
        peer: IpAddr,
        inbox: &Inbox,
    ) -> io::Result<Frames> {
        match self {
            Self::Cleartext => Ok(Frames::new(stream)),
            #[cfg(feature = "tls")]
            Self::Tls(tls) => {
                tls.connect(stream, peer, inbox.requires_encryption()).await.map(Frames::new)
            }
        }
    }

    /// If the handshake fails, the connection is left in `refused`, with an alert on its way.
    #[cfg_attr(not(feature = "tls"), expect(unused_variables))]
    pub(super) async fn accept(
        &self,
        stream: TcpStream,
        inbox: &Inbox,
        refused: &mut Option<Frames>,
    ) -> io::Result<Frames> {
        match self {
            Self::Cleartext => Ok(Frames::new(stream)),
            #[cfg(feature = "tls")]
            Self::Tls(tls) => {
                let accepted = tls.accept(stream, inbox.requires_encryption()).await;
                accepted.map(Frames::new).map_err(|(error, stream)| {
                    *refused = Some(Frames::new(stream));
                    error
                })
            }
        }
    }

    pub(super) fn expires_at(&self) -> Option<SystemTime> {
        match self {
            Self::Cleartext => None,
            #[cfg(feature = "tls")]
            Self::Tls(tls) => tls.expires_at(),
        }
    }

    /// Returns `true` if a sender should replace the connection that it has opened at that time.
    pub(super) fn is_due(&self, opened_at: Instant) -> bool {
        !matches!(self, Self::Cleartext) && opened_at.elapsed() > MAX_TLS_AGE
    }

    /// Returns `true` if this connection should have been replaced long ago.
    pub(super) fn is_overdue(&self, opened_at: Instant) -> bool {
        !matches!(self, Self::Cleartext) && opened_at.elapsed() > 2 * MAX_TLS_AGE
    }
}

/// Returns the cause of `error` if only an operator can remove it.
pub(super) fn find_mismatch(error: &io::Error) -> Option<Mismatch> {
    let inner = error.get_ref()?;
    #[cfg(feature = "tls")]
    if let Some(error) = inner.downcast_ref() {
        return Some(crate::tls::explain(error));
    }
    inner.downcast_ref().cloned()
}
