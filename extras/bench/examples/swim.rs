//! A swim cluster member for `extras/bench/peers.py`. Usage: `swim ADDRESS SEED...`
//!
//! The program prints a line whenever a member comes up or goes down.

use std::env;
use std::error::Error;

use swim_tokio::{Event, MemberInfo, Swim, Update};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let address = arguments.next().ok_or("ADDRESS is missing")?;
    let swim = Swim::builder(&address).bind(&address).join_all(arguments).start().await?;
    let mut events = swim.events();
    while let Some(update) = events.next().await {
        let Update::Event { event, member } = update else { continue };
        let Some(MemberInfo { address: Some(address), .. }) = member else { continue };
        match event {
            Event::MemberJoined(_) => println!("up {address}"),
            Event::MemberDead { .. } => println!("down {address}"),
            _ => {}
        }
    }
    Ok(())
}
