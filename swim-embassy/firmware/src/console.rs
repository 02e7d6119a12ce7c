//! Commands on the serial line.

use embassy_time::{Duration, Instant, Timer};

use crate::arguments::{endpoint, parsed, seconds};
use crate::member::Swim;
use crate::semihosting::exit;
use crate::uart::say;
use crate::{report, uart};

const EXIT_LEFT: u8 = 0;

const HELP: &str = "\
members             lists all known members and their status
counters            prints counters, and the maximum stack depth
broadcast TEXT      sends a word to all members
event NAME          sends an event to all members
send ID             greets one member, and prints whether it has arrived
join ADDRESS:PORT   joins the cluster of this member
leave               leaves the cluster, prints members and counters, exits with code 0
rejoin              joins again after losing the id to another board
sleep SECONDS       announces a sleep, and is silent for that time
panic               panics: exits with code 102
exit CODE           exits without leaving, as in a crash";

/// Executes commands, one per line.
pub async fn serve(swim: Swim) -> ! {
    loop {
        let line = uart::line().await;
        let mut words = line.split_ascii_whitespace();
        let command = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        if execute(command, swim).await.is_none() {
            say!("error command={line}");
        }
    }
}

/// `None` if the command is unknown or its argument is invalid.
async fn execute((verb, word): (&str, &str), swim: Swim) -> Option<()> {
    match verb {
        "help" => say!("{HELP}"),
        "members" => report::members(swim),
        "counters" => report::counters(swim),
        #[cfg(feature = "messages")]
        "broadcast" | "event" | "send" => crate::messages::send(swim, verb, word).await?,
        "join" => join(swim, word)?,
        "leave" => leave(swim).await,
        "rejoin" => swim.rejoin(),
        "sleep" => sleep(swim, seconds(word)?).await,
        "panic" => panic!("requested on the console"),
        "exit" => exit(parsed(word)?),
        _ => return None,
    }
    Some(())
}

fn join(swim: Swim, seed: &str) -> Option<()> {
    if let Err(error) = swim.join(endpoint(seed)?) {
        say!("error join={error}");
    }
    Some(())
}

async fn leave(swim: Swim) {
    swim.leave().await;
    report::members(swim);
    report::counters(swim);
    say!("left");
    exit(EXIT_LEFT)
}

/// Announces a sleep; prints when it begins and ends. The stack is idle meanwhile: only the clock
/// and received frames wake the board.
async fn sleep(swim: Swim, duration: Duration) {
    let at = Instant::now() + duration;
    match swim.sleep_until(at).await {
        Ok(()) => say!("asleep"),
        Err(error) => return say!("error sleep={error}"),
    }
    Timer::at(at).await;
    say!("awake");
}
