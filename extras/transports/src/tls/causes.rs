//! Says what the errors of rustls and webpki mean for an operator.

use std::sync::Arc;
use std::{error, fmt};

use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage, OtherError};
use x509_cert::der;

use crate::mismatch::Mismatch;

pub(super) const CLOSED_IN_HANDSHAKE: Mismatch = Mismatch::new(
    "the peer closed the connection in the TLS handshake; it may not use TLS, may not allow this \
     address, or may be down behind a proxy",
);
pub(super) const NO_CLIENT_CERTIFICATE: Mismatch = Mismatch::new(
    "the peer sent no certificate; it has none, or the rustls configuration here asks for none",
);

/// Builds the two texts for a fault of a certificate.
macro_rules! fault {
    ($text:literal) => {
        Fault { in_file: $text, of_peer: concat!("the peer's certificate ", $text) }
    };
}

/// What is wrong with a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    /// Continues a sentence whose subject is the certificate.
    in_file: &'static str,
    of_peer: &'static str,
}

impl Fault {
    pub(super) const DAMAGED: Self = fault!("is damaged, or not encoded as X.509 requires");
    pub(super) const EXPIRED_CA: Self = fault!(
        "is from a CA that has expired, which can be an intermediate one; renew that CA, or \
         correct the clock"
    );
    pub(super) const LACKS_PEER_NAME: Self = fault!(
        "lacks the required name; every member needs one of the peer names (--tls-peer-name) as \
         a subject alternative name, where a wildcard does not count"
    );
    pub(super) const SHARES_NO_NAME: Self = fault!(
        "shares no subject alternative name with this member's, other than localhost; on all \
         members, list their names with --tls-peer-name, or accept every certificate from the CA \
         with --tls-any-peer (`peer_name` and `any_peer` in Rust)"
    );
    pub(super) const UNKNOWN_CA: Self = fault!(
        "is from an unknown CA; check the CA file, and that intermediate certificates follow the \
         member's own"
    );
    /// webpki says the same about a signature from a key that is too short.
    const BAD_SIGNATURE: Self = fault!(
        "is from an unknown CA with the name of a trusted one, as for a few minutes after a \
         change of the CA; otherwise check the CA file, and that no RSA key has fewer than 2048 \
         bits"
    );
    const EXPIRED: Self = fault!("has expired; renew it, or correct the clock");
    const NOT_VALID_YET: Self = fault!("is not valid yet; check the clocks");
    const PURPOSE: Self =
        fault!("must allow both serverAuth and clientAuth as its extended key usage");
    const ALGORITHM: Self = fault!(
        "has an unsupported signature in its chain; CAs need ECDSA with P-256, P-384 or P-521, \
         Ed25519, or RSA with at least 2048 bits, a hash of the SHA-2 family, and with \
         RSA-PSS a salt as long as the hash"
    );
    const INVALID: Self = fault!("is invalid");

    fn of_rustls(error: &CertificateError) -> Self {
        use CertificateError::*;
        match error {
            Expired | ExpiredContext { .. } => Self::EXPIRED,
            NotValidYet | NotValidYetContext { .. } => Self::NOT_VALID_YET,
            UnknownIssuer => Self::UNKNOWN_CA,
            BadSignature => Self::BAD_SIGNATURE,
            NotValidForName | NotValidForNameContext { .. } => Self::LACKS_PEER_NAME,
            InvalidPurpose | InvalidPurposeContext { .. } => Self::PURPOSE,
            ApplicationVerificationFailure => Self::SHARES_NO_NAME,
            UnsupportedSignatureAlgorithmContext { .. }
            | UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => Self::ALGORITHM,
            Revoked => fault!("has been revoked"),
            BadEncoding => Self::DAMAGED,
            Other(OtherError(other)) => match (other.downcast_ref(), other.downcast_ref()) {
                (Some(&fault), _) => fault,
                (_, Some(error)) => webpki::Error::clone(error).into(),
                _ => Self::INVALID,
            },
            _ => Self::INVALID,
        }
    }
}

