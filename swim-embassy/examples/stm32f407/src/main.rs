//! Joins an STM32F407 to a cluster over Ethernet and prints cluster events on a serial port. See
//! README.md for the wiring and instructions.

#![no_std]
#![no_main]

#[path = "../../shared/button.rs"]
mod button;
#[path = "../../shared/console.rs"]
mod console;
#[path = "../../shared/device_id.rs"]
mod device_id;
#[path = "../../shared/dhcp.rs"]
mod dhcp;
#[path = "../../shared/output.rs"]
mod output;
#[path = "../../shared/saved_epoch.rs"]
mod saved_epoch;
#[path = "../../shared/watchdog.rs"]
mod watchdog;

use embassy_executor::Spawner;
use embassy_net::{Ipv4Address, StackResources};
use embassy_stm32::eth::{self, Ethernet, GenericPhy, PacketQueue, Sma};
use embassy_stm32::flash::{self, Flash};
use embassy_stm32::gpio::{Input, Pull};
use embassy_stm32::mode::Blocking;
use embassy_stm32::peripherals::{ETH, ETH_SMA, IWDG, RNG};
use embassy_stm32::rng::{self, Rng};
use embassy_stm32::usart::UartTx;
use embassy_stm32::wdg::IndependentWatchdog;
use embassy_stm32::{bind_interrupts, rcc, uid};
use static_cell::{ConstStaticCell, StaticCell};
use swim_embassy::demux::{self, Demux};
use swim_embassy::swim_protocol::encryption::{EncryptionMode, KeyRing, NonceParams};
use swim_embassy::{Builder, Ipv4Endpoint, Resources, Swim};

use console::println;
use device_id::DeviceId;
use saved_epoch::SavedEpoch;

/// The address of any cluster member, such as a server or another microcontroller.
const SEED: Ipv4Endpoint = Ipv4Endpoint::new(Ipv4Address::new(192, 168, 1, 10), 7946);
/// The name of the cluster, which all members must share.
const LABEL: &str = "boards";
/// The start of this member's name. The rest comes from the chip's unique ID.
const NAME_PREFIX: &str = "stm32";
/// The offset of the last flash sector, which holds the epoch. The firmware must end before it.
const EPOCH_SECTOR: u32 = 0xe_0000;
/// The contents of the cluster's key file. If unset, packets are not encrypted.
const KEYS: Option<&str> = option_env!("SWIM_KEYS");

/// Memory for 32 members (including this one), each with up to 32 bytes of name and tags.
static MEMBERS: ConstStaticCell<Resources<32, 32>> = ConstStaticCell::new(Resources::new());
static BUFFERS: ConstStaticCell<demux::Buffers> = ConstStaticCell::new(demux::Buffers::new());

type Device = Demux<'static, Ethernet<'static, ETH, GenericPhy<Sma<'static, ETH_SMA>>>>;
type SerialPort = UartTx<'static, Blocking>;

bind_interrupts!(struct Interrupts {
    ETH => eth::InterruptHandler;
    RNG => rng::InterruptHandler<RNG>;
});

