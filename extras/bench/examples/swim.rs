//! A swim cluster member for `extras/bench/peers.py`. Usage: `swim ADDRESS SEED...`
//!
//! The program prints a line whenever a member comes up or goes down. The environment variable
//! `PAUSE_TOLERANCE` sets that setting, in seconds.

use std::env;
use std::error::Error;
use std::time::Duration;

use swim_tokio::{Config, Event, MemberInfo, Swim, Update};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let address = arguments.next().ok_or("ADDRESS is missing")?;
    let mut config = Config::lan();
    if let Ok(seconds) = env::var("PAUSE_TOLERANCE") {
        config = config.with_pause_tolerance(Duration::try_from_secs_f64(seconds.parse()?)?);
    }
    let builder = Swim::builder(&address).bind(&address).config(config);
    let swim = builder.seeds(arguments).start().await?;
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
