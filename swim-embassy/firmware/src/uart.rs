//! The UART driver for the serial console.

use core::fmt::{self, Write};

use embassy_sync::blocking_mutex::raw::CriticalSectionRawMutex;
use embassy_sync::pipe::Pipe;
use heapless::String;

use crate::board::{CLOCK_HZ, uart_register};

const DATA: usize = 0x0;
const STATE: usize = 0x4;
const CONTROL: usize = 0x8;
const INTERRUPT_CLEAR: usize = 0xc;
const BAUD_DIVISOR: usize = 0x10;

const STATE_SEND_FULL: u32 = 1;
const STATE_RECEIVE_FULL: u32 = 1 << 1;
/// Enables the transmitter, the receiver and the per-byte receive interrupt.
const CONTROL_ENABLE_ALL: u32 = 1 | 1 << 1 | 1 << 3;
const RX_INTERRUPT: u32 = 1 << 1;

const BAUD: u32 = 115_200;
/// The size of the receive buffer in bytes. Input is dropped while the buffer is full.
const RX_BUFFER_LEN: usize = 128;
/// Maximum length of an input line in bytes. Longer lines are truncated.
pub const MAX_LINE_LEN: usize = 64;

static INPUT: Pipe<CriticalSectionRawMutex, RX_BUFFER_LEN> = Pipe::new();

pub fn start() {
    uart_register(BAUD_DIVISOR).write(CLOCK_HZ / BAUD);
    uart_register(CONTROL).write(CONTROL_ENABLE_ALL);
}

pub fn on_interrupt() {
    uart_register(INTERRUPT_CLEAR).write(RX_INTERRUPT);
    while uart_register(STATE).read() & STATE_RECEIVE_FULL != 0 {
        let byte = uart_register(DATA).read() as u8;
        // If the pipe is full, the byte is lost.
        let _ = INPUT.try_write(&[byte]);
    }
}

/// Reads the next non-empty line, without its line terminator.
pub async fn read_line() -> String<MAX_LINE_LEN> {
    let mut line = String::new();
    loop {
        let mut byte = [0];
        INPUT.read(&mut byte).await;
        match char::from(byte[0]) {
            '\r' | '\n' if line.is_empty() => {}
            '\r' | '\n' => return line,
            other => drop(line.push(other)),
        }
    }
}

/// Prints a line on the console, blocking until it has been transmitted.
#[macro_export]
macro_rules! console_println {
    ($($part:tt)*) => { $crate::uart::print_line(format_args!($($part)*)) };
}

pub fn print_line(line: fmt::Arguments<'_>) {
    // Writing to the UART cannot fail.
    let _ = writeln!(UartWriter, "{line}");
}

struct UartWriter;

impl Write for UartWriter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            while uart_register(STATE).read() & STATE_SEND_FULL != 0 {}
            uart_register(DATA).write(byte.into());
        }
        Ok(())
    }
}
