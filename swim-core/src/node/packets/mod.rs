//! The path of a packet: receiving, dispatching, queueing and encoding.

pub(crate) mod amplification;
pub(crate) mod dispatch;
mod frames;
pub(crate) mod inbound;
pub(crate) mod key_hints;
#[cfg(feature = "crypto")]
pub(crate) mod keys;
pub(crate) mod outbox;
pub(crate) mod receive;
pub(crate) mod record_size;
#[cfg(feature = "alloc")]
pub(crate) mod role;
pub(crate) mod stale_time;
pub(crate) mod transmit;
