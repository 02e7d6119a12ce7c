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

#[tokio::test]
async fn all_metrics_of_a_member_can_share_one_export() -> Result<(), Box<dyn Error>> {
    let (builder, tcp) = Tcp::new("127.0.0.1:0".parse()?).listen_as_fallback(Swim::builder("a"))?;
    let swim = builder.start().await?;
    let counters = swim.stats().described().chain(swim.socket_stats().described());
    let counters = counters.chain(tcp.stats().described()).map(|(name, ..)| name);
    let mut names = std::collections::BTreeSet::new();
    for name in counters.chain(swim.gauges().described().map(|(name, ..)| name)) {
        assert!(names.insert(name), "{name} occurs twice");
    }
    assert!(names.contains("tcp_packets_received"));
    Ok(())
}

async fn start(builder: Builder, address: &str) -> Result<Cluster, Box<dyn Error>> {
    let (builder, _) = Tcp::new(address.parse()?).listen_as_fallback(builder)?;
    let cluster = Cluster::builder(builder).start().await?;
    cluster.broadcast("hello").await?; // others read `cluster.messages()`
    cluster.entries().set("load", "0.7").await?; // replicated to all members
    Ok(cluster)
}
