//! Decides whether a chain belongs to a member, in the same way for a client and a server.
//!
//! The usual check of a server's name does not fit. Members are addressed by IP address, which few
//! certificates contain, and a member can move without getting a new certificate.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use super::causes::Fault;
use super::certificate::{Certificate, PeerName};

/// A certificate counts as valid this long before its start. Few tools backdate it, and a member
/// whose clock is slow must not refuse the peers that have just renewed theirs.
pub(super) const MAX_CLOCK_SKEW: Duration = Duration::from_mins(10);

/// The CAs and names of one version of the files.
#[derive(Debug)]
pub(super) struct Trust {
    /// The one that expires last comes first, because a CA can be issued again with the same key.
    authorities: Vec<Authority>,
    names: Names,
    algorithms: WebPkiSupportedAlgorithms,
}

#[derive(Debug)]
pub(super) struct Authority {
    anchor: TrustAnchor<'static>,
    certificate: Certificate,
}

/// Which names a peer's certificate needs one of.
#[derive(Clone, Debug)]
pub(super) enum Names {
    Listed(Vec<PeerName>),
    /// Those of this member's certificate, unless a key keeps outsiders out.
    Own(Vec<PeerName>),
    Any,
}

/// The certificates from a member's own to its CA.
pub(super) type Path = Vec<Certificate>;

impl Authority {
    pub(super) fn parse(certificate: &CertificateDer<'_>) -> Result<Self, Fault> {
        let anchor = webpki::anchor_from_trusted_cert(certificate)?.to_owned();
        Ok(Self { anchor, certificate: Certificate::parse(certificate)? })
    }
}

impl Trust {
    pub(super) fn new(
        mut authorities: Vec<Authority>,
        names: Names,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Arc<Self> {
        authorities.sort_by_key(|it| Reverse(it.certificate.validity.not_after));
        Arc::new(Self { authorities, names, algorithms })
    }

    /// Checks this member's own chain as its peers will, in both roles. Their own names are not
    /// known here.
    pub(super) fn verify_own(
        &self,
        chain: &[CertificateDer<'_>],
        now: SystemTime,
    ) -> Result<Path, Fault> {
        let (own, intermediates) = chain.split_first().ok_or(Fault::DAMAGED)?;
        self.verify(own, intermediates, KeyUsage::client_auth(), true, now)?;
        self.verify(own, intermediates, KeyUsage::server_auth(), true, now)
    }

    /// Returns whether the peers that still have these files accept this member's next chain.
    pub(super) fn accepts_renewal(&self, chain: &[CertificateDer<'_>], now: SystemTime) -> bool {
        self.verify_own(chain, now).is_ok_and(|path| match (&self.names, path.first()) {
            // Any of them may be the one that a peer shares.
            (Names::Own(names), Some(new)) => names.iter().all(|name| new.names.contains(name)),
            _ => true,
        })
    }

    pub(super) fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        has_key: bool,
        now: SystemTime,
    ) -> Result<Path, Fault> {
        let path = self.find_path(certificate, intermediates, usage, now)?;
        let ([own, ..], Some(authority)) = (&path[..], path.last()) else {
            return Err(Fault::DAMAGED);
        };
        // To webpki, a CA is only a name and a key.
        if now > authority.validity.not_after {
            return Err(Fault::EXPIRED_CA);
        }
        let has_one_of = |names: &[PeerName]| own.names.iter().any(|name| names.contains(name));
        match &self.names {
            Names::Listed(names) if !has_one_of(names) => Err(Fault::LACKS_PEER_NAME),
            Names::Own(names) if !has_key && !has_one_of(names) => Err(Fault::SHARES_NO_NAME),
            _ => Ok(path),
        }
    }

    fn find_path(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: SystemTime,
    ) -> Result<Path, Fault> {
        let leaf = EndEntityCert::try_from(certificate)?;
        let own = Certificate::parse(certificate)?;
        let anchors: Vec<_> = self.authorities.iter().map(|it| it.anchor.clone()).collect();
        let verify_at = |time| {
            let algorithms = self.algorithms.all;
            leaf.verify_for_usage(algorithms, &anchors, intermediates, time, usage, None, None)
        };
        let mut time = unix_time(now);
        let verified = loop {
            match verify_at(time) {
                Err(webpki::Error::CertNotValidYet { not_before, .. })
                    if time < not_before && not_before <= unix_time(now + MAX_CLOCK_SKEW) =>
                {
                    time = not_before;
                }
                Err(webpki::Error::CertExpired { .. }) if now <= own.validity.not_after => {
                    return Err(Fault::EXPIRED_CA);
                }
                result => break result?,
            }
        };
        let mut path = vec![own];
        for intermediate in verified.intermediate_certificates() {
            path.push(Certificate::parse(&intermediate.der())?);
        }
        let authority = self.authorities.iter().find(|it| it.anchor == *verified.anchor());
        path.extend(authority.map(|it| it.certificate.clone()));
        Ok(path)
    }
}

fn unix_time(time: SystemTime) -> UnixTime {
    UnixTime::since_unix_epoch(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}
