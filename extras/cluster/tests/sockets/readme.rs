//! The broadcast in the repository's `README.md`. It cannot be a doctest there, because the main
//! workspace does not depend on this crate. `.ci/lint.py` compares the two copies.

use std::error::Error;
use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::messages::Message;
use swim_tokio::testing::TestNetwork;
use tokio::time::timeout;

async fn greet(builder: swim_tokio::Builder) -> Result<(), Box<dyn Error>> {
    let cluster = swim_cluster::Cluster::builder(builder).start().await?;
    let mut messages = cluster.messages();
    cluster.swim().wait_synchronized().await?;
    cluster.broadcast("hello").await?;
    while let Some(message) = messages.next().await {
        if let Message::Bytes { from, bytes, .. } = message {
            println!("{from}: {}", bytes.escape_ascii());
        }
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_greeting_reaches_another_member() {
    let network = TestNetwork::new(1);
    let listener = Cluster::builder(network.builder("a")).start().await.unwrap();
    let mut messages = listener.messages();

    let received = tokio::select! {
        result = greet(network.builder("b").seed("a")) => panic!("stopped: {result:?}"),
        received = timeout(Duration::from_secs(10), messages.next()) => received.unwrap(),
    };
    let Some(Message::Bytes { bytes, .. }) = received else { panic!("received {received:?}") };
    assert_eq!(&*bytes, b"hello");
}
