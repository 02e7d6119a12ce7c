//! Joins a Raspberry Pi Pico W to a cluster over Wi-Fi. The LED is on while the board is a member
//! and at least one other member is alive. See README.md for instructions.

#![no_std]
#![no_main]

#[path = "../../shared/button.rs"]
mod button;
#[path = "../../shared/saved_epoch.rs"]
mod saved_epoch;

use cyw43::{JoinOptions, PowerManagementMode, aligned_bytes};
use cyw43_pio::{DEFAULT_CLOCK_DIVIDER, PioSpi};
use embassy_executor::Spawner;
use embassy_futures::select::select;
use embassy_net::{Ipv4Address, Stack, StackResources};
use embassy_rp::bootsel::is_bootsel_pressed;
use embassy_rp::clocks::RoscRng;
use embassy_rp::flash::{self, Flash};
use embassy_rp::gpio::{Level, Output};
use embassy_rp::peripherals::{BOOTSEL, DMA_CH0, FLASH, PIO0};
use embassy_rp::pio::{self, Pio};
use embassy_rp::{Peri, bind_interrupts, dma};
use embassy_time::{Duration, Timer};
use static_cell::{ConstStaticCell, StaticCell};
use swim_embassy::demux::{self, Demux};
use swim_embassy::swim_protocol::Lifecycle;
use swim_embassy::{Builder, Ipv4Endpoint, Resources, Swim};

use saved_epoch::SavedEpoch;

const NETWORK: &str = "my-network";
const PASSWORD: &str = "my-password";
/// The address of any cluster member, such as a server or another microcontroller.
const SEED: Ipv4Endpoint = Ipv4Endpoint::new(Ipv4Address::new(192, 168, 1, 10), 7946);
const NAME: &str = "pico-1";
const FLASH_LEN: usize = 2 * 1024 * 1024;
/// The offset of the last flash sector, which holds the epoch. `memory.x` keeps it free.
const EPOCH_SECTOR: u32 = (FLASH_LEN - flash::ERASE_SIZE) as u32;
/// How long to wait for an IP address before reconnecting to the access point.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Memory for 32 members (including this one), each with up to 32 bytes of name and tags.
static MEMBERS: ConstStaticCell<Resources<32, 32>> = ConstStaticCell::new(Resources::new());
static BUFFERS: ConstStaticCell<demux::Buffers> = ConstStaticCell::new(demux::Buffers::new());

type Device = Demux<'static, cyw43::NetDriver<'static>>;
type Storage = Flash<'static, FLASH, flash::Blocking, FLASH_LEN>;
type Radio = cyw43::SpiBus<Output<'static>, PioSpi<'static, PIO0, 0>>;

bind_interrupts!(struct Interrupts {
    PIO0_IRQ_0 => pio::InterruptHandler<PIO0>;
    DMA_IRQ_0 => dma::InterruptHandler<DMA_CH0>;
});

