//! A minimal binary for measuring the code size of `swim-core`. It is linked but never run. It
//! calls every `Node` method with arguments that are opaque to the optimizer.

#![no_std]
#![no_main]

use core::hint::black_box;
use core::panic::PanicInfo;
use core::time::Duration;

// Provides the `critical-section` implementation.
use cortex_m as _;
use static_cell::StaticCell;
use swim_protocol::driver::{Setup, ValidatedConfig};
use swim_protocol::error::InitError;
use swim_protocol::storage::Fixed;
use swim_protocol::unstable::NodeExt;
use swim_protocol::{Config, Identity, Instant, Node, NodeId};

type SmallNode = Node<u16, Fixed<32, 0>>;

const MAX_DATAGRAM_LEN: usize = 114;

const SETTINGS: ValidatedConfig = match Config::radio().validate() {
    Ok(settings) => settings,
    Err(_) => panic!("invalid configuration"),
};

#[cortex_m_rt::entry]
fn main() -> ! {
    static NODE: StaticCell<SmallNode> = StaticCell::new();
    if let Ok(setup) = setup() {
        let node = NODE.init_with(|| setup.start(black_box(1), now()));
        loop {
            call_input_methods(node);
            call_poll_methods(node);
            call_command_methods(node);
            call_key_methods(node);
            call_getters(node);
        }
    }
    loop {
        cortex_m::asm::wfi();
    }
}

/// Prepares the node. The configuration is validated at compile time but hidden from the optimizer,
/// so that no failure detector code is optimized away.
#[inline(never)]
fn setup() -> Result<Setup<'static, u16, Fixed<32, 0>>, InitError> {
    Setup::new(Identity::new(opaque_id(), opaque_address()), black_box(SETTINGS), Fixed::new())
}

fn call_input_methods(node: &mut SmallNode) {
    let mut datagram = black_box([0; MAX_DATAGRAM_LEN]);
    match black_box(0) {
        0 => drop(black_box(node.handle_datagram(opaque_address(), &mut datagram, now()))),
        1 => node.handle_timeout(now()),
        _ => _ = node.handle_port_unreachable(opaque_address(), None, now()),
    }
}

fn call_poll_methods(node: &mut SmallNode) {
    let mut buffer = [0; MAX_DATAGRAM_LEN];
    black_box(node.poll_transmit(now(), &mut buffer));
    black_box(&buffer);
    black_box(node.poll_event());
    black_box(node.poll_timeout());
}

fn call_command_methods(node: &mut SmallNode) {
    match black_box(0) {
        0 => drop(black_box(node.add_seed(opaque_address(), now()))),
        1 => drop(black_box(node.remove_seed(opaque_address()))),
        2 => node.leave(now()),
        3 => node.rejoin(now()),
        4 => drop(black_box(node.set_metadata(black_box(&[]), now()))),
        5 => drop(black_box(node.set_address(opaque_address(), now()))),
        6 => drop(black_box(node.sleep(black_box(Duration::ZERO), now()))),
        7 => node.wake(now()),
        _ => drop(black_box(node.add_saved_peer(opaque_id(), opaque_address(), now()))),
    }
}

/// Calls the key management methods with keys that are opaque to the optimizer.
#[cfg(feature = "crypto")]
fn call_key_methods(node: &mut SmallNode) {
    use swim_protocol::encryption::{EncryptionMode, Key, KeyRing, NonceParams};

    let key = || Key::new(black_box([1; 32]));
    let nonces = NonceParams { salt: black_box(1), seconds: black_box(0) };
    let mode = black_box(EncryptionMode::Require);
    let mut keys = KeyRing::new(key());
    _ = black_box((keys.add(key()), keys.use_key(key().id()), keys.remove(key().id())));
    _ = black_box(node.set_keys(keys, mode, nonces, now()));
}

#[cfg(not(feature = "crypto"))]
fn call_key_methods(_: &mut SmallNode) {}

fn call_getters(node: &SmallNode) {
    black_box(node.local());
    black_box(node.member(opaque_id()));
    node.members_after(black_box(None)).for_each(|member| _ = black_box(member));
    node.snapshot().for_each(|record| _ = black_box(record));
    black_box((node.live_count(), node.lifecycle(), node.health_score()));
    black_box(node.congestion_backoff());
    black_box((node.is_alone(), node.has_partial_view(), node.is_isolated(), node.stats()));
}

fn opaque_id() -> NodeId {
    NodeId::new(black_box(1))
}

fn opaque_address() -> u16 {
    black_box(1)
}

fn now() -> Instant {
    Instant::from_micros(black_box(0))
}

#[panic_handler]
fn panic(_info: &PanicInfo<'_>) -> ! {
    loop {}
}
