//! The result that is reported for each seed.

use std::time::Duration;

use swim_test_support::free_address;
use swim_tokio::encryption::{Key, KeyRing};
use swim_tokio::error::{Closed, SeedErrorKind};
use swim_tokio::net::Seed;
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Event, Label, Status, Update, WaitingFor, Warning};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::common::{
    Failure, Peer, add_seeds, builder, completes, event, eventually, fast, join, virtual_cluster,
};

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
    assert_eq!(admissions, [(address.into(), Err(Failure::no_response()))]);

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
    let refused = Failure::other_cluster();
    assert_eq!(admissions, [(other.addr().into(), Err(refused))]);
    assert_eq!(joiner.swim.live_count(), 1);
    assert_eq!(other.swim.live_count(), 1);
}

#[tokio::test]
async fn the_local_address_is_not_a_valid_seed() {
    let peer = Peer::named("alone").await;
    let admissions = join(&peer.swim, [peer.addr()]).await;
    assert_eq!(admissions, [(peer.addr().into(), Err(Failure::local_address()))]);
    let not_asked = add_seeds(&peer.swim, [peer.addr()]).await;
    assert_eq!(not_asked, [(peer.addr().into(), Failure::local_address())]);
}

#[tokio::test]
async fn every_seed_gets_its_own_report() {
    let silent = UdpSocket::bind("127.0.0.1:0").await.expect("loopback");
    let silent = silent.local_addr().expect("bound");
    let seed = Peer::named("seed").await;
    let joiner = Peer::named("joiner").await;
    let admissions = join(&joiner.swim, [silent, seed.addr(), joiner.addr()]).await;
    let expected = [
        (silent.into(), Err(Failure::no_response())),
        (seed.addr().into(), Ok(seed.id())),
        (joiner.addr().into(), Err(Failure::local_address())),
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
    assert_eq!(peer.swim.add_seeds([seed()]).await, Err(Closed));
}

#[tokio::test(start_paused = true)]
async fn a_synchronized_member_has_the_list_of_a_new_seed_when_its_join_returns() {
    const DELAY: Duration = Duration::from_millis(100);
    let network = TestNetwork::new(1);
    let members = virtual_cluster(&network, 20).await;
    let swim = network.builder("founder").start().await.unwrap();
    let peer = network.builder("peer").seed("founder").start().await.unwrap();
    peer.wait_synchronized().await.unwrap();
    tokio::time::sleep(Duration::from_secs(20)).await;
    network.set_delay(DELAY..=DELAY);
    swim.join([members[0].local_addr()]).await.unwrap();
    assert_eq!(swim.live_count(), 22);
}

#[tokio::test(start_paused = true)]
async fn a_lone_founder_has_the_list_of_its_first_seed_when_its_join_returns() {
    const DELAY: Duration = Duration::from_millis(100);
    let network = TestNetwork::new(1);
    let members = virtual_cluster(&network, 30).await;
    let swim = network.builder("founder").start().await.unwrap();
    swim.wait_synchronized().await.unwrap();
    network.set_delay(DELAY..=DELAY);
    swim.join([members[0].local_addr()]).await.unwrap();
    assert_eq!(swim.live_count(), 31);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_label_ends_a_join_but_a_wrong_key_does_not() {
    let network = TestNetwork::new(1);
    let keys = |byte| KeyRing::new(Key::new([byte; 32]));
    let seed = network.builder("seed").keys(keys(1)).start().await.unwrap();
    let wrong_label = network.builder("a").keys(keys(1)).label("other").start().await.unwrap();
    let wrong_key = network.builder("b").keys(keys(2)).start().await.unwrap();
    for (swim, has_ended) in [(wrong_label, true), (wrong_key, false)] {
        let outcome = timeout(Duration::from_secs(30), swim.join([seed.local_addr()])).await;
        assert_eq!(outcome.map(|result| result.is_err()).ok(), has_ended.then_some(true));
        let error = swim.seeds().remove(0).last_error.unwrap();
        assert_eq!(error.kind(), SeedErrorKind::Rejected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_join_does_not_succeed_if_its_merge_is_cut_short() {
    const DELAY: Duration = Duration::from_millis(100);
    for fault in ["partition", "leave", "shutdown"] {
        let network = TestNetwork::new(1);
        let members = virtual_cluster(&network, 20).await;
        network.set_delay(DELAY..=DELAY);
        let swim = network.builder("new").start_alone_after(Duration::ZERO).start().await.unwrap();
        let interrupt = async {
            eventually("the admission", || swim.live_count() > 1).await;
            match fault {
                "partition" => network.partition(["new"]),
                "leave" => _ = swim.leave().await,
                _ => swim.shutdown().await,
            }
        };
        let join = timeout(Duration::from_secs(60), swim.join([members[0].local_addr()]));
        let (outcome, ()) = tokio::join!(join, interrupt);
        assert!(!matches!(outcome, Ok(Ok(_))), "{fault}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_seed_that_ends_readiness_wakes_subscribers() {
    let swim = TestNetwork::new(1).builder("founder").start().await.unwrap();
    swim.wait_synchronized().await.unwrap();
    let mut events = swim.events();
    swim.add_seed("10.9.9.9").await.unwrap();
    let update = timeout(Duration::from_millis(1), events.next()).await.unwrap();
    let event = Event::Warning(Warning::NotSynchronized(WaitingFor::Seed));
    assert_eq!(update, Some(Update::Event { event, member: None }));
    assert!(!swim.is_synchronized());
}
