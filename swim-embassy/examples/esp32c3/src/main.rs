//! An ESP32-C3 as a member of a cluster, over Wi-Fi. It prints the events of the cluster on its
//! serial port. README.md has the steps.

#![no_std]
#![no_main]

use embassy_executor::Spawner;
use embassy_futures::yield_now;
use embassy_net::{Ipv4Address, StackResources};
use embassy_time::{Duration, Timer};
use esp_hal::clock::CpuClock;
use esp_hal::rng::Rng;
use esp_hal::timer::timg::TimerGroup;
use esp_println::println;
use esp_radio::wifi::sta::StationConfig;
use esp_radio::wifi::{self, AuthenticationMethodConfig, Interface, WifiController};
use static_cell::{ConstStaticCell, StaticCell};
use swim_embassy::swim_protocol::{
    Config, EncryptionMode, Identity, KeyRing, NodeId, Nonces, TagsBuf,
};
use swim_embassy::{Demux, Endpoint, Options, Resources, Swim};

const NETWORK: &str = "my-network";
const PASSWORD: &str = "my-password";
/// Any member of the cluster: `swim agent` on a server, or another board.
const SEED: Endpoint = Endpoint::new(Ipv4Address::new(192, 168, 1, 10), 7946);
/// Must be unique in the cluster.
const NAME: &str = "esp32-1";
/// The contents of the cluster's key file. Without it, packets are not encrypted.
const KEYS: Option<&str> = option_env!("SWIM_KEYS");
/// The pause between two attempts to connect to the access point.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Validated at compile time, so that the firmware does not contain the checks.
const OPTIONS: Options = match Options::new(Config::lan()) {
    Ok(options) => options,
    Err(_) => panic!("invalid settings"),
};

/// 32 members, this one included, with up to 32 bytes of name and tags each.
static MEMBERS: ConstStaticCell<Resources<32, 32>> = ConstStaticCell::new(Resources::new());

// The bootloader only starts an image that has this descriptor.
esp_bootloader_esp_idf::esp_app_desc!();

#[esp_rtos::main]
async fn main(spawner: Spawner) {
    let chip = esp_hal::init(esp_hal::Config::default().with_cpu_clock(CpuClock::max()));
    // The Wi-Fi driver needs a heap and a scheduler; the member needs neither. The first region is
    // the RAM that the bootloader has used.
    esp_alloc::heap_allocator!(#[esp_hal::ram(reclaimed)] size: 64 * 1024);
    esp_alloc::heap_allocator!(size: 36 * 1024);
    esp_rtos::start(TimerGroup::new(chip.TIMG0).timer0, chip.FROM_CPU_INTR0);

    let password = PASSWORD.try_into().expect("a valid password");
    let station = StationConfig::default()
        .with_ssid(NETWORK.try_into().expect("a valid network name"))
        .with_authentication(AuthenticationMethodConfig::Wpa2Personal(password));
    let mut radio = WifiController::new(chip.WIFI, Default::default()).expect("a working radio");
    radio.set_config(&wifi::Config::Station(station)).expect("valid Wi-Fi settings");
    spawner.spawn(stay_connected(radio).expect("it runs once"));

    let (device, attachment) = swim_embassy::attach(Interface::station(), MEMBERS.take());
    // One socket for DHCP. The member needs none.
    static SOCKETS: StaticCell<StackResources<1>> = StaticCell::new();
    let sockets = SOCKETS.init(StackResources::new());
    let dhcp = embassy_net::Config::dhcpv4(Default::default());
    let (stack, runner) = embassy_net::new(device, dhcp, sockets, random());
    spawner.spawn(run_network(runner).expect("it runs once"));
    stack.wait_config_up().await;
    // Only the first address is needed here. The member announces later ones by itself.
    let address = stack.config_v4().expect("an address from DHCP").address.address();
    println!("{NAME} has address {address}, joining {SEED}");

    let tags = TagsBuf::<32>::new(NAME).expect("a short name");
    let identity = Identity::new(NodeId::from_name(NAME), Endpoint::new(address, 7946));
    let identity = Identity { metadata: tags.as_bytes(), ..identity };
    let secret = u128::from(random()) << 64 | u128::from(random());
    let (swim, runner) =
        swim_embassy::new(stack, attachment, identity, OPTIONS, secret).expect("valid settings");
    if let Some(text) = KEYS {
        let keys = KeyRing::from_text(text).expect("keys from `swim keygen`");
        // The board has no calendar time. It adopts the time of the other members.
        let nonces = Nonces { salt: random(), seconds: 0 };
        swim.set_keys(keys, EncryptionMode::Require, nonces).expect("short metadata");
    }
    spawner.spawn(run_member(runner).expect("it runs once"));
    swim.join(SEED).expect("a valid seed");
    print_events(swim).await
}

/// Call this only while the radio is on. Without its noise, the generator is pseudo-random.
fn random() -> u64 {
    let mut bytes = [0; 8];
    Rng::new().read(&mut bytes);
    u64::from_le_bytes(bytes)
}

/// The application: replace it with your own.
async fn print_events(swim: Swim<'static, 32, 32>) -> ! {
    let mut events = swim.events().expect("the first subscriber");
    loop {
        match events.next().await {
            Ok(event) => match event.member().and_then(|id| swim.member(id)) {
                Some(member) => println!("{}", event.describe(member.display_name())),
                None => println!("{event}"),
            },
            Err(lagged) => println!("{lagged}"),
        }
        // Printing blocks for some milliseconds. Let the member answer pings during a burst.
        yield_now().await;
    }
}

/// Connects to the access point, and again whenever the connection is lost. DHCP and the member
/// resume by themselves when the link is back.
#[embassy_executor::task]
async fn stay_connected(mut radio: WifiController<'static>) -> ! {
    loop {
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
async fn run_network(mut runner: embassy_net::Runner<'static, Demux<'static, Interface>>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn run_member(runner: swim_embassy::Runner<'static, 32, 32>) -> ! {
    runner.run().await
}

#[panic_handler]
fn restart(info: &core::panic::PanicInfo<'_>) -> ! {
    println!("{info}");
    esp_hal::system::software_reset()
}
