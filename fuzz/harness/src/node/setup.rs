//! How the node under test starts, and its addresses.

use core::fmt;
use core::time::Duration;

use arbitrary::{Arbitrary, Result, Unstructured};
use serde::{Deserialize, Serialize};
use swim_protocol::encryption::EncryptionMode;
use swim_protocol::{Address, Config, Instant, NodeId};

use super::operations::{list, rarely, up_to};

/// The address of the node under test.
pub(super) const LOCAL: Addr = Addr(1);
/// The lowest address of the peers that the harness plays.
pub(super) const FIRST_PEER: u16 = 3;
/// The highest address of the peers that the harness plays, unless the node starts with more.
pub(super) const LAST_PEER: u16 = 10;
/// The bit that turns an address into the closed port on the same host.
const CLOSED_PORT: u16 = 1 << 10;

/// How the node under test starts.
#[derive(Clone, Debug, Arbitrary, Serialize, Deserialize)]
pub struct Setup {
    /// Whether the driver cannot read ICMP errors, as on a board.
    #[serde(default)]
    pub(super) lacks_icmp: bool,
    pub(super) table: Table,
    pub(super) preset: Preset,
    #[arbitrary(with = list::<_, 3>)]
    pub(super) settings: Vec<Setting>,
    #[arbitrary(with = rarely)]
    pub(super) encryption: Option<Mode>,
    /// The number of responsive peers that the node hears of at the start.
    #[arbitrary(with = peer_count)]
    pub(super) peers: u8,
    /// Whether it hears of them by joining through the first. Only then do the peers respond to
    /// Joins and syncs.
    #[serde(default)]
    pub(super) has_seed: bool,
    pub(super) secret: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Table {
    Server16,
    Server200,
    Embedded1,
    /// Runs twice, with fixed and with growable storage, which must behave the same.
    Embedded8,
    Embedded32,
}

/// The capacities of a node, as the crate documentation of `swim_protocol` gives them.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub rows: usize,
    pub metadata_len: usize,
    pub outbox: usize,
    pub probes: usize,
    pub relayed: usize,
    pub seeds: usize,
    pub timed_pings: usize,
    pub subnets: usize,
    pub lost_peers: usize,
    pub can_reconcile: bool,
}

impl Limits {
    /// Returns whether the rules for servers apply, which also takes a large table.
    pub fn is_server(self) -> bool {
        self.can_reconcile && self.rows >= 64
    }
}

impl Table {
    pub fn is_device(self) -> bool {
        !matches!(self, Self::Server16 | Self::Server200)
    }

    pub fn limits(self) -> Limits {
        let (rows, metadata_len) = match self {
            Self::Server16 => (16, 128),
            Self::Server200 => (200, 8),
            Self::Embedded1 => (1, 0),
            Self::Embedded8 => (8, 16),
            Self::Embedded32 => (32, 16),
        };
        let is_device = self.is_device();
        Limits {
            rows,
            metadata_len,
            outbox: if is_device { 8 } else { 48 },
            probes: if is_device { 2 } else { 4 },
            relayed: if is_device { 4 } else { 16 },
            seeds: if is_device { 4 } else { 8 },
            timed_pings: if is_device { 4 } else { 128 },
            subnets: if is_device { 4 } else { 32 },
            lost_peers: if is_device { 4 } else { 16 },
            can_reconcile: !is_device,
        }
    }
}

impl Arbitrary<'_> for Table {
    fn arbitrary(bytes: &mut Unstructured<'_>) -> Result<Self> {
        Ok(match bytes.int_in_range(0..=15_u8)? {
            15 => Self::Embedded1,
            13..=14 => Self::Embedded8,
            9..=12 => Self::Embedded32,
            7..=8 => Self::Server200,
            _ => Self::Server16,
        })
    }
}

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Preset {
    Lan,
    LanFast,
    Local,
    Radio,
    Wan,
}

/// A deviation from the preset.
#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Setting {
    PauseTolerance50Millis,
    PauseTolerance1Sec,
    PauseTolerance30Secs,
    ProbeInterval100Millis,
    Tombstones1Sec,
    Tombstones20Secs,
    NoIsolationTimeout,
    EndlessIsolationTimeout,
    NoReconnects,
    NoGossipRounds,
    NoAntiEntropy,
    DistrustIcmp,
    RadioDatagrams,
    OnePagePerSecond,
    MostRelays,
    MostGossipTargets,
    MostTransmissions,
    ClockStartsAtZero,
    ClockStartsNearItsEnd,
    PauseTolerance2Mins,
}

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Mode {
    Require,
    Send,
    Accept,
}

