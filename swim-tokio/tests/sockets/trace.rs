//! Replaying a trace of members on real sockets produces the same packets, byte for byte.

use std::fs::{self, File};
use std::io::BufReader;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swim_tokio::config::Encryption;
use swim_tokio::encryption::{EncryptionMode, Key, KeyRing};
use swim_tokio::error::BindError;
use swim_tokio::net::Network;
use swim_tokio::swim_protocol::encryption::KEY_LEN;
use swim_tokio::{Options, Status, trace};
use swim_trace::{Reader, Replay, ReplayCounts, ReplayError, StepOutput, StopReason};
use tokio::time;

use crate::common::{Peer, WithOptions, completes, eventually, options};

fn key(number: u8) -> Key {
    Key::new([number; KEY_LEN])
}

/// Returns an empty directory that only this test uses.
fn directory(name: &str) -> PathBuf {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let _ = fs::remove_dir_all(&directory);
    fs::create_dir_all(&directory).expect("a directory");
    directory
}

fn file(directory: &Path, member: &str) -> PathBuf {
    directory.join(format!("{member}.trace"))
}

async fn traced(directory: &Path, name: &str, options: Options) -> Peer {
    Peer::start(options.with_trace(Some(file(directory, name)))).await
}

/// Replays a whole file. Also returns whether the trace reached its size limit.
fn replay(path: &Path, keys: &[Key]) -> Result<(ReplayCounts, bool), ReplayError<SocketAddr>> {
    let mut reader = Reader::new(BufReader::new(File::open(path).expect("a file"))).unwrap();
    let mut replay = Replay::new(trace::replay_options(keys.to_vec()));
    let mut is_full = false;
    while let Some(entry) = reader.next().unwrap() {
        is_full |= replay.step(&entry)? == StepOutput::Full;
    }
    Ok((replay.counts(), is_full))
}

async fn sends(peer: &Peer, packets: u64) {
    while peer.swim.diagnostics().stats().await.expect("it runs").packets_sent < packets {
        time::sleep(Duration::from_millis(20)).await;
    }
}

/// One of four members crashes and one leaves gracefully, and then the rest shut down.
async fn live_and_die(peers: Vec<Peer>) {
    let [a, b, c, d] = <[Peer; 4]>::try_from(peers).ok().expect("four");
    for peer in [&b, &c, &d] {
        peer.join(&a).await;
    }
    b.swim.set_metadata(b"changed".to_vec()).await.expect("it fits");
    for peer in [&a, &b, &c, &d] {
        completes("twenty packets", sends(peer, 20)).await;
    }
    c.task.abort();
    eventually("a death is noticed", || {
        a.sees(c.id(), Status::Dead) && b.sees(c.id(), Status::Dead)
    })
    .await;
    completes("a goodbye", d.swim.leave()).await.expect("it runs");
    eventually("a leave is known", || a.sees(d.id(), Status::Left)).await;
    for peer in [a, b, d] {
        completes("a shutdown", peer.swim.shutdown()).await;
    }
    let _ = c.task.await;
}

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_trace_replays_to_the_same_packets() {
    let directory = directory("traces-in-clear");
    let data_dir = Some(directory.join("state"));
    let allow: Vec<Network> = vec!["127.0.0.0/8".parse().unwrap()];
    let mut peers = Vec::new();
    for name in NAMES {
        let (data_dir, allow) = (data_dir.clone(), Some(allow.clone()));
        let options = options(name).with_data_dir(data_dir).with_allow(allow);
        peers.push(traced(&directory, name, options).await);
    }
    live_and_die(peers).await;
    for name in NAMES {
        let (counts, is_full) = replay(&file(&directory, name), &[]).unwrap();
        println!("{name}: {counts:?}");
        assert!(counts.packets >= 20 && counts.events > 2 && !is_full, "{name}: {counts:?}");
    }
    // After its restart, it begins with the members that it knew.
    let again = options("a").with_data_dir(data_dir).with_allow(Some(allow));
    let a = traced(&directory, "a-again", again).await;
    completes("a packet", sends(&a, 1)).await;
    completes("a shutdown", a.swim.shutdown()).await;
    assert!(replay(&file(&directory, "a-again"), &[]).unwrap().0.packets > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_encrypted_trace_replays_with_the_keys_alone() {
    let directory = directory("traces-encrypted");
    let mut peers = Vec::new();
    for name in NAMES {
        let encryption = Encryption::new(KeyRing::new(key(1)));
        peers.push(traced(&directory, name, options(name).with_encryption(encryption)).await);
    }
    let mut both = KeyRing::new(key(1));
    both.add(key(2)).expect("space for a key");
    peers[0].swim.set_keys(both, EncryptionMode::Send).await.expect("capacity");
    live_and_die(peers).await;
    for name in NAMES {
        let path = file(&directory, name);
        let (counts, _) = replay(&path, &[key(2), key(1)]).unwrap();
        assert!(counts.packets >= 20, "{name}: {counts:?}");
        assert_eq!(replay(&path, &[]), Err(ReplayError::KeyMissing(key(1).id())));
        let bytes = fs::read(path).expect("a file");
        for number in [1, 2] {
            let is_there = bytes.windows(KEY_LEN).any(|window| window == [number; KEY_LEN]);
            assert!(!is_there, "a key is in the trace of {name}");
        }
    }
}

#[tokio::test]
async fn a_full_trace_is_reported_and_the_member_keeps_running() {
    let directory = directory("traces-full");
    let options = options("full").with_max_trace_len(4_000);
    let full = traced(&directory, "full", options).await;
    let other = Peer::named("other").await;
    full.join(&other).await;
    let is_full = || {
        let progress = full.swim.diagnostics().trace_progress().expect("it records");
        progress.stopped == Some(StopReason::Full) && progress.entries_lost > 100
    };
    eventually("it is full", is_full).await;
    assert!(other.swim.diagnostics().trace_progress().is_none());
    completes("a shutdown", full.swim.shutdown()).await;
    let path = file(&directory, "full");
    assert!(fs::metadata(&path).expect("a file").len() <= 4_000);
    let (counts, is_full) = replay(&path, &[]).unwrap();
    assert!(is_full && counts.inputs > 10, "{counts:?}");
}

#[tokio::test]
async fn a_trace_is_for_its_owner_and_replaces_no_file() {
    let directory = directory("traces-new");
    let path = file(&directory, "new");
    let peer = traced(&directory, "new", options("new")).await;
    completes("a shutdown", peer.swim.shutdown()).await;
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        let mode = fs::metadata(&path).expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
    let again = options("new").with_trace(Some(path));
    let refused = swim_tokio::bind(again).await.map(drop);
    assert!(matches!(refused, Err(BindError::Trace { .. })), "{refused:?}");
}

/// Discovery draws random numbers from the node, and gives it seeds.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_trace_with_discovery_replays_to_the_same_packets() {
    let directory = directory("traces-with-discovery");
    let seed =
        SocketAddr::from((crate::broadcast::BROADCAST, crate::common::member_address().port()));
    let mut peers = Vec::new();
    for name in ["a", "b"] {
        let peer = traced(&directory, name, options(name)).await;
        assert_eq!(peer.swim.join_in_background([seed]).await, []);
        peers.push(peer);
    }
    eventually("both are found", || peers.iter().all(|peer| peer.swim.live_count() == 2)).await;
    for (name, peer) in ["a", "b"].into_iter().zip(peers) {
        completes("a shutdown", peer.swim.shutdown()).await;
        let (counts, _) = replay(&file(&directory, name), &[]).unwrap();
        assert!(counts.packets > 0);
    }
}
