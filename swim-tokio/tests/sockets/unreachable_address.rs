//! A member whose peers cannot reach the address that it advertises.

use std::net::SocketAddr;
use std::time::Duration;

use swim_tokio::net::JoinFailure;
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Event, Update};
use tokio::time::{sleep, timeout};

const MINUTE: Duration = Duration::from_secs(60);

fn unreachable() -> SocketAddr {
    SocketAddr::from(([192, 168, 0, 7], 7_946))
}

/// The test network keeps the host's own address as the source, like a NAT.
#[tokio::test(start_paused = true)]
async fn a_member_behind_nat_adopts_the_address_that_its_seed_observes() {
    let network = TestNetwork::new(1);
    let a = network.builder("a").start().await.unwrap();
    let b = network.builder("b").bind(unreachable()).join("a").start().await.unwrap();
    timeout(MINUTE / 4, b.wait_synchronized()).await.unwrap().unwrap();
    assert_eq!(b.advertised_addr(), network.address("b"));
    assert_eq!(a.member(b.id()).unwrap().address, Some(network.address("b")));
}

#[tokio::test(start_paused = true)]
async fn a_configured_address_is_kept_and_reported_and_never_listed() {
    let network = TestNetwork::new(1);
    let a = network.builder("a").start().await.unwrap();
    let b = network.builder("b").advertise(unreachable()).join("a").start().await.unwrap();
    sleep(MINUTE).await;
    let (advertised, observed) = (unreachable(), network.address("b"));
    let failure = JoinFailure::AddressUnreachable { advertised, observed };
    assert_eq!((b.advertised_addr(), &b.seeds()[0].last_error), (advertised, &Some(failure)));
    assert_eq!(a.member(b.id()), None);
}

#[tokio::test(start_paused = true)]
async fn a_seed_that_cannot_reach_this_member_is_not_blamed() {
    for seed in 0..20 {
        let network = TestNetwork::new(seed);
        let _a = network.builder("a").start().await.unwrap();
        let b = network.builder("b").advertise(unreachable()).join("a").start().await.unwrap();
        let first = b.events().next().await.unwrap();
        let is_cause =
            matches!(first, Update::Event { event: Event::AddressUnreachable { .. }, .. });
        assert!(is_cause, "seed {seed}: {first}");
    }
}
