//! The options for encryption.

use std::path::PathBuf;

use clap::ValueEnum;
use swim_tokio::{EncryptionMode, KeyRing};

use super::key_store::read;
use crate::failure::Failure;

/// The options for encryption.
#[derive(Clone, clap::Args)]
pub struct KeySource {
    /// Encrypt packets with the keys in this file, the same on all members. One key per line, as
    /// `swim keygen` prints it, at most four. The first key encrypts, all keys decrypt. Only this
    /// user, or root and a group of this user, may be able to read the file. SIGHUP reads it again.
    /// To change the key of a running cluster: add the new key as the last line on all members,
    /// then move it to the first line on all members, then remove the old key on all members.
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,

    /// Which packets are encrypted. To encrypt a running cluster without downtime, restart all
    /// agents with `accept`, then all with `send`, then all with `require`.
    #[arg(long, value_enum, default_value_t = EncryptionStep::Require, requires = "key_file")]
    encryption: EncryptionStep,

    /// Do not answer unknown senders that use another key. Without the answer, an agent with a
    /// wrong key cannot report which key it lacks.
    #[arg(long, requires = "key_file")]
    pub silent: bool,
}

/// The values of [`EncryptionMode`] on the command line.
#[derive(Clone, Copy, ValueEnum)]
enum EncryptionStep {
    /// Send cleartext, accept both.
    Accept,
    /// Send encrypted packets, accept both.
    Send,
    /// Send and accept encrypted packets only.
    Require,
}

impl KeySource {
    /// The keys in the file, if there is one.
    ///
    /// # Errors
    ///
    /// The file cannot be read or is invalid.
    pub fn ring(&self) -> Result<Option<KeyRing>, Failure> {
        let ring = self.key_file.as_deref().map(read).transpose();
        ring.map_err(Failure::Runtime)
    }

    /// Whether nodes without a key can send to this agent.
    pub fn accepts_cleartext(&self) -> bool {
        self.key_file.is_none() || self.encryption() != EncryptionMode::Require
    }

    pub fn encryption(&self) -> EncryptionMode {
        match self.encryption {
            EncryptionStep::Accept => EncryptionMode::Accept,
            EncryptionStep::Send => EncryptionMode::Send,
            EncryptionStep::Require => EncryptionMode::Require,
        }
    }
}
