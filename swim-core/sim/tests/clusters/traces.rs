//! Replays recorded runs and checks that all packets and events are identical, byte for byte.

use std::fs;
use std::io::{self, Write};
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swim_messages::{HeapMemory, MessagesConfig};
use swim_protocol::driver::Decision;
use swim_protocol::encryption::{EncryptionMode, Key, KeyRing};
use swim_protocol::storage::Fixed;
use swim_protocol::{Config, Event, Identity, Instant, NodeId, Status};
use swim_sim::{Cluster, ClusterAction, Failure, Link, Scenario, SimStorage, storage};
use swim_trace::{
    AddressKind, NodeRecorder, ReadError, Reader, Replay, ReplayCounts, ReplayError, ReplayOptions,
    StepOutput, StopReason, Trace, Traced,
};

const MAX_LEN: u64 = 64 << 20;

/// An in-memory file.
#[derive(Clone, Default)]
struct MemoryFile(Arc<Mutex<Vec<u8>>>);

impl MemoryFile {
    fn bytes(&self) -> Vec<u8> {
        self.0.lock().unwrap().clone()
    }
}

impl Write for MemoryFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn trace(max_len: u64) -> (MemoryFile, Trace) {
    let file = MemoryFile::default();
    let trace = Trace::new(file.clone(), AddressKind::SocketV4, max_len).unwrap();
    (file, trace)
}

fn replay_options(keys: &[Key]) -> ReplayOptions<SocketAddrV4, SimStorage> {
    ReplayOptions { storage: storage::server, keys: keys.to_vec(), address_filter: |_| None }
}

/// Replays a whole trace. Returns its counts, and whether the trace reached its maximum length.
fn replay(bytes: &[u8], keys: &[Key]) -> Result<(ReplayCounts, bool), ReplayError<SocketAddrV4>> {
    let mut reader = Reader::new(bytes).unwrap();
    let mut replay = Replay::new(replay_options(keys));
    let mut is_full = false;
    while let Some(entry) = reader.next().unwrap() {
        is_full |= replay.step(&entry)? == StepOutput::Full;
    }
    Ok((replay.counts(), is_full))
}

fn key(number: u8) -> Key {
    Key::new([number; 32])
}

fn keys(_: usize) -> (KeyRing, EncryptionMode) {
    let mut ring = KeyRing::new(key(1));
    ring.add(key(2)).unwrap();
    (ring, EncryptionMode::Require)
}

/// Runs the cluster through every kind of fault.
fn run_eventful_scenario(cluster: &mut Cluster) -> Result<(), Failure> {
    cluster.add_nodes(8);
    cluster.join_all(0);
    cluster.run_for(Duration::from_secs(20))?;
    let actions = [
        ClusterAction::SetLoss(100),
        ClusterAction::SetMetadata(1, 7),
        ClusterAction::Crash(2),
        ClusterAction::Kill(3),
        ClusterAction::Freeze(4, 3_000),
        ClusterAction::Wait(15_000),
        ClusterAction::Sleep(5, 4),
        ClusterAction::ChangeAddress(6),
        ClusterAction::Restart(2, 0),
        ClusterAction::RestartAtAnotherAddress(3, 1),
        ClusterAction::Wait(20_000),
        ClusterAction::Leave(7),
        ClusterAction::Forget(0, 1),
        ClusterAction::JumpClock(1, 700),
        ClusterAction::Wake(5),
        ClusterAction::Wait(10_000),
        ClusterAction::Rejoin(7),
        ClusterAction::Wait(10_000),
    ];
    actions.into_iter().try_for_each(|action| cluster.apply_action(action))?;
    cluster.save_snapshot(1);
    cluster.restart_from_snapshot(1);
    cluster.run_for(Duration::from_secs(5))
}

#[test]
fn an_eventful_run_replays_to_the_same_bytes() -> Result<(), Failure> {
    for seed in [1, 2] {
        let (file, trace) = trace(MAX_LEN);
        let mut cluster = Cluster::new(Scenario::new("trace", seed, storage::server(16, 32)));
        cluster.enable_trace_recording(trace.clone());
        run_eventful_scenario(&mut cluster)?;
        let (counts, is_full) = replay(&file.bytes(), &[]).unwrap();
        let recorded = cluster.run_summary().counts;
        assert_eq!(counts.packets, recorded.sent);
        assert_eq!(counts.bytes, recorded.bytes_sent);
        assert_eq!(counts.events, recorded.events);
        assert!(counts.packets > 1_000 && !is_full);
        assert_eq!(trace.progress().stopped, None);
    }
    Ok(())
}

