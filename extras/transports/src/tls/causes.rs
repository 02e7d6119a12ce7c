//! Says what the errors of rustls mean for an operator.

use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage};

use crate::mismatch::Mismatch;

pub(super) const CLOSED_IN_HANDSHAKE: Mismatch = Mismatch::new(
    "the peer closed the connection in the TLS handshake; it may not use TLS, may not allow this \
     address, or may be down behind a proxy",
);
pub(super) const NO_CLIENT_CERTIFICATE: Mismatch = Mismatch::new(
    "the peer sent no certificate; it has none, or the rustls configuration here asks for none",
);

/// Builds the two texts for a fault of a certificate.
macro_rules! texts {
    ($fault:literal) => {
        Fault { in_file: $fault, of_peer: concat!("the peer's certificate ", $fault) }
    };
}

/// What is wrong with a certificate.
pub(super) struct Fault {
    /// Continues a sentence whose subject is the certificate.
    pub in_file: &'static str,
    of_peer: &'static str,
}

/// Explains why a connection has failed.
pub(crate) fn explain(error: &Error) -> Mismatch {
    let cause = match error {
        Error::InvalidCertificate(error) => fault(error).of_peer,
        Error::AlertReceived(alert) => rejection(*alert),
        Error::NoCertificatesPresented => return NO_CLIENT_CERTIFICATE,
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            return Mismatch::new("the peer does not use TLS; use TLS on all members or none");
        }
        _ => "TLS failed",
    };
    Mismatch { cause, detail: Some(error.to_string()) }
}

pub(super) fn fault(error: &CertificateError) -> Fault {
    use CertificateError::*;
    match error {
        Expired | ExpiredContext { .. } => texts!("has expired; renew it, or correct the clock"),
        NotValidYet | NotValidYetContext { .. } => texts!("is not valid yet; check the clocks"),
        // The signature is bad if another CA has the same name as a trusted one.
        UnknownIssuer | BadSignature => texts!(
            "is from an unknown CA; check the CA file, and that intermediate certificates follow \
             the member's own"
        ),
        NotValidForName | NotValidForNameContext { .. } => {
            texts!("lacks the required name; it must be among the subject alternative names")
        }
        InvalidPurpose | InvalidPurposeContext { .. } => {
            texts!("must allow both serverAuth and clientAuth as its extended key usage")
        }
        Revoked => texts!("has been revoked"),
        Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::UnsupportedCertVersion) => {
                texts!("is not X.509 version 3; issue it with an extension such as subjectAltName")
            }
            Some(webpki::Error::CaUsedAsEndEntity) => {
                texts!("belongs to a CA; issue one with basicConstraints=CA:FALSE")
            }
            _ => texts!("is invalid"),
        },
        _ => texts!("is invalid"),
    }
}

/// Reverses the mapping from `CertificateError` to `AlertDescription` in rustls.
fn rejection(alert: Alert) -> &'static str {
    match alert {
        Alert::CertificateExpired => {
            "the peer rejects this member's certificate as expired or not valid yet; renew it, or \
             check the clocks"
        }
        Alert::UnknownCA | Alert::DecryptError => {
            "the peer rejects this member's certificate as from an unknown CA; check its CA file"
        }
        Alert::BadCertificate
        | Alert::CertificateRequired
        | Alert::CertificateRevoked
        | Alert::CertificateUnknown
        | Alert::UnsupportedCertificate
        | Alert::AccessDenied => "the peer rejects this member's certificate; its log says why",
        _ => "the peer has ended TLS with an alert",
    }
}
