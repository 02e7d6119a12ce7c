//! Boards in QEMU, servers in this process, and the network between them.

pub mod board;
pub mod cluster;
pub mod firmware;
pub mod footprint;
pub mod frame;
pub mod gaps;
pub mod lan;
pub mod server;
pub mod watchdog;