#[embassy_executor::main(executor = "embassy_rp::executor::Executor", entry = "cortex_m_rt::entry")]
async fn main(spawner: Spawner) {
    let chip = embassy_rp::init(Default::default());
    let mut saved_epoch = SavedEpoch::load(Storage::new_blocking(chip.FLASH), EPOCH_SECTOR);
    let epoch = saved_epoch.start_run();
    let mut pio = Pio::new(chip.PIO0, Interrupts);
    let spi = PioSpi::new(
        &mut pio.common,
        pio.sm0,
        DEFAULT_CLOCK_DIVIDER,
        pio.irq0,
        Output::new(chip.PIN_25, Level::High),
        chip.PIN_24,
        chip.PIN_29,
        dma::Channel::new(chip.DMA_CH0, Interrupts),
    );
    let power = Output::new(chip.PIN_23, Level::Low);
    let firmware = aligned_bytes!(concat!(env!("OUT_DIR"), "/43439A0.bin"));
    let nvram = aligned_bytes!(concat!(env!("OUT_DIR"), "/nvram_rp2040.bin"));
    static RADIO: StaticCell<cyw43::State> = StaticCell::new();
    let state = RADIO.init(cyw43::State::new());
    let (device, mut control, runner) = cyw43::new(state, power, spi, firmware, nvram).await;
    spawner.spawn(run_wifi_driver(runner).expect("it runs once"));
    control.init(include_bytes!(concat!(env!("OUT_DIR"), "/43439A0_clm.bin"))).await;
    control.set_power_management(PowerManagementMode::Performance).await;

    let (device, socket) = demux::attach(device, BUFFERS.take()).expect("an Ethernet-like link");
    // One socket for DHCP. SWIM does not use a socket from the network stack.
    static SOCKETS: StaticCell<StackResources<1>> = StaticCell::new();
    let sockets = SOCKETS.init(StackResources::new());
    let dhcp = embassy_net::Config::dhcpv4(Default::default());
    let (stack, runner) = embassy_net::new(device, dhcp, sockets, RoscRng.next_u64());
    spawner.spawn(run_network_stack(runner).expect("it runs once"));
    connect_wifi(&mut control, stack).await;

    let socket = socket.bind(stack, 7946);
    let secret = u128::from(RoscRng.next_u64()) << 64 | u128::from(RoscRng.next_u64());
    let builder = Builder::new(NAME, epoch, secret);
    let (swim, runner) = builder.start(MEMBERS.take(), socket).await.expect("valid settings");
    spawner.spawn(run_swim_node(runner).expect("it runs once"));
    spawner.spawn(save_epochs(swim, saved_epoch).expect("it runs once"));
    spawner.spawn(leave_on_press(swim, chip.BOOTSEL).expect("it runs once"));
    swim.add_seed(SEED).expect("a valid seed");

    let mut events = swim.events().expect("the first subscriber");
    loop {
        let has_left = swim.lifecycle() == Lifecycle::Left;
        control.gpio_set(0, !has_left && swim.live_count() > 1).await;
        // An error only means that events were missed. The member table is still up to date.
        select(events.next(), stack.wait_link_down()).await;
        if !stack.is_link_up() {
            control.gpio_set(0, false).await;
            // SWIM resumes automatically, even if DHCP assigns a different address.
            connect_wifi(&mut control, stack).await;
        }
    }
}

/// Joins the access point and waits for an IP address, retrying until both succeed.
async fn connect_wifi(control: &mut cyw43::Control<'_>, stack: Stack<'_>) {
    loop {
        let attempt = async {
            if control.join(NETWORK, JoinOptions::new(PASSWORD.as_bytes())).await.is_ok() {
                stack.wait_config_up().await;
            }
        };
        select(attempt, Timer::after(CONNECT_TIMEOUT)).await;
        if stack.is_config_up() {
            return;
        }
        control.leave().await;
    }
}

#[embassy_executor::task]
async fn run_wifi_driver(runner: cyw43::Runner<'static, Radio>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn run_network_stack(mut runner: embassy_net::Runner<'static, Device>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn run_swim_node(runner: swim_embassy::Runner<'static, demux::Socket<'static>, 32, 32>) -> ! {
    runner.run().await
}

/// Saves the epoch whenever the node has had to take a greater one.
#[embassy_executor::task]
async fn save_epochs(swim: Swim<'static, 32, 32>, mut saved: SavedEpoch<Storage>) -> ! {
    loop {
        saved.save(swim.wait_epoch_above(saved.epoch()).await);
    }
}

/// Leaves the cluster when the BOOTSEL button is pressed. The board joins again after a reset.
#[embassy_executor::task]
async fn leave_on_press(swim: Swim<'static, 32, 32>, mut pin: Peri<'static, BOOTSEL>) {
    button::wait_for_press(|| is_bootsel_pressed(pin.reborrow())).await;
    let _ = swim.leave().await;
}

#[panic_handler]
fn restart_on_panic(_: &core::panic::PanicInfo<'_>) -> ! {
    cortex_m::peripheral::SCB::sys_reset()
}
