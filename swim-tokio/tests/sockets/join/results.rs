//! The result that is reported for each seed.

use swim_test_support::free_address;
use swim_tokio::error::CallError;
use swim_tokio::net::{JoinFailure, RejectReason, Seed};
use swim_tokio::{Event, Label, Status, Update, WaitingFor, Warning};
use tokio::net::UdpSocket;

use crate::common::{Peer, builder, completes, event, eventually, fast, join};

#[tokio::test]
async fn a_seed_that_admits_is_named() {
    let seed = Peer::named("seed").await;
    let joiner = Peer::named("joiner").await;
    let admissions = join(&joiner.swim, [seed.addr()]).await;
    assert_eq!(admissions, [(seed.addr().into(), Ok(seed.id()))]);
}

#[tokio::test]
async fn a_silent_seed_is_reported_and_contacted_again() {
    let address = free_address();
    let silent = UdpSocket::bind(address).await.expect("loopback");
    let joiner = Peer::named("joiner").await;
    let mut events = joiner.swim.events();
    let admissions = join(&joiner.swim, [address]).await;
    assert_eq!(admissions, [(address.into(), Err(JoinFailure::NoResponse))]);

    drop(silent);
    let late = Peer::start(builder("late").bind(address)).await;
    event(&mut events, Event::JoinAccepted { seed: address, by: late.id() }).await;
}

#[tokio::test]
async fn an_unresponsive_seed_is_reported_once_until_it_responds() {
    let address = free_address();
    let joiner = Peer::named("joiner").await;
    let mut events = joiner.swim.events();
    assert_eq!(joiner.swim.add_seeds([address]).await.unwrap(), []);
    let silence = Update::SeedUnresponsive { seed: address.into() };
    assert_eq!(completes("silence", events.next()).await, Some(silence));
    let next = completes("the wait", events.next()).await;
    let waiting = Event::Warning(Warning::NotSynchronized(WaitingFor::Seed));
    assert_eq!(next, Some(Update::Event { event: waiting, member: None }));

    let late = Peer::start(builder("late").bind(address)).await;
    event(&mut events, Event::JoinAccepted { seed: address, by: late.id() }).await;
}

#[tokio::test]
async fn a_seed_of_another_cluster_rejects_the_join() {
    let config = fast().with_label(Label::new("other"));
    let other = Peer::start(builder("other").config(config)).await;
    let joiner = Peer::named("joiner").await;
    let admissions = join(&joiner.swim, [other.addr()]).await;
    let refused = JoinFailure::Rejected(RejectReason::OtherCluster);
    assert_eq!(admissions, [(other.addr().into(), Err(refused))]);
    assert_eq!(joiner.swim.live_count(), 1);
    assert_eq!(other.swim.live_count(), 1);
}

#[tokio::test]
async fn the_local_address_is_not_a_valid_seed() {
    let peer = Peer::named("alone").await;
    let admissions = join(&peer.swim, [peer.addr()]).await;
    assert_eq!(admissions, [(peer.addr().into(), Err(JoinFailure::LocalAddress))]);
    let not_asked = peer.swim.add_seeds(&[peer.addr()]).await.unwrap();
    assert_eq!(not_asked, [(peer.addr().into(), JoinFailure::LocalAddress)]);
}

#[tokio::test]
async fn every_seed_gets_its_own_report() {
    let silent = UdpSocket::bind("127.0.0.1:0").await.expect("loopback");
    let silent = silent.local_addr().expect("bound");
    let seed = Peer::named("seed").await;
    let joiner = Peer::named("joiner").await;
    let admissions = join(&joiner.swim, [silent, seed.addr(), joiner.addr()]).await;
    let expected = [
        (silent.into(), Err(JoinFailure::NoResponse)),
        (seed.addr().into(), Ok(seed.id())),
        (joiner.addr().into(), Err(JoinFailure::LocalAddress)),
    ];
    assert_eq!(admissions, expected);
}

#[tokio::test]
async fn a_background_join_needs_no_waiting_call() {
    let address = free_address();
    let silent = UdpSocket::bind(address).await.expect("loopback");
    let joiner = Peer::named("joiner").await;
    assert_eq!(joiner.swim.add_seeds(&[address]).await.unwrap(), []);
    drop(silent);
    let late = Peer::start(builder("late").bind(address)).await;
    eventually("joined", || joiner.sees(late.id(), Status::Alive)).await;
}

#[tokio::test]
async fn a_member_that_has_shut_down_cannot_join() {
    let peer = Peer::named("alone").await;
    let seed = || Seed::from("127.0.0.1:9");
    peer.swim.shutdown().await;
    assert_eq!(peer.swim.add_seeds([seed()]).await, Err(CallError::Closed));
}
