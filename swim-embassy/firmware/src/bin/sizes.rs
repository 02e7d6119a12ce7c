//! Prints how many bytes of RAM a member needs on this target, then exits.

#![no_std]
#![no_main]

use core::panic::PanicInfo;

// Provides the `critical-section` implementation.
use cortex_m as _;
use cortex_m_semihosting::debug::{self, EXIT_FAILURE, EXIT_SUCCESS};
use cortex_m_semihosting::hprintln;
use swim_embassy::{Ipv4Endpoint, Resources, demux};
use swim_protocol::Node;
use swim_protocol::storage::Fixed;

#[cortex_m_rt::entry]
fn main() -> ! {
    hprintln!("members metadata  IPv4 node   u16 node  all, 1400   all, 127");
    print_sizes::<8, 0>();
    print_sizes::<32, 0>();
    print_sizes::<128, 0>();
    print_sizes::<8, 16>();
    print_sizes::<32, 16>();
    print_sizes::<128, 16>();
    loop {
        debug::exit(EXIT_SUCCESS);
    }
}

/// Prints four sizes: a node, a node with two-byte addresses, and a member's complete memory
/// with 1400-byte and with 127-byte datagram buffers.
fn print_sizes<const MEMBERS: usize, const METADATA: usize>() {
    let node = size_of::<Node<Ipv4Endpoint, Fixed<MEMBERS, METADATA>>>();
    let radio = size_of::<Node<u16, Fixed<MEMBERS, METADATA>>>();
    let member = size_of::<Resources<MEMBERS, METADATA, 1_400>>()
        + size_of::<demux::Buffers<MEMBERS, 1_400>>();
    let small =
        size_of::<Resources<MEMBERS, METADATA, 127>>() + size_of::<demux::Buffers<MEMBERS, 127>>();
    hprintln!("{MEMBERS:7} {METADATA:8} {node:10} {radio:10} {member:10} {small:10}");
}

#[panic_handler]
fn panic(_info: &PanicInfo<'_>) -> ! {
    loop {
        debug::exit(EXIT_FAILURE);
    }
}
