//! Joins an ESP32-C3 to a cluster over Wi-Fi and prints cluster events on the serial port. See
//! README.md for instructions.

#![no_std]
#![no_main]

#[path = "../../shared/button.rs"]
mod button;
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
use embassy_time::{Duration, Timer};
use esp_hal::clock::CpuClock;
use esp_hal::efuse;
use esp_hal::gpio::{Input, InputConfig, Pull};
use esp_hal::peripherals::TIMG1;
use esp_hal::rng::Rng;
use esp_hal::timer::timg::{MwdtStage, TimerGroup, Wdt};
use esp_println::println;
use esp_radio::wifi::sta::StationConfig;
use esp_radio::wifi::{self, AuthenticationMethodConfig, Interface, WifiController};
use esp_storage::FlashStorage;
use static_cell::{ConstStaticCell, StaticCell};
use swim_embassy::demux::{self, Demux};
use swim_embassy::swim_protocol::Config;
use swim_embassy::swim_protocol::encryption::{EncryptionMode, KeyRing, NonceParams};
use swim_embassy::{Builder, Ipv4Endpoint, Resources, Swim};

use device_id::DeviceId;
use saved_epoch::SavedEpoch;

const NETWORK: &str = "my-network";
const PASSWORD: &str = "my-password";
/// The address of any cluster member, such as a server or another microcontroller.
const SEED: Ipv4Endpoint = Ipv4Endpoint::new(Ipv4Address::new(192, 168, 1, 10), 7946);
/// The name of the cluster, which all members must share.
const LABEL: &str = "boards";
/// The start of this member's name. The rest comes from the chip's unique ID.
const NAME_PREFIX: &str = "esp32";
/// The offset of the flash sector that holds the epoch. It is the first one of the `nvs` partition
/// in the default partition table, which this firmware does not use otherwise.
const EPOCH_SECTOR: u32 = 0x9000;
/// The contents of the cluster's key file. If unset, packets are not encrypted.
const KEYS: Option<&str> = option_env!("SWIM_KEYS");
/// The delay between attempts to connect to the access point.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// How long this member may be unreachable before it is declared dead. Wi-Fi can drop out for
/// longer than the default allows.
const PAUSE_TOLERANCE: core::time::Duration = core::time::Duration::from_secs(7);

/// Memory for 32 members (including this one), each with up to 32 bytes of name and tags.
static MEMBERS: ConstStaticCell<Resources<32, 32>> = ConstStaticCell::new(Resources::new());
/// The default ARP cache has 64 entries. Keep it twice as large as the member table.
static BUFFERS: ConstStaticCell<demux::Buffers> = ConstStaticCell::new(demux::Buffers::new());

// The bootloader only starts an image that has this descriptor.
esp_bootloader_esp_idf::esp_app_desc!();

