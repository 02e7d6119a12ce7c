//! Drivers for the `mps2-an385`, and a serial console for a cluster member that runs on it.

#![no_std]

mod arguments;
pub mod board;
pub mod console;
pub mod exit;
pub mod lan9118;
mod register;
mod semihosting;
pub mod stack_usage;
pub mod startup;
mod status_output;
mod time_driver;
pub mod uart;
