//! Event subscribers: each has its own stream, and a slow subscriber does not delay the others.

use std::fs::{self, File};
use std::future::ready;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use swim_tokio::net::Resolver;
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Event, Label, Status, Update, WaitingFor, Warning};
use tokio::time::{sleep, timeout};

use crate::common::{Peer, builder, completes, event, eventually, fast, join};

const SECOND: Duration = Duration::from_secs(1);
const MAX_UPDATES: usize = 4;
const CHANGES: u8 = 12;

/// A member with a small buffer, and another that keeps changing its metadata.
async fn pair() -> (Peer, Peer) {
    let watcher = Peer::start(builder("watcher").subscriber_capacity(MAX_UPDATES)).await;
    let restless = Peer::named("restless").await;
    restless.join(&watcher).await;
    (watcher, restless)
}

async fn change(restless: &Peer, watcher: &Peer, metadata: u8) {
    restless.swim.set_metadata(vec![metadata]).await.expect("it is short");
    let seen = || watcher.swim.member(restless.id()).is_some_and(|it| *it.metadata == [metadata]);
    eventually("the change is seen", seen).await;
}

#[tokio::test]
async fn a_slow_subscriber_is_informed_and_gets_a_snapshot() {
    let (watcher, restless) = pair().await;
    let mut slow = watcher.swim.events();
    let mut prompt = watcher.swim.events();
    for metadata in 0..CHANGES {
        change(&restless, &watcher, metadata).await;
        let member = event(&mut prompt, Event::MemberUpdated(restless.id())).await;
        assert_eq!(*member.expect("about a member").metadata, [metadata]);
    }

    let update = completes("next", slow.next()).await.expect("the runner runs");
    let Update::Lagged { missed, members } = update else { panic!("{update:?}") };
    assert!(missed >= u64::from(CHANGES) - MAX_UPDATES as u64, "{missed}");
    let latest = members.iter().find(|member| member.id == restless.id()).expect("it lives");
    assert_eq!(*latest.metadata, [CHANGES - 1]);

    // The stream then continues with the updates that are still buffered.
    let update = completes("next", slow.next()).await.expect("the runner runs");
    assert!(matches!(update, Update::Event { .. }), "{update:?}");
}

#[tokio::test]
async fn a_subscriber_that_never_reads_delays_no_other() {
    let (watcher, restless) = pair().await;
    let _forgotten = watcher.swim.events();
    for metadata in 0..CHANGES {
        change(&restless, &watcher, metadata).await;
    }
    assert!(watcher.sees(restless.id(), Status::Alive));
}

#[tokio::test]
async fn the_view_holds_at_least_what_an_event_has_reported() {
    let first = Peer::named("first").await;
    let mut events = first.swim.events();
    let second = Peer::named("second").await;
    second.swim.add_seeds(&[first.addr()]).await.unwrap();
    let member = event(&mut events, Event::MemberJoined(second.id())).await;
    assert_eq!(member.expect("about a member").address, Some(second.addr()));
    assert!(first.swim.member(second.id()).is_some());
}

/// The others have taken over the member's keys, so its application may have to reload its data.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_paused_member_is_told_that_it_was_declared_dead() {
    for seed in 0..10 {
        let network = TestNetwork::new(seed);
        let a = network.builder("a").start().await.unwrap();
        let (b, runner) = network.builder("b").seed("a").build().await.unwrap();
        tokio::spawn(async move {
            let mut run = Box::pin(runner.run());
            let _ = timeout(15 * SECOND, &mut run).await;
            sleep(30 * SECOND).await;
            run.await.unwrap();
        });
        sleep(44 * SECOND).await;
        assert_eq!(a.member(b.id()).unwrap().status, Status::Dead, "seed {seed}");

        event(&mut b.events(), Event::DeclaredDead { by: a.id() }).await;
        sleep(SECOND).await;
        assert_eq!(a.member(b.id()).unwrap().status, Status::Alive, "seed {seed}");
    }
}

#[tokio::test]
async fn events_end_with_the_runner() {
    let peer = Peer::named("alone").await;
    let mut before = peer.swim.events();
    peer.swim.shutdown().await;
    assert_eq!(completes("the old stream", before.next()).await, None);
    assert_eq!(completes("a new stream", peer.swim.events().next()).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_seed_name_that_does_not_resolve_is_reported_once() {
    let resolver = Resolver::new(|_, _| ready(Err(io::Error::other("no such host"))));
    let swim = TestNetwork::new(1).builder("a").resolver(resolver).start().await.unwrap();
    let mut events = swim.events();
    swim.add_seeds(["typo"]).await.unwrap();
    let update = completes("the report", events.next()).await.unwrap();
    assert_eq!(update.to_string(), "seed typo is unreachable: cannot resolve: no such host");
    let update = completes("the wait", events.next()).await.unwrap();
    assert_eq!(update.to_string(), Warning::<u16>::NotSynchronized(WaitingFor::Seed).to_string());
    assert!(timeout(600 * SECOND, events.next()).await.is_err());
}

#[tokio::test]
async fn a_seed_that_the_socket_cannot_send_to_is_reported() {
    let peer = Peer::named("on-loopback").await;
    let mut events = peer.swim.events();
    peer.swim.add_seeds(["10.0.0.1:7946"]).await.unwrap();
    let update = completes("the report", events.next()).await.unwrap();
    assert!(matches!(update, Update::SeedUnreachable { .. }), "{update}");
}

#[tokio::test]
async fn events_are_logged_and_problems_are_warnings() {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("events.log");
    let file = Arc::new(File::create(&path).expect("a file"));
    let log = tracing_subscriber::fmt().with_writer(file).with_ansi(false).finish();
    // The subscriber is global, so the log also contains lines from other tests.
    tracing::subscriber::set_global_default(log).expect("the first");

    let config = fast().with_label(Label::new("other"));
    let other = Peer::start(builder("other").config(config)).await;
    let [first, second] = [Peer::named("first").await, Peer::named("second").await];
    second.join(&first).await;
    join(&first.swim, [other.addr()]).await;
    let log = fs::read_to_string(&path).expect("a file");
    let has = |level: &str, text: &str| {
        log.lines().any(|line| line.contains(level) && line.contains(text))
    };
    assert!(has("INFO", &format!("second at {} joined", second.addr())), "{log}");
    let start = format!("first listens on {0} and advertises {0}; its label is", first.addr());
    assert!(has("INFO", &start), "{log}");
    assert!(has("WARN", &other.addr().to_string()), "{log}");
}
