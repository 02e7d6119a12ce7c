//! The cluster with which a schedule begins.

use core::fmt;
use core::time::Duration;

use arbitrary::{Arbitrary, Unstructured};
use serde::{Deserialize, Serialize};
use swim_protocol::Config;
use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyRing};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::link::Link;
use crate::name::Name;
use crate::scenario::{CheckLevel, EpochSource, Scenario};
use crate::storage;

/// In larger clusters, packets and rows are only sampled, to save time.
const MAX_FULLY_CHECKED_MEMBERS: u8 = 29;
/// Partial views with fewer rows need not stay connected, so their tables do not converge.
const MIN_PARTIAL_ROWS: u8 = 12;
const SERVER_METADATA_LEN: usize = 16;
const DEVICE_METADATA_LEN: usize = 8;

/// The cluster with which a [`Schedule`](super::Schedule) begins. The default is three servers that
/// have formed a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Arbitrary, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Setup {
    /// The seed of every random decision of the network and the members.
    pub seed: u64,
    /// The number of members, at least 1.
    #[arbitrary(with = small_cluster)]
    pub members: u8,
    /// How far the members have joined before the first operation.
    pub start: Start,
    /// The configuration of all members.
    pub preset: Preset,
    /// Which members have the capacity limits of a microcontroller.
    pub machines: Machines,
    /// The capacity of a member table.
    #[arbitrary(with = rows)]
    pub rows: u8,
    /// Whether the members share a key.
    pub is_encrypted: bool,
    /// Where a process gets the epoch that orders it after its predecessor.
    pub epochs: EpochSource,
    /// The maximum drift of a clock, in parts per million.
    #[arbitrary(with = drift)]
    pub max_drift_ppm: u16,
    /// The maximum random delay that is added to each packet, which reorders packets. With
    /// [`Preset::LanFast`] it is at most 50 ms, because longer RTTs would outlast a suspicion.
    #[arbitrary(with = delay)]
    pub max_delay_millis: u16,
    /// The member whose RTT to all others is just below `probe_timeout`.
    pub distant: Option<Name>,
    /// The member that sends from another address than the one that it advertises.
    pub multi_homed: Option<Name>,
}

/// How far the members have joined before the first operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Arbitrary, Serialize, Deserialize)]
pub enum Start {
    /// All have joined through the first member, and the cluster has settled.
    Formed,
    /// All have just sent their joins to the first member.
    Joining,
    /// No member knows another.
    Apart,
}

/// A preset of [`Config`], with a `tombstone_timeout` of two minutes so that a schedule can outlast
/// it cheaply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Arbitrary, Serialize, Deserialize)]
pub enum Preset {
    /// [`Config::lan`].
    Lan,
    /// [`Config::lan_fast`].
    LanFast,
    /// [`Config::local`].
    Local,
}

/// Which members have the capacity limits of a microcontroller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Arbitrary, Serialize, Deserialize)]
pub enum Machines {
    /// None of them.
    Servers,
    /// All of them.
    Devices,
    /// All but the first, which is a server with at least 64 rows.
    ServerAndDevices,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            seed: 0,
            members: 3,
            start: Start::Formed,
            preset: Preset::Lan,
            machines: Machines::Servers,
            rows: 64,
            is_encrypted: false,
            epochs: EpochSource::Typical,
            max_drift_ppm: 0,
            max_delay_millis: 0,
            distant: None,
            multi_homed: None,
        }
    }
}

fn small_cluster(bytes: &mut Unstructured<'_>) -> arbitrary::Result<u8> {
    bytes.choose(&[3, 4, 5, 6, 7, 3, 4, 2]).copied()
}

fn rows(bytes: &mut Unstructured<'_>) -> arbitrary::Result<u8> {
    bytes.choose(&[64, 32, 16, 8, 64, 32, 8, 4]).copied()
}

fn drift(bytes: &mut Unstructured<'_>) -> arbitrary::Result<u16> {
    bytes.choose(&[0, 200, 500]).copied()
}

fn delay(bytes: &mut Unstructured<'_>) -> arbitrary::Result<u16> {
    bytes.choose(&[0, 0, 0, 0, 0, 0, 50, 300]).copied()
}

