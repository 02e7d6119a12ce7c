//! Firmware that runs a SWIM cluster member on a microcontroller. It prints events and reads
//! commands on the serial console. All devices run the same image and take their settings from the
//! command line.

#![no_std]
#![no_main]

mod arguments;
mod board;
mod console;
mod lan9118;
#[cfg(feature = "messages")]
mod message_commands;
mod register;
mod semihosting;
mod stack_usage;
mod startup;
mod status_output;
mod time_driver;
mod uart;

use core::fmt::Display;
use core::panic::PanicInfo;

use cortex_m_rt::{ExceptionFrame, exception};
use embassy_executor::Spawner;
use embassy_time::{Duration, Timer};
use static_cell::ConstStaticCell;

use arguments::Arguments;
use lan9118::Lan9118;
use semihosting::{MAX_COMMAND_LINE_LEN, exit};
use uart::console_println;

const EXIT_ARGUMENTS: u8 = 2;
const EXIT_NETWORK: u8 = 3;
const EXIT_TIMEOUT: u8 = 4;
const EXIT_PANIC: u8 = 102;
const EXIT_FAULT: u8 = 103;

#[cortex_m_rt::entry]
fn main() -> ! {
    static NETWORK: ConstStaticCell<Lan9118> = ConstStaticCell::new(Lan9118::new());
    let network = NETWORK.take();
    let has_network = network.start();
    let spawner = board::start();
    if !has_network {
        exit_with_error(EXIT_NETWORK, "the network chip does not respond");
    }
    spawner.spawn(run_node_and_console(network).expect("it runs once"));
    loop {
        cortex_m::asm::wfi();
    }
}

#[embassy_executor::task]
async fn run_node_and_console(network: &'static mut Lan9118) {
    let arguments = parse_arguments();
    // SAFETY: this function runs as a task on an Embassy executor.
    let spawner = unsafe { Spawner::for_current_executor() }.await;
    let (network, socket) = startup::start_network_stack(network, &arguments, spawner);
    let swim = match startup::start_node(network, socket, &arguments, spawner) {
        Ok(swim) => swim,
        Err(error) => exit_with_error(EXIT_ARGUMENTS, error),
    };
    stack_usage::record_startup_peak();
    spawner.spawn(exit_after(arguments.exit_after).expect("it runs once"));
    console::run_command_loop(swim).await;
}

fn parse_arguments() -> Arguments {
    static LINE: ConstStaticCell<[u8; MAX_COMMAND_LINE_LEN]> =
        ConstStaticCell::new([0; MAX_COMMAND_LINE_LEN]);
    match Arguments::parse(semihosting::command_line(LINE.take())) {
        Ok(arguments) => arguments,
        Err(option) => exit_with_error(EXIT_ARGUMENTS, format_args!("invalid argument: {option}")),
    }
}

/// Exits after `time`, so that the firmware does not outlive the test that started it.
#[embassy_executor::task]
async fn exit_after(time: Option<Duration>) {
    let Some(time) = time else { return };
    Timer::after(time).await;
    console_println!("stopped reason=exit-after");
    exit(EXIT_TIMEOUT)
}

fn exit_with_error(code: u8, reason: impl Display) -> ! {
    console_println!("failed code={code} reason={reason}");
    exit(code)
}

#[exception]
unsafe fn HardFault(frame: &ExceptionFrame) -> ! {
    console_println!("fault at={:#010x} called_from={:#010x}", frame.pc(), frame.lr());
    exit(EXIT_FAULT)
}

#[panic_handler]
fn panic(info: &PanicInfo<'_>) -> ! {
    console_println!("panic {info}");
    exit(EXIT_PANIC)
}
