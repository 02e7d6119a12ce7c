//! The command interpreter for the serial console.

use embassy_time::{Duration, Instant, Timer};

use crate::arguments::{parse_endpoint, parse_seconds, parse_value};
use crate::semihosting::exit;
use crate::startup::Swim;
use crate::uart::console_println;
use crate::{status_output, uart};

const EXIT_LEFT: u8 = 0;

const HELP: &str = "\
members             lists all known members and their status
counters            prints counters, and the maximum stack depth
broadcast TEXT      broadcasts one word to all members
event NAME          sends an event to all members
send ID             sends a greeting to one member, prints whether it was delivered
join ADDRESS:PORT   joins a cluster through this seed
leave               leaves the cluster, prints members and counters, exits with code 0
rejoin              rejoins after losing the id to another node
sleep SECONDS       announces a sleep and stays silent for that long
panic               panics: exits with code 102
exit CODE           exits without leaving, as in a crash";

/// Reads and executes commands from the console, one per line.
pub async fn run_command_loop(swim: Swim) -> ! {
    loop {
        let line = uart::read_line().await;
        let mut words = line.split_ascii_whitespace();
        let command = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        if execute_command(command, swim).await.is_none() {
            console_println!("error command={line}");
        }
    }
}

/// Executes one command. Returns `None` if the command is unknown or its argument is invalid.
async fn execute_command((verb, argument): (&str, &str), swim: Swim) -> Option<()> {
    match verb {
        "help" => console_println!("{HELP}"),
        "members" => status_output::print_members(swim),
        "counters" => status_output::print_counters(swim),
        #[cfg(feature = "messages")]
        "broadcast" | "event" | "send" => {
            crate::message_commands::execute_send_command(swim, verb, argument).await?
        }
        "join" => join(swim, argument)?,
        "leave" => leave_and_exit(swim).await,
        "rejoin" => swim.rejoin(),
        "sleep" => announce_and_sleep(swim, parse_seconds(argument)?).await,
        "panic" => panic!("requested on the console"),
        "exit" => exit(parse_value(argument)?),
        _ => return None,
    }
    Some(())
}

fn join(swim: Swim, seed: &str) -> Option<()> {
    if let Err(error) = swim.join(parse_endpoint(seed)?) {
        console_println!("error join={error}");
    }
    Some(())
}

async fn leave_and_exit(swim: Swim) {
    swim.leave().await;
    status_output::print_members(swim);
    status_output::print_counters(swim);
    console_println!("left");
    exit(EXIT_LEFT)
}

/// Tells the cluster that this node is going to sleep, and prints when the sleep begins and ends.
/// The network stack is idle in the meantime, so only the clock and incoming frames wake the CPU.
async fn announce_and_sleep(swim: Swim, duration: Duration) {
    let at = Instant::now() + duration;
    match swim.sleep_until(at).await {
        Ok(()) => console_println!("asleep"),
        Err(error) => return console_println!("error sleep={error}"),
    }
    Timer::at(at).await;
    console_println!("awake");
}