#[test]
fn a_replay_rejects_a_sleep_during_a_pending_leave() -> Result<(), Failure> {
    let (file, trace) = trace(MAX_LEN);
    let mut cluster = Cluster::new(Scenario {
        messaging: Some(|_| (MessagesConfig::lan(), HeapMemory::default())),
        ..Scenario::new("trace", 1, storage::server(16, 32))
    });
    cluster.enable_trace_recording(trace);
    cluster.add_nodes(4);
    cluster.join_all(0);
    cluster.run_for(Duration::from_secs(5))?;
    cluster.broadcast(0, b"bye").unwrap();
    cluster.leave(0);
    assert!(!cluster.sleep(0, Duration::from_secs(60)));
    cluster.run_for(Duration::from_secs(10))?;
    replay(&file.bytes(), &[]).unwrap();
    Ok(())
}

/// The crash comes before probes have verified the members that the layers have.
#[test]
fn a_replay_knows_which_members_a_layer_has_verified() -> Result<(), Failure> {
    let (file, trace) = trace(MAX_LEN);
    let scenario = Scenario::new("trace", 1, storage::server(16, 32));
    let mut cluster =
        Cluster::new(Scenario { state: Some(swim_state::Limits::default()), ..scenario });
    cluster.enable_trace_recording(trace);
    cluster.add_nodes(12);
    cluster.join_all(0);
    cluster.run_for(Duration::from_secs(2))?;
    (8..12).for_each(|node| cluster.crash_host(node));
    cluster.run_for(Duration::from_secs(20))?;
    replay(&file.bytes(), &[]).unwrap();
    Ok(())
}

#[test]
fn an_encrypted_run_needs_its_keys_for_a_replay() -> Result<(), Failure> {
    let (file, trace) = trace(MAX_LEN);
    let scenario = Scenario::new("trace", 3, storage::server(16, 32));
    let mut cluster = Cluster::new(Scenario { keys: Some(keys), ..scenario });
    cluster.enable_trace_recording(trace);
    run_eventful_scenario(&mut cluster)?;
    cluster.with_node(0, |node, _| node.change_keys(|ring| ring.use_key(key(2).id())));
    cluster.with_node(0, |node, _| node.change_keys(|ring| ring.remove(key(1).id())));
    cluster.run_for(Duration::from_secs(1))?;
    let bytes = file.bytes();
    let (counts, _) = replay(&bytes, &[key(9), key(2), key(1)]).unwrap();
    assert_eq!(counts.packets, cluster.run_summary().counts.sent);
    assert_eq!(replay(&bytes, &[key(1)]), Err(ReplayError::KeyMissing(key(2).id())));
    for number in [1, 2] {
        let secret = [number; 32];
        assert!(!bytes.windows(32).any(|window| window == secret), "a key is in the trace");
    }
    Ok(())
}

#[test]
fn fixed_tables_give_the_same_bytes_as_those_on_the_heap() -> Result<(), Failure> {
    type Small = Fixed<6, 16>;
    let (file, trace) = trace(MAX_LEN);
    let scenario = Scenario::new("trace", 4, storage::embedded(6, 16));
    let mut cluster = Cluster::new(Scenario { false_deaths_forbidden: false, ..scenario });
    cluster.enable_trace_recording(trace);
    run_eventful_scenario(&mut cluster)?;
    let options =
        ReplayOptions { storage: |_, _| Small::new(), keys: vec![], address_filter: |_| None };
    let mut replay = Replay::<SocketAddrV4, Small>::new(options);
    let bytes = file.bytes();
    let mut reader = Reader::new(&*bytes).unwrap();
    while let Some(entry) = reader.next().unwrap() {
        replay.step(&entry).unwrap();
    }
    assert_eq!(replay.counts().packets, cluster.run_summary().counts.sent);
    Ok(())
}

/// A decision, with its time in the trace and the node that made it.
type TimedDecision = (Instant, u32, Decision<SocketAddrV4>);

