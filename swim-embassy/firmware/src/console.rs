//! The command interpreter for the serial console.

use embassy_time::{Duration, Instant, Timer};
use swim_embassy::swim_protocol::error::SleepError;

use crate::arguments::{parse_endpoint, parse_seconds, parse_value};
use crate::semihosting::exit;
use crate::startup::Swim;
use crate::{console_println, exit, status_output, uart};

pub const HELP: &str = "\
members             lists all known members and their status
counters            prints counters, and the maximum stack depth
join ADDRESS:PORT   joins a cluster through this seed
leave               leaves the cluster, prints members and counters, exits with code 0
rejoin              rejoins after losing the id to another node
sleep SECONDS       announces a sleep and stays silent for that long
panic               panics: exits with code 102
exit CODE           exits without leaving, as in a crash";

/// Reads commands from the console, one per line, and passes the first two words of each to a
/// function like [`execute`].
pub async fn run(execute: impl AsyncFn(&str, &str) -> Option<()>) -> ! {
    loop {
        let line = uart::read_line().await;
        let mut words = line.split_ascii_whitespace();
        let verb = words.next().unwrap_or_default();
        let argument = words.next().unwrap_or_default();
        if execute(verb, argument).await.is_none() {
            console_println!("error command={line}");
        }
    }
}

/// Executes one command. Returns `None` if the command is unknown or its argument is invalid.
pub async fn execute(swim: Swim, verb: &str, argument: &str) -> Option<()> {
    match verb {
        "help" => console_println!("{HELP}"),
        "members" => status_output::print_members(swim),
        "counters" => status_output::print_counters(swim),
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
    if let Err(error) = swim.add_seed(parse_endpoint(seed)?) {
        console_println!("error join={error}");
    }
    Some(())
}

async fn leave_and_exit(swim: Swim) {
    // The node has left even if no member has acknowledged it.
    let _ = swim.leave().await;
    status_output::print_members(swim);
    status_output::print_counters(swim);
    console_println!("left");
    exit(exit::LEFT)
}

/// Tells the cluster that this node is going to sleep, and prints when the sleep begins and ends.
/// The network stack is idle in the meantime, so only the clock and incoming frames wake the CPU.
async fn announce_and_sleep(swim: Swim, duration: Duration) {
    let at = Instant::now() + duration;
    match swim.sleep_until(at).await {
        Ok(_) => console_println!("asleep"),
        // The node sleeps all the same.
        Err(SleepError::Unconfirmed { .. }) => console_println!("asleep unconfirmed"),
        Err(error) => return console_println!("error sleep={error}"),
    }
    Timer::at(at).await;
    console_println!("awake");
}
