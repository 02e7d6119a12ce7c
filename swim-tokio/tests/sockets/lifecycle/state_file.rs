//! Members that keep their peers and epochs in files.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use swim_test_support::TempDir;
use swim_tokio::error::StartError;
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Lifecycle, Snapshot, Swim, Update};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::common::{builder, cluster, completes, eventually, virtual_cluster};

/// Written by commit 9fcb9391, for a live, a dead and a departed peer.
const RELEASED: &str = concat!(
    r#"{"epoch":1800000000,"peers":["#,
    r#"{"id":"9cf88057430f73","address":"10.0.0.3:7946","generation":null},"#,
    r#"{"id":"f95569260b5ece","address":"10.0.0.2:7946","generation":56306}],"#,
    r#""departed":[{"id":"3806880e04cb54","address":"10.0.0.4:7946","generation":null}]}"#,
);

const MINUTE: Duration = Duration::from_secs(60);

fn read(path: &Path) -> Snapshot {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}

fn epoch(swim: &Swim) -> u32 {
    swim.member(swim.id()).unwrap().incarnation.epoch()
}

async fn start(network: &TestNetwork, path: &Path, seed: Option<&str>) -> Swim {
    let swim = network.builder("a").seeds(seed).state_file(path).start().await.unwrap();
    completes("the list", swim.wait_synchronized()).await.unwrap();
    swim
}