/// Returns all decisions in a replay, and checks that every status change has one.
fn decisions(bytes: &[u8], keys: &[Key]) -> Vec<TimedDecision> {
    let mut reader = Reader::new(bytes).unwrap();
    let mut replay = Replay::new(replay_options(keys));
    let mut decisions = Vec::new();
    while let Some(entry) = reader.next().unwrap() {
        let outcome = replay.step(&entry).unwrap();
        let changed = match outcome {
            StepOutput::Event(
                Event::MemberSuspected(id)
                | Event::MemberDead(id)
                | Event::MemberRecovered(id)
                | Event::MemberLeft(id),
            ) => Some(id),
            _ => None,
        };
        let (at, node) = (replay.entry_time(&entry), entry.node_number());
        while let Some(decision) = replay.poll_decision(node) {
            decisions.push((at, node, decision));
        }
        if let Some(id) = changed {
            let explains = |(_, by, decision): &TimedDecision| {
                *by == node && affected_member(decision) == Some(id)
            };
            assert!(decisions.iter().any(explains), "node {node} does not say why: {id}");
        }
    }
    decisions
}

/// Returns the member whose status `decision` changed, if any.
fn affected_member(decision: &Decision<SocketAddrV4>) -> Option<NodeId> {
    match *decision {
        Decision::ProbeFailed { member, suspects: true, .. }
        | Decision::StatusChanged { member, .. }
        | Decision::DeathDowngraded { member, .. }
        | Decision::SuspicionExpired { member, .. }
        | Decision::PortUnreachable { member, .. } => Some(member),
        _ => None,
    }
}

/// Creates a converged cluster of eight nodes with 10 % packet loss.
fn lossy(seed: u64, keys: Option<fn(usize) -> (KeyRing, EncryptionMode)>) -> (MemoryFile, Cluster) {
    let (file, trace) = trace(MAX_LEN);
    let scenario = Scenario::new("traces", seed, storage::server(16, 0));
    let mut cluster = Cluster::new(Scenario { keys, link: Link::lan().with_loss(100), ..scenario });
    cluster.enable_trace_recording(trace);
    cluster.add_nodes(8);
    cluster.fill_tables();
    (file, cluster)
}

#[test]
fn a_replay_explains_a_crash_by_probes_accusers_and_last_pings() -> Result<(), Failure> {
    for (seed, scenario_keys) in [(1, None), (2, Some(keys as fn(usize) -> _))] {
        let (file, mut cluster) = lossy(seed, scenario_keys);
        cluster.run_for(Duration::from_secs(20))?;
        let crashed_at = cluster.now();
        cluster.crash_host(3);
        cluster.run_for(Duration::from_secs(40))?;
        let crashed = cluster.id(3);
        let mut after = decisions(&file.bytes(), &[key(1), key(2)]);
        after.retain(|(at, _, decision)| {
            *at > crashed_at && affected_member(decision) == Some(crashed)
        });
        let (suspected_at, accuser, first) = after[0];
        let Decision::ProbeFailed { relays, nacks, .. } = first else { panic!("{first:?}") };
        assert!(relays > 0 && nacks > 0, "{first:?}");
        let accuser = Some(cluster.id(accuser as usize));
        let names_it = |(_, _, decision): &TimedDecision| match decision {
            Decision::StatusChanged { after: Status::Suspect, accusers, .. } => {
                accusers.contains(&accuser)
            }
            _ => false,
        };
        assert!(after.iter().any(names_it), "{after:#?}");
        let judge = after.iter().find_map(|(at, _, decision)| match decision {
            Decision::SuspicionExpired { pings, .. } => Some((*at, *pings)),
            _ => None,
        });
        assert!(judge.is_some_and(|(at, pings)| at > suspected_at && pings > 1), "{after:#?}");
    }
    Ok(())
}

#[test]
fn a_replay_shows_the_refutation_after_a_pause() -> Result<(), Failure> {
    let (file, mut cluster) = lossy(1, None);
    cluster.run_for(Duration::from_secs(20))?;
    cluster.freeze(3, Duration::from_secs(3));
    cluster.run_for(Duration::from_secs(20))?;
    let (paused, decisions) = (cluster.id(3), decisions(&file.bytes(), &[]));
    let refuted = decisions.iter().find_map(|(at, node, decision)| match decision {
        Decision::Refuted { incarnation, .. } if *node == 3 => Some((*at, *incarnation)),
        _ => None,
    });
    let (refuted_at, at_incarnation) = refuted.expect("the paused member refutes");
    let is_known = decisions.iter().any(|(at, _, decision)| match decision {
        Decision::StatusChanged { member, after: Status::Alive, incarnation, .. } => {
            (*member, *incarnation) == (paused, at_incarnation) && *at >= refuted_at
        }
        _ => false,
    });
    assert!(is_known, "{decisions:#?}");
    Ok(())
}