impl From<Mode> for EncryptionMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Require => Self::Require,
            Mode::Send => Self::Send,
            Mode::Accept => Self::Accept,
        }
    }
}

impl Setup {
    pub(super) fn peer_addresses(&self) -> core::ops::Range<u16> {
        FIRST_PEER..FIRST_PEER + u16::from(self.peers)
    }

    /// Returns the node's configuration and the time at which it starts.
    pub(super) fn config(&self) -> (Config, Instant) {
        let mut start = Instant::from_secs(1_000_000);
        let mut config = match self.preset {
            Preset::Lan => Config::lan(),
            Preset::LanFast => Config::lan_fast(),
            Preset::Local => Config::local(),
            Preset::Radio => Config::radio(),
            Preset::Wan => Config::wan(),
        };
        let millis = Duration::from_millis;
        for setting in &self.settings {
            match setting {
                Setting::PauseTolerance50Millis => config.pause_tolerance = millis(50),
                Setting::PauseTolerance1Sec => config.pause_tolerance = millis(1_000),
                Setting::PauseTolerance30Secs => config.pause_tolerance = millis(30_000),
                Setting::PauseTolerance2Mins => config.pause_tolerance = millis(120_000),
                Setting::ProbeInterval100Millis => config = config.with_probe_interval(millis(100)),
                Setting::Tombstones1Sec => config.tombstone_timeout = millis(1_000),
                Setting::Tombstones20Secs => config.tombstone_timeout = millis(20_000),
                Setting::NoIsolationTimeout => config.isolation_timeout = Duration::ZERO,
                Setting::EndlessIsolationTimeout => config.isolation_timeout = Duration::MAX,
                Setting::NoReconnects => config.reconnect_interval = Duration::ZERO,
                Setting::NoGossipRounds => config.gossip_interval = Duration::ZERO,
                Setting::NoAntiEntropy => config = config.with_tuning(|it| it.anti_entropy = false),
                Setting::DistrustIcmp => config.distrust_icmp = true,
                Setting::RadioDatagrams => {
                    config.max_datagram_len = Config::radio().max_datagram_len
                }
                Setting::OnePagePerSecond => {
                    config = config.with_tuning(|it| it.max_pages_per_second = 1);
                }
                Setting::MostRelays => config.indirect_probes = 4,
                Setting::MostGossipTargets => config.gossip_nodes = 8,
                Setting::MostTransmissions => config.retransmit_multiplier = 20,
                Setting::ClockStartsAtZero => start = Instant::ZERO,
                Setting::ClockStartsNearItsEnd => start = Instant::from_secs(1 << 44),
            }
        }
        // Names need a label. The empty one is that of the packets in the corpus.
        (config.with_label(config.label), start)
    }
}

/// Usually generates a few peers, but also more than a table has rows or subnets.
fn peer_count(bytes: &mut Unstructured<'_>) -> Result<u8> {
    if up_to::<7>(bytes)? == 7 {
        bytes.choose(&[12, 18, 34, 48]).copied()
    } else {
        up_to::<8>(bytes)
    }
}

/// An address. The first few share three subnets, and any other has its own. Unless it has moved, a
/// member's address equals its ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Addr(pub u16);

impl Addr {
    pub fn id(self) -> NodeId {
        NodeId::new(self.0.into())
    }

    /// Returns the address of the member on this address's host.
    pub fn member_port(self) -> Self {
        Self(self.0 & !CLOSED_PORT)
    }
}

impl Address for Addr {
    fn subnet(&self) -> u64 {
        u64::from(if self.0 <= LAST_PEER { self.0 % 3 } else { self.0 })
    }

    fn closed_port(&self) -> Option<Self> {
        Some(Self(self.0 | CLOSED_PORT))
    }
}

/// Most addresses are among the first few, so that operations often concern the same member.
impl Arbitrary<'_> for Addr {
    fn arbitrary(bytes: &mut Unstructured<'_>) -> Result<Self> {
        let number = match bytes.int_in_range(0..=15_u8)? {
            15 => u8::arbitrary(bytes)?,
            choice => [3, 3, 3, 4, 4, 4, 5, 5, 6, 7, 8, 9, 1, 1, 2][usize::from(choice)],
        };
        Ok(Self(number.into()))
    }
}

impl fmt::Debug for Addr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Returns whether `address` is on the allow list of the node under test.
pub(super) fn is_address_allowed(address: &Addr) -> bool {
    address.0 % 32 != 11
}
