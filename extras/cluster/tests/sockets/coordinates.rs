//! Fetching network coordinates, in virtual time.

use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::coordinates::CoordinateError::{Disabled, Unavailable};
use swim_tokio::testing::TestNetwork;
use tokio::time::{Instant, sleep};

const RTT: Duration = Duration::from_millis(40);

#[tokio::test(start_paused = true)]
async fn a_member_estimates_the_rtt_between_two_others_while_they_respond() {
    let network = TestNetwork::new(1);
    network.set_delay(RTT / 2..=RTT / 2);
    let start = async |name, enabled| {
        let member = network.builder(name).seed("a");
        Cluster::builder(member).coordinates(enabled).start().await.unwrap()
    };
    let a = start("a", true).await;
    assert_eq!(a.estimate_rtt(a.id(), a.id()).await, Err(Unavailable(a.id())));
    let b = start("b", true).await;
    let c = start("c", true).await;
    let plain = start("plain", false).await;
    sleep(Duration::from_secs(60)).await;

    let began = Instant::now();
    let estimate = a.estimate_rtt(b.id(), c.id()).await.unwrap();
    assert!(estimate.abs_diff(RTT) < RTT / 10, "{estimate:?}");
    assert_eq!(a.estimate_rtt(a.id(), a.id()).await, Ok(Duration::ZERO));
    assert_eq!(a.estimate_rtt(a.id(), plain.id()).await, Err(Unavailable(plain.id())));
    assert_eq!(plain.estimate_rtt(a.id(), b.id()).await, Err(Disabled));
    assert!(began.elapsed() < 2 * RTT);

    network.set_loss(0.1);
    for _ in 0..20 {
        sleep(RTT).await;
        a.estimate_rtt(b.id(), c.id()).await.expect("lost lookups are repeated");
    }

    network.partition(["c"]);
    sleep(RTT).await;
    assert_eq!(a.estimate_rtt(b.id(), c.id()).await, Err(Unavailable(c.id())));
}
