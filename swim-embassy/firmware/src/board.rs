//! Board support for the `mps2-an385`: peripheral addresses and interrupts.
//!
//! To port the firmware to another board, start with this file and see the README.

use cortex_m::Peripherals;
use cortex_m::interrupt::InterruptNumber;
use cortex_m::peripheral::NVIC;
use cortex_m_rt::exception;
use embassy_executor::{InterruptExecutor, SendSpawner};

use crate::register::Register;
use crate::{lan9118, time_driver, uart};

/// The clock frequency of the CPU and its timers.
pub const CLOCK_HZ: u32 = 25_000_000;

const UART_BASE: usize = 0x4000_4000;
const TIMER_BASE: usize = 0x4000_0000;
const FPGA_BASE: usize = 0x4002_8000;
const NETWORK_BASE: usize = 0x4020_0000;
/// The minimum size of a peripheral's address range, in bytes.
const PERIPHERAL_RANGE_LEN: usize = 0x1000;

/// The executor's interrupt priority. It is in the middle of the range so that peripheral
/// interrupts can preempt tasks (lower numbers mean higher priority).
const EXECUTOR_PRIORITY: u8 = 0x80;

static EXECUTOR: InterruptExecutor = InterruptExecutor::new();

/// The interrupts that the firmware uses. `Executor` is not wired to a peripheral; it runs the task
/// executor.
#[derive(Clone, Copy)]
#[repr(u16)]
enum Interrupt {
    UartReceived = 0,
    Timer = 8,
    Network = 13,
    Executor = 31,
}

// SAFETY: the interrupt numbers are distinct and match the board.
unsafe impl InterruptNumber for Interrupt {
    fn number(self) -> u16 {
        self as u16
    }
}

/// Starts the peripherals and the executor. Tasks run in an interrupt handler, and thread mode only
/// sleeps. Embassy's thread-mode executor is not used, because QEMU emulates its `wfe` instruction
/// as a busy wait.
pub fn start() -> SendSpawner {
    uart::start();
    time_driver::start();
    let mut nvic = Peripherals::take().expect("peripherals are taken only once").NVIC;
    // SAFETY: this firmware has no priority-based critical sections.
    unsafe { nvic.set_priority(Interrupt::Executor, EXECUTOR_PRIORITY) };
    let spawner = EXECUTOR.start(Interrupt::Executor);
    for interrupt in [Interrupt::UartReceived, Interrupt::Timer, Interrupt::Network] {
        // SAFETY: this firmware has no mask-based critical sections, and the handlers only use
        // initialized static data.
        unsafe { NVIC::unmask(interrupt) };
    }
    spawner
}

/// Returns the UART register at `offset`.
pub(crate) const fn uart_register(offset: usize) -> Register {
    // SAFETY: the CMSDK UART is at this address.
    unsafe { Register::new(UART_BASE + checked_offset(offset)) }
}

/// Returns the hardware timer's register at `offset`.
pub(crate) const fn timer_register(offset: usize) -> Register {
    // SAFETY: the CMSDK timer 0 is at this address.
    unsafe { Register::new(TIMER_BASE + checked_offset(offset)) }
}

/// Returns the register at `offset` in the board's FPGA, which provides the clock.
pub(crate) const fn fpga_register(offset: usize) -> Register {
    // SAFETY: FPGAIO is at this address.
    unsafe { Register::new(FPGA_BASE + checked_offset(offset)) }
}

/// Returns the Ethernet controller's register at `offset`.
pub(crate) const fn ethernet_register(offset: usize) -> Register {
    // SAFETY: the LAN9118 is at this address.
    unsafe { Register::new(NETWORK_BASE + checked_offset(offset)) }
}

/// Returns `offset` after asserting that it is word-aligned and within the peripheral's address
/// range. Addresses beyond that range may be ordinary memory.
const fn checked_offset(offset: usize) -> usize {
    assert!(offset < PERIPHERAL_RANGE_LEN && offset.is_multiple_of(4));
    offset
}

#[exception]
unsafe fn DefaultHandler(irqn: i16) {
    const UART_RECEIVED: i16 = Interrupt::UartReceived as i16;
    const TIMER: i16 = Interrupt::Timer as i16;
    const NETWORK: i16 = Interrupt::Network as i16;
    const EXECUTOR_IRQ: i16 = Interrupt::Executor as i16;
    match irqn {
        UART_RECEIVED => uart::on_interrupt(),
        TIMER => time_driver::on_interrupt(),
        NETWORK => lan9118::on_interrupt(),
        // SAFETY: this interrupt is only enabled by `EXECUTOR.start`, and `on_interrupt` is not
        // called anywhere else.
        EXECUTOR_IRQ => unsafe { EXECUTOR.on_interrupt() },
        other => panic!("unexpected interrupt {other}"),
    }
}
