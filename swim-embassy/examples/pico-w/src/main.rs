//! Joins a Raspberry Pi Pico W to a cluster over Wi-Fi. It shows its state on the LED and prints
//! cluster events on a serial port. See README.md for instructions.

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

use cyw43::{A4, Aligned, JoinOptions, PowerManagementMode, aligned_bytes};
use cyw43_pio::{DEFAULT_CLOCK_DIVIDER, PioSpi};
use embassy_executor::Spawner;
use embassy_net::{Ipv4Address, Stack, StackResources};
use embassy_rp::bootsel::is_bootsel_pressed;
use embassy_rp::clocks::RoscRng;
use embassy_rp::flash::{self, Flash};
use embassy_rp::gpio::{Level, Output};
use embassy_rp::peripherals::{BOOTSEL, DMA_CH0, FLASH, PIO0};
use embassy_rp::pio::{self, Pio};
use embassy_rp::uart::{self, UartTx};
use embassy_rp::watchdog::Watchdog;
use embassy_rp::{Peri, bind_interrupts, dma};
use embassy_time::{Duration, Instant, Timer, with_timeout};
use static_cell::{ConstStaticCell, StaticCell};
use swim_embassy::demux::{self, Demux};
use swim_embassy::swim_protocol::{Config, Lifecycle};
use swim_embassy::{Builder, Ipv4Endpoint, Resources, Swim};

use console::println;
use device_id::DeviceId;
use saved_epoch::SavedEpoch;

const NETWORK: &str = "my-network";
const PASSWORD: &str = "my-password";
/// The address of any cluster member, such as a server or another microcontroller.
const SEED: Ipv4Endpoint = Ipv4Endpoint::new(Ipv4Address::new(192, 168, 1, 10), 7946);
/// The name of the cluster, which all members must share.
const LABEL: &str = "boards";
/// The start of this member's name. The rest comes from the chip's unique ID.
const NAME_PREFIX: &str = "pico";
const FLASH_LEN: usize = 2 * 1024 * 1024;
/// The offset of the last flash sector, which holds the epoch. `memory.x` keeps it free.
const EPOCH_SECTOR: u32 = (FLASH_LEN - flash::ERASE_SIZE) as u32;
/// How long to wait for the access point, and then for an IP address, before trying again.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to go without a peer before reconnecting to the access point. cyw43 0.7 can keep
/// reporting the link as up after the access point has dropped the board.
const NO_PEER_TIMEOUT: Duration = Duration::from_secs(60);
/// The pin of the Wi-Fi chip that drives the LED.
const LED_PIN: u8 = 0;
const FAST_BLINK: Duration = Duration::from_millis(100);
const SLOW_BLINK: Duration = Duration::from_millis(500);
/// How long this member may be unreachable before it is declared dead. Wi-Fi can drop out for
/// longer than the default allows.
const PAUSE_TOLERANCE: core::time::Duration = core::time::Duration::from_secs(7);

/// Memory for 32 members (including this one), each with up to 32 bytes of name and tags.
static MEMBERS: ConstStaticCell<Resources<32, 32>> = ConstStaticCell::new(Resources::new());
/// The default ARP cache has 64 entries. Keep it twice as large as the member table.
static BUFFERS: ConstStaticCell<demux::Buffers> = ConstStaticCell::new(demux::Buffers::new());

type Device = Demux<'static, cyw43::NetDriver<'static>>;
type SerialPort = UartTx<'static, uart::Blocking>;
type Storage = Flash<'static, FLASH, flash::Blocking, FLASH_LEN>;
type Radio = cyw43::SpiBus<Output<'static>, PioSpi<'static, PIO0, 0>>;

bind_interrupts!(struct Interrupts {
    PIO0_IRQ_0 => pio::InterruptHandler<PIO0>;
    DMA_IRQ_0 => dma::InterruptHandler<DMA_CH0>;
});

#[embassy_executor::main(executor = "embassy_rp::executor::Executor", entry = "cortex_m_rt::entry")]
async fn main(spawner: Spawner) {
    let chip = embassy_rp::init(Default::default());
    console::init(SerialPort::new_blocking(chip.UART0, chip.PIN_0, Default::default()));
    let mut storage = Storage::new_blocking(chip.FLASH);
    // The RP2040 has no unique ID, but its flash chip has.
    let mut unique_id = [0; 8];
    storage.blocking_unique_id(&mut unique_id).expect("a call on the first core");
    let device_id = DeviceId::from_unique_id(&unique_id);
    println!("saving the epoch");
    let mut saved_epoch = SavedEpoch::load(storage, EPOCH_SECTOR);
    let epoch = saved_epoch.start_run();

    println!("starting the radio");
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
    let mut nvram =
        Aligned::<A4, _>(*include_bytes!(concat!(env!("OUT_DIR"), "/nvram_rp2040.bin")));
    set_fallback_mac(&mut *nvram, device_id);
    static RADIO: StaticCell<cyw43::State> = StaticCell::new();
    let state = RADIO.init(cyw43::State::new());
    let (device, mut control, runner) = cyw43::new(state, power, spi, firmware, &nvram).await;
    spawner.spawn(run_wifi_driver(runner).expect("it runs once"));
    control.init(include_bytes!(concat!(env!("OUT_DIR"), "/43439A0_clm.bin"))).await;
    control.set_power_management(PowerManagementMode::Performance).await;

    let (device, socket) = demux::attach(device, BUFFERS.take()).expect("an Ethernet-like link");
    // One socket for DHCP. SWIM does not use a socket from the network stack.
    static SOCKETS: StaticCell<StackResources<1>> = StaticCell::new();
    let sockets = SOCKETS.init(StackResources::new());
    let (stack, runner) = embassy_net::new(device, dhcp::config(), sockets, RoscRng.next_u64());
    spawner.spawn(run_network_stack(runner).expect("it runs once"));
    connect_wifi(&mut control, stack).await;

    let socket = socket.bind(stack, 7946);
    let secret = u128::from(RoscRng.next_u64()) << 64 | u128::from(RoscRng.next_u64());
    let config = const { Config::lan().with_pause_tolerance(PAUSE_TOLERANCE).validate() };
    let config = config.expect("a valid tolerance");
    let name = device_id.name(NAME_PREFIX);
    let builder = Builder::new(&name, epoch, secret).label(LABEL).config(&config);
    let (swim, runner) = builder.start(MEMBERS.take(), socket).await.expect("valid settings");
    if let Some(address) = swim.local().address {
        println!("{name} has address {address}, joining {SEED}");
    }
    spawner.spawn(run_swim_node(runner).expect("it runs once"));
    let timer = Watchdog::new(chip.WATCHDOG);
    spawner.spawn(feed_watchdog(swim, timer).expect("it runs once"));
    spawner.spawn(save_epochs(swim, saved_epoch).expect("it runs once"));
    spawner.spawn(leave_on_press(swim, chip.BOOTSEL).expect("it runs once"));
    swim.add_seed(SEED).expect("a valid seed");
    spawner.spawn(maintain_wifi_connection(control, stack, swim).expect("it runs once"));
    // Replace this call with your application.
    output::print_events(swim).await
}

