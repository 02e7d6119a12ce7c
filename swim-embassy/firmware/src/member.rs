//! The network stack, the member, and their tasks.

use core::fmt;

use embassy_executor::Spawner;
use embassy_net::{HardwareAddress, Ipv4Cidr, Stack, StackResources, StaticConfigV4};
use embassy_time::Instant;
use static_cell::ConstStaticCell;
use swim_embassy::swim_protocol::{Config, Identity, NodeId};
use swim_embassy::{Demux, Endpoint, JoinError, NewError, Options, Resources, Runner};

use crate::arguments::Arguments;
use crate::lan9118::Lan9118;
use crate::{report, semihosting};

/// Size of the table, this board included. In a larger cluster, the board has a partial view.
const MEMBERS: usize = 32;
/// Maximum length of metadata in bytes.
const METADATA: usize = 16;
/// The member needs no socket of the stack, and the address is static.
const SOCKETS_MAX: usize = 0;
/// Invalid settings do not compile.
const OPTIONS: Options = match Options::new(Config::local()) {
    Ok(options) => options,
    Err(_) => panic!("invalid settings"),
};

/// Maximum length of a datagram in bytes.
const DATAGRAM: usize = 1_400;
/// The latest messages of 16 members, 72 bytes each, and own ones: 256 bytes to all, and 256 bytes
/// to one member.
#[cfg(feature = "messages")]
type Memory = swim_embassy::Board<16, 72, 256>;
#[cfg(not(feature = "messages"))]
type Memory = swim_embassy::NoMessages;

pub type Swim = swim_embassy::Swim<'static, MEMBERS, METADATA, Memory>;
type Attachment = swim_embassy::Attachment<'static, MEMBERS, METADATA, Memory>;

/// Starts the network stack with the address in `arguments`.
// Neither function is inlined: otherwise a task would keep their large stack frames.
#[inline(never)]
pub fn start_stack(
    network: &'static mut Lan9118,
    arguments: &Arguments,
    spawner: Spawner,
) -> (Stack<'static>, Attachment) {
    static RESOURCES: ConstStaticCell<Resources<MEMBERS, METADATA, DATAGRAM, Memory>> =
        ConstStaticCell::new(Resources::new());
    static SOCKETS: ConstStaticCell<StackResources<SOCKETS_MAX>> =
        ConstStaticCell::new(StackResources::new());
    let address = Ipv4Cidr::new(arguments.ip, arguments.prefix);
    let addresses = StaticConfigV4 { address, gateway: None, dns_servers: Default::default() };
    let config = embassy_net::Config::ipv4_static(addresses);
    let (driver, attachment) = swim_embassy::attach(network, RESOURCES.take());
    let (stack, runner) = embassy_net::new(driver, config, SOCKETS.take(), random(arguments));
    spawner.spawn(run_stack(runner).expect("it runs once"));
    (stack, attachment)
}

/// The member could not be started.
pub enum StartError {
    /// Invalid settings.
    New(NewError),
    /// A seed was rejected.
    Seed(JoinError),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::New(error) => error.fmt(f),
            Self::Seed(error) => write!(f, "invalid seed: {error}"),
        }
    }
}

/// Starts the member, and joins its seeds.
#[inline(never)]
pub fn start(
    stack: Stack<'static>,
    attachment: Attachment,
    arguments: &Arguments,
    spawner: Spawner,
) -> Result<Swim, StartError> {
    let id = arguments.name.map_or_else(|| hardware_id(stack), NodeId::from_name);
    let identity = Identity::new(id, Endpoint::new(arguments.ip, arguments.port));
    let (swim, runner) =
        swim_embassy::new(stack, attachment, identity, OPTIONS, random(arguments).into())
            .map_err(StartError::New)?;
    report::started(swim);
    spawner.spawn(run(runner).expect("it runs once"));
    spawner.spawn(report(swim).expect("it runs once"));
    #[cfg(feature = "messages")]
    spawner.spawn(receive(swim).expect("it runs once"));
    for seed in &arguments.seeds {
        swim.join(*seed).map_err(StartError::Seed)?;
    }
    Ok(swim)
}

/// Different on each board and at each start, but not secret: the emulated board has no random
/// number generator. On a real board, use its generator, with 128 bits for the member.
fn random(arguments: &Arguments) -> u64 {
    let chance = u64::from(semihosting::time()) << 32 ^ Instant::now().as_ticks();
    arguments.seed.unwrap_or(chance ^ u64::from(arguments.ip.to_bits()))
}

fn hardware_id(stack: Stack<'static>) -> NodeId {
    match stack.hardware_address() {
        HardwareAddress::Ethernet(mac) => NodeId::from_mac(mac.0),
    }
}

#[embassy_executor::task]
async fn run_stack(mut runner: embassy_net::Runner<'static, Demux<'static, &'static mut Lan9118>>) {
    runner.run().await
}

#[embassy_executor::task]
async fn run(runner: Runner<'static, MEMBERS, METADATA, Memory>) {
    runner.run().await
}

#[embassy_executor::task]
async fn report(swim: Swim) {
    report::events(swim).await
}

#[cfg(feature = "messages")]
#[embassy_executor::task]
async fn receive(swim: Swim) {
    crate::messages::receive(swim).await
}
