//! Reads PEM files, and checks them.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use std::{error, fmt};

use rustls::Error;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::causes::Fault;
use super::certificate::{Certificate, PeerName};
use super::renewal::Credentials;
use super::trust::{Authority, Names, Trust};

const MAX_FILE_LEN: u64 = 1 << 20;

/// The paths of a member's PEM files, from which [`load`](Self::load) creates a
/// [`Tls`](super::Tls).
///
/// ```no_run
/// use swim_tokio::Swim;
/// use swim_transports::{Tcp, TlsFiles};
///
/// # async fn start() -> Result<(), Box<dyn std::error::Error>> {
/// let tls = TlsFiles::new("tls.crt", "tls.key", "ca.crt").peer_name("swim.example.org").load()?;
/// let member = Swim::builder("db-1").label("production").seed("10.0.0.2:7946");
/// let (member, _) = Tcp::new("10.0.0.1:7946".parse()?).tls(tls).listen(member)?;
/// let swim = member.start().await?;
/// # Ok(())
/// # }
/// ```
///
/// # What a certificate needs
///
/// - It is an X.509 version 3 certificate from one of the CAs, and not a CA itself.
/// - Neither it nor a CA in its chain has expired. It may start up to ten minutes from now, because
///   clocks differ.
/// - If it has an extended key usage, that includes both `serverAuth` and `clientAuth`.
/// - It has a [`peer_name`](Self::peer_name), if you set one. Otherwise it has a subject
///   alternative name in common with this member's certificate, other than `localhost`, or the same
///   subject if neither has such names. A member that requires encryption with a key, or has
///   [`any_peer`](Self::any_peer), does not check that.
/// - Its CAs have no name constraints on URIs or subjects, and sign with a hash of the SHA-2 family
///   and one of the [kinds of keys](Self::new) that members can have.
///
/// It does not need the member's address or name, and members may share one certificate. Only
/// TLS 1.3 is used, and revocation is not checked.
///
/// # Renewal
///
/// A thread reads the files once per second, following symbolic links. It takes new contents once
/// they have stayed the same for a second, and only if [`load`](Self::load) would accept them.
/// Otherwise the member keeps its certificates, and logs a warning once per minute.
///
/// The member trusts the new files at once, and the previous ones for six more minutes. If the
/// previous files would refuse the new certificate, as after a change of the CA, it presents the
/// previous one for three more minutes. The files may therefore reach the members up to three
/// minutes apart, and only a process that starts meanwhile may have to wait. No connection lasts
/// longer than ten minutes, so a CA that you remove is shut out within 16 minutes, or by a restart.
///
/// The member warns in the last fifth of the lifetime of its certificate or a CA, but at most 90
/// days ahead. [`Tls::expires_at`](super::Tls::expires_at) has the date.
#[derive(Clone, Debug)]
#[must_use = "the files are not read until `load` is called"]
pub struct TlsFiles {
    certificate: PathBuf,
    key: PathBuf,
    ca: PathBuf,
    peer_names: Vec<String>,
    accepts_any_peer: bool,
}

/// The reason why [`TlsFiles`] cannot be used. The message names the file and the cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFilesError(pub(super) String);

/// The text of the three files.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Contents {
    certificate: String,
    key: String,
    ca: String,
}

impl TlsFiles {
    /// Sets the paths. Several of them may name the same file.
    ///
    /// - `certificate` has the member's certificate, followed by any intermediate ones.
    /// - `key` has its private key without a passphrase, as PKCS #8, PKCS #1 or SEC 1. The key is
    ///   ECDSA with P-256, P-384 or P-521, Ed25519, or RSA with 2,048 to 8,192 bits.
    /// - `ca` has the certificates of all trusted CAs. The system's CAs are not trusted.
    pub fn new(
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        ca: impl Into<PathBuf>,
    ) -> Self {
        Self {
            certificate: certificate.into(),
            key: key.into(),
            ca: ca.into(),
            peer_names: Vec::new(),
            accepts_any_peer: false,
        }
    }

    /// Accepts only certificates with this subject alternative name: a DNS name, an IP address, or
    /// a URI such as `spiffe://example.org/swim`. After several calls, any of the names will do.
    /// A wildcard in a certificate matches none of them.
    pub fn peer_name(mut self, name: impl Into<String>) -> Self {
        self.peer_names.push(name.into());
        self
    }

    /// Accepts every certificate from the CAs, which must therefore issue them only to members of
    /// this cluster. It cannot be combined with [`peer_name`](Self::peer_name).
    pub fn any_peer(mut self) -> Self {
        self.accepts_any_peer = true;
        self
    }

    pub(super) fn certificate(&self) -> &Path {
        &self.certificate
    }

    pub(super) fn read(&self) -> Result<Contents, TlsFilesError> {
        Ok(Contents {
            certificate: read_text(&self.certificate)?,
            key: read_text(&self.key)?,
            ca: read_text(&self.ca)?,
        })
    }