/// Replaces the MAC address in the radio's settings. A radio normally has an address of its own,
/// but the few that lack one would otherwise all use the same.
fn set_fallback_mac(nvram: &mut [u8], device_id: DeviceId) {
    const SETTING: &[u8] = b"macaddr=";
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let Some(start) = nvram.windows(SETTING.len()).position(|text| text == SETTING) else { return };
    // Each byte takes two digits and a separator.
    for (text, byte) in nvram[start + SETTING.len()..].chunks_exact_mut(3).zip(device_id.0) {
        text[0] = DIGITS[usize::from(byte >> 4)];
        text[1] = DIGITS[usize::from(byte & 0xf)];
    }
}

/// Reconnects whenever the connection seems lost. SWIM resumes automatically, even if DHCP assigns
/// a different address.
#[embassy_executor::task]
async fn maintain_wifi_connection(
    mut control: cyw43::Control<'static>,
    stack: Stack<'static>,
    swim: Swim<'static, 32, 32>,
) -> ! {
    loop {
        monitor_connection(&mut control, stack, swim).await;
        // cyw43 panics if `join` is called while the chip is still associated.
        control.leave().await;
        connect_wifi(&mut control, stack).await;
    }
}

/// Shows on the LED whether the board has a peer. Returns when it is time to reconnect.
async fn monitor_connection(
    control: &mut cyw43::Control<'_>,
    stack: Stack<'_>,
    swim: Swim<'_, 32, 32>,
) {
    let mut deadline = Instant::now() + NO_PEER_TIMEOUT;
    let mut is_led_on = false;
    // The stack drops its DHCP configuration when the link goes down or the lease expires.
    while stack.is_config_up() {
        // An isolated node keeps listing its peers for a while, although none of them responds.
        let has_peer = swim.live_count() > 1 && !swim.is_isolated();
        if swim.lifecycle() == Lifecycle::Left {
            // A board that has left expects no peers, so the deadline does not apply.
            is_led_on = false;
        } else if has_peer {
            is_led_on = true;
            deadline = Instant::now() + NO_PEER_TIMEOUT;
        } else if Instant::now() < deadline {
            is_led_on = !is_led_on;
        } else {
            println!("no peer for {} s", NO_PEER_TIMEOUT.as_secs());
            return;
        }
        control.gpio_set(LED_PIN, is_led_on).await;
        Timer::after(SLOW_BLINK).await;
    }
    println!("disconnected from {NETWORK}");
}

/// Joins the access point and waits for an IP address, retrying until both succeed. The chip must
/// not be associated.
async fn connect_wifi(control: &mut cyw43::Control<'_>, stack: Stack<'_>) {
    loop {
        println!("connecting to {NETWORK}");
        // The LED cannot blink during the attempt, because `join` borrows `control`.
        blink_three_times(control).await;
        let join = control.join(NETWORK, JoinOptions::new(PASSWORD.as_bytes()));
        match with_timeout(CONNECT_TIMEOUT, join).await {
            Ok(Ok(())) => {
                println!("waiting for DHCP");
                if with_timeout(CONNECT_TIMEOUT, stack.wait_config_up()).await.is_ok() {
                    println!("connected to {NETWORK}");
                    return;
                }
                println!("DHCP timed out");
            }
            Ok(Err(error)) => println!("cannot connect to {NETWORK}: {error:?}"),
            Err(_) => println!("cannot connect to {NETWORK}: timed out"),
        }
        // A failed attempt can leave the chip associated.
        control.leave().await;
    }
}

async fn blink_three_times(control: &mut cyw43::Control<'_>) {
    for is_led_on in [false, true, false, true, false, true, false] {
        control.gpio_set(LED_PIN, is_led_on).await;
        Timer::after(FAST_BLINK).await;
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

#[embassy_executor::task]
async fn feed_watchdog(swim: Swim<'static, 32, 32>, mut timer: Watchdog) {
    timer.start(watchdog::TIMEOUT);
    watchdog::guard(swim, || timer.feed(watchdog::TIMEOUT)).await;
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
    output::print_leave_result(swim.leave().await);
}