impl From<webpki::Error> for Fault {
    fn from(error: webpki::Error) -> Self {
        use webpki::Error::*;
        match error {
            CertExpired { .. } | InvalidCertValidity => Self::EXPIRED,
            CertNotValidYet { .. } => Self::NOT_VALID_YET,
            UnknownIssuer => Self::UNKNOWN_CA,
            InvalidSignatureForPublicKey => Self::BAD_SIGNATURE,
            RequiredEkuNotFoundContext(_) | EmptyEkuExtension => Self::PURPOSE,
            UnsupportedSignatureAlgorithmContext(_)
            | UnsupportedSignatureAlgorithmForPublicKeyContext(_) => Self::ALGORITHM,
            UnsupportedCertVersion => {
                fault!("is not X.509 version 3; issue it with an extension such as subjectAltName")
            }
            CaUsedAsEndEntity => {
                fault!("belongs to a CA; issue one with basicConstraints=CA:FALSE")
            }
            EndEntityUsedAsCa => fault!("has an issuer that lacks basicConstraints=CA:TRUE"),
            PathLenConstraintViolated | MaximumPathDepthExceeded => {
                fault!("has more intermediate certificates than its CA allows, or more than six")
            }
            NameConstraintViolation | MalformedNameConstraint | InvalidNetworkMaskConstraint => {
                fault!(
                    "breaks a name constraint of its CA; only constraints on DNS names and IP \
                     addresses are supported, so one on URIs or subjects refuses all such names"
                )
            }
            UnsupportedCriticalExtension => fault!(
                "has an unsupported critical extension in its chain, such as certificatePolicies; \
                 issue it without the flag `critical`"
            ),
            BadDer
            | BadDerTime
            | TrailingData(_)
            | MalformedExtensions
            | ExtensionValueInvalid
            | MalformedDnsIdentifier
            | InvalidSerialNumber
            | SignatureAlgorithmMismatch => Self::DAMAGED,
            _ => Self::INVALID,
        }
    }
}

impl From<der::Error> for Fault {
    fn from(_: der::Error) -> Self {
        Self::DAMAGED
    }
}

/// The variant decides which alert tells the peer about the fault.
impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        Self::InvalidCertificate(match fault {
            Fault::EXPIRED => CertificateError::Expired,
            Fault::NOT_VALID_YET => CertificateError::NotValidYet,
            Fault::UNKNOWN_CA => CertificateError::UnknownIssuer,
            Fault::BAD_SIGNATURE => CertificateError::BadSignature,
            Fault::SHARES_NO_NAME => CertificateError::ApplicationVerificationFailure,
            _ => CertificateError::Other(OtherError(Arc::new(fault))),
        })
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.in_file)
    }
}

impl error::Error for Fault {}

/// Explains why a connection has failed.
pub(crate) fn explain(error: &Error) -> Mismatch {
    match error {
        Error::InvalidCertificate(error) if Fault::of_rustls(error) != Fault::INVALID => {
            Mismatch::new(Fault::of_rustls(error).of_peer)
        }
        Error::AlertReceived(alert) if let Some(cause) = rejection(*alert) => Mismatch::new(cause),
        Error::NoCertificatesPresented => NO_CLIENT_CERTIFICATE,
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            Mismatch::new("the peer does not use TLS; use TLS on all members or none")
        }
        _ => Mismatch { cause: "TLS failed", detail: Some(error.to_string()) },
    }
}

/// Reverses the mapping from `CertificateError` to `AlertDescription` in rustls.
fn rejection(alert: Alert) -> Option<&'static str> {
    Some(match alert {
        Alert::CertificateExpired => {
            "the peer rejects this member's certificate as expired or not valid yet; renew it, or \
             check the clocks"
        }
        Alert::UnknownCA | Alert::DecryptError => {
            "the peer rejects this member's certificate as from an unknown CA; check its CA file"
        }
        Alert::AccessDenied => {
            "the peer rejects this member's certificate, because the two share no subject \
             alternative name; the peer needs --tls-peer-name or --tls-any-peer (`peer_name` or \
             `any_peer` in Rust)"
        }
        Alert::BadCertificate
        | Alert::CertificateRequired
        | Alert::CertificateRevoked
        | Alert::CertificateUnknown
        | Alert::UnsupportedCertificate => {
            "the peer rejects this member's certificate; its log says why"
        }
        _ => return None,
    })
}
