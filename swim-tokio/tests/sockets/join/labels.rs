//! The label that a host name needs, and the change of a label in a running cluster.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use swim_tokio::encryption::{Key, KeyRing};
use swim_tokio::error::{SeedErrorKind, StartError};
use swim_tokio::net::{Inbox, Resolver, Transport};
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Builder, Config, Label, Swim};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(10);

/// Returns a member whose packets go nowhere, and for which every name has the given result.
fn resolving_to(result: Result<&'static str, ErrorKind>) -> Builder {
    let resolver = Resolver::new(move |_, _| async move { Ok(vec![result?.parse().unwrap()]) });
    let transport = Transport::new(Inbox::new(), |_, _| Ok(()));
    Swim::builder("a").bind("10.0.0.1:7").transport(transport).resolver(resolver)
}

#[tokio::test(start_paused = true)]
async fn a_start_with_a_host_name_needs_a_label_or_a_key() {
    let hanging =
        resolving_to(Ok("127.0.0.1:7")).resolver(Resolver::new(|_, _| std::future::pending()));
    for builder in [resolving_to(Ok("10.0.0.2:7")), resolving_to(Err(ErrorKind::NotFound)), hanging]
    {
        let Err(StartError::Seed { source, .. }) = builder.seed("db").start().await else {
            panic!("the member has started");
        };
        assert_eq!(source.kind(), SeedErrorKind::NeedsLabel);
        assert!(source.to_string().contains(r#"label("")"#), "{source}");
    }

    let remote = || resolving_to(Ok("10.0.0.2:7"));
    for builder in [
        resolving_to(Ok("127.0.0.1:7")),
        remote().label("db"),
        remote().label(""),
        remote().config(Config::lan().with_label(Label::new(""))),
        remote().keys(KeyRing::new(Key::new([1; 32]))),
    ] {
        let swim = builder.seed("db").start().await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(swim.seeds()[0].addresses.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_join_through_a_host_name_fails_without_a_label() {
    let swim = resolving_to(Ok("10.0.0.2:7")).start().await.unwrap();
    assert!(timeout(SECOND, swim.join(["db"])).await.unwrap().is_err());
    assert_eq!(swim.seeds()[0].last_error.as_ref().unwrap().kind(), SeedErrorKind::NeedsLabel);
    assert_eq!(swim.seeds()[0].addresses, []);
}

#[tokio::test(start_paused = true)]
async fn a_loopback_name_of_the_member_itself_needs_no_label() {
    let loopback = Resolver::new(|_, port| async move { Ok(vec![([127, 0, 0, 1], port).into()]) });
    let builder = Swim::builder("a").bind("0.0.0.0:0").advertise("10.0.0.1:0".parse().unwrap());
    let swim = builder.resolver(loopback).start().await.unwrap();
    swim.add_seeds([format!("localhost:{}", swim.local_addr().port())]).await.unwrap();
    sleep(2 * SECOND).await;
    assert_eq!(swim.seeds()[0].last_error.as_ref().unwrap().kind(), SeedErrorKind::LocalAddress);
}

#[tokio::test(start_paused = true)]
async fn a_name_keeps_its_addresses_whatever_the_error() {
    let address: SocketAddr = "10.0.0.2:7".parse().unwrap();
    for error in [ErrorKind::NotFound, ErrorKind::TimedOut] {
        let deleted_at = tokio::time::Instant::now() + SECOND;
        let resolver = Resolver::new(move |_, _| async move {
            if tokio::time::Instant::now() < deleted_at {
                Ok(vec![address])
            } else {
                Err(error.into())
            }
        });
        let builder = resolving_to(Err(error)).resolver(resolver);
        let swim = builder.label("db").seed("db").start().await.unwrap();
        sleep(200 * SECOND).await;
        assert_eq!(swim.seeds()[0].addresses, [address]);
    }
}

type Labels = (&'static str, Option<&'static str>);

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_label_changes_in_three_rollouts_without_a_split() {
    for (has_key, old) in [(false, ""), (true, "old")] {
        let unchanged = roll_out(has_key, [(old, None); 4]).await;
        let changed = [(old, None), (old, Some("new")), ("new", Some(old)), ("new", None)];
        assert!(roll_out(has_key, changed).await <= unchanged);
    }
}

/// Restarts 20 members with each further setting, and waits until each is ready. Returns the
/// longest time for which a key had two ready owners.
async fn roll_out(has_key: bool, settings: [Labels; 4]) -> Duration {
    let network = TestNetwork::new(1);
    let names: Vec<_> = (0..20).map(|number| format!("pod-{number}")).collect();
    network.set_records("pods", &names);
    let start = async |name: &str, (label, other): Labels| {
        let mut builder = network.builder(name).label(label).seed("pods");
        if let Some(other) = other {
            builder = builder.also_accept_label(other);
        }
        if has_key {
            builder = builder.keys(KeyRing::new(Key::new([1; 32])));
        }
        builder.start().await.unwrap()
    };
    let mut members = Vec::new();
    for name in &names {
        members.push(start(name, settings[0]).await);
    }
    sleep(20 * SECOND).await;

    let mut longest = Duration::ZERO;
    for labels in &settings[1..] {
        for (index, name) in names.iter().enumerate() {
            members[index].leave().await.unwrap();
            members[index].shutdown().await;
            members[index] = start(name, *labels).await;
            let ready = timeout(5 * SECOND, members[index].wait_synchronized()).await;
            ready.expect("the rollout stalls").unwrap();
            let mut overlap = Duration::ZERO;
            while has_two_owners(&members) {
                sleep(STEP).await;
                overlap += STEP;
                assert!(overlap < 5 * SECOND, "the cluster is split");
            }
            longest = longest.max(overlap);
        }
    }
    sleep(SECOND).await;
    assert!(members.iter().all(|member| member.live_count() == names.len()));
    longest
}

fn has_two_owners(members: &[Swim]) -> bool {
    let watches: Vec<_> = members.iter().map(|it| (it.id(), it.watch(|_| true))).collect();
    (0..200).map(|number| number.to_string()).any(|key| {
        let owners = watches.iter().filter(|(id, all)| all.owner(&key).unwrap().id == *id);
        owners.count() > 1
    })
}