async fn start_error(path: &Path) -> ErrorKind {
    match TestNetwork::new(1).builder("a").state_file(path).start().await {
        Err(StartError::StateFile { source, .. }) => source.kind(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_crashed_returns_without_a_seed() {
    let (network, directory) = (TestNetwork::new(1), TempDir::new());
    let path = directory.path().join("a.json");
    let _members = virtual_cluster(&network, 3).await;
    let (_, runner) = network.builder("a").seed("m0").state_file(&path).build().await.unwrap();
    // A runner that is dropped makes no last write.
    assert!(timeout(Duration::from_secs(2), runner.run()).await.is_err());
    assert_eq!(start(&network, &path, None).await.live_count(), 4);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[tokio::test(start_paused = true)]
async fn each_start_within_one_second_has_a_later_epoch() {
    let (network, directory) = (TestNetwork::new(1), TempDir::new());
    let path = directory.path().join("a.json");
    fs::write(&path, "").unwrap();
    let mut epochs = Vec::new();
    for _ in 0..3 {
        epochs.push(epoch(&network.builder("a").state_file(&path).build().await.unwrap().0));
    }
    assert_eq!(epochs, [epochs[0], epochs[0] + 1, epochs[0] + 2]);
}

#[tokio::test(start_paused = true)]
async fn a_released_snapshot_is_restored_whole() {
    let (network, directory) = (TestNetwork::new(1), TempDir::new());
    let path = directory.path().join("a.json");
    fs::write(&path, RELEASED).unwrap();
    let released = read(&path);
    assert_eq!(serde_json::to_string(&released).unwrap(), RELEASED);

    let swim = network.builder("m0").state_file(&path).start().await.unwrap();
    assert_eq!(epoch(&swim), 1_800_000_001);
    let saved = read(&path);
    assert!(saved.peers().eq(released.peers()) && saved.departed().eq(released.departed()));
    assert_eq!((saved.peers().count(), saved.departed().count()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn a_file_that_an_editor_has_saved_is_restored() {
    let (network, directory) = (TestNetwork::new(1), TempDir::new());
    let path = directory.path().join("a.json");
    for (contents, peers) in [(format!("\u{feff}{RELEASED}\r\n"), 2), ("\n".to_owned(), 0)] {
        fs::write(&path, contents).unwrap();
        let _member = network.builder("m0").state_file(&path).build().await.unwrap();
        assert_eq!(read(&path).peers().count(), peers);
    }
}

/// On real sockets, the file is written by a thread, for which the calls must wait.
#[tokio::test]
async fn the_file_is_current_when_a_leave_or_a_stop_returns() {
    let directory = TempDir::new();
    let peers = cluster(2).await;
    for name in ["leave", "stop_for", "shutdown"] {
        let path = directory.path().join(name);
        let swim = builder(name).seed(peers[0].addr()).state_file(&path).start().await.unwrap();
        completes("the list", swim.wait_synchronized()).await.unwrap();
        match name {
            "leave" => {
                peers[1].swim.leave().await.unwrap();
                eventually("the peer has left", || swim.live_count() == 2).await;
                swim.leave().await.unwrap();
                assert!(read(&path).departed().any(|(id, _)| id == peers[1].id()));
            }
            "stop_for" => _ = swim.stop_for(Duration::from_secs(60)).await.unwrap(),
            _ => swim.shutdown().await,
        }
        assert!(read(&path).peers().any(|(id, _)| id == peers[0].id()), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_snapshot_of_a_leave_is_kept_until_a_rejoin() {
    let (network, directory) = (TestNetwork::new(1), TempDir::new());
    let path = directory.path().join("a.json");
    let members = virtual_cluster(&network, 2).await;
    let swim = start(&network, &path, Some("m0")).await;
    members[1].leave().await.unwrap();
    swim.leave().await.unwrap();
    let at_leave = read(&path);
    assert_eq!((at_leave.peers().count(), at_leave.departed().count()), (1, 1));

    sleep(Duration::from_secs(700)).await;
    assert_ne!(swim.snapshot().await.unwrap(), at_leave, "the tombstone has expired");
    swim.leave().await.unwrap();
    assert_eq!(read(&path), at_leave);

    swim.rejoin().await.unwrap();
    let late = network.builder("late").seed("m0").start().await.unwrap();
    eventually("saved again", || read(&path).peers().any(|(id, _)| id == late.id())).await;
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_that_has_lost_its_id_stops_writing() {
    let (network, directory) = (TestNetwork::new(1), TempDir::new());
    let path = directory.path().join("a.json");
    let _members = virtual_cluster(&network, 3).await;
    let loser = start(&network, &path, Some("m0")).await;
    sleep(Duration::from_secs(5)).await;
    // The later process joins another cluster, and wins when the two merge.
    let other = network.builder("other").start().await.unwrap();
    let winner = network.builder("twin").id(loser.id()).seed("other").start().await.unwrap();
    completes("the list", winner.wait_synchronized()).await.unwrap();
    other.add_seed("m0").await.unwrap();
    eventually("the ID is lost", || loser.lifecycle() == Lifecycle::IdLost).await;
    assert_ne!(loser.snapshot().await.unwrap(), read(&path), "there is something to write");

    fs::write(&path, RELEASED).unwrap();
    sleep(Duration::from_secs(20)).await;
    assert!(loser.leave().await.is_err());
    loser.shutdown().await;
    assert_eq!(fs::read_to_string(&path).unwrap(), RELEASED);
}

#[tokio::test(start_paused = true)]
async fn a_file_that_cannot_be_used_fails_the_start_and_is_unchanged() {
    let directory = TempDir::new();
    let path = directory.path().join("a.json");
    for contents in [&RELEASED.as_bytes()[..60], b"{}", b"name = 'a'\n", &[0; 64], &[0xff]] {
        fs::write(&path, contents).unwrap();
        assert_eq!(start_error(&path).await, ErrorKind::InvalidData);
        assert_eq!(fs::read(&path).unwrap(), contents);
    }
    assert_eq!(start_error(directory.path()).await, ErrorKind::InvalidInput);
    assert_eq!(start_error(&directory.path().join("no/a.json")).await, ErrorKind::NotFound);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_failed_write_is_reported_once_and_retried() {
    let (network, directory) = (TestNetwork::new(1), TempDir::new());
    let path = directory.path().join("a.json");
    let swim = start(&network, &path, None).await;
    let mut events = swim.events();
    // Unlike a read-only directory, this also stops root.
    let obstacle = directory.path().join("a.json.new");
    fs::create_dir(&obstacle).unwrap();
    let _peer = network.builder("b").seed("a").start().await.unwrap();
    let mut reports = Vec::new();
    let end = Instant::now() + Duration::from_secs(60);
    while let Ok(Some(update)) = timeout_at(end, events.next()).await {
        if matches!(update, Update::StateNotSaved { .. }) {
            reports.push(update.to_string());
        }
    }
    assert!(matches!(&reports[..], [report] if report.contains("a.json")), "{reports:?}");
    assert_eq!(read(&path).peers().count(), 0);

    fs::remove_dir(&obstacle).unwrap();
    eventually("the retry", || read(&path).peers().count() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_starts_from_a_file_that_it_cannot_replace() {
    let (network, directory) = (TestNetwork::new(1), TempDir::new());
    let path = directory.path().join("a.json");
    let _members = virtual_cluster(&network, 2).await;
    start(&network, &path, Some("m0")).await.stop_for(MINUTE).await.unwrap();
    let saved = read(&path);
    let obstacle = directory.path().join("a.json.new");
    fs::create_dir(&obstacle).unwrap();

    let swim = network.builder("a").state_file(&path).start().await.unwrap();
    let mut events = swim.events();
    let report =
        async { while !matches!(events.next().await.unwrap(), Update::StateNotSaved { .. }) {} };
    timeout(Duration::from_secs(2), report).await.unwrap();
    completes("the list", swim.wait_synchronized()).await.unwrap();
    assert_eq!((swim.live_count(), read(&path)), (3, saved));
    fs::remove_dir(&obstacle).unwrap();
    eventually("the retry", || read(&path).next_epoch() == epoch(&swim) + 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_sleeps_or_reboots_causes_one_write_a_minute() {
    for reboots in [false, true] {
        let (network, directory) = (TestNetwork::new(1), TempDir::new());
        let path = directory.path().join("a.json");
        let swim = start(&network, &path, None).await;
        let boot = async || network.builder("sensor").seed("a").start().await.unwrap();
        let mut sensor = boot().await;
        sleep(Duration::from_secs(2)).await;
        assert_eq!(read(&path).peers().count(), 1);

        let cycles = async {
            loop {
                sensor.sleep(Duration::from_secs(15)).await.unwrap();
                sleep(Duration::from_secs(14)).await;
                if reboots {
                    sensor.shutdown().await;
                    sensor = boot().await;
                }
                sleep(Duration::from_secs(3)).await;
            }
        };
        // Every write brings the file back.
        let count_writes = async {
            let mut writes = 0;
            for _ in 0..2 * 5 * 60 {
                writes += usize::from(fs::remove_file(&path).is_ok());
                sleep(Duration::from_millis(500)).await;
            }
            writes
        };
        fs::remove_file(&path).unwrap();
        let writes = tokio::select! { writes = count_writes => writes, never = cycles => never };
        assert!((3..=5).contains(&writes), "{writes} writes in five minutes");

        let _new = network.builder("new").seed("a").start().await.unwrap();
        sleep(Duration::from_secs(2)).await;
        assert_eq!(read(&path).peers().count(), 2, "other changes do not wait");
        sensor.sleep(10 * MINUTE).await.unwrap();
        sleep(Duration::from_secs(2)).await;
        let last = swim.snapshot().await.unwrap();
        assert_ne!(read(&path), last);
        swim.shutdown().await;
        assert_eq!(read(&path), last, "the exit writes everything");
    }
}

#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn a_link_and_the_permissions_of_its_target_are_kept() {
    use std::os::unix::fs::{PermissionsExt, symlink};

    let directory = TempDir::new();
    let (link, target) = (directory.path().join("link"), directory.path().join("target"));
    symlink(&target, &link).unwrap();
    assert_eq!(start_error(&link).await, ErrorKind::NotFound);

    fs::write(&target, "").unwrap();
    fs::set_permissions(&target, PermissionsExt::from_mode(0o600)).unwrap();
    let swim = start(&TestNetwork::new(1), &link, None).await;
    assert_eq!((link.is_symlink(), read(&target).next_epoch()), (true, epoch(&swim) + 1));
    assert_eq!(fs::metadata(&target).unwrap().permissions().mode() & 0o777, 0o600);
}