#[embassy_executor::main]
async fn main(spawner: Spawner) {
    let chip = embassy_stm32::init(clock_config());
    let port = SerialPort::new_blocking(chip.USART3, chip.PD8, Default::default());
    console::init(port.expect("a valid baud rate"));
    println!("saving the epoch");
    let mut saved_epoch = SavedEpoch::load(Flash::new_blocking(chip.FLASH), EPOCH_SECTOR);
    let epoch = saved_epoch.start_run();
    println!("starting the random number generator");
    let mut rng = Rng::new(chip.RNG, Interrupts);

    // The chip has no MAC address from the factory.
    let device_id = DeviceId::from_unique_id(&uid::uid());
    // `Ethernet::new` hangs without the reference clock, and panics if no PHY responds.
    println!("starting Ethernet");
    static PACKETS: StaticCell<PacketQueue<4, 4>> = StaticCell::new();
    let device = Ethernet::new(
        PACKETS.init_with(PacketQueue::new),
        chip.ETH,
        Interrupts,
        chip.PA1,  // REF_CLK
        chip.PA7,  // CRS_DV
        chip.PC4,  // RXD0
        chip.PC5,  // RXD1
        chip.PB12, // TXD0
        chip.PB13, // TXD1
        chip.PB11, // TX_EN
        device_id.0,
        chip.ETH_SMA,
        chip.PA2, // MDIO
        chip.PC1, // MDC
    );

    let (device, socket) = demux::attach(device, BUFFERS.take()).expect("an Ethernet-like link");
    // One socket for DHCP. SWIM does not use a socket from the network stack.
    static SOCKETS: StaticCell<StackResources<1>> = StaticCell::new();
    let sockets = SOCKETS.init(StackResources::new());
    let (stack, runner) = embassy_net::new(device, dhcp::config(), sockets, rng.next_u64());
    spawner.spawn(run_network_stack(runner).expect("it runs once"));
    println!("waiting for the link");
    stack.wait_link_up().await;
    println!("waiting for DHCP");

    let socket = socket.bind(stack, 7946);
    let secret = u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64());
    let name = device_id.name(NAME_PREFIX);
    let builder = Builder::new(&name, epoch, secret).label(LABEL);
    let (swim, runner) = builder.start(MEMBERS.take(), socket).await.expect("valid settings");
    if let Some(address) = swim.local().address {
        println!("{name} has address {address}, joining {SEED}");
    }
    if let Some(text) = KEYS {
        let keys = KeyRing::from_text(text).expect("one Base64 key per line");
        // This device has no wall clock, so it adopts the time of the other members.
        let nonces = NonceParams { salt: rng.next_u64(), seconds: 0 };
        swim.set_keys(keys, EncryptionMode::Require, nonces).expect("short metadata");
    }
    spawner.spawn(run_swim_node(runner).expect("it runs once"));
    let timer = IndependentWatchdog::new(chip.IWDG, watchdog::TIMEOUT.as_micros() as u32);
    spawner.spawn(feed_watchdog(swim, timer).expect("it runs once"));
    spawner.spawn(save_epochs(swim, saved_epoch).expect("it runs once"));
    let pin = Input::new(chip.PA0, Pull::Down);
    spawner.spawn(leave_on_press(swim, pin).expect("it runs once"));
    swim.add_seed(SEED).expect("a valid seed");
    // Replace this call with your application.
    output::print_events(swim).await
}

/// Configures 168 MHz for the CPU and 48 MHz for the random number generator. The clock source is
/// the internal oscillator, because crystals differ between boards.
fn clock_config() -> embassy_stm32::Config {
    let mut config = embassy_stm32::Config::default();
    config.rcc.pll_src = rcc::PllSource::HSI;
    config.rcc.pll = Some(rcc::Pll {
        prediv: rcc::PllPreDiv::DIV8,
        mul: rcc::PllMul::MUL168,
        divp: Some(rcc::PllPDiv::DIV2),
        divq: Some(rcc::PllQDiv::DIV7),
        divr: None,
    });
    config.rcc.sys = rcc::Sysclk::PLL1_P;
    config.rcc.apb1_pre = rcc::APBPrescaler::DIV4;
    config.rcc.apb2_pre = rcc::APBPrescaler::DIV2;
    config
}

#[embassy_executor::task]
async fn run_network_stack(mut runner: embassy_net::Runner<'static, Device>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn run_swim_node(runner: swim_embassy::Runner<'static, demux::Socket<'static>, 32, 32>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn feed_watchdog(swim: Swim<'static, 32, 32>, mut timer: IndependentWatchdog<'static, IWDG>) {
    timer.unleash();
    watchdog::guard(swim, || timer.pet()).await;
}

/// Saves the epoch whenever the node has had to take a greater one.
#[embassy_executor::task]
async fn save_epochs(
    swim: Swim<'static, 32, 32>,
    mut saved: SavedEpoch<Flash<'static, flash::Blocking>>,
) -> ! {
    loop {
        saved.save(swim.wait_epoch_above(saved.epoch()).await);
    }
}

/// Leaves the cluster when the button on PA0 is pressed. The board joins again after a reset.
#[embassy_executor::task]
async fn leave_on_press(swim: Swim<'static, 32, 32>, pin: Input<'static>) {
    button::wait_for_press(|| pin.is_high()).await;
    output::print_leave_result(swim.leave().await);
}