    pub(super) fn credentials(
        &self,
        contents: &Contents,
        provider: &CryptoProvider,
        now: SystemTime,
    ) -> Result<Credentials, TlsFilesError> {
        let authorities = parse_certificates(&self.ca, &contents.ca)?;
        let authorities = authorities.iter().map(Authority::parse).collect::<Result<_, _>>();
        let authorities = authorities
            .map_err(|fault| invalid(&self.ca, format_args!("has a certificate that {fault}")))?;
        let chain = parse_certificates(&self.certificate, &contents.certificate)?;
        let key = parse_key(&self.key, &contents.key)?;
        let key = provider.key_provider.load_private_key(key).map_err(|_| {
            let supported =
                "ECDSA with P-256, P-384 or P-521, Ed25519, or RSA with 2048 to 8192 bits";
            invalid(&self.key, format_args!("has an unsupported or damaged key; use {supported}"))
        })?;
        let own = Arc::new(CertifiedKey::new(chain, key));
        if let Err(error @ Error::InconsistentKeys(_)) = own.keys_match() {
            return Err(self.explain(&error));
        }
        let algorithms = provider.signature_verification_algorithms;
        let trust = Trust::new(authorities, self.names(&own)?, algorithms);
        let path = trust.verify_own(&own.cert, now).map_err(|fault| self.refuse(fault))?;
        Ok(Credentials { own, path, trust })
    }

    fn names(&self, own: &CertifiedKey) -> Result<Names, TlsFilesError> {
        let listed = self.peer_names.iter().map(|name| {
            PeerName::parse(name).ok_or_else(|| {
                let hint = if name.contains('*') { "; a shared wildcard needs none" } else { "" };
                TlsFilesError(format!(
                    "the peer name {name:?} is no DNS name, IP address or URI{hint}"
                ))
            })
        });
        match (self.peer_names.is_empty(), self.accepts_any_peer) {
            (true, true) => Ok(Names::Any),
            (false, true) => Err(TlsFilesError("set either peer names or `any_peer`".into())),
            (false, false) => Ok(Names::Listed(listed.collect::<Result<_, _>>()?)),
            (true, false) => {
                let own = own.end_entity_cert().map_err(|error| self.explain(&error))?;
                let own = Certificate::parse(own).map_err(|error| self.refuse(error.into()))?;
                Ok(Names::Own(own.distinctive_names()))
            }
        }
    }

    fn refuse(&self, fault: Fault) -> TlsFilesError {
        TlsFilesError(format!("the certificate in {} {fault}", self.certificate.display()))
    }

    pub(super) fn explain(&self, error: &Error) -> TlsFilesError {
        let path = self.certificate.display();
        TlsFilesError(match error {
            Error::InconsistentKeys(_) => format!(
                "the key in {} does not match the first certificate in {path}",
                self.key.display()
            ),
            error => format!("cannot use the certificate in {path}: {error}"),
        })
    }
}

fn read_text(path: &Path) -> Result<String, TlsFilesError> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(MAX_FILE_LEN + 1).read_to_end(&mut bytes));
    match read {
        Err(error) => Err(invalid(path, format_args!("cannot be read: {error}"))),
        Ok(len) if len as u64 > MAX_FILE_LEN => Err(invalid(path, "is larger than 1 MiB")),
        // The parser skips a section that follows a byte order mark. A concatenated file can have
        // several of them.
        Ok(_) => Ok(encoding_rs::UTF_8.decode(&bytes).0.replace('\u{feff}', "")),
    }
}

fn parse_certificates(
    path: &Path,
    text: &str,
) -> Result<Vec<CertificateDer<'static>>, TlsFilesError> {
    let certificates =
        CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let certificates = certificates.map_err(|error| damaged(path, &error))?;
    // The parser silently skips a section that is indented, or glued to the previous one.
    if certificates.len() != text.matches("-----BEGIN CERTIFICATE-----").count() {
        return Err(invalid(path, "has a BEGIN CERTIFICATE that is not at the start of a line"));
    }
    if certificates.is_empty() {
        return Err(invalid(path, "has no certificate in PEM format (BEGIN CERTIFICATE)"));
    }
    Ok(certificates)
}

fn parse_key(path: &Path, text: &str) -> Result<PrivateKeyDer<'static>, TlsFilesError> {
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        _ if text.contains("ENCRYPTED") => {
            invalid(path, "has a key with a passphrase; remove that with `openssl pkey`")
        }
        pem::Error::NoItemsFound => invalid(path, "has no private key in PEM format"),
        error => damaged(path, &error),
    })
}

/// Leaves out the parser's message, which can quote a line of a private key.
fn damaged(path: &Path, error: &pem::Error) -> TlsFilesError {
    match error {
        pem::Error::MissingSectionEnd { .. } => {
            invalid(path, "is incomplete: an END line is missing")
        }
        _ => invalid(path, "is damaged: a BEGIN line or the base64 text is invalid"),
    }
}

fn invalid(path: &Path, problem: impl fmt::Display) -> TlsFilesError {
    TlsFilesError(format!("{} {problem}", path.display()))
}

impl fmt::Display for TlsFilesError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl error::Error for TlsFilesError {}
