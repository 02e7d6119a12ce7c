//! The settings and keys that a member can get.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swim_tokio::encryption::{EncryptionMode, Key, KeyRing};
use swim_tokio::{Builder, Config};

use super::environment::Environment;
use super::millis;

/// With a shorter `leave_timeout`, a leave may end without an ack on a healthy network.
pub const SUFFICIENT_LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Setting {
    LanFast,
    Local,
    Wan,
    ProbeIntervalMs(u64),
    PauseToleranceMs(u64),
    IsolationTimeoutMs(u64),
    NoIsolationTimeout,
    TombstoneTimeoutMs(u64),
    LeaveTimeoutMs(u64),
    SleepMarginMs(u64),
    NoReconnects,
    NoGossipRounds,
    OneRelay,
    LeastGossip,
    NoKeyHints,
    DatagramLen(u16),
    MaxMembers(usize),
    SubscriberCapacity(usize),
    StartAloneAfterMs(u64),
    ResolverDelayMs(u64),
}

pub fn configure(
    mut builder: Builder,
    settings: &[Setting],
    environment: &Environment,
) -> (Builder, Config) {
    let mut config = Config::lan();
    let mut resolver_delay = Duration::ZERO;
    for &setting in settings {
        match setting {
            Setting::LanFast => config = Config::lan_fast(),
            Setting::Local => config = Config::local(),
            Setting::Wan => config = Config::wan(),
            Setting::ProbeIntervalMs(ms) => config = config.with_probe_interval(millis(ms)),
            Setting::PauseToleranceMs(ms) => config.pause_tolerance = millis(ms),
            Setting::IsolationTimeoutMs(ms) => config.isolation_timeout = millis(ms),
            Setting::NoIsolationTimeout => config.isolation_timeout = Duration::MAX,
            Setting::TombstoneTimeoutMs(ms) => config.tombstone_timeout = millis(ms),
            Setting::LeaveTimeoutMs(ms) => config.leave_timeout = millis(ms),
            Setting::SleepMarginMs(ms) => config.sleep_margin = millis(ms),
            Setting::NoReconnects => config.reconnect_interval = Duration::ZERO,
            Setting::NoGossipRounds => config.gossip_interval = Duration::ZERO,
            Setting::OneRelay => config.indirect_probes = 1,
            Setting::LeastGossip => {
                config.gossip_nodes = 1;
                config.retransmit_multiplier = 1;
            }
            Setting::NoKeyHints => config.key_hints_to_unknown_nodes = false,
            Setting::DatagramLen(len) => config.max_datagram_len = len,
            Setting::MaxMembers(count) => builder = builder.max_members(count),
            Setting::SubscriberCapacity(count) => builder = builder.subscriber_capacity(count),
            Setting::StartAloneAfterMs(ms) => builder = builder.start_alone_after(millis(ms)),
            Setting::ResolverDelayMs(ms) => resolver_delay = millis(ms),
        }
    }
    (builder.config(config).resolver(environment.resolver(resolver_delay)), config)
}

/// The steps that turn encryption on and then replace the key. Adjacent stages can communicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum KeyStage {
    NoKeys,
    Accept,
    Send,
    Require,
    AddNewKey,
    UseNewKey,
    RemoveOldKey,
}

impl KeyStage {
    pub const WITH_KEYS: [Self; 6] = [
        Self::Accept,
        Self::Send,
        Self::Require,
        Self::AddNewKey,
        Self::UseNewKey,
        Self::RemoveOldKey,
    ];

    pub fn next(self) -> Self {
        Self::WITH_KEYS.into_iter().find(|&stage| stage > self).unwrap_or(self)
    }

    pub fn keys(self) -> Option<(KeyRing, EncryptionMode)> {
        let old = Key::new([1; 32]);
        let new = Key::new([2; 32]);
        let (primary, secondary, mode) = match self {
            Self::NoKeys => return None,
            Self::Accept => (old, None, EncryptionMode::Accept),
            Self::Send => (old, None, EncryptionMode::Send),
            Self::Require => (old, None, EncryptionMode::Require),
            Self::AddNewKey => (old, Some(new), EncryptionMode::Require),
            Self::UseNewKey => (new, Some(old), EncryptionMode::Require),
            Self::RemoveOldKey => (new, None, EncryptionMode::Require),
        };
        let mut keys = KeyRing::new(primary);
        if let Some(key) = secondary {
            keys.add(key).unwrap();
        }
        Some((keys, mode))
    }
}
