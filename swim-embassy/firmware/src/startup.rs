//! Starts the network stack and the SWIM node, and spawns their tasks.

use core::fmt;

use embassy_executor::Spawner;
use embassy_net::{HardwareAddress, Ipv4Cidr, Stack, StackResources, StaticConfigV4};
use embassy_time::Instant;
use static_cell::ConstStaticCell;
use swim_embassy::demux::{self, Demux, UnboundSocket};
use swim_embassy::swim_protocol::{Config, Identity, NodeId, TagsBuf};
use swim_embassy::{Endpoint, InitError, JoinError, Options, Resources, Runner};

use crate::arguments::Arguments;
use crate::lan9118::Lan9118;
use crate::{semihosting, status_output};

/// Capacity of the member table, including this node. In a larger cluster, the node knows only some
/// of the members.
const MAX_MEMBERS: usize = 32;
/// Maximum length of metadata in bytes.
const MAX_METADATA_LEN: usize = 16;
/// No sockets are needed: SWIM does not use one, and the IP address is static.
const MAX_SOCKETS: usize = 0;
/// The options are validated at compile time.
const OPTIONS: Options = match Options::new(Config::local()) {
    Ok(options) => options,
    Err(_) => panic!("invalid settings"),
};

/// Maximum length of a datagram in bytes.
const MAX_DATAGRAM_LEN: usize = 1_400;
/// Memory for messaging: the latest 72 bytes from each of 16 members, plus 256 bytes for outgoing
/// broadcasts and 256 bytes for outgoing direct messages.
#[cfg(feature = "messages")]
type Memory = swim_embassy::FixedMemory<16, 72, 256>;
#[cfg(not(feature = "messages"))]
type Memory = swim_embassy::NoMessages;

pub type Swim = swim_embassy::Swim<'static, MAX_MEMBERS, MAX_METADATA_LEN, Memory>;

/// Starts the network stack with the address in `arguments`.
// `start_network_stack` and `start_node` are never inlined. Otherwise, their large stack frames
// would stay allocated for as long as the calling task runs.
#[inline(never)]
pub fn start_network_stack(
    network: &'static mut Lan9118,
    arguments: &Arguments,
    spawner: Spawner,
) -> (Stack<'static>, UnboundSocket<'static>) {
    static BUFFERS: ConstStaticCell<demux::Buffers> = ConstStaticCell::new(demux::Buffers::new());
    static SOCKETS: ConstStaticCell<StackResources<MAX_SOCKETS>> =
        ConstStaticCell::new(StackResources::new());
    let address = Ipv4Cidr::new(arguments.ip, arguments.prefix);
    let addresses = StaticConfigV4 { address, gateway: None, dns_servers: Default::default() };
    let config = embassy_net::Config::ipv4_static(addresses);
    let (driver, socket) = demux::attach(network, BUFFERS.take()).expect("Ethernet");
    let (stack, runner) = embassy_net::new(driver, config, SOCKETS.take(), rng_seed(arguments));
    spawner.spawn(run_network_stack(runner).expect("it runs once"));
    (stack, socket)
}

/// The reason why the node could not be started.
pub enum StartError {
    /// The settings are invalid.
    Init(InitError),
    /// A seed was rejected.
    Seed(JoinError),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Init(error) => error.fmt(f),
            Self::Seed(error) => write!(f, "invalid seed: {error}"),
        }
    }
}

/// Starts the SWIM node and begins joining its seeds.
#[inline(never)]
pub fn start_node(
    stack: Stack<'static>,
    socket: UnboundSocket<'static>,
    arguments: &Arguments,
    spawner: Spawner,
) -> Result<Swim, StartError> {
    static RESOURCES: ConstStaticCell<
        Resources<MAX_MEMBERS, MAX_METADATA_LEN, MAX_DATAGRAM_LEN, Memory>,
    > = ConstStaticCell::new(Resources::new());
    let id = arguments.name.map_or_else(|| node_id_from_mac(stack), NodeId::from_name);
    let identity = Identity::new(id, Endpoint::new(arguments.ip, arguments.port));
    let tags = arguments.name.map(TagsBuf::<MAX_METADATA_LEN>::new).transpose();
    let tags = tags.map_err(|error| StartError::Init(InitError::Name(error)))?;
    let identity = identity.with_metadata(tags.as_ref().map_or(&[], TagsBuf::as_bytes));
    let socket = socket.bind(stack, arguments.port);
    let (swim, runner) =
        swim_embassy::new(RESOURCES.take(), socket, identity, OPTIONS, rng_seed(arguments).into())
            .map_err(StartError::Init)?;
    status_output::print_started(swim);
    spawner.spawn(run_swim_node(runner).expect("it runs once"));
    spawner.spawn(print_events(swim).expect("it runs once"));
    #[cfg(feature = "messages")]
    spawner.spawn(print_incoming_messages(swim).expect("it runs once"));
    for seed in &arguments.seeds {
        let joining =
            if seed.ip().is_broadcast() { swim.start_discovery() } else { swim.join(*seed) };
        joining.map_err(StartError::Seed)?;
    }
    Ok(swim)
}

/// Returns a seed for the random number generator that differs between devices and boots. The seed
/// is predictable, because the emulated board has no random number generator. On real hardware, use
/// the hardware generator and give the node 128 random bits.
fn rng_seed(arguments: &Arguments) -> u64 {
    let entropy = u64::from(semihosting::unix_time()) << 32 ^ Instant::now().as_ticks();
    arguments.rng_seed.unwrap_or(entropy ^ u64::from(arguments.ip.to_bits()))
}

fn node_id_from_mac(stack: Stack<'static>) -> NodeId {
    match stack.hardware_address() {
        HardwareAddress::Ethernet(mac) => NodeId::from_mac(mac.0),
    }
}

#[embassy_executor::task]
async fn run_network_stack(
    mut runner: embassy_net::Runner<'static, Demux<'static, &'static mut Lan9118>>,
) {
    runner.run().await
}

#[embassy_executor::task]
async fn run_swim_node(
    runner: Runner<'static, demux::Socket<'static>, MAX_MEMBERS, MAX_METADATA_LEN, Memory>,
) {
    runner.run().await
}

#[embassy_executor::task]
async fn print_events(swim: Swim) {
    status_output::print_events(swim).await
}

#[cfg(feature = "messages")]
#[embassy_executor::task]
async fn print_incoming_messages(swim: Swim) {
    crate::message_commands::print_incoming(swim).await
}
