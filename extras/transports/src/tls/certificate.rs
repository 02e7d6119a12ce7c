//! The fields of a certificate that webpki checks, but does not reveal.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use rustls::pki_types::{CertificateDer, ServerName};
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::{self, Decode};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// A certificate is about to expire in the last fifth of its lifetime, when the usual tools have
/// long renewed it. For one that lasts years, that is at most [`MAX_NOTICE`].
const NOTICE_DIVISOR: u32 = 5;
const MAX_NOTICE: Duration = Duration::from_hours(90 * 24);

#[derive(Clone, Debug)]
pub(super) struct Certificate {
    pub validity: Validity,
    pub subject: String,
    /// The subject alternative names, and the subject if none of them is distinctive.
    pub names: Vec<PeerName>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Validity {
    pub not_before: SystemTime,
    pub not_after: SystemTime,
}

/// A name in a form that can be compared exactly, so a wildcard equals only itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PeerName {
    Dns(String),
    Ip(IpAddr),
    Uri(String),
    Subject(String),
}

impl Certificate {
    pub(super) fn parse(certificate: &CertificateDer<'_>) -> Result<Self, der::Error> {
        let certificate = CertificateInner::<Raw>::from_der(certificate)?;
        let fields = certificate.tbs_certificate();
        let subject = fields.subject().to_string();
        let alternatives = fields.get_extension::<SubjectAltName>()?.map(|(_, names)| names.0);
        let mut names: Vec<_> = alternatives.iter().flatten().filter_map(PeerName::new).collect();
        if names.iter().all(PeerName::is_loopback) && !subject.is_empty() {
            names.push(PeerName::Subject(subject.clone()));
        }
        let validity = Validity {
            not_before: fields.validity().not_before.to_system_time(),
            not_after: fields.validity().not_after.to_system_time(),
        };
        Ok(Self { validity, subject, names })
    }

    /// Returns the names by which a peer can belong to the same cluster. Unrelated servers have
    /// `localhost` too.
    pub(super) fn distinctive_names(&self) -> Vec<PeerName> {
        self.names.iter().filter(|it| !it.is_loopback()).cloned().collect()
    }
}

impl Validity {
    pub(super) fn is_about_to_end(self, now: SystemTime) -> bool {
        let lifetime = self.not_after.duration_since(self.not_before).unwrap_or_default();
        now + (lifetime / NOTICE_DIVISOR).min(MAX_NOTICE) >= self.not_after
    }
}

impl PeerName {
    pub(super) fn parse(text: &str) -> Option<Self> {
        if text.contains("://") {
            return Some(Self::Uri(text.to_owned()));
        }
        match ServerName::try_from(text).ok()? {
            ServerName::IpAddress(ip) => Some(Self::Ip(ip.into())),
            _ => Some(Self::dns(text)),
        }
    }

    fn new(name: &GeneralName) -> Option<Self> {
        match name {
            GeneralName::DnsName(name) => Some(Self::dns(name.as_str())),
            GeneralName::UniformResourceIdentifier(uri) => Some(Self::Uri(uri.to_string())),
            GeneralName::IpAddress(ip) => {
                let v4 = <[u8; 4]>::try_from(ip.as_bytes()).map(IpAddr::from);
                let v6 = <[u8; 16]>::try_from(ip.as_bytes()).map(IpAddr::from);
                v4.or(v6).ok().map(Self::Ip)
            }
            _ => None,
        }
    }

    fn dns(name: &str) -> Self {
        Self::Dns(name.trim_end_matches('.').to_ascii_lowercase())
    }

    fn is_loopback(&self) -> bool {
        match self {
            Self::Dns(name) => name.split('.').next() == Some("localhost"),
            Self::Ip(ip) => ip.is_loopback() || ip.is_unspecified(),
            Self::Uri(_) | Self::Subject(_) => false,
        }
    }
}
