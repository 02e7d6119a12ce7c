//! A member whose peers cannot reach the address that it advertises.

use std::net::SocketAddr;
use std::time::Duration;

use swim_tokio::error::SeedErrorKind;
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Event, Update, Warning};
use tokio::time::{sleep, timeout};

use crate::common::{Failure, last_error};

const MINUTE: Duration = Duration::from_secs(60);

fn unreachable() -> SocketAddr {
    SocketAddr::from(([192, 168, 0, 7], 7_946))
}

/// The test network keeps the host's own address as the source, like a NAT.
#[tokio::test(start_paused = true)]
async fn a_member_behind_nat_adopts_the_address_that_its_seed_observes() {
    let network = TestNetwork::new(1);
    let a = network.builder("a").start().await.unwrap();
    let b = network.builder("b").bind(unreachable()).seed("a").start().await.unwrap();
    timeout(MINUTE / 4, b.wait_synchronized()).await.unwrap().unwrap();
    assert_eq!(b.address(), network.address("b"));
    assert_eq!(a.member(b.id()).unwrap().address, Some(network.address("b")));
}

#[tokio::test(start_paused = true)]
async fn a_configured_address_is_kept_and_reported_and_never_listed() {
    let network = TestNetwork::new(1);
    let a = network.builder("a").start().await.unwrap();
    let b = network.builder("b").advertise(unreachable()).seed("a").start().await.unwrap();
    sleep(MINUTE).await;
    let (advertised, observed) = (unreachable(), network.address("b"));
    let message = format!(
        "cannot reach this member at {advertised}; its packets come from {observed}: open or \
         forward the port, or advertise a reachable address"
    );
    let failure = Failure::new(SeedErrorKind::Rejected, message);
    assert_eq!((b.address(), last_error(&b)), (advertised, Some(failure)));
    assert_eq!(a.member(b.id()), None);
}

#[tokio::test(start_paused = true)]
async fn a_seed_that_cannot_reach_this_member_is_not_blamed() {
    for seed in 0..20 {
        let network = TestNetwork::new(seed);
        let _a = network.builder("a").start().await.unwrap();
        let b = network.builder("b").advertise(unreachable()).seed("a").start().await.unwrap();
        let first = b.events().next().await.unwrap();
        let is_cause = matches!(
            first,
            Update::Event { event: Event::Warning(Warning::AddressUnreachable { .. }), .. }
        );
        assert!(is_cause, "seed {seed}: {first}");
    }
}

#[tokio::test(start_paused = true)]
async fn port_zero_and_a_wildcard_stand_for_the_bound_address_at_run_time_too() {
    let network = TestNetwork::new(1);
    let a = network.builder("a").start().await.unwrap();
    let b = network.builder("b").seed("a").start().await.unwrap();
    let bound = network.address("b");
    for ip in [bound.ip(), [0, 0, 0, 0].into()] {
        b.set_address((ip, 0).into()).await.unwrap();
        assert_eq!(b.address(), bound);
        sleep(MINUTE).await;
        assert_eq!(a.live_count(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wildcard_makes_the_address_automatic_again() {
    let network = TestNetwork::new(1);
    let _a = network.builder("a").start().await.unwrap();
    let builder = network.builder("b").bind(unreachable()).advertise(unreachable());
    let b = builder.seed("a").start().await.unwrap();
    b.set_address(([0, 0, 0, 0], 0).into()).await.unwrap();
    timeout(MINUTE, b.wait_synchronized()).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_unusable_address_is_rejected_at_the_start_and_at_run_time() {
    let network = TestNetwork::new(1);
    let a = network.builder("a").start().await.unwrap();
    for text in ["224.0.0.1:7", "255.255.255.255:7", "[ff02::1]:7"] {
        let address = text.parse().unwrap();
        assert!(network.builder("b").advertise(address).start().await.is_err(), "{text}");
        assert!(a.set_address(address).await.is_err(), "{text}");
    }
    assert_eq!(a.address(), network.address("a"));
}
