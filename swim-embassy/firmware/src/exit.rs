//! The ways in which the firmware ends, each with its own exit code.

use core::fmt::Display;
use core::panic::PanicInfo;

use cortex_m_rt::ExceptionFrame;
use embassy_time::{Duration, Timer};

use crate::console_println;
use crate::semihosting::exit;

pub const LEFT: u8 = 0;
pub const ARGUMENTS: u8 = 2;
pub const NETWORK: u8 = 3;
const TIMEOUT: u8 = 4;
const PANIC: u8 = 102;
const FAULT: u8 = 103;

/// Exits after `time`, so that the firmware does not outlive the test that started it.
#[embassy_executor::task]
pub async fn after(time: Duration) {
    Timer::after(time).await;
    console_println!("stopped reason=exit-after");
    exit(TIMEOUT)
}

pub fn with_error(code: u8, reason: impl Display) -> ! {
    console_println!("failed code={code} reason={reason}");
    exit(code)
}

pub fn with_fault(frame: &ExceptionFrame) -> ! {
    console_println!("fault at={:#010x} called_from={:#010x}", frame.pc(), frame.lr());
    exit(FAULT)
}

pub fn with_panic(info: &PanicInfo<'_>) -> ! {
    console_println!("panic {info}");
    exit(PANIC)
}
