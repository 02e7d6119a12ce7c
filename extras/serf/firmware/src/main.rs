//! This board as a member of a cluster of HashiCorp Serf. It takes the arguments `ip`, `port`,
//! `name`, `join` and `exit-after` of the firmware of `swim-embassy`, whose drivers it uses, and
//! leaves after that time.

#![no_std]
#![no_main]

#[path = "../../../../swim-embassy/firmware/src/arguments.rs"]
mod arguments;
#[path = "../../../../swim-embassy/firmware/src/board.rs"]
mod board;
#[path = "../../../../swim-embassy/firmware/src/lan9118.rs"]
mod lan9118;
#[path = "../../../../swim-embassy/firmware/src/register.rs"]
mod register;
#[path = "../../../../swim-embassy/firmware/src/semihosting.rs"]
mod semihosting;
#[path = "../../../../swim-embassy/firmware/src/time_driver.rs"]
mod time_driver;
#[allow(dead_code, reason = "this program reads no lines")]
#[path = "../../../../swim-embassy/firmware/src/uart.rs"]
mod uart;

use core::net::SocketAddr;
use core::panic::PanicInfo;

use embassy_executor::Spawner;
use embassy_futures::select::{Either, select};
use embassy_net::udp::{PacketMetadata, UdpSocket};
use embassy_net::{Ipv4Cidr, Stack, StackResources, StaticConfigV4};
use embassy_time::{Instant, Timer};
use static_cell::ConstStaticCell;
use swim_serf::{Beacon, BeaconSettings};

use arguments::Arguments;
use lan9118::Lan9118;
use semihosting::{COMMAND_LINE_LEN_MAX, exit};
use uart::say;

const PACKET_LEN_MAX: usize = 1_400;

#[cortex_m_rt::entry]
fn main() -> ! {
    static NETWORK: ConstStaticCell<Lan9118> = ConstStaticCell::new(Lan9118::new());
    let network = NETWORK.take();
    network.start();
    let spawner = board::start();
    spawner.spawn(run(network).expect("it runs once"));
    loop {
        cortex_m::asm::wfi();
    }
}

#[embassy_executor::task]
async fn run(network: &'static mut Lan9118) {
    static LINE: ConstStaticCell<[u8; COMMAND_LINE_LEN_MAX]> =
        ConstStaticCell::new([0; COMMAND_LINE_LEN_MAX]);
    static RESOURCES: ConstStaticCell<StackResources<1>> =
        ConstStaticCell::new(StackResources::new());
    let arguments = match Arguments::parse(semihosting::command_line(LINE.take())) {
        Ok(arguments) => arguments,
        Err(word) => panic!("invalid argument: {word}"),
    };
    let address = Ipv4Cidr::new(arguments.ip, arguments.prefix);
    let address = StaticConfigV4 { address, gateway: None, dns_servers: Default::default() };
    let config = embassy_net::Config::ipv4_static(address);
    let (stack, runner) = embassy_net::new(network, config, RESOURCES.take(), random());
    // SAFETY: this is a task of embassy's executor.
    let spawner = unsafe { Spawner::for_current_executor() }.await;
    spawner.spawn(run_stack(runner).expect("it runs once"));
    serve(stack, &arguments).await;
    exit(0)
}

/// Runs the beacon until it has left.
async fn serve(stack: Stack<'static>, arguments: &Arguments) {
    static ROOM: ConstStaticCell<[[u8; 2 * PACKET_LEN_MAX]; 2]> =
        ConstStaticCell::new([[0; 2 * PACKET_LEN_MAX]; 2]);
    static BUFFER: ConstStaticCell<[u8; PACKET_LEN_MAX]> =
        ConstStaticCell::new([0; PACKET_LEN_MAX]);
    let (buffer, [received, sent]) = (BUFFER.take(), ROOM.take());
    let mut metadata = [[PacketMetadata::EMPTY; 4]; 2];
    let [received_metadata, sent_metadata] = &mut metadata;
    let mut socket = UdpSocket::new(stack, received_metadata, received, sent_metadata, sent);
    socket.bind(arguments.port).expect("the port is free");
    let seeds = arguments.seeds.iter().map(|seed| SocketAddr::new(seed.ip().into(), seed.port()));
    let seeds: heapless::Vec<_, 4> = seeds.collect();
    let settings = BeaconSettings {
        name: arguments.name.unwrap_or("board"),
        address: SocketAddr::new(arguments.ip.into(), arguments.port),
        tags: &[("role", "sensor")],
        seeds: &seeds,
        label: "",
        keys: &[],
    };
    let mut beacon = Beacon::new(settings, random(), 0, now()).expect("the settings are short");
    say!("started name={}", settings.name);
    let end = arguments.exit_after.map(|time| Instant::now() + time);
    while !beacon.has_left() {
        if end.is_some_and(|end| Instant::now() >= end) {
            beacon.leave(now());
        }
        while let Some(transmit) = beacon.poll_transmit(buffer) {
            if let SocketAddr::V4(to) = transmit.to {
                // A packet that cannot be sent is like a lost one.
                let _ = socket.send_to(&buffer[..transmit.len], to).await;
            }
        }
        let deadline = Instant::from_micros(beacon.poll_timeout().as_micros());
        let deadline =
            end.filter(|end| *end > Instant::now()).map_or(deadline, |end| end.min(deadline));
        match select(socket.recv_from(buffer), Timer::at(deadline)).await {
            Either::First(Ok((len, from))) => {
                let from = SocketAddr::new(from.endpoint.addr.into(), from.endpoint.port);
                if let Err(error) = beacon.handle_datagram(from, &mut buffer[..len], now()) {
                    say!("rejected reason={error}");
                }
            }
            Either::First(Err(_)) => {}
            Either::Second(()) => beacon.handle_timeout(now()),
        }
    }
    say!("left");
}

fn now() -> swim_protocol::Instant {
    swim_protocol::Instant::from_micros(Instant::now().as_micros())
}

/// Different at each start. On a real board, use its random number generator.
fn random() -> u64 {
    u64::from(semihosting::time()) << 32 ^ Instant::now().as_ticks()
}

#[embassy_executor::task]
async fn run_stack(mut runner: embassy_net::Runner<'static, &'static mut Lan9118>) {
    runner.run().await
}

#[panic_handler]
fn panic(info: &PanicInfo<'_>) -> ! {
    say!("panic {info}");
    exit(102)
}
