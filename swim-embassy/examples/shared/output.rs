//! Prints what happens in the cluster. All example boards share this file.

use embassy_futures::yield_now;
use swim_embassy::swim_protocol::AnnouncementOutcome;
use swim_embassy::{LeaveError, Swim};

use crate::println;

/// Prints every cluster event.
pub async fn print_events(swim: Swim<'static, 32, 32>) -> ! {
    let mut events = swim.events().expect("the first subscriber");
    loop {
        match events.next().await {
            Ok(event) => match event.member().and_then(|id| swim.member(id)) {
                Some(member) => println!("{}", event.describe(member.display_name())),
                None => println!("{event}"),
            },
            Err(lagged) => println!("{lagged}"),
        }
        // Printing blocks for a few milliseconds. Yield so that the runner can ack pings during a
        // burst of events.
        yield_now().await;
    }
}

pub fn print_leave_result(result: Result<AnnouncementOutcome, LeaveError>) {
    match result {
        Ok(outcome) => println!("leave: {outcome:?}"),
        Err(error) => println!("leave: {error}"),
    }
}
