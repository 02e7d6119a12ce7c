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
/// The highest address of the peers that the harness plays.
pub(super) const LAST_PEER: u16 = 10;
/// The bit that turns an address into the closed port on the same host.
const CLOSED_PORT: u16 = 1 << 10;

/// How the node under test starts.
#[derive(Clone, Debug, Arbitrary, Serialize, Deserialize)]
pub struct Setup {
    pub(super) table: Table,
    pub(super) preset: Preset,
    #[arbitrary(with = list::<_, 3>)]
    pub(super) settings: Vec<Setting>,
    #[arbitrary(with = rarely)]
    pub(super) encryption: Option<Mode>,
    /// The number of responsive peers that the node hears of at the start.
    #[arbitrary(with = up_to::<8>)]
    pub(super) peers: u8,
    pub(super) secret: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Table {
    Server16,
    Server200,
    Embedded1,
    /// Runs twice, with fixed and with growable storage, which must behave the same.
    Embedded8,
}

impl Arbitrary<'_> for Table {
    fn arbitrary(bytes: &mut Unstructured<'_>) -> Result<Self> {
        Ok(match bytes.int_in_range(0..=7_u8)? {
            7 => Self::Embedded1,
            6 => Self::Embedded8,
            5 => Self::Server200,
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
    ClockStartsAtZero,
    ClockStartsNearItsEnd,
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
    /// Returns the node's configuration and the time at which it starts.
    pub(super) fn config(&self) -> (Config, Instant) {
        let mut start = Instant::from_secs(1_000_000);
        let mut config = match self.preset {
            Preset::Lan => Config::lan(),
            Preset::LanFast => Config::lan_fast(),
            Preset::Local => Config::local(),
            Preset::Radio => Config::radio(),
        };
        let millis = Duration::from_millis;
        for setting in &self.settings {
            match setting {
                Setting::PauseTolerance50Millis => config.pause_tolerance = millis(50),
                Setting::PauseTolerance1Sec => config.pause_tolerance = millis(1_000),
                Setting::PauseTolerance30Secs => config.pause_tolerance = millis(30_000),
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
                Setting::ClockStartsAtZero => start = Instant::ZERO,
                Setting::ClockStartsNearItsEnd => start = Instant::from_secs(1 << 44),
            }
        }
        (config, start)
    }
}

/// An address, in one of three subnets. Unless it has moved, a member's address equals its ID.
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
        u64::from(self.0 % 3)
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
