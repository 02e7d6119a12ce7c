//! The path of a packet: receiving, dispatching, queueing and encoding.

pub(super) mod dispatch;
pub(crate) mod outbox;
pub(super) mod receive;
pub(super) mod record_size;
pub(super) mod transmit;
