//! The settings of a simulation.

use core::net::{Ipv4Addr, SocketAddrV4};

use swim_protocol::{Config, EncryptionMode, KeyRing};

use swim_state::Limits;

use super::link::Link;
use super::messaging::Messaging;
use super::storage::SimStorage;
use super::views::ViewScenario;
use super::wan::Wan;

/// Addresses of the simulated network: as long on the wire as those of a real IPv4 network.
pub type SimAddress = SocketAddrV4;

const NETWORK: u32 = 0x0a00_0000;
const PORT: u16 = 7_946;

/// The address of the node that was added after `number` others, unless it has moved.
pub const fn address(number: u32) -> SimAddress {
    SocketAddrV4::new(Ipv4Addr::from_bits(NETWORK + number), PORT)
}

/// The number of an address.
pub(super) fn address_number(address: SimAddress) -> usize {
    address.ip().to_bits().wrapping_sub(NETWORK) as usize
}

/// How much the oracle checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checks {
    /// Every packet, every row that a packet or an event can change, and whole tables at a cost of
    /// one row per input.
    Full,
    /// One packet in 64, every row with an event, and whole tables less often. For large clusters
    /// and long experiments.
    Light,
}

/// The settings of a simulation. Start with [`Scenario::new`], and change single fields.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name of the test, for the command that replays a failure.
    pub name: &'static str,
    /// The seed of all random numbers.
    pub seed: u64,
    /// The settings of every node.
    pub config: Config,
    /// The storage of every node, unless it is [added with another one](super::Cluster::add_with).
    pub storage: SimStorage,
    /// The keys and the encryption mode of the node with the given index, at every start. Default:
    /// no encryption.
    pub keys: Option<fn(usize) -> (KeyRing, EncryptionMode)>,
    /// The settings of the messages of the node with the given index. Default: no messages.
    pub messaging: Option<Messaging>,
    /// The maximum lengths of the state of each node. Default: no state.
    pub state: Option<Limits>,
    /// Consistent views and leases. Default: none.
    pub views: Option<ViewScenario>,
    /// The default link between nodes.
    pub link: Link,
    /// The regions of the nodes. They determine all latencies, and `link` the loss. Default: none.
    pub wan: Option<Wan>,
    /// Maximum drift of the clocks, in microseconds per second. Default: 0.
    pub drift_ppm_max: u32,
    /// How much the oracle checks. Default: [`Checks::Full`].
    pub checks: Checks,
    /// Whether a false death ends the run. Not from a packet loss, freeze or partition until
    /// [the faults end](super::Cluster::run_until_converged). False deaths are always counted.
    /// Default: true.
    pub false_deaths_forbidden: bool,
    /// Whether a death is false also if the member has left. So it is if enough members run to pass
    /// the news on. Default: false.
    pub leaves_arrive: bool,
}

impl Scenario {
    /// A local network without faults, [`Config::lan`], and all checks.
    pub const fn new(name: &'static str, seed: u64, storage: SimStorage) -> Self {
        Self {
            name,
            seed,
            config: Config::lan(),
            storage,
            keys: None,
            messaging: None,
            state: None,
            views: None,
            link: Link::lan(),
            wan: None,
            drift_ppm_max: 0,
            checks: Checks::Full,
            false_deaths_forbidden: true,
            leaves_arrive: false,
        }
    }
}
