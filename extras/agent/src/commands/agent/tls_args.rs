//! Command-line options for mutual TLS.

use std::path::PathBuf;

use swim_transports::{Tls, TlsFiles};

use crate::cli_error::CliError;

/// Options for mutual TLS between members.
#[derive(clap::Args)]
pub struct TlsArgs {
    /// Require mutual TLS on the connections of --transport. This PEM file has the agent's
    /// certificate, followed by any intermediate ones. The agent notices by itself when the TLS
    /// files are renewed.
    #[arg(long, value_name = "FILE", requires = "tls_key", requires = "tls_ca")]
    tls_cert: Option<PathBuf>,

    /// The PEM file with the private key of --tls-cert, without a passphrase.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,

    /// The PEM file with the CAs that issue the members' certificates.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_ca: Option<PathBuf>,

    /// Accept only certificates with this subject alternative name: a DNS name, an IP address, or a
    /// URI such as a SPIFFE ID. Repeatable; one of the names is enough, and a wildcard in a
    /// certificate matches none. The agent's own certificate needs one too. [default: the names in
    /// --tls-cert, or any if the agent requires encryption with a key]
    #[arg(long, value_name = "NAME", requires = "tls_cert")]
    tls_peer_name: Vec<String>,

    /// Accept every certificate from --tls-ca, whose CAs must then issue them only to members.
    #[arg(long, requires = "tls_cert", conflicts_with = "tls_peer_name")]
    tls_any_peer: bool,
}

impl TlsArgs {
    pub fn is_set(&self) -> bool {
        self.tls_cert.is_some()
    }

    /// Reads the files if the options are set, and starts to watch them.
    ///
    /// # Errors
    ///
    /// Returns an error that names the file and its fault.
    pub fn load(&self) -> Result<Option<Tls>, CliError> {
        let (Some(certificate), Some(key), Some(ca)) =
            (&self.tls_cert, &self.tls_key, &self.tls_ca)
        else {
            return Ok(None);
        };
        let files = TlsFiles::new(certificate, key, ca);
        let files = self.tls_peer_name.iter().fold(files, TlsFiles::peer_name);
        let files = if self.tls_any_peer { files.any_peer() } else { files };
        files.load().map(Some).map_err(|error| CliError::Runtime(format!("TLS: {error}")))
    }
}
