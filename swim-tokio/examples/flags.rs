//! Feature flags for all machines. In two terminals:
//!
//! ```sh
//! cargo run -p swim-tokio --example flags -- web-1 127.0.0.1:7001 flags.d
//! cargo run -p swim-tokio --example flags -- web-2 127.0.0.1:7002 flags.d 127.0.0.1:7001
//! ```
//!
//! Type `beta=on` to set a flag at all programs, and `beta` to remove it. The flags are values of
//! the cluster: they outlive their writer, and in the directory also the stop of all programs.

use std::{env, error::Error, time::Duration};

use swim_tokio::Swim;
use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use tokio::time::timeout;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<_> = env::args().skip(1).collect();
    let [name, address, directory, seeds @ ..] = &args[..] else {
        return Err("usage: flags NAME ADDRESS DIRECTORY [SEED]...".into());
    };
    let member = Swim::builder(name).bind(address).data_dir(directory);
    let swim = member.join_all(seeds).start().await?;
    let values = swim.values();
    if timeout(Duration::from_secs(10), values.complete()).await.is_err() {
        eprintln!("no seed answers: these are the flags of the last run");
    }
    let mut flags = values.watch("flags/");
    let mut lines = BufReader::new(stdin()).lines();
    loop {
        tokio::select! {
            changes = flags.changed() => {
                changes?;
                println!("{} flags", flags.len());
                for flag in &flags {
                    println!("  {} = {}", flag.key, String::from_utf8_lossy(&flag.value));
                }
            }
            line = lines.next_line() => {
                let Some(line) = line? else { break };
                match line.split_once('=') {
                    Some((key, value)) => values.set(&format!("flags/{key}"), value).await?,
                    None => values.remove(&format!("flags/{line}")).await?,
                }
            }
        }
    }
    swim.leave().await?;
    // Writes the latest flags to the directory.
    swim.shutdown().await;
    Ok(())
}
