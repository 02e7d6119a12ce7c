//! A member that loses its ID and takes it back, on the in-memory network with a paused clock.

use std::fs;
use std::path::Path;
use std::time::Duration;

use swim_cluster::messages::SendError;
use swim_cluster::state::EntryError;
use swim_cluster::views::{BootstrapMode, Voting};
use swim_cluster::{Builder, Cluster};
use swim_tokio::NodeId;
use swim_tokio::encryption::{Key, KeyRing};
use swim_tokio::testing::TestNetwork;
use swim_tokio::unstable::SwimExt;
use tokio::time::{sleep, timeout};

use crate::common::eventually;

const SETTLE: Duration = Duration::from_secs(20);

async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(120), future).await.expect("it takes less than two minutes")
}

fn member(network: &TestNetwork, name: &str) -> swim_tokio::Builder {
    network.builder(name).keys(KeyRing::new(Key::new([7; 32]))).seed("a")
}

fn builder(network: &TestNetwork, name: &str) -> Builder {
    Cluster::builder(member(network, name)).entry("host", name)
}

/// Replaces the member `c` during a partition, which then heals. Returns the replacement.
async fn replace(network: &TestNetwork) -> Cluster {
    network.partition(["c"]);
    sleep(SETTLE).await;
    let winner = Cluster::builder(member(network, "d").id(NodeId::from_name("c")));
    let winner = winner.entry("host", "d").start().await.unwrap();
    sleep(SETTLE).await;
    network.heal();
    winner
}

#[tokio::test(start_paused = true)]
async fn a_member_without_its_id_serves_nothing_until_it_takes_the_id_back() {
    let network = TestNetwork::new(1);
    let start = async |name| builder(&network, name).start().await.unwrap();
    let (a, _b, loser) = (start("a").await, start("b").await, start("c").await);
    loser.entries().wait_synchronized().await.unwrap();
    let winner = replace(&network).await;
    sleep(2 * SETTLE).await;

    assert!(!loser.entries().is_synchronized());
    assert_eq!(loser.bootstrap().await, Err(EntryError::IdLost));
    assert_eq!(loser.broadcast("hello").await, Err(SendError::Leaving));
    assert!(loser.entries().members_with("host").is_empty());
    assert_eq!(soon(loser.entries().wait_synchronized()).await, Err(EntryError::IdLost));
    loser.entries().set("host", "changed").await.unwrap();
    a.entries().set("missed", "1").await.unwrap();
    sleep(SETTLE).await;
    assert_eq!(a.entries().get(loser.id(), "host").as_deref(), Some(&b"d"[..]));

    winner.shutdown().await;
    eventually("it has the ID again", || loser.id_holder().is_none()).await;
    soon(loser.entries().wait_synchronized()).await.unwrap();
    assert!(loser.entries().get(a.id(), "missed").is_some());
    loser.broadcast("hello").await.unwrap();
    sleep(SETTLE).await;
    assert_eq!(a.entries().get(loser.id(), "host").as_deref(), Some(&b"changed"[..]));
    assert_eq!(loser.entries().members_with("host").len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_member_without_its_id_leaves_the_state_file_to_the_winner() {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("lost-id-file");
    let _ = fs::remove_dir_all(&directory);
    let network = TestNetwork::new(1);
    let _a = builder(&network, "a").start().await.unwrap();
    let loser = builder(&network, "c").data_dir(&directory).start().await.unwrap();
    sleep(SETTLE).await;
    let _winner = replace(&network).await;
    eventually("the ID is lost", || loser.id_holder().is_some()).await;
    let path = directory.join(format!("{}.state", loser.id()));
    fs::write(&path, "the winner's").unwrap();
    sleep(SETTLE).await;
    loser.leave().await.unwrap_err();
    loser.shutdown().await;
    assert_eq!(fs::read_to_string(&path).unwrap(), "the winner's");
}

#[tokio::test(start_paused = true)]
async fn a_sole_voter_loses_its_lease_with_its_id_and_saves_the_epoch_that_it_returns_in() {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("lost-id");
    let _ = fs::remove_dir_all(&directory);
    let network = TestNetwork::new(1);
    let _a = builder(&network, "a").start().await.unwrap();
    let voter = builder(&network, "c").data_dir(&directory).views(Voting::Voter);
    let loser = voter.start().await.unwrap();
    sleep(SETTLE).await;
    let views = loser.views().unwrap();
    views.bootstrap(BootstrapMode::First).await.unwrap();
    let candidate = views.campaign("job").unwrap();
    let lease = soon(candidate.lead()).await.unwrap();

    let winner = replace(&network).await;
    assert!(lease.is_valid());
    soon(lease.lost()).await;
    assert!(timeout(SETTLE, candidate.lead()).await.is_err());
    assert!(!views.has_quorum());

    let epoch_of = |swim: &Cluster| swim.member(swim.id()).unwrap().incarnation.epoch();
    let winner_epoch = epoch_of(&winner);
    winner.shutdown().await;
    assert!(soon(candidate.lead()).await.unwrap().token() > lease.token());
    let epoch = epoch_of(&loser);
    assert!(epoch > winner_epoch);
    // The file is written on another thread, so a paused clock could skip the wait for it.
    tokio::time::resume();
    loser.shutdown().await;
    let saved = fs::read_to_string(directory.join(format!("{}.state", loser.id()))).unwrap();
    assert!(saved.contains(&format!("\"epoch\":{epoch},")), "{saved}");
}