#[test]
fn a_replay_explains_leaves_returns_and_unreachable_ports() -> Result<(), Failure> {
    let (file, trace) = trace(MAX_LEN);
    let mut cluster = Cluster::new(Scenario::new("traces", 4, storage::server(16, 0)));
    cluster.enable_trace_recording(trace);
    cluster.add_nodes(6);
    cluster.fill_tables();
    cluster.run_for(Duration::from_secs(5))?;
    cluster.leave(1);
    cluster.kill_process(2);
    cluster.run_for(Duration::from_secs(10))?;
    cluster.rejoin(1);
    cluster.run_for(Duration::from_secs(10))?;
    let decisions = decisions(&file.bytes(), &[]);
    let changes = |id, from, to| {
        decisions.iter().any(|(_, _, decision)| match *decision {
            Decision::StatusChanged { member, before, after, .. } => {
                (member, before, after) == (id, from, to)
            }
            _ => false,
        })
    };
    assert!(changes(cluster.id(1), Status::Alive, Status::Left));
    assert!(changes(cluster.id(1), Status::Left, Status::Alive));
    let is_unreachable = |(_, _, decision): &TimedDecision| match decision {
        Decision::PortUnreachable { member, .. } => *member == cluster.id(2),
        _ => false,
    };
    assert!(decisions.iter().any(is_unreachable), "{decisions:#?}");
    Ok(())
}

/// Returns a one-second trace of three nodes.
fn short_trace() -> Vec<u8> {
    let (file, trace) = trace(MAX_LEN);
    let mut cluster = Cluster::new(Scenario::new("trace", 5, storage::server(16, 0)));
    cluster.enable_trace_recording(trace);
    cluster.add_nodes(3);
    cluster.join_all(0);
    cluster.run_for(Duration::from_secs(1)).unwrap();
    file.bytes()
}

#[test]
fn a_truncated_trace_replays_up_to_its_end() {
    let bytes = short_trace();
    let whole = replay(&bytes, &[]).unwrap().0;
    let (mut truncated, mut inputs) = (0, 0);
    for len in (40..bytes.len()).step_by(7) {
        let mut reader = Reader::new(&bytes[..len]).unwrap();
        let mut replay = Replay::new(replay_options(&[]));
        while let Some(entry) = reader.next().unwrap() {
            replay.step(&entry).unwrap();
        }
        truncated += usize::from(reader.is_truncated());
        assert!((inputs..=whole.inputs).contains(&replay.counts().inputs));
        inputs = replay.counts().inputs;
    }
    assert!(truncated > 10 && inputs > 10);
}

#[test]
fn a_trace_stops_at_its_maximum_length_and_reports_it() -> Result<(), Failure> {
    let (file, trace) = trace(20_000);
    let mut cluster = Cluster::new(Scenario::new("trace", 6, storage::server(16, 0)));
    cluster.enable_trace_recording(trace.clone());
    run_eventful_scenario(&mut cluster)?;
    let progress = trace.progress();
    assert_eq!(progress.stopped, Some(StopReason::Full));
    assert!(progress.entries_lost > 1_000);
    assert!(file.bytes().len() <= 20_000 && file.bytes().len() as u64 == progress.len);
    let (counts, is_full) = replay(&file.bytes(), &[]).unwrap();
    assert!(is_full && counts.packets > 10);
    Ok(())
}

/// A writer that fails after the given number of bytes.
struct LimitedDisk(usize);

