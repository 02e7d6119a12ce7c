//! Command-line options for encryption.

use std::path::PathBuf;

use clap::ValueEnum;
use swim_tokio::encryption::{EncryptionMode, KeyRing};

use super::keys::read_key_file;
use crate::cli_error::CliError;

/// Options for encryption.
#[derive(Clone, clap::Args)]
pub struct EncryptionArgs {
    /// Encrypt packets with the keys in this file, which must be the same on all members. The file
    /// has up to four keys, one per line, as printed by `swim keygen`. The first key encrypts, and
    /// all keys decrypt. The file must be readable only by this user, or by root and one of this
    /// user's groups. SIGHUP reloads it. To rotate the key of a running cluster: append the new key
    /// on all members, then move it to the first line on all members, then remove the old key on
    /// all members.
    ///
    /// A Kubernetes secret with fsGroup has suitable permissions.
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,

    /// Run without a key, although other machines can reach the agent. Any of them can then join,
    /// read all data and forge packets. An agent needs this option or --key-file, unless it is on
    /// loopback or uses --transport tcp with TLS. If both are given, the key is used.
    ///
    /// An agent is on loopback if --bind is a loopback address, and so is --advertise if it is set;
    /// the only host name that counts is localhost. TLS is not enough with --transport fallback,
    /// which also opens a UDP port. A reload rejects a configuration with which the agent would not
    /// start for lack of a key. --print-config prints such a configuration, and adds the error on
    /// standard error.
    #[arg(long)]
    no_encryption: bool,

    /// Which packets are encrypted. To enable encryption in a running cluster without downtime,
    /// restart all agents with `accept`, then all with `send`, then all with `require`.
    #[arg(long, value_enum, default_value_t = EncryptionModeArg::Require, requires = "key_file")]
    encryption: EncryptionModeArg,

    /// Do not send key hints to unknown senders that use a different key. Without a hint, an agent
    /// with the wrong key cannot report which key it is missing.
    #[arg(long, requires = "key_file")]
    pub no_key_hints: bool,
}

/// The command-line representation of [`EncryptionMode`].
#[derive(Clone, Copy, ValueEnum)]
enum EncryptionModeArg {
    /// Send cleartext; accept cleartext and encrypted packets.
    Accept,
    /// Send encrypted packets; accept cleartext and encrypted packets.
    Send,
    /// Send and accept encrypted packets only.
    Require,
}

impl EncryptionArgs {
    /// Reads the key ring from `--key-file`, if that option is set.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read or is invalid.
    pub fn read_key_ring(&self) -> Result<Option<KeyRing>, CliError> {
        let ring = self.key_file.as_deref().map(read_key_file).transpose();
        ring.map_err(CliError::Runtime)
    }

    /// Returns `true` if the user has either named a key or declined encryption.
    pub fn is_chosen(&self) -> bool {
        self.key_file.is_some() || self.no_encryption
    }

    /// Returns `true` if this agent accepts packets from nodes without a key.
    pub fn accepts_cleartext(&self) -> bool {
        self.key_file.is_none() || self.encryption() != EncryptionMode::Require
    }

    pub fn encryption(&self) -> EncryptionMode {
        match self.encryption {
            EncryptionModeArg::Accept => EncryptionMode::Accept,
            EncryptionModeArg::Send => EncryptionMode::Send,
            EncryptionModeArg::Require => EncryptionMode::Require,
        }
    }
}
