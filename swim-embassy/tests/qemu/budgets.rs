//! Checks that the encrypted firmware does not grow unnoticed.

use std::net::SocketAddrV4;

use swim_embassy::swim_protocol::encryption::{Key, KeyRing};
use swim_tokio::Swim;
use tokio::runtime::Runtime;

use crate::emulator::{firmware, footprint};

/// The limits, in bytes.
const MAX_FLASH: usize = 136 * 1_024;
const MAX_STATIC_RAM: usize = 16_000;
const MAX_STACK: usize = 4_000;

/// The key and the subnet in `firmware/examples/member.rs`.
const KEY: [u8; 32] = [7; 32];
const SUBNET: u8 = 200;

#[test]
#[ignore = "builds and runs a firmware: .ci/run boards"]
fn firmwares_fit_their_budgets() {
    let image = firmware::smallest_image("member", "crypto");
    let used = footprint::measure(&image, SUBNET, start_encrypted_member, |_| {});
    println!("the encrypted firmware, in bytes: {used:?}");
    assert!(used.flash <= MAX_FLASH, "too much flash");
    assert!(used.static_ram <= MAX_STATIC_RAM, "too much static RAM");
    assert!(used.stack <= MAX_STACK, "too much stack");
}

fn start_encrypted_member(runtime: &Runtime, name: &str, address: SocketAddrV4) -> Swim {
    let keys = KeyRing::new(Key::new(KEY));
    let builder = Swim::builder(name).label(firmware::LABEL).bind(address).keys(keys);
    runtime.block_on(builder.start()).expect("an address that was free")
}
