//! Prints lines and panics on a serial port. The Cortex-M boards share this file, and each defines
//! its own `SerialPort`.

use core::cell::RefCell;
use core::fmt::{self, Write};

use cortex_m::interrupt::{self, Mutex};

use crate::SerialPort;

/// The minimum delay between a panic and the reset, in CPU cycles.
const RESET_DELAY_CYCLES: u32 = 100_000_000;

static PORT: Mutex<RefCell<Option<SerialPort>>> = Mutex::new(RefCell::new(None));

/// Sends all further output to `port`. Earlier output is discarded.
pub fn init(port: SerialPort) {
    interrupt::free(|section| PORT.borrow(section).replace(Some(port)));
}

macro_rules! println {
    ($($argument:tt)*) => { $crate::console::print_line(format_args!($($argument)*)) };
}
pub(crate) use println;

pub fn print_line(line: fmt::Arguments<'_>) {
    // Ignore write errors, because the console is the only way to report them.
    let _ = write!(Console, "{line}\r\n");
}

struct Console;

impl Write for Console {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        // Write byte by byte, because a whole line would disable interrupts for milliseconds.
        text.bytes().try_for_each(write_byte)
    }
}

fn write_byte(byte: u8) -> fmt::Result {
    interrupt::free(|section| {
        // The port is still borrowed if its own driver has panicked.
        let mut slot = PORT.borrow(section).try_borrow_mut().map_err(|_| fmt::Error)?;
        let port = slot.as_mut().ok_or(fmt::Error)?;
        port.blocking_write(&[byte]).map_err(|_| fmt::Error)
    })
}

#[panic_handler]
fn restart_on_panic(info: &core::panic::PanicInfo<'_>) -> ! {
    println!("{info}");
    // Let the port send its last bytes, and keep a panic on every boot from flooding the console.
    cortex_m::asm::delay(RESET_DELAY_CYCLES);
    cortex_m::peripheral::SCB::sys_reset()
}
