//! Prints the RAM that a member needs on this target, in bytes, and exits.

#![no_std]
#![no_main]

use core::panic::PanicInfo;

// Provides critical sections.
use cortex_m as _;
use cortex_m_semihosting::debug::{self, EXIT_FAILURE, EXIT_SUCCESS};
use cortex_m_semihosting::hprintln;
use swim_embassy::{Board, Endpoint, Profile, Resources};
use swim_protocol::Node;
use swim_protocol::storage::Fixed;

#[cortex_m_rt::entry]
fn main() -> ! {
    print::<8, 0>();
    print::<32, 0>();
    print::<128, 0>();
    print::<8, 16>();
    print::<32, 16>();
    print::<128, 16>();
    print_messages::<Board<8, 48, 64>>("8 48 64");
    print_messages::<Board<16, 72, 256>>("16 72 256");
    print_messages::<Board<32, 264, 512>>("32 264 512");
    loop {
        debug::exit(EXIT_SUCCESS);
    }
}

/// Prints the size of a node, of a node with addresses of two bytes, and of all resources of a
/// member, with buffers for datagrams of 1 400 bytes and of 127.
fn print<const MEMBERS: usize, const METADATA: usize>() {
    let node = size_of::<Node<Endpoint, Fixed<MEMBERS, METADATA>>>();
    let radio = size_of::<Node<u16, Fixed<MEMBERS, METADATA>>>();
    let member = size_of::<Resources<MEMBERS, METADATA, 1_400>>();
    let small = size_of::<Resources<MEMBERS, METADATA, 127>>();
    hprintln!("{MEMBERS} {METADATA} {node} {radio} {member} {small}");
}

/// Prints what messages add to the resources of a member.
fn print_messages<M: Profile>(parameters: &str) {
    let member = size_of::<Resources<32, 16, 1_400, M>>();
    let without = size_of::<Resources<32, 16, 1_400>>();
    hprintln!("messages {parameters} {}", member - without);
}

#[panic_handler]
fn panic(_info: &PanicInfo<'_>) -> ! {
    loop {
        debug::exit(EXIT_FAILURE);
    }
}
