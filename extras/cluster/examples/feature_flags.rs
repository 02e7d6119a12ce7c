//! Cluster-wide feature flags, kept in the KV store. Run it in two terminals:
//!
//! ```sh
//! cargo run -p swim-cluster --example feature_flags -- web-1 127.0.0.1:7001 flags.d
//! cargo run -p swim-cluster --example feature_flags -- web-2 127.0.0.1:7002 flags.d 127.0.0.1:7001
//! ```
//!
//! Type `beta=on` to set a flag on all members, and `beta` to delete it. A flag outlives the member
//! that wrote it, and the data directory preserves it across a restart of the whole cluster.

use std::{env, error::Error, time::Duration};

use swim_cluster::Swim;
use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use tokio::time::timeout;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<_> = env::args().skip(1).collect();
    let [name, address, directory, seeds @ ..] = &args[..] else {
        return Err("usage: feature_flags NAME ADDRESS DIRECTORY [SEED]...".into());
    };
    let builder = Swim::builder(name).bind(address).data_dir(directory);
    let swim = builder.join_all(seeds).start().await?;
    let kv = swim.kv();
    if timeout(Duration::from_secs(10), kv.wait_synchronized()).await.is_err() {
        eprintln!("no seed is responding; using the flags saved by the previous run");
    }
    let mut flags = kv.watch("flags/");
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
                    Some((key, value)) => kv.set(&format!("flags/{key}"), value).await?,
                    None => kv.remove(&format!("flags/{line}")).await?,
                }
            }
        }
    }
    swim.leave().await?;
    // Shutting down saves the latest flags to the data directory.
    swim.shutdown().await;
    Ok(())
}