impl Write for LimitedDisk {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.checked_sub(bytes.len()).ok_or(io::ErrorKind::StorageFull)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_full_disk_stops_only_the_trace() -> Result<(), Failure> {
    let trace = Trace::new(LimitedDisk(5_000), AddressKind::SocketV4, MAX_LEN).unwrap();
    let mut cluster = Cluster::new(Scenario::new("trace", 7, storage::server(16, 0)));
    cluster.enable_trace_recording(trace.clone());
    run_eventful_scenario(&mut cluster)?;
    let failed = StopReason::WriteFailed(io::ErrorKind::StorageFull);
    assert_eq!(trace.progress().stopped, Some(failed));
    Ok(())
}

/// A flipped bit is either detected, as an invalid entry or a different output, or has no effect,
/// as in a clock reading or a rejected packet.
#[test]
fn a_damaged_trace_is_read_without_a_panic() {
    let bytes = short_trace();
    let mut noticed = 0;
    for offset in (0..bytes.len()).step_by(23) {
        let mut damaged = bytes.clone();
        damaged[offset] ^= 1 << (offset % 8);
        noticed += usize::from(is_corruption_detected(&damaged));
    }
    assert!(noticed * 2 > bytes.len() / 23, "{noticed} of {}", bytes.len() / 23);
}

fn is_corruption_detected(bytes: &[u8]) -> bool {
    let Ok(mut reader) = Reader::new(bytes) else { return true };
    let mut replay = Replay::new(replay_options(&[]));
    loop {
        match reader.next() {
            Ok(Some(entry)) if replay.step(&entry).is_ok() => {}
            Ok(None) => return reader.is_truncated(),
            Ok(Some(_)) | Err(_) => return true,
        }
    }
}

#[test]
fn an_invalid_file_and_a_trace_from_another_release_give_different_errors() {
    let bytes = short_trace();
    assert!(matches!(Reader::new(&b"swim"[..]), Err(ReadError::NotATrace)));
    assert!(matches!(Reader::new(&b"a file of text, no doubt"[..]), Err(ReadError::NotATrace)));
    let mut other = bytes.clone();
    other[12] = 99;
    assert!(matches!(Reader::new(&*other), Err(ReadError::UnsupportedFormat(99))));
    let mut other = bytes;
    other[14] = b'9';
    assert!(matches!(Reader::new(&*other), Err(ReadError::ReleaseMismatch(release)) if
        release.starts_with('9')));
}

/// Every input to a node must be recorded, so each mutating method needs a recording counterpart.
#[test]
fn every_method_that_changes_a_node_is_recorded() {
    let core = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let list = |directory: &Path| fs::read_dir(directory).unwrap().map(|it| it.unwrap().path());
    let files = list(&core.join("src/node"))
        .flat_map(|path| if path.is_dir() { list(&path).collect() } else { vec![path] });
    let files = files.filter(|path| path.is_file());
    let changes = files.flat_map(|path| mutating_methods(path, " Node<"));
    // Only layers depend on the state that `check_cookie` changes, and layers are not recorded.
    let changes: Vec<_> = changes.filter(|name| name != "check_cookie").collect();
    let mut recorded = mutating_methods(core.join("trace/src/traced.rs"), " Traced<");
    let calls = fs::read_to_string(core.join("trace/src/call.rs")).unwrap();
    let calls = calls.lines().filter_map(|line| line.split_once(" = ")?.1.split(['(', '<']).next());
    recorded.extend(calls.map(str::to_owned));
    for name in &changes {
        // `keys_mut` returns the keys themselves, so changes through it cannot be recorded.
        let name = if name == "keys_mut" { "change_keys" } else { name };
        assert!(recorded.iter().any(|it| it == name), "Traced has no {name}");
    }
    assert!(changes.len() > 20, "{changes:?}");
}

/// Returns the methods of type `type_name` in a file that take `&mut self` and are visible to other
/// files.
fn mutating_methods(path: PathBuf, type_name: &str) -> Vec<String> {
    let text = fs::read_to_string(path).unwrap();
    let blocks = text.split("\nimpl").skip(1).filter_map(|block| block.split("\n}").next());
    let of_type =
        blocks.filter(|block| block.split('{').next().unwrap_or_default().contains(type_name));
    let functions = of_type.flat_map(|block| {
        let after = |mark: &'static str| block.split(mark).skip(1);
        after("pub fn ").chain(after("pub(crate) fn ")).collect::<Vec<_>>()
    });
    let mutating = functions.filter(|function| {
        let arguments = function.split_once('(').map_or("", |(_, rest)| rest);
        arguments.trim_start().starts_with("&mut self")
    });
    mutating.filter_map(|function| function.split(['(', '<']).next().map(str::to_owned)).collect()
}

#[test]
fn rejected_calls_do_not_stop_a_trace() {
    let (_, trace) = trace(MAX_LEN);
    let address = "10.0.0.1:7".parse::<SocketAddrV4>().unwrap();
    let identity = Identity::new(NodeId::new(1), address);
    let recording = Some(NodeRecorder::new(trace.clone(), 0));
    let table = storage::server(8, 512);
    let mut node =
        Traced::new(identity, Config::lan(), table, 1, Instant::ZERO, recording).unwrap();
    assert!(node.set_metadata(&[0; 200_000], Instant::ZERO).is_err());
    assert_eq!((trace.progress().entries, trace.progress().stopped), (2, None));
}
