//! State entries when a member leaves, or loses its seeds.

use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::config::EntryOptions;
use swim_tokio::error::CallError::Failed;
use swim_tokio::error::{LeaveError, StopError};
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Config, Lifecycle};
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

async fn start(network: &TestNetwork, name: &str, seeds: &[&str]) -> Cluster {
    let config = Config::lan().with_pause_tolerance(60 * SECOND);
    Cluster::builder(network.builder(name).config(config).seeds(seeds)).start().await.unwrap()
}

/// The two ways to end a member on purpose.
#[derive(Clone, Copy, Debug)]
enum Exit {
    Leave,
    Stop,
}

impl Exit {
    /// Ends a member, and returns the message of the error, if any.
    async fn end(self, member: &Cluster) -> Option<String> {
        let error = match self {
            Self::Leave => member.leave().await.err().map(|error| error.to_string()),
            Self::Stop => member.stop_for(60 * SECOND).await.err().map(|error| error.to_string()),
        };
        member.shutdown().await;
        error
    }
}

async fn assert_last_entry_arrives(exit: Exit, seed: u64, case: (usize, usize, f64, u64)) {
    let (size, len, loss, delay) = case;
    let network = TestNetwork::new(seed);
    let mut members = Vec::new();
    for number in 0..size {
        let member = network.builder(&format!("m{number}")).seed("m0");
        members.push(Cluster::builder(member).start().await.unwrap());
    }
    network.set_delay(Duration::from_millis(delay)..=Duration::from_millis(delay));
    sleep(15 * SECOND).await;
    network.set_loss(loss);
    let leaver = members.pop().unwrap();
    for (byte, pause) in [(1, 0), (2, 60), (3, 10)] {
        sleep(Duration::from_millis(pause)).await;
        leaver.entries().set("offset", vec![byte; len]).await.unwrap();
    }
    assert_eq!(exit.end(&leaver).await, None, "{exit:?}, seed {seed}, {case:?}");
    sleep(10 * SECOND).await;
    for member in members {
        let value = member.entries().get(leaver.id(), "offset");
        assert_eq!(value.map(|value| value[0]), Some(3), "{exit:?}, seed {seed}, {case:?}");
        member.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leave_delivers_the_last_entry_to_all_members() {
    // The longest value exceeds the rate limit.
    for case in [(2, 4, 0.0, 1), (12, 4, 0.2, 1), (2, 20_000, 0.0, 260), (2, 900_000, 0.0, 1)] {
        assert_last_entry_arrives(Exit::Leave, 1, case).await;
    }
    // With the last two seeds, slow readers must find the one member that has all bytes.
    for seed in (0..50).chain([202, 329]) {
        assert_last_entry_arrives(Exit::Leave, seed, (4, 50_000, 0.05, 150)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_delivers_the_last_entry_to_all_members() {
    assert_last_entry_arrives(Exit::Stop, 1, (2, 900_000, 0.0, 1)).await;
    for seed in 0..10 {
        assert_last_entry_arrives(Exit::Stop, seed, (4, 50_000, 0.05, 150)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_exit_fails_if_the_last_data_takes_too_long() {
    for exit in [Exit::Leave, Exit::Stop] {
        for is_entry in [true, false] {
            let network = TestNetwork::new(1);
            let _observer = start(&network, "a", &[]).await;
            let leaver = start(&network, "b", &["a"]).await;
            sleep(5 * SECOND).await;
            network.set_delay(SECOND * 3 / 5..=SECOND * 3 / 5);
            network.set_loss(0.1);
            let value = vec![7; 1_000_000];
            if is_entry {
                leaver.entries().set("offset", value).await.unwrap();
            } else {
                leaver.broadcast(value).await.unwrap();
            }
            let started_at = Instant::now();
            let error = exit.end(&leaver).await.unwrap_or_default();
            assert!(error.contains("no member has confirmed"), "{exit:?}, {is_entry}: {error}");
            let seconds = started_at.elapsed().as_secs();
            assert!((20..=25).contains(&seconds), "{exit:?}, {is_entry}: {seconds} s");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leave_behind_a_partition_reports_its_lost_entry_and_can_be_repeated() {
    // After the longer time, the leaver has declared its peer dead.
    for (partition_time, is_acknowledged) in [(0, false), (20, true)] {
        let network = TestNetwork::new(1);
        let observer = Cluster::builder(network.builder("a")).start().await.unwrap();
        let leaver = Cluster::builder(network.builder("b").seed("a")).start().await.unwrap();
        sleep(5 * SECOND).await;
        network.partition(["b"]);
        leaver.entries().set("offset", "7").await.unwrap();
        sleep(partition_time * SECOND).await;
        let result = leaver.leave().await;
        assert_eq!(result, Err(Failed(LeaveError::Unconfirmed { is_acknowledged })));

        network.heal();
        leaver.rejoin().await.unwrap();
        sleep(30 * SECOND).await;
        leaver.leave().await.unwrap();
        assert!(observer.entries().get(leaver.id(), "offset").is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_leave_does_not_rely_on_the_confirmation_of_a_member_that_was_replaced() {
    let network = TestNetwork::new(1);
    let leaver = start(&network, "a", &[]).await;
    let replaced = start(&network, "b", &["a"]).await;
    leaver.entries().set("offset", vec![7; 1_000_000]).await.unwrap();
    sleep(30 * SECOND).await;
    assert_eq!(Exit::Leave.end(&replaced).await, None);
    network.set_delay(SECOND * 2 / 5..=SECOND * 2 / 5);
    network.set_loss(0.1);
    let successor = start(&network, "c", &["a"]).await;
    while leaver.live_count() < 2 {
        sleep(SECOND / 10).await;
    }
    let error = Exit::Leave.end(&leaver).await.unwrap_or_default();
    let has_arrived = successor.entries().get(leaver.id(), "offset").is_some();
    assert!(has_arrived || error.contains("no member has confirmed"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_leave_fails_while_a_broadcast_could_still_be_delivered() {
    let network = TestNetwork::new(1);
    let _observer = start(&network, "a", &[]).await;
    let leaver = start(&network, "b", &["a"]).await;
    sleep(5 * SECOND).await;
    network.partition(["b"]);
    leaver.broadcast("deploy").await.unwrap();
    sleep(30 * SECOND).await;
    let error = Exit::Leave.end(&leaver).await.unwrap_or_default();
    assert!(error.contains("no member has confirmed"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_leave_fails_if_the_entry_was_set_before_any_seed_was_reached() {
    let network = TestNetwork::new(1);
    let _observer = start(&network, "a", &[]).await;
    network.partition(["a"]);
    let leaver = start(&network, "b", &["a"]).await;
    leaver.entries().set("offset", "7").await.unwrap();
    sleep(30 * SECOND).await;
    let error = Exit::Leave.end(&leaver).await.unwrap_or_default();
    assert!(error.contains("no member has confirmed"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn data_without_a_reader_does_not_fail_a_leave() {
    for seed in 0..8 {
        let network = TestNetwork::new(seed);
        let leaver = start(&network, "a", &[]).await;
        leaver.entries().set("offset", "7").await.unwrap();
        leaver.broadcast("too early").await.unwrap();
        sleep(Duration::from_millis(seed * 500)).await;
        if seed > 0 {
            start(&network, "b", &["a"]).await;
        }
        sleep(SECOND).await;
        assert_eq!(Exit::Leave.end(&leaver).await, None, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_can_be_canceled_while_it_flushes() {
    let network = TestNetwork::new(1);
    let _observer = start(&network, "a", &[]).await;
    let member = start(&network, "b", &["a"]).await;
    sleep(5 * SECOND).await;
    let canceled = Err(Failed(StopError::Canceled));
    member.entries().set("offset", "7").await.unwrap();
    assert_eq!(tokio::join!(member.stop_for(60 * SECOND), member.wake()), (canceled, Ok(())));
    sleep(10 * SECOND).await;
    member.entries().set("offset", "8").await.unwrap();
    let (stopped, left) = tokio::join!(member.stop_for(60 * SECOND), member.leave());
    assert_eq!((stopped, left.is_ok(), member.is_closed()), (canceled, true, false));
}

#[tokio::test(start_paused = true)]
async fn changes_during_an_exit_do_not_make_it_fail() {
    for exit in [Exit::Leave, Exit::Stop] {
        let network = TestNetwork::new(1);
        let _observer = start(&network, "a", &[]).await;
        let leaver = start(&network, "b", &["a"]).await;
        sleep(5 * SECOND).await;
        network.set_delay(SECOND / 10..=SECOND / 10);
        let writer = leaver.clone();
        tokio::spawn(async move {
            let mut offset = 0u32;
            while writer.entries().set("offset", offset.to_string()).await.is_ok() {
                offset += 1;
                sleep(SECOND / 100).await;
            }
        });
        sleep(SECOND).await;
        assert_eq!(timeout(7 * SECOND, exit.end(&leaver)).await, Ok(None), "{exit:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leave_waits_up_to_five_seconds_for_a_change_that_a_partition_holds_back() {
    for heals in [true, false] {
        let network = TestNetwork::new(1);
        let observer = start(&network, "a", &[]).await;
        let leaver = start(&network, "b", &["a"]).await;
        sleep(5 * SECOND).await;
        network.partition(["b"]);
        leaver.entries().set("offset", "7").await.unwrap();
        sleep(40 * SECOND).await;
        timeout(SECOND, leaver.leave()).await.unwrap_err();
        if heals {
            network.heal();
        }
        sleep(SECOND * 41 / 10).await;
        assert_ne!(leaver.lifecycle(), Lifecycle::Alive);
        assert_eq!(observer.entries().get(leaver.id(), "offset").is_some(), heals);
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_misses_a_leave_briefly_gets_the_last_entry_from_the_others() {
    // One of these is the leaver's ring successor, to which no other member announces the change.
    for absent in 0..3 {
        let network = TestNetwork::new(1);
        let mut members = Vec::new();
        for number in 0..4 {
            members.push(start(&network, &format!("m{number}"), &["m0"]).await);
        }
        let leaver = &members[3];
        leaver.entries().set("offset", "6").await.unwrap();
        sleep(5 * SECOND).await;
        network.partition([format!("m{absent}")]);
        leaver.entries().set("offset", "7").await.unwrap();
        leaver.leave().await.unwrap();
        leaver.shutdown().await;
        network.heal();
        sleep(20 * SECOND).await;
        let offset = members[absent].entries().get(leaver.id(), "offset");
        assert_eq!(offset.as_deref(), Some(&b"7"[..]), "m{absent}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_seed_that_is_a_member_or_was_replaced_does_not_prevent_a_bootstrap() {
    for is_replaced in [false, true] {
        let network = TestNetwork::new(1);
        network.set_records("old", ["x", "y", "z"]);
        let seeds = if is_replaced { ["old", "old"] } else { ["b", "a"] };
        let a = start(&network, "a", &seeds[..1]).await;
        let b = start(&network, "b", &seeds[1..]).await;
        sleep(SECOND / 20).await;
        a.remove_seed(seeds[0]).await.unwrap();
        b.remove_seed(seeds[1]).await.unwrap();
        if is_replaced {
            a.join(["b"]).await.unwrap();
        }
        timeout(30 * SECOND, a.entries().wait_synchronized()).await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn removing_seeds_lets_no_minority_bootstrap_but_replacing_them_does() {
    for names in [&["a"][..], &["a", "b"]] {
        let network = TestNetwork::new(1);
        let mut members = Vec::new();
        for name in names {
            let others = names.iter().filter(|other| *other != name).copied();
            members.push(start(&network, name, &Vec::from_iter(others.chain(["x", "y"]))).await);
        }
        for member in &members {
            member.remove_seed("x").await.unwrap();
            member.remove_seed("y").await.unwrap();
            timeout(60 * SECOND, member.entries().wait_synchronized()).await.unwrap_err();
        }
        // These two cannot bootstrap, because one of their own seeds is missing.
        for name in ["c", "d"] {
            start(&network, name, &["x"]).await;
            members[0].join([name]).await.unwrap();
        }
        timeout(30 * SECOND, members[0].entries().wait_synchronized()).await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_have_left_do_not_displace_a_live_one() {
    // One long entry fills the memory for logs first, and short ones the memory for entries.
    for (count, len) in [(1, 20_000), (150, 1)] {
        let network = TestNetwork::new(1);
        let options = EntryOptions::new().with_max_remote_len(90_000);
        let reader = Cluster::builder(network.builder("a")).entry_options(Some(options));
        let reader = reader.start().await.unwrap();
        for number in 0..8 {
            let pod = start(&network, &format!("pod-{number}"), &["a"]).await;
            // Each state is a little larger than the previous ones.
            let entries = (0..count).map(|key| (key.to_string(), Some(vec![0; len + number])));
            pod.entries().update(entries).await.unwrap();
            sleep(3 * SECOND).await;
            assert!(reader.entries().get(pod.id(), "0").is_some(), "pod-{number}, {len} bytes");
            pod.leave().await.unwrap();
            pod.shutdown().await;
        }
    }
}
