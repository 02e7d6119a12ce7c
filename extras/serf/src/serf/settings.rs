//! The configuration of a member.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::settings_error::SettingsError;
use crate::wire::encryption_key::Key;
use crate::wire::envelope::MAX_LABEL_LEN;
use crate::wire::memberlist::MAX_NAME_LEN;

/// The configuration of a [`Serf`](super::Serf): its identity, and its cluster's label and keys.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The member's name, which must be unique in the cluster and 1 to 255 bytes long.
    pub name: String,
    /// The advertised address, at which other members reach this member over UDP and TCP.
    pub address: SocketAddr,
    /// The member's tags, limited to 512 bytes when encoded. Empty by default.
    pub tags: BTreeMap<String, String>,
    /// The memberlist label of the cluster, limited to 255 bytes. Empty by default, as in most
    /// clusters.
    pub label: String,
    /// The keyring of an encrypted cluster. The first key is used for encryption, and all keys are
    /// tried for decryption. Empty by default, which disables encryption.
    pub keys: Vec<Key>,
    /// Whether to report user events from before the join that other members still have buffered.
    /// Defaults to `false`.
    pub replay_events: bool,
    /// Whether to check for crashed processes several times a second and report them to all
    /// members. Defaults to `false`.
    pub is_watchdog: bool,
    /// The maximum number of members in the table. When the table is full, the oldest dead member
    /// is reaped. Defaults to 10 000.
    pub max_members: usize,
}

impl Settings {
    /// Creates the default settings, without tags, a label or encryption.
    pub fn new(name: impl Into<String>, address: SocketAddr) -> Self {
        Self {
            name: name.into(),
            address,
            tags: BTreeMap::new(),
            label: String::new(),
            keys: Vec::new(),
            replay_events: false,
            is_watchdog: false,
            max_members: 10_000,
        }
    }
}

/// Checks the lengths of a member's name and of the cluster label.
pub(super) fn validate_name_and_label(name: &str, label: &str) -> Result<(), SettingsError> {
    if !(1..=MAX_NAME_LEN).contains(&name.len()) {
        return Err(SettingsError::InvalidName);
    }
    if label.len() > MAX_LABEL_LEN {
        return Err(SettingsError::LabelTooLong);
    }
    Ok(())
}
