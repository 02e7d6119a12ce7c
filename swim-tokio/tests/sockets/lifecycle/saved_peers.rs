//! Which peers a snapshot keeps, how they are removed, and what a restored member waits for.

use std::time::Duration;

use swim_protocol::driver::WaitingFor;
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Builder, Event, NodeId, Snapshot, Swim, Update, Warning};
use tokio::time::{sleep, timeout};

use crate::common::{completes, virtual_cluster};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn the_last_member_is_ready_although_those_that_left_are_still_draining() {
    for count in [2, 4] {
        let network = TestNetwork::new(1);
        let members = virtual_cluster(&network, count).await;
        for member in members.iter().rev() {
            sleep(5 * SECOND).await;
            member.leave().await.unwrap();
        }
        let last = restart(&network, &members[0]).await;
        assert_eq!(timeout(2 * SECOND, last.wait_synchronized()).await, Ok(Ok(())), "{count}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_runs_late_pings_departed_peers_before_it_starts_alone() {
    let network = TestNetwork::new(1);
    let members = virtual_cluster(&network, 2).await;
    for member in members.iter().rev() {
        sleep(5 * SECOND).await;
        member.leave().await.unwrap();
    }
    let saved = members[0].snapshot().await.unwrap();
    for member in &members {
        member.shutdown().await;
    }
    let _first = network.builder("m1").start().await.unwrap();
    let (late, runner) = network.builder("m0").restore(saved).build().await.unwrap();
    sleep(MINUTE).await;
    tokio::spawn(runner.run());
    completes("the wait", late.wait_synchronized()).await.unwrap();
    assert_eq!(late.live_count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_member_does_not_wait_for_a_saved_peer_that_reports_its_leave() {
    let network = TestNetwork::new(1);
    let members = virtual_cluster(&network, 2).await;
    let saved = members[0].snapshot().await.unwrap();
    members[0].shutdown().await;
    sleep(10 * SECOND).await;
    members[1].leave().await.unwrap();
    let restarted = network.builder("m0").restore(saved).start().await.unwrap();
    completes("the wait", restarted.wait_synchronized()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_during_an_outage_keeps_the_running_members() {
    let network = TestNetwork::new(1);
    let members = virtual_cluster(&network, 3).await;
    // Far more deaths than the sample of lost peers holds.
    for number in 0..40 {
        let job = network.builder(&format!("job-{number}")).seed("m0").start().await.unwrap();
        sleep(SECOND).await;
        job.shutdown().await;
    }
    sleep(30 * SECOND).await;
    network.partition(["m0"]);
    network.partition(["m1"]);
    sleep(MINUTE).await;
    for member in &members {
        let saved = member.snapshot().await.unwrap();
        let running = saved.peers().filter(|&(id, _)| members.iter().any(|it| it.id() == id));
        assert_eq!(running.count(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_can_be_removed_after_its_tombstone_has_expired() {
    let network = TestNetwork::new(1);
    let members = virtual_cluster(&network, 3).await;
    members[2].shutdown().await;
    sleep(11 * MINUTE).await;
    assert_eq!(members[0].member(members[2].id()), None);
    members[0].force_leave(members[2].id()).await.unwrap();
    sleep(10 * SECOND).await;
    for member in &members[..2] {
        assert_eq!(member.snapshot().await.unwrap().peers().count(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn removing_all_saved_peers_ends_the_wait_even_if_they_outnumber_the_lost_peers() {
    let network = TestNetwork::new(1);
    let names: Vec<_> = (0..40).map(|number| format!("gone-{number}")).collect();
    let peers = names.iter().map(|name| (NodeId::from_name(name), network.address(name)));
    let member = network.builder("a").restore(Snapshot::from_peers(peers)).start().await.unwrap();
    for name in &names {
        sleep(SECOND).await;
        assert!(!member.is_synchronized());
        member.force_leave(NodeId::from_name(name)).await.unwrap();
    }
    completes("the wait", member.wait_synchronized()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_saved_peers_are_unusable_waits_and_says_so() {
    let network = TestNetwork::new(1);
    let inherited = network.address("a");
    let public = "8.8.8.8:7946".parse().unwrap();
    for address in [inherited, public] {
        let saved = Snapshot::from_peers([(NodeId::from_name("b"), address)]);
        let (member, updates) = run_for_a_minute(network.builder("a").restore(saved)).await;
        assert!(!member.is_synchronized(), "{address}");
        let event = Event::Warning(Warning::NotSynchronized(WaitingFor::SavedPeer));
        assert_eq!(updates, [Update::Event { event, member: None }]);
        // Otherwise the next restart would be ready at once.
        assert_eq!(member.snapshot().await.unwrap().peers().count(), 1);
        member.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_seed_is_only_itself_says_that_it_waits_and_then_that_it_starts_alone() {
    let network = TestNetwork::new(1);
    network.set_records("peers", ["a"]);
    let builder = network.builder("a").seed("peers").start_alone_after(30 * SECOND);
    let (member, updates) = run_for_a_minute(builder).await;
    let expected = [Warning::NotSynchronized(WaitingFor::Seed), Warning::StartedAlone];
    assert_eq!(
        updates,
        expected.map(|it| Update::Event { event: Event::Warning(it), member: None })
    );
    assert!(member.is_synchronized());
}

#[tokio::test(start_paused = true)]
async fn a_member_without_seeds_or_saved_peers_does_not_warn() {
    let network = TestNetwork::new(1);
    let (member, updates) = run_for_a_minute(network.builder("a")).await;
    assert_eq!((member.is_synchronized(), updates), (true, Vec::new()));
}

async fn restart(network: &TestNetwork, first: &Swim) -> Swim {
    let saved = first.snapshot().await.unwrap();
    first.shutdown().await;
    network.builder("m0").restore(saved).start().await.unwrap()
}

/// Returns the member and its updates.
async fn run_for_a_minute(builder: Builder) -> (Swim, Vec<Update>) {
    let (member, runner) = builder.build().await.unwrap();
    let mut events = member.events();
    tokio::spawn(runner.run());
    sleep(MINUTE).await;
    let mut updates = Vec::new();
    while let Ok(Some(update)) = timeout(Duration::ZERO, events.next()).await {
        updates.push(update);
    }
    (member, updates)
}
