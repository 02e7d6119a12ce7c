//! Runs the lines that the README and the API front page of `swim-tokio` show. `.ci/lint.py` checks
//! that they are the same.

use std::error::Error;

use swim_cluster::Cluster;
use swim_tokio::{Builder, Swim};
use swim_transports::Tcp;

#[tokio::test]
async fn a_member_with_a_fallback_broadcasts_and_sets_an_entry() -> Result<(), Box<dyn Error>> {
    let started = start(Swim::builder("a"), "127.0.0.1:0").await?;
    assert_eq!(started.entries().get(started.swim().id(), "load").as_deref(), Some(&b"0.7"[..]));
    Ok(())
}

async fn start(builder: Builder, address: &str) -> Result<Cluster, Box<dyn Error>> {
    let (builder, _) = Tcp::new(address.parse()?).listen_as_fallback(builder)?;
    let cluster = Cluster::builder(builder).start().await?;
    cluster.broadcast("hello").await?; // others read `cluster.messages()`
    cluster.entries().set("load", "0.7").await?; // replicated to all members
    Ok(cluster)
}
