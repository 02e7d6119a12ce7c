//! When a process exits but its host stays up, an ICMP error reports the crash sooner than any
//! timeout.

use std::time::Duration;

use swim_tokio::{Config, Status};
use tokio::time;

use crate::common::{Peer, builder, cluster, completes, eventually};

#[tokio::test]
async fn a_crash_on_a_live_host_is_reported_by_icmp() {
    let peers = cluster(3).await;
    let [watcher, victim, _] = &peers[..] else { panic!("three peers") };
    assert_eq!(watcher.swim.socket_stats().port_unreachable_read, 0);
    completes("the crash", victim.swim.shutdown()).await;
    eventually("port unreachable", || watcher.swim.socket_stats().port_unreachable_read > 0).await;
    // The rejected datagram may have been gossip, which is not conclusive, so a ping follows.
    let refused = async {
        while watcher.swim.stats().port_unreachable_received == 0 {
            time::sleep(Duration::from_millis(10)).await;
        }
    };
    completes("a refused ping", refused).await;
    eventually("declared", || watcher.sees(victim.id(), Status::Dead)).await;
    assert_eq!(watcher.swim.socket_stats().send_errors, 0);
}

/// The members probe each other once an hour.
#[tokio::test]
async fn an_application_that_cannot_reach_a_member_can_probe_it_at_once() {
    let config = Config::local().with_probe_interval(Duration::from_secs(3_600));
    let mut peers = Vec::new();
    for name in ["a", "b", "c", "d"] {
        let peer = Peer::start(builder(name).config(config)).await;
        if let Some(seed) = peers.first() {
            peer.join(seed).await;
        }
        peers.push(peer);
    }
    eventually("all know all", || peers.iter().all(|peer| peer.swim.live_count() == 4)).await;
    let [program, healthy, _, victim] = &peers[..] else { panic!("four peers") };
    for _ in 0..20 {
        program.swim.probe_now(healthy.id()).await.expect("it runs");
    }
    assert_eq!(program.swim.stats().probes_unscheduled, 1);
    completes("the crash", victim.swim.shutdown()).await;
    program.swim.probe_now(victim.id()).await.expect("it runs");
    eventually("all know", || peers[..3].iter().all(|it| it.sees(victim.id(), Status::Dead))).await;
    assert!(program.sees(healthy.id(), Status::Alive));
}

#[tokio::test]
async fn a_dual_stack_member_learns_it_too() {
    let bind = "[::]:0";
    let advertise = "127.0.0.1:0".parse().expect("an address");
    let Ok((swim, runner)) = builder("both").bind(bind).advertise(advertise).build().await else {
        return swim_test_support::skip("IPv6");
    };
    let both = Peer { swim, task: tokio::spawn(async { runner.run().await.unwrap() }) };
    let victim = Peer::named("victim").await;
    victim.join(&both).await;
    completes("the crash", victim.swim.shutdown()).await;
    eventually("port unreachable", || both.swim.socket_stats().port_unreachable_read > 0).await;
}