#[esp_rtos::main]
async fn main(spawner: Spawner) {
    let chip = esp_hal::init(esp_hal::Config::default().with_cpu_clock(CpuClock::max()));
    println!("saving the epoch");
    let mut saved_epoch = SavedEpoch::load(FlashStorage::new(chip.FLASH), EPOCH_SECTOR);
    let epoch = saved_epoch.start_run();
    // The Wi-Fi driver needs a heap and a scheduler; SWIM needs neither. The first heap region
    // reclaims the bootloader's RAM.
    esp_alloc::heap_allocator!(#[esp_hal::ram(reclaimed)] size: 64 * 1024);
    esp_alloc::heap_allocator!(size: 36 * 1024);
    esp_rtos::start(TimerGroup::new(chip.TIMG0).timer0, chip.FROM_CPU_INTR0);

    println!("starting the radio");
    let password = PASSWORD.try_into().expect("a valid password");
    let station = StationConfig::default()
        .with_ssid(NETWORK.try_into().expect("a valid network name"))
        .with_authentication(AuthenticationMethodConfig::Wpa2Personal(password));
    let mut radio = WifiController::new(chip.WIFI, Default::default()).expect("a working radio");
    radio.set_config(&wifi::Config::Station(station)).expect("valid Wi-Fi settings");
    spawner.spawn(maintain_wifi_connection(radio).expect("it runs once"));

    let (device, socket) =
        demux::attach(Interface::station(), BUFFERS.take()).expect("an Ethernet-like link");
    // One socket for DHCP. SWIM does not use a socket from the network stack.
    static SOCKETS: StaticCell<StackResources<1>> = StaticCell::new();
    let sockets = SOCKETS.init(StackResources::new());
    let (stack, runner) = embassy_net::new(device, dhcp::config(), sockets, hardware_random_u64());
    spawner.spawn(run_network_stack(runner).expect("it runs once"));
    stack.wait_link_up().await;
    println!("waiting for DHCP");

    let socket = socket.bind(stack, 7946);
    let secret = u128::from(hardware_random_u64()) << 64 | u128::from(hardware_random_u64());
    let config = const { Config::lan().with_pause_tolerance(PAUSE_TOLERANCE).validate() };
    let config = config.expect("a valid tolerance");
    // The chip's unique ID is the MAC address in its fuses, which the radio uses too.
    let device_id = DeviceId(efuse::base_mac_address().as_bytes().try_into().expect("six bytes"));
    let name = device_id.name(NAME_PREFIX);
    let builder = Builder::new(&name, epoch, secret).label(LABEL).config(&config);
    let (swim, runner) = builder.start(MEMBERS.take(), socket).await.expect("valid settings");
    if let Some(address) = swim.local().address {
        println!("{name} has address {address}, joining {SEED}");
    }
    if let Some(text) = KEYS {
        let keys = KeyRing::from_text(text).expect("one Base64 key per line");
        // This device has no wall clock, so it adopts the time of the other members.
        let nonces = NonceParams { salt: hardware_random_u64(), seconds: 0 };
        swim.set_keys(keys, EncryptionMode::Require, nonces).expect("short metadata");
    }
    spawner.spawn(run_swim_node(runner).expect("it runs once"));
    let timer = TimerGroup::new(chip.TIMG1).wdt;
    spawner.spawn(feed_watchdog(swim, timer).expect("it runs once"));
    spawner.spawn(save_epochs(swim, saved_epoch).expect("it runs once"));
    let pin = Input::new(chip.GPIO9, InputConfig::default().with_pull(Pull::Up));
    spawner.spawn(leave_on_press(swim, pin).expect("it runs once"));
    swim.add_seed(SEED).expect("a valid seed");
    // Replace this call with your application.
    output::print_events(swim).await
}

/// Returns a hardware random number. Call this only while the radio is on, because the generator is
/// only pseudo-random without RF noise.
fn hardware_random_u64() -> u64 {
    let mut bytes = [0; 8];
    Rng::new().read(&mut bytes);
    u64::from_le_bytes(bytes)
}

/// Connects to the access point, and reconnects whenever the connection is lost. DHCP and SWIM
/// resume automatically once the link is back up.
#[embassy_executor::task]
async fn maintain_wifi_connection(mut radio: WifiController<'static>) -> ! {
    loop {
        println!("connecting to {NETWORK}");
        match radio.connect_async().await {
            Ok(_) => {
                println!("connected to {NETWORK}");
                // An error means that the connection is already gone.
                let _ = radio.wait_for_disconnect_async().await;
                println!("disconnected from {NETWORK}");
            }
            Err(error) => println!("cannot connect to {NETWORK}: {error:?}"),
        }
        Timer::after(RECONNECT_DELAY).await;
    }
}

#[embassy_executor::task]
async fn run_network_stack(
    mut runner: embassy_net::Runner<'static, Demux<'static, Interface>>,
) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn run_swim_node(runner: swim_embassy::Runner<'static, demux::Socket<'static>, 32, 32>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn feed_watchdog(swim: Swim<'static, 32, 32>, mut timer: Wdt<TIMG1<'static>>) {
    let timeout = esp_hal::time::Duration::from_secs(watchdog::TIMEOUT.as_secs());
    timer.set_timeout(MwdtStage::Stage0, timeout);
    timer.enable();
    watchdog::guard(swim, || timer.feed()).await;
}

/// Saves the epoch whenever the node has had to take a greater one.
#[embassy_executor::task]
async fn save_epochs(
    swim: Swim<'static, 32, 32>,
    mut saved: SavedEpoch<FlashStorage<'static>>,
) -> ! {
    loop {
        saved.save(swim.wait_epoch_above(saved.epoch()).await);
    }
}

/// Leaves the cluster when the BOOT button is pressed. The board joins again after a reset.
#[embassy_executor::task]
async fn leave_on_press(swim: Swim<'static, 32, 32>, pin: Input<'static>) {
    button::wait_for_press(|| pin.is_low()).await;
    output::print_leave_result(swim.leave().await);
}

#[panic_handler]
fn restart_on_panic(info: &core::panic::PanicInfo<'_>) -> ! {
    println!("{info}");
    esp_hal::system::software_reset()
}
