//! The node type that most tests use, compiled once and with optimizations.
//!
//! `Node` is generic, so every test binary would otherwise compile the whole protocol again, which
//! takes a long time with optimizations and produces slow code without them. The compiler only
//! reuses a dependency's instance of a generic function if that function is never inlined, so the
//! `internals` feature marks the input and output methods of `Node` accordingly.

#![no_std]
#![forbid(unsafe_code)]

use swim_protocol::storage::Growable;
use swim_protocol::{Instant, Node};

/// A node with numeric addresses and a heap-allocated member table.
pub type TestNode = Node<u16, Growable>;

/// Forces the compiler to instantiate the input and output methods of [`TestNode`] in this library.
/// This function is never called.
pub fn instantiate(node: &mut TestNode, now: Instant, buffer: &mut [u8]) {
    let _ = node.handle_datagram(0, buffer, now);
    node.handle_timeout(now);
    let _ = node.poll_transmit(now, buffer);
    let _ = node.poll_event();
    let _ = node.poll_timeout();
}