#[doc(hidden)]
impl Setup {
    /// Returns the scenario of the test `name`.
    pub fn scenario(&self, name: &'static str) -> Scenario {
        let storage = match self.machines {
            Machines::Servers => storage::server(self.rows.into(), SERVER_METADATA_LEN),
            _ => storage::embedded(self.rows.into(), DEVICE_METADATA_LEN),
        };
        let (preset, max_delay_millis) = match self.preset {
            Preset::Lan => (Config::lan(), self.max_delay_millis),
            Preset::LanFast => (Config::lan_fast(), self.max_delay_millis.min(50)),
            Preset::Local => (Config::local(), self.max_delay_millis),
        };
        let is_small = self.members <= MAX_FULLY_CHECKED_MEMBERS;
        Scenario {
            config: preset.with_tombstone_timeout(Config::local().tombstone_timeout),
            keys: self.is_encrypted.then_some(one_key),
            epochs: self.epochs,
            link: Link::lan().with_reordering(Duration::from_millis(max_delay_millis.into())),
            max_drift_ppm: self.max_drift_ppm.into(),
            checks: if is_small { CheckLevel::Full } else { CheckLevel::Light },
            checks_lists: true,
            ..Scenario::new(name, self.seed, storage)
        }
    }

    /// Adds the members to an empty cluster of [the scenario](Self::scenario), and lets them join.
    pub fn add_members(&self, cluster: &mut Cluster) -> Result<(), Failure> {
        cluster.narrate(self.to_string());
        if self.machines == Machines::ServerAndDevices {
            let id = cluster.random_id();
            let server = storage::server(self.rows.max(64).into(), SERVER_METADATA_LEN);
            cluster.add_node_with_storage(id, server);
        }
        cluster.add_nodes(usize::from(self.members) - cluster.len());
        if let Some(member) = self.distant {
            let rtt = cluster.scenario.config.probe_timeout * 9 / 10;
            cluster.network.set_distant_node(member.0, rtt);
        }
        if let Some(member) = self.multi_homed {
            cluster.make_multi_homed(member.0);
        }
        if self.start != Start::Apart {
            cluster.join_all(0);
        }
        match self.start {
            Start::Formed if self.can_converge(self.members.into()) => cluster.run_until_formed(),
            Start::Formed => cluster.run_for(Duration::from_secs(5)),
            Start::Joining | Start::Apart => Ok(()),
        }
    }

    /// Returns whether the tables are large enough to converge in a cluster of `members`.
    pub(super) fn can_converge(&self, members: usize) -> bool {
        members <= self.rows.into() || self.rows >= MIN_PARTIAL_ROWS
    }
}

/// Returns the same key for every node, for [`Scenario::keys`].
pub fn one_key(_node: usize) -> (KeyRing, EncryptionMode) {
    (KeyRing::new(Key::new([1; KEY_LEN])), EncryptionMode::Require)
}

/// Describes the setup as the first line of a report, with the features that differ from the
/// default.
impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let default = Self::default();
        let last = Name(usize::from(self.members) - 1);
        match (self.members, self.start) {
            (1, _) => write!(f, "a starts")?,
            (_, Start::Apart) => write!(f, "members a to {last} start without seeds")?,
            _ => write!(f, "members a to {last} start, with a as their seed")?,
        }
        let features = [
            (self.preset != default.preset).then(|| format!("preset {:?}", self.preset)),
            (self.machines == Machines::Devices).then(|| "all are devices".to_owned()),
            (self.machines == Machines::ServerAndDevices)
                .then(|| "all but a are devices".to_owned()),
            (self.rows != default.rows).then(|| format!("tables have {} rows", self.rows)),
            self.is_encrypted.then(|| "they share a key".to_owned()),
            (self.epochs != default.epochs).then(|| format!("epochs are {:?}", self.epochs)),
            (self.max_drift_ppm > 0).then(|| "clocks drift".to_owned()),
            (self.max_delay_millis > 0).then(|| "packets are reordered".to_owned()),
            self.distant.map(|member| format!("{member} is distant")),
            self.multi_homed.map(|member| format!("{member} is multi-homed")),
        ];
        features.iter().flatten().try_for_each(|feature| write!(f, "; {feature}"))
    }
}
