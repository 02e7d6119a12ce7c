//! What a member is, and its cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::error::SettingsError;
use crate::wire::envelope::LABEL_LEN_MAX;
use crate::wire::key::Key;
use crate::wire::memberlist::NAME_LEN_MAX;

/// What a [`Serf`](super::Serf) is, and how its cluster is protected.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Its name, which no other member may have. Length: 1 to 255 bytes.
    pub name: String,
    /// Where other members reach it, over UDP and TCP.
    pub address: SocketAddr,
    /// Its tags: at most 512 bytes when encoded.
    pub tags: BTreeMap<String, String>,
    /// The label of the cluster; most have none.
    pub label: String,
    /// The keys of an encrypted cluster. The first one encrypts, all decrypt.
    pub keys: Vec<Key>,
    /// Whether to report the events from before the join that other members still have.
    pub replays_events: bool,
    /// Whether to look for crashed processes several times a second, and to tell all members.
    pub is_watchdog: bool,
    /// Maximum number of members in the table. Beyond it, the one that failed first is forgotten.
    pub members_max: usize,
}

impl Settings {
    /// The settings for most clusters: no tags, no label, no encryption.
    pub fn new(name: impl Into<String>, address: SocketAddr) -> Self {
        Self {
            name: name.into(),
            address,
            tags: BTreeMap::new(),
            label: String::new(),
            keys: Vec::new(),
            replays_events: false,
            is_watchdog: false,
            members_max: 10_000,
        }
    }
}

/// Checks the lengths of a member's name and of the cluster label.
pub(super) fn check(name: &str, label: &str) -> Result<(), SettingsError> {
    if !(1..=NAME_LEN_MAX).contains(&name.len()) {
        return Err(SettingsError::Name);
    }
    if label.len() > LABEL_LEN_MAX {
        return Err(SettingsError::Label);
    }
    Ok(())
}
