//! The node that most tests use, compiled once and with optimisation.
//!
//! `Node` is generic, so each program would compile all of the protocol again: slowly if it is
//! optimised, and to slow code if it is not. The compiler takes a generic function from a
//! dependency only if that function is never inlined. The feature `internals` marks the inputs and
//! outputs of `Node` in this way.

#![no_std]
#![forbid(unsafe_code)]

use swim_protocol::storage::Growable;
use swim_protocol::{Instant, Node};

/// A node whose addresses are numbers, with a table on the heap.
pub type TestNode = Node<u16, Growable>;

/// Makes the compiler put the inputs and outputs of [`TestNode`] into this library. It is not
/// called.
pub fn instantiate(node: &mut TestNode, now: Instant, buffer: &mut [u8]) {
    let _ = node.handle_datagram(0, buffer, now);
    node.handle_timeout(now);
    let _ = node.poll_transmit(now, buffer);
    let _ = node.poll_event();
    let _ = node.poll_timeout();
}
