//! The configuration of a simulation run.

use core::net::{Ipv4Addr, SocketAddrV4};

use arbitrary::Arbitrary;
use serde::{Deserialize, Serialize};
use swim_protocol::encryption::{EncryptionMode, KeyRing};
use swim_protocol::{Config, Node};

use crate::network::link::Link;
use crate::network::wan::Wan;
use crate::storage::SimStorage;

/// The address type of the simulated network. It has the same wire size as a real IPv4 address.
pub type SimAddress = SocketAddrV4;

/// The state machine of a simulated node.
pub type SimNode = Node<SimAddress, SimStorage>;

const BASE_ADDRESS: u32 = 0x0a00_0000;
const PORT: u16 = 7_946;
/// The length of a padded Join. A node with a shorter buffer cannot admit every peer.
const JOIN_LEN: u16 = 256;
const ENCRYPTED_JOIN_LEN: u16 = 292;

/// Returns the simulated address with the given number. Nodes are numbered in the order in which
/// they were added, unless they have changed address.
pub const fn address(number: u32) -> SimAddress {
    SocketAddrV4::new(Ipv4Addr::from_bits(BASE_ADDRESS + number), PORT)
}

/// Returns the number of a simulated address. This is the inverse of [`address`].
pub(crate) fn address_number(address: SimAddress) -> usize {
    address.ip().to_bits().wrapping_sub(BASE_ADDRESS) as usize
}

/// How thoroughly the oracle checks invariants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckLevel {
    /// Checks every packet, and every row that a packet or event can change. Also scans whole
    /// member tables periodically, averaging one row for each input that a node handles.
    Full,
    /// Checks one packet in 64, and a member's table row whenever an event reports on that member.
    /// Full table scans are less frequent. Intended for large clusters and long experiments.
    Light,
}

/// Where a process gets the [epoch](swim_protocol::Identity::epoch) with which it starts. A process
/// that restarts from a snapshot takes at least the saved epoch plus one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Arbitrary, Serialize, Deserialize)]
pub enum EpochSource {
    /// A clock on servers, and a boot counter on devices.
    Typical,
    /// The Unix time in seconds, so two starts within a second have the same epoch.
    Clock,
    /// The number of starts of this node. A duplicate on another machine counts its own.
    BootCounter,
    /// A number that exceeds every epoch that any process has reached.
    Increasing,
    /// Always this number, as with a clock that is wrong or a counter that is corrupt.
    #[arbitrary(skip)]
    Constant(u32),
}

/// Which drivers read ICMP errors. No board does, nor a server on macOS or Windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Arbitrary, Serialize, Deserialize)]
pub enum IcmpReaders {
    /// All of them.
    All,
    /// Those of the nodes that do not have the capacity limits of a microcontroller.
    Servers,
    /// Those of the nodes a, c, e and so on.
    EverySecond,
    /// None of them.
    None,
}

/// A cluster whose members differ in [`Config::max_datagram_len`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MixedDatagrams {
    /// The size for the nodes b, d, f and so on, in bytes.
    pub len: u16,
    /// Whether each node drops the datagrams that exceed its own size, as a device does. It
    /// still receives 292 bytes, as the guarantees assume.
    pub drops_longer: bool,
}

/// The configuration of a simulation run. Start with [`Scenario::new`] and override individual
/// fields.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name of the test, which appears in the command to replay a failure.
    pub name: &'static str,
    /// The seed for all random number generators.
    pub seed: u64,
    /// The protocol configuration of every node.
    pub config: Config,
    /// Gives every second node another datagram size than `config` has. Default: none.
    pub mixed_datagrams: Option<MixedDatagrams>,
    /// The storage of every node, unless overridden with
    /// [`add_node_with_storage`](crate::Cluster::add_node_with_storage).
    pub storage: SimStorage,
    /// Returns the keys and encryption mode for the node with the given index. Called each time the
    /// node starts. Default: no encryption.
    pub keys: Option<fn(usize) -> (KeyRing, EncryptionMode)>,
    /// The source of every process's epoch. Default: [`EpochSource::Typical`].
    pub epochs: EpochSource,
    /// Which drivers read ICMP errors. Default: [`IcmpReaders::All`].
    pub icmp: IcmpReaders,
    /// The default link between nodes.
    pub link: Link,
    /// The wide area network to spread the nodes over. If set, it determines all latencies, while
    /// `link` still determines the loss. Default: none.
    #[doc(hidden)]
    pub wan: Option<Wan>,
    /// Maximum clock drift, in parts per million. Default: 0.
    pub max_drift_ppm: u32,
    /// How thoroughly the oracle checks invariants. Default: [`CheckLevel::Full`].
    #[doc(hidden)]
    pub checks: CheckLevel,
    /// Whether a false death fails the run. The check is suspended from the first packet loss,
    /// freeze, move or partition until [the faults are cleared](crate::Cluster::heal_and_converge).
    /// False deaths are always counted. Default: `true`.
    #[doc(hidden)]
    pub false_deaths_forbidden: bool,
    /// Whether declaring a member dead after it has left also counts as a false death. Enable this
    /// only if enough members keep running to gossip the leave. Default: `false`.
    #[doc(hidden)]
    pub death_after_leave_is_false: bool,
    /// Whether the oracle follows every member's healthy list during faults. This takes time
    /// quadratic in the cluster size, and requires tables that hold all members and faults that an
    /// [`Operation`](crate::Operation) can express. Default: `false`.
    #[doc(hidden)]
    pub checks_lists: bool,
}

impl Scenario {
    /// Creates a scenario with a fault-free LAN, [`Config::lan`], and all checks enabled.
    pub const fn new(name: &'static str, seed: u64, storage: SimStorage) -> Self {
        Self {
            name,
            seed,
            config: Config::lan(),
            mixed_datagrams: None,
            storage,
            keys: None,
            epochs: EpochSource::Typical,
            icmp: IcmpReaders::All,
            link: Link::lan(),
            wan: None,
            max_drift_ppm: 0,
            checks: CheckLevel::Full,
            false_deaths_forbidden: true,
            death_after_leave_is_false: false,
            checks_lists: false,
        }
    }

    /// Returns the [`Config::max_datagram_len`] of a node.
    pub(crate) fn max_datagram_len(&self, node: usize) -> u16 {
        match self.mixed_datagrams {
            Some(mixed) if node % 2 == 1 => mixed.len,
            _ => self.config.max_datagram_len,
        }
    }

    /// Returns whether a node's receive buffer holds a datagram of `len` bytes.
    pub(crate) fn can_receive(&self, node: usize, len: usize) -> bool {
        let join_len = if self.keys.is_some() { ENCRYPTED_JOIN_LEN } else { JOIN_LEN };
        self.mixed_datagrams.is_none_or(|it| !it.drops_longer)
            || len <= self.max_datagram_len(node).max(join_len).into()
    }
}
