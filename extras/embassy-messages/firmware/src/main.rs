//! The console firmware of `swim-embassy`, with commands to send messages.

#![no_std]
#![no_main]

mod message_commands;

use core::panic::PanicInfo;

use cortex_m_rt::{ExceptionFrame, exception};
use embassy_executor::Spawner;
use static_cell::ConstStaticCell;
use swim_embassy_messages::{MessageMemory, MessageResources, MessagesConfig};
use swim_firmware::lan9118::Lan9118;
use swim_firmware::startup::{self, MAX_MEMBERS, MAX_METADATA_LEN, Runner};
use swim_firmware::{console, exit, stack_usage};

/// The latest 72 bytes from each of 16 members, plus 256 bytes each for outgoing broadcasts and
/// outgoing direct messages.
type Memory = MessageMemory<16, 72, 256>;
type Messenger = swim_embassy_messages::Messenger<'static, MAX_MEMBERS, MAX_METADATA_LEN, Memory>;

static MESSAGES: ConstStaticCell<MessageResources<Memory>> =
    ConstStaticCell::new(MessageResources::new());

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
    let messenger = Messenger::new(MESSAGES.take(), swim, MessagesConfig::embedded());
    spawner.spawn(run_swim_node(runner, messenger).expect("it runs once"));
    spawner.spawn(message_commands::print_incoming(messenger).expect("it runs once"));
    stack_usage::record_startup_peak();
    console::run(async |verb, argument| {
        message_commands::execute(swim, messenger, verb, argument).await
    })
    .await
}

#[embassy_executor::task]
async fn run_swim_node(runner: Runner, messenger: Messenger) {
    runner.run_with(messenger).await
}

#[exception]
unsafe fn HardFault(frame: &ExceptionFrame) -> ! {
    exit::with_fault(frame)
}

#[panic_handler]
fn panic(info: &PanicInfo<'_>) -> ! {
    exit::with_panic(info)
}
