//! A UDP echo server without SWIM, which is the baseline for the sizes that `size.sh` prints. It
//! uses the same board, driver, executor and network settings as `member.rs`.

#![no_std]
#![no_main]

use core::hint::black_box;

use embassy_executor::Spawner;
use embassy_net::udp::{PacketMetadata, UdpSocket};
use embassy_net::{Ipv4Address, Ipv4Cidr, Stack, StackResources, StaticConfigV4};
use static_cell::ConstStaticCell;
use swim_firmware::board;
use swim_firmware::lan9118::Lan9118;

const ADDRESS: Ipv4Address = Ipv4Address::new(127, 0, 200, 11);
const PORT: u16 = 7;
/// The largest UDP payload that every IPv4 host must accept, in bytes.
const MAX_DATAGRAM_LEN: usize = 548;

#[cortex_m_rt::entry]
fn main() -> ! {
    static DEVICE: ConstStaticCell<Lan9118> = ConstStaticCell::new(Lan9118::new());
    let device = DEVICE.take();
    assert!(device.start(), "the network chip does not respond");
    board::start().spawn(start_network(device).expect("it runs once"));
    loop {
        cortex_m::asm::wfi();
    }
}

#[embassy_executor::task]
async fn start_network(device: &'static mut Lan9118) {
    static SOCKETS: ConstStaticCell<StackResources<1>> =
        ConstStaticCell::new(StackResources::new());
    // SAFETY: this function runs as a task on an Embassy executor.
    let spawner = unsafe { Spawner::for_current_executor() }.await;
    // The emulated board has no random number generator. Real hardware must use a random seed.
    let seed = black_box(1);

    let address = Ipv4Cidr::new(ADDRESS, 24);
    let addresses = StaticConfigV4 { address, gateway: None, dns_servers: Default::default() };
    let config = embassy_net::Config::ipv4_static(addresses);
    let (stack, runner) = embassy_net::new(device, config, SOCKETS.take(), seed);
    spawner.spawn(run_network_stack(runner).expect("it runs once"));
    spawner.spawn(echo(stack).expect("it runs once"));
}

#[embassy_executor::task]
async fn run_network_stack(mut runner: embassy_net::Runner<'static, &'static mut Lan9118>) {
    runner.run().await
}

#[embassy_executor::task]
async fn echo(stack: Stack<'static>) {
    let (mut rx_metadata, mut rx_buffer) = ([PacketMetadata::EMPTY], [0; MAX_DATAGRAM_LEN]);
    let (mut tx_metadata, mut tx_buffer) = ([PacketMetadata::EMPTY], [0; MAX_DATAGRAM_LEN]);
    let mut socket =
        UdpSocket::new(stack, &mut rx_metadata, &mut rx_buffer, &mut tx_metadata, &mut tx_buffer);
    socket.bind(PORT).expect("a valid port");
    let mut datagram = [0; MAX_DATAGRAM_LEN];
    loop {
        if let Ok((len, sender)) = socket.recv_from(&mut datagram).await {
            // An error only costs this reply.
            let _ = socket.send_to(&datagram[..len], sender).await;
        }
    }
}

#[panic_handler]
fn restart_on_panic(_: &core::panic::PanicInfo<'_>) -> ! {
    cortex_m::peripheral::SCB::sys_reset()
}
