//! Firmware that runs a SWIM cluster member on a microcontroller. It prints events and reads
//! commands on the serial console. All devices run the same image and take their settings from the
//! command line.

#![no_std]
#![no_main]

use core::panic::PanicInfo;

use cortex_m_rt::{ExceptionFrame, exception};
use embassy_executor::Spawner;
use swim_firmware::lan9118::Lan9118;
use swim_firmware::startup::{self, Runner};
use swim_firmware::{console, exit, stack_usage};

#[cortex_m_rt::entry]
fn main() -> ! {
    let (spawner, network) = startup::start_board();
    spawner.spawn(run_node_and_console(network).expect("it runs once"));
    loop {
        cortex_m::asm::wfi();
    }
}

#[embassy_executor::task]
async fn run_node_and_console(network: &'static mut Lan9118) {
    // SAFETY: this function runs as a task on an Embassy executor.
    let spawner = unsafe { Spawner::for_current_executor() }.await;
    let (swim, runner) = startup::start_member(network, spawner);
    spawner.spawn(run_swim_node(runner).expect("it runs once"));
    stack_usage::record_startup_peak();
    console::run(async |verb, argument| console::execute(swim, verb, argument).await).await
}

#[embassy_executor::task]
async fn run_swim_node(runner: Runner) {
    runner.run().await
}

#[exception]
unsafe fn HardFault(frame: &ExceptionFrame) -> ! {
    exit::with_fault(frame)
}

#[panic_handler]
fn panic(info: &PanicInfo<'_>) -> ! {
    exit::with_panic(info)
}
