//! A store that uses fencing tokens to reject writes from a stale leader.
//!
//! `cargo run -p swim-cluster --example fencing`
//!
//! The example runs three members on an in-memory network and takes about 20 seconds.

use std::error::Error;
use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::views::{BootstrapMode, Voting};
use swim_tokio::encryption::{Key, KeyRing};
use swim_tokio::testing::TestNetwork;

/// A fenced store. The SQL equivalent is `UPDATE config SET value = $1, token = $2 WHERE token <=
/// $2`.
#[derive(Default)]
struct FencedStore {
    greatest_token: u64,
    value: String,
}

impl FencedStore {
    /// Stores `value` unless `token` is stale. The token check and the write must be atomic.
    fn write(&mut self, token: u64, value: &str) -> Result<(), String> {
        if token < self.greatest_token {
            return Err(format!("token {token} is older than {}", self.greatest_token));
        }
        self.greatest_token = token;
        self.value = value.to_owned();
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::temp_dir().join(format!("swim-fencing-{}", std::process::id()));
    let network = TestNetwork::new(1);
    let start = async |name| {
        // A real application would load its key with `key_file::read`.
        let keys = KeyRing::new(Key::new([7; 32]));
        let builder =
            Cluster::builder(network.builder(name).seed("a").keys(keys)).data_dir(&directory);
        builder.views(Voting::Voter).start().await
    };
    let members = [start("a").await?, start("b").await?, start("c").await?];
    let (a, b) = (members[0].views()?, members[1].views()?);
    // In production, an operator bootstraps the cluster once.
    a.bootstrap(BootstrapMode::First).await?;
    let mut store = FencedStore::default();

    let first = a.campaign("writer")?;
    let old_lease = first.lead().await?;
    let second = b.campaign("writer")?;
    store.write(old_lease.token(), "from a")?;
    println!("a leads, and writes with token {}", old_lease.token());

    // The lease is valid now, but the process can be paused right after any such check.
    assert!(old_lease.is_valid());
    println!("a checks its lease, and then pauses");
    tokio::time::sleep(Duration::from_secs(2)).await;
    network.partition(["a"]);

    let new_lease = second.lead().await?;
    store.write(new_lease.token(), "from b")?;
    println!("b leads, and writes with token {}", new_lease.token());

    let Err(reason) = store.write(old_lease.token(), "from a, too late") else {
        return Err("the store has accepted a stale leader".into());
    };
    println!("a continues, and its write is rejected: {reason}");
    println!("the store has {:?}", store.value);

    for member in members {
        member.shutdown().await;
    }
    Ok(std::fs::remove_dir_all(directory)?)
}
