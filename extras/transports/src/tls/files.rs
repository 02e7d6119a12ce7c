//! Reads PEM files, checks them, and builds the rustls configuration from them.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{error, fmt};

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, Error, RootCertStore, ServerConfig};

use super::verifier::{PeerName, PeerVerifier};
use super::{Configs, causes};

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
/// - If it has an extended key usage, that includes both `serverAuth` and `clientAuth`.
/// - It has a [`peer_name`](Self::peer_name), if you set one. **Otherwise every certificate from
///   the CAs is accepted**, so they must issue certificates only to members of this cluster.
///
/// It does not need the member's address or name, and members may share one certificate. Only
/// TLS 1.3 is used, and revocation is not checked.
///
/// # Renewal
///
/// A thread reads the files once per second, following symbolic links. It uses new contents once
/// they have stayed the same for a second, and only if [`load`](Self::load) would accept them.
/// Otherwise the member keeps its certificates, and logs a warning once per minute. It also warns
/// once its own certificate has expired.
#[derive(Clone, Debug)]
#[must_use = "the files are not read until `load` is called"]
pub struct TlsFiles {
    certificate: PathBuf,
    key: PathBuf,
    ca: PathBuf,
    peer_names: Vec<String>,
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
    ///   ECDSA with P-256 or P-384, Ed25519, or RSA with 2,048 to 4,096 bits.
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
        }
    }

    /// Accepts only certificates with this subject alternative name: a DNS name, an IP address, or
    /// a URI such as `spiffe://example.org/swim`. After several calls, any of the names will do.
    pub fn peer_name(mut self, name: impl Into<String>) -> Self {
        self.peer_names.push(name.into());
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

    pub(super) fn configs(&self, contents: &Contents) -> Result<Configs, TlsFilesError> {
        #[allow(deprecated, reason = "the alternative, aws-lc, takes much longer to build")]
        let provider = Arc::new(ring::default_provider());
        let verifier = self.verifier(&contents.ca, &provider)?;
        let chain = parse_certificates(&self.certificate, &contents.certificate)?;
        let key = parse_key(&self.key, &contents.key)?;
        let key = provider.key_provider.load_private_key(key).map_err(|_| {
            let supported = "ECDSA with P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits";
            invalid(&self.key, format_args!("has an unsupported or damaged key; use {supported}"))
        })?;
        let own = CertifiedKey::new(chain, key);
        let checked = own.keys_match().and_then(|()| verifier.verify_own(&own.cert));
        checked.map_err(|error| self.explain(&error))?;
        build_configs(provider, verifier, own).map_err(|error| self.explain(&error))
    }

    fn verifier(
        &self,
        ca: &str,
        provider: &Arc<CryptoProvider>,
    ) -> Result<PeerVerifier, TlsFilesError> {
        let unusable = |error: &dyn fmt::Display| {
            invalid(&self.ca, format_args!("has an unusable certificate: {error}"))
        };
        let mut roots = RootCertStore::empty();
        for certificate in parse_certificates(&self.ca, ca)? {
            roots.add(certificate).map_err(|error| unusable(&error))?;
        }
        let names = self.peer_names.iter().map(|name| {
            PeerName::parse(name).ok_or_else(|| {
                TlsFilesError(format!("the peer name {name:?} is no DNS name, IP address or URI"))
            })
        });
        PeerVerifier::new(roots, names.collect::<Result<_, _>>()?, provider)
            .map_err(|error| unusable(&error))
    }

    fn explain(&self, error: &Error) -> TlsFilesError {
        let path = self.certificate.display();
        TlsFilesError(match error {
            Error::InconsistentKeys(_) => format!(
                "the key in {} does not match the first certificate in {path}",
                self.key.display()
            ),
            Error::InvalidCertificate(error) => {
                format!("the certificate in {path} {} ({error})", causes::fault(error).in_file)
            }
            error => format!("cannot use the certificate in {path}: {error}"),
        })
    }
}

fn build_configs(
    provider: Arc<CryptoProvider>,
    verifier: PeerVerifier,
    own: CertifiedKey,
) -> Result<Configs, Error> {
    let (verifier, own) = (Arc::new(verifier), Arc::new(SingleCertAndKey::from(own)));
    // Earlier versions of TLS send certificates, and thus names, in cleartext.
    let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone())
        .with_client_cert_resolver(own.clone());
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(own);
    // A resumed session would outlive the certificate with which it began.
    client.resumption = Resumption::disabled();
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    Ok(Configs { client: Arc::new(client), server: Arc::new(server) })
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
